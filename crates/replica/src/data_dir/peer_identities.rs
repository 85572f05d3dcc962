//! The data directory and the latest start of each peer that this member has met.
//!
//! A member whose disk was emptied would come back without the entries it acknowledged and without its vote, so it must
//! not count as the same member. Therefore a member pins the random id of each peer's data directory, durably, before
//! it accepts anything else from that peer. Later it refuses the same member id with another directory.
//!
//! A directory that was restored from an older copy has the right id. It is recognised by its start: each start has a
//! unique number, and begins with a term and a log that include everything that the member acknowledged before. A peer
//! that knows of a later state refuses the member as well. This state is saved from
//! time to time, and never delays a write.
//!
//! The file `peers` is a [`SmallFile`], its body is a list of pins, 48 bytes each.

use std::collections::BTreeMap;
use std::io;

use bytes::Buf;
use tenure_disk::{Disk, FrameError, SmallFile, SmallFileError, replace_file};
use tenure_raft::{EntryId, Index, NodeId, Term};

use crate::data_dir::names::PEERS_FILE as FILE;

const FORMAT: SmallFile = SmallFile { magic: b"TENUREPE", version: 2 };
/// More members than a cluster can have.
const MAX_PINS: usize = 1024;

/// What a member says about its current start.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Incarnation {
    /// The number of the start; zero if the member does not say.
    pub boot: u64,
    /// Random for each start, and never stored in the directory: two starts with the same number and different ids are
    /// of two copies.
    pub start_id: u64,
    /// The term and the last index at the beginning of the start.
    pub began: EntryId,
}

/// The peer is not the member that it claims to be, or has lost data.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NotTheSame {
    /// It has another directory.
    #[error(
        "member {member:x} was known with data directory {pinned:x} and comes with {found:x}: its disk was emptied or \
         replaced, so it no longer holds what it acknowledged. Remove it from the cluster and add it again"
    )]
    Directory {
        /// The member.
        member: u64,
        /// The directory that it has first been seen with.
        pinned: u64,
        /// The directory that it has now.
        found: u64,
    },
    /// It is in an earlier start.
    #[error(
        "member {member:x} was met in its start number {met} and comes with number {found}: its data directory was put \
         back to an older copy, so it no longer holds what it acknowledged. Remove it from the cluster and add it again"
    )]
    Start {
        /// The member.
        member: u64,
        /// The latest start that was seen.
        met: u64,
        /// The current start.
        found: u64,
    },
    /// It is in another start with the same number.
    #[error(
        "member {member:x} was met in its start number {boot} and comes with another start of that number: its data \
         directory was put back to an older copy, or there are two of it, so it may not hold what it acknowledged. Remove \
         it from the cluster and add it again"
    )]
    Twice {
        /// The member.
        member: u64,
        /// The number of both starts.
        boot: u64,
    },
    /// It has less than it acknowledged.
    #[error(
        "member {member:x} had acknowledged index {} in term {} and began its start number {boot} with index {} in term \
         {}: its data directory was put back to an older copy, so it no longer holds what it acknowledged. Remove it from \
         the cluster and add it again", had.index.0, had.term.0, found.index.0, found.term.0
    )]
    Log {
        /// The member.
        member: u64,
        /// Its start.
        boot: u64,
        /// The last entry it acknowledged: the index, and the term of that leader.
        had: EntryId,
        /// What it had at the beginning of the start.
        found: EntryId,
    },
}

/// What is known of one peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Pin {
    directory_id: u64,
    /// The latest start that was seen.
    boot: u64,
    start_id: u64,
    /// The latest term in which it is known to have acknowledged anything, and the index up to which it did.
    acknowledged: EntryId,
}

/// The pins of one member.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct PeerIdentities {
    pins: BTreeMap<NodeId, Pin>,
    /// Some changes are not on the disk yet.
    is_dirty: bool,
}

impl PeerIdentities {
    /// Reads the pins; none if the directory has no such file.
    pub fn load<D: Disk>(disk: &D) -> io::Result<PeerIdentities> {
        let damaged = || SmallFileError::from(FrameError::Damaged);
        let pins = match FORMAT.load(disk, FILE)? {
            Some(body) => decode_all(&body).ok_or_else(damaged)?,
            None => BTreeMap::new(),
        };
        Ok(PeerIdentities { pins, is_dirty: false })
    }

