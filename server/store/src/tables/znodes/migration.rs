//! The stage of a move from or to ZooKeeper, and how ZooKeeper derives passwords and owners.

use std::num::NonZeroI16;

use super::node::{Kind, MAX_TTL_MS};
use crate::wire::{DecodeError, Reader, take_flags};

/// The password with which a client resumes its session.
pub type Password = [u8; 16];

/// The feature level that a move from or to ZooKeeper needs.
pub const HAND_OVER_LEVEL: u8 = 3;

/// The constant from which ZooKeeper derives all passwords. It is the same in every installation.
const ZOOKEEPER_SECRET: i64 = 0xB341_5C00;
/// The parameters of `java.util.Random`, a linear congruential generator of 48 bits.
const MULTIPLIER: u64 = 0x5_DEEC_E66D;
const INCREMENT: u64 = 0xB;
const MASK: u64 = (1 << 48) - 1;
/// The value of ZooKeeper's `ephemeralOwner` field that marks a container znode.
const CONTAINER_OWNER: i64 = i64::MIN;
/// The top byte of ZooKeeper's `ephemeralOwner` field that marks a TTL znode. The low bits hold the
/// TTL.
const TTL_OWNER: i64 = -1 << 56;

/// The stage of a tree's move from a ZooKeeper ensemble.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Migration {
    /// No ensemble has handed its sessions over at feature level 3 or later.
    #[default]
    NotBegun,
    /// The sessions were handed over. New ones get [ZooKeeper's passwords](zookeeper_password) too,
    /// so that they could return to ZooKeeper.
    Reversible,
    /// The operator has declared the move finished. New sessions get random passwords.
    Finished,
    /// The tree is frozen and is no longer served, because ZooKeeper may have taken it over.
    HandedBack,
    /// An import that will be undone is served as a trial, at other ports.
    Rehearsal(Rehearsal),
}

/// The way in which the members serve a rehearsal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rehearsal {
    /// The distance of its ports from the ones that ZooKeeper's clients use.
    pub port_offset: NonZeroI16,
    /// Whether clients can use the tree, and not only log in. A firewall that guards ZooKeeper's
    /// ports may not guard these, so the operator has to ask for that.
    pub serves_tree: bool,
}

impl Migration {
    /// The number that stands for the stage in stored data.
    pub(super) fn tag(self) -> u8 {
        match self {
            Migration::NotBegun => 0,
            Migration::Reversible => 1,
            Migration::Finished => 2,
            Migration::HandedBack => 3,
            Migration::Rehearsal(_) => 4,
        }
    }

    /// Returns the rehearsal, if this stage is one.
    pub fn rehearsal(self) -> Option<Rehearsal> {
        if let Migration::Rehearsal(rehearsal) = self { Some(rehearsal) } else { None }
    }

    pub(super) fn encode(self, out: &mut Vec<u8>) {
        out.push(self.tag());
        if let Some(rehearsal) = self.rehearsal() {
            rehearsal.encode(out);
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Migration, DecodeError> {
        Ok(match reader.byte("stage")? {
            0 => Migration::NotBegun,
            1 => Migration::Reversible,
            2 => Migration::Finished,
            3 => Migration::HandedBack,
            4 => Migration::Rehearsal(Rehearsal::decode(reader)?),
            other => return Err(DecodeError::UnknownTag("stage", other)),
        })
    }
}

impl Rehearsal {
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        out.extend(self.port_offset.get().to_le_bytes());
        out.push(self.serves_tree.into());
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Rehearsal, DecodeError> {
        let port_offset = NonZeroI16::new(i16::from_le_bytes(reader.array("port offset")?));
        let port_offset = port_offset.ok_or(DecodeError::UnknownTag("port offset", 0))?;
        let [serves_tree] = take_flags(reader)?;
        Ok(Rehearsal { port_offset, serves_tree })
    }
}

/// Returns the password that ZooKeeper gives to the session `id`. Anybody can compute it.
pub fn zookeeper_password(id: i64) -> Password {
    let mut seed = (id ^ ZOOKEEPER_SECRET) as u64 ^ MULTIPLIER;
    let mut password = Password::default();
    for bytes in password.as_chunks_mut::<4>().0 {
        seed = seed.wrapping_mul(MULTIPLIER).wrapping_add(INCREMENT) & MASK;
        *bytes = ((seed >> 16) as u32).to_le_bytes();
    }
    password
}

impl Kind {
    /// Returns the kind that an `ephemeralOwner` in ZooKeeper's files stands for.
    pub fn of_owner(owner: i64) -> Kind {
        match owner {
            0 => Kind::Persistent,
            CONTAINER_OWNER => Kind::Container,
            _ if owner & !MAX_TTL_MS == TTL_OWNER => Kind::Ttl(owner & MAX_TTL_MS),
            session => Kind::Ephemeral(session),
        }
    }

    /// Returns the `ephemeralOwner` that stands for this kind in ZooKeeper's files.
    pub fn owner(self) -> i64 {
        match self {
            Kind::Persistent => 0,
            Kind::Ephemeral(session) => session,
            Kind::Container => CONTAINER_OWNER,
            Kind::Ttl(ttl_ms) => TTL_OWNER | ttl_ms,
        }
    }
}