    /// Whether `member` may use `directory_id`, in the start that it describes: it was never seen before, or it has the
    /// same directory and has lost nothing.
    pub fn check(
        &self,
        member: NodeId,
        directory_id: u64,
        incarnation: Incarnation,
    ) -> Result<(), NotTheSame> {
        let Some(pin) = self.pins.get(&member) else { return Ok(()) };
        let member = member.as_u64();
        let Incarnation { boot, start_id, began } = incarnation;
        if pin.directory_id != directory_id {
            return Err(NotTheSame::Directory { member, pinned: pin.directory_id, found: directory_id });
        }
        if boot == 0 {
            return Ok(());
        }
        if boot < pin.boot {
            return Err(NotTheSame::Start { member, met: pin.boot, found: boot });
        }
        if boot == pin.boot && start_id != pin.start_id {
            return Err(NotTheSame::Twice { member, boot });
        }
        // In a later term an acknowledged entry may have been truncated, which is correct.
        let had = pin.acknowledged;
        if boot > pin.boot && (began.term, began.index) < (had.term, had.index) && began.term <= had.term {
            return Err(NotTheSame::Log { member, boot, had, found: began });
        }
        Ok(())
    }

    /// Whether a member has been seen in this start or a later one.
    pub fn has_met(&self, member: NodeId, boot: u64) -> bool {
        self.pins.get(&member).is_some_and(|pin| pin.boot >= boot)
    }

    /// The directory that a member was first seen with.
    pub fn directory_of(&self, member: NodeId) -> Option<u64> {
        self.pins.get(&member).map(|pin| pin.directory_id)
    }

    /// Whether a member has been seen.
    pub fn is_pinned(&self, member: NodeId) -> bool {
        self.pins.contains_key(&member)
    }

    /// Removes the pins of members that are gone; durable when it returns.
    pub fn forget<D: Disk>(&mut self, disk: &D, is_gone: impl Fn(NodeId) -> bool) -> io::Result<()> {
        let mut pins = self.pins.clone();
        pins.retain(|&member, _| !is_gone(member));
        if pins.len() < self.pins.len() {
            self.replace(disk, pins)?;
        }
        Ok(())
    }

    /// Pins a member that passed [`PeerIdentities::check`]. The directory is durable when this returns, the start after
    /// the next [`PeerIdentities::save`].
    pub fn pin<D: Disk>(
        &mut self,
        disk: &D,
        member: NodeId,
        directory_id: u64,
        incarnation: Incarnation,
    ) -> io::Result<()> {
        if let Some(pin) = self.pins.get_mut(&member).filter(|pin| pin.directory_id == directory_id) {
            if incarnation.boot > pin.boot {
                (pin.boot, pin.start_id) = (incarnation.boot, incarnation.start_id);
                self.is_dirty = true;
            }
            return Ok(());
        }
        if self.pins.len() >= MAX_PINS {
            return Err(io::Error::new(io::ErrorKind::QuotaExceeded, "more peers than a cluster can have"));
        }
        let mut pins = self.pins.clone();
        let Incarnation { boot, start_id, .. } = incarnation;
        pins.insert(member, Pin { directory_id, boot, start_id, acknowledged: EntryId::ZERO });
        self.replace(disk, pins)
    }

    /// Records up to where a member has acknowledged the log in a term; durable after the next [`PeerIdentities::save`].
    pub fn note(&mut self, member: NodeId, acknowledged: EntryId) {
        let Some(pin) = self.pins.get_mut(&member) else { return };
        let key = |id: EntryId| (id.term, id.index);
        if key(acknowledged) > key(pin.acknowledged) {
            pin.acknowledged = acknowledged;
            self.is_dirty = true;
        }
    }

    /// Makes the recorded changes durable.
    pub fn save<D: Disk>(&mut self, disk: &D) -> io::Result<()> {
        if self.is_dirty { self.replace(disk, self.pins.clone()) } else { Ok(()) }
    }

    fn replace<D: Disk>(&mut self, disk: &D, pins: BTreeMap<NodeId, Pin>) -> io::Result<()> {
        let mut body = Vec::new();
        for (member, pin) in &pins {
            let Pin { directory_id, boot, start_id, acknowledged: EntryId { term, index } } = *pin;
            for word in [member.as_u64(), directory_id, boot, start_id, term.0, index.0] {
                body.extend_from_slice(&word.to_le_bytes());
            }
        }
        replace_file(disk, FILE, &FORMAT.encode(&body))?;
        (self.pins, self.is_dirty) = (pins, false);
        Ok(())
    }
}

fn decode_all(mut body: &[u8]) -> Option<BTreeMap<NodeId, Pin>> {
    let mut pins = BTreeMap::new();
    while !body.is_empty() {
        let (member, pin) = take_pin(&mut body)?;
        pins.insert(member, pin);
    }
    (pins.len() <= MAX_PINS).then_some(pins)
}

fn take_pin(input: &mut &[u8]) -> Option<(NodeId, Pin)> {
    let mut word = || input.try_get_u64_le().ok();
    let member = NodeId::new(word()?)?;
    let (directory_id, boot, start_id) = (word()?, word()?, word()?);
    let acknowledged = EntryId { term: Term(word()?), index: Index(word()?) };
    Some((member, Pin { directory_id, boot, start_id, acknowledged }))
}

#[cfg(test)]
mod tests;
