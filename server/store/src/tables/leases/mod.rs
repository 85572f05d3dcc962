//! The table of the leases: the TTL of each lease, and the time at which it expires unless renewed.
//!
//! All times are cluster time, as recorded in the entries of the log: a lease is granted, renewed
//! and ended by entries, each at the time at which its leader created it. So all members agree. A
//! change of leader does not shorten a lease, and prolongs it at most by the time without a leader
//! and one [`grace`] period. No lease ends too early: an entry that expires leases affects only the
//! leases whose deadline has passed at the entry's own time, whichever leader proposed it.
//!
//! The table of the keys (`keys/state.rs`) tracks which keys are attached to each lease, since that
//! is derived from the keys' records.
//!
//! ```text
//! command = kind:u8 body    1 grant: id ttl_s     2 revoke: id
//!                           3 renew: count id…    4 expire: count id…
//! item    = 0 end_us | id ttl_s end_us owner      first the ends of the grace periods
//! ```

mod grace;

use imbl::{OrdMap, OrdSet};

use self::grace::GracePeriods;
pub use self::grace::{GRACE_LEVEL, GRACE_US};
use crate::Cursor;
use crate::checkpoint::error::{CheckpointError, require};
use crate::checkpoint::part::{Header, Progress};
use crate::hash::Hasher;
use crate::table::{Items, Table};
use crate::wire::{DecodeError, Reader, put_list, put_signed, put_varint, take_list};
use crate::{Caller, Rejection};

/// The maximum TTL of a lease, in seconds, as in etcd.
pub const MAX_TTL_S: i64 = 9_000_000_000;
/// The maximum number of leases that one log entry renews or ends.
pub const MAX_LEASES_IN_ENTRY: usize = 4096;

const MICROS: u64 = 1_000_000;

/// A lease: a TTL and a deadline, at which the keys that are attached to the lease are deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lease {
    /// The lease's id, which is never 0.
    pub id: i64,
    /// The lease's TTL, in seconds: the time from a renewal to the expiry.
    pub ttl_s: i64,
    /// The time at which the lease's TTL ends, in microseconds of cluster time (the clock of the
    /// log entries' timestamps). After an election it may
    /// [expire later](crate::Snapshot::lease_expiry_us).
    pub end_us: u64,
    /// A hash of the name of the user who granted the lease; 0 if the request named no user. Two
    /// values are reserved, for leases that come from a backup or from etcd and for leases that can
    /// no longer be renewed: see [`is_restored`](Self::is_restored).
    pub owner: u64,
}

/// The reserved `owner` of a lease from a backup or from etcd's log, whose owner is unknown.
const RESTORED: u64 = u64::MAX;
/// The reserved `owner` of a lease that can no longer be renewed: see [`Lease::fenced`].
const FENCED: u64 = u64::MAX - 1;

impl Lease {
    /// Whether an entry after the cluster time `time_us` has granted or renewed the lease.
    pub fn is_renewed_after(&self, time_us: u64) -> bool {
        self.end_us > end_of(self.ttl_s, time_us)
    }

    /// Creates a lease from a backup. It gets its full TTL, since it may have been renewed after
    /// the backup. The TTL runs from cluster time 0, at which the restored cluster begins.
    pub fn restored(id: i64, ttl_s: i64) -> Lease {
        Lease { id, ttl_s: ttl_s.min(MAX_TTL_S), end_us: end_of(ttl_s, 0), owner: RESTORED }
    }

    /// Returns this lease fenced: it cannot be renewed, and expires whatever its client does. When
    /// a cluster has lost writes, the key of a client's lock may be among them, and ending the
    /// lease is the only way to notify that client.
    #[must_use]
    pub fn fenced(self) -> Lease {
        Lease { owner: FENCED, ..self }
    }

    /// Whether renewals are refused: see [`fenced`](Self::fenced).
    pub fn is_fenced(&self) -> bool {
        self.owner == FENCED
    }

    /// Whether the lease comes from a backup or from etcd's log, or is fenced (barred from renewal
    /// after writes were lost). The exactly-once writes that used it as their session are then
    /// unknown, so further such writes are rejected.
    pub fn is_restored(&self) -> bool {
        self.owner == RESTORED || self.owner == FENCED
    }
}

/// Returns the [`Lease::owner`] for a lease that `caller` grants: for a user, a hash of the name.
pub(crate) fn owner_of(caller: Option<&Caller>) -> u64 {
    match caller {
        Some(Caller::User { name, .. }) => {
            Hasher::new(OWNER_DOMAIN).bytes(name.as_bytes()).finish()
        }
        Some(Caller::Etcd { .. }) => RESTORED,
        Some(Caller::Member) | None => 0,
    }
}

/// A command that grants, renews or ends leases.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaseCommand {
    /// Creates a lease.
    Grant {
        /// The id of the new lease; must not be 0.
        id: i64,
        /// The TTL of the new lease, in seconds.
        ttl_s: i64,
    },
    /// Ends a lease, and deletes the keys that are attached to it.
    Revoke {
        /// The id of the lease.
        id: i64,
    },
    /// Renews leases for their full TTL. Leases that are missing or fenced (barred from renewal)
    /// are ignored.
    Renew {
        /// The ids of the leases to renew.
        ids: Vec<i64>,
    },
    /// Ends each listed lease that has expired by the time of the entry, and deletes the keys that
    /// are attached to it.
    Expire {
        /// The ids of the leases that the leader found expired.
        ids: Vec<i64>,
    },
}

/// The response to a [`LeaseCommand`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaseResponse {
    /// The response to a grant.
    Granted {
        /// The id of the new lease.
        id: i64,
        /// The TTL of the new lease, in seconds.
        ttl_s: i64,
    },
    /// The response to a revocation or an expiry, which carries no data.
    Done,
    /// The response to a renewal: the TTL of each lease, in seconds; 0 for a lease that does not
    /// exist or is fenced (barred from renewal).
    Renewed(Vec<i64>),
}

/// The table of leases, indexed by id and by expiry time.
#[derive(Debug, Clone, Default)]
pub(crate) struct Leases {
    by_id: OrdMap<i64, Lease>,
    by_end: OrdSet<(u64, i64)>,
    /// The sum of the leases' hashes.
    hash: u64,
    grace: GracePeriods,
}

/// Methods that read the table.
impl Leases {
    pub(crate) fn contains(&self, id: i64) -> bool {
        self.by_id.contains_key(&id)
    }

    pub(crate) fn get(&self, id: i64) -> Option<&Lease> {
        self.by_id.get(&id)
    }

    /// Returns the leases, ordered by expiry time, then by id.
    pub(crate) fn by_end(&self) -> impl Iterator<Item = &Lease> {
        self.by_end.iter().map(|(_, id)| &self.by_id[id])
    }

    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Returns the time at which `lease` expires unless it is renewed.
    pub(crate) fn expiry_us(&self, lease: &Lease) -> u64 {
        self.grace.expiry_us(lease.end_us)
    }

    /// Whether the table has items that only feature level 3 knows.
    pub(crate) fn has_grace_periods(&self) -> bool {
        !self.grace.ends_us().is_empty()
    }

    /// See [`Store::lease_promise_s`](crate::Store::lease_promise_s).
    pub(crate) fn promise_s(&self, id: i64, now_us: u64) -> Option<i64> {
        let Some(lease) = self.get(id).filter(|it| !it.is_fenced()) else { return Some(0) };
        let grace_us = if self.grace.covers(lease.end_us) { 0 } else { GRACE_US };
        let lasts_s = self.expiry_us(lease).saturating_sub(now_us).max(grace_us) / MICROS;
        // If the leader stays, its renewal gives the lease only its TTL.
        Some(lease.ttl_s.min(lasts_s as i64)).filter(|&ttl_s| ttl_s > 0)
    }
}

/// Methods that change the table.
impl Leases {
    pub(crate) fn grant(
        &mut self,
        id: i64,
        ttl_s: i64,
        now_us: u64,
        owner: u64,
    ) -> Result<(), Rejection> {
        if self.contains(id) {
            return Err(Rejection::LeaseExists);
        }
        self.set(Lease { id, ttl_s, end_us: end_of(ttl_s, now_us), owner });
        Ok(())
    }

    pub(crate) fn renew(&mut self, ids: &[i64], now_us: u64) -> Vec<i64> {
        let renew = |&id: &i64| {
            let Some(&lease) = self.by_id.get(&id).filter(|lease| !lease.is_fenced()) else {
                return 0;
            };
            // Skip the update if an entry with the same time has already renewed the lease.
            let end_us = end_of(lease.ttl_s, now_us);
            if end_us != lease.end_us {
                self.set(Lease { end_us, ..lease });
            }
            lease.ttl_s
        };
        ids.iter().map(renew).collect()
    }

    /// Gives all leases their full TTL from `now_us` on, even the fenced leases, which clients
    /// cannot renew.
    pub(crate) fn restart(&mut self, now_us: u64) {
        // The cluster time may have begun again.
        self.grace = GracePeriods::default();
        for &lease in self.by_id.clone().values() {
            self.set(Lease { end_us: end_of(lease.ttl_s, now_us), ..lease });
        }
    }

    /// Gives the leases their grace period, at the first entry of a term.
    pub(crate) fn begin_term(&mut self, now_us: u64) {
        if self.by_id.is_empty() {
            self.grace = GracePeriods::default();
        } else {
            self.grace.begin(now_us);
        }
    }

    pub(crate) fn fence(&mut self) {
        for lease in self.by_id.clone().values() {
            self.set(lease.fenced());
        }
    }

    /// Whether the lease exists and has expired at `now_us`.
    pub(crate) fn is_over(&self, id: i64, now_us: u64) -> bool {
        self.by_id.get(&id).is_some_and(|lease| self.expiry_us(lease) <= now_us)
    }

    /// Removes a lease; returns whether it existed. The caller deletes its keys.
    pub(crate) fn remove(&mut self, id: i64) -> bool {
        let Some(lease) = self.by_id.remove(&id) else { return false };
        self.by_end.remove(&(lease.end_us, id));
        self.hash = self.hash.wrapping_sub(hash(&lease));
        true
    }

    pub(crate) fn set(&mut self, lease: Lease) {
        self.remove(lease.id);
        self.by_id.insert(lease.id, lease);
        self.by_end.insert((lease.end_us, lease.id));
        self.hash = self.hash.wrapping_add(hash(&lease));
    }
}

fn end_of(ttl_s: i64, now_us: u64) -> u64 {
    now_us.saturating_add(u64::try_from(ttl_s).unwrap_or(0).saturating_mul(MICROS))
}

const LEASE_DOMAIN: u64 = 7;
const LEASES_DOMAIN: u64 = 8;
const OWNER_DOMAIN: u64 = 11;

fn hash(lease: &Lease) -> u64 {
    let Lease { id, ttl_s, end_us, owner } = lease;
    let hasher = Hasher::new(LEASE_DOMAIN).word(*id as u64).word(*ttl_s as u64).word(*end_us);
    // An owner of 0 is not hashed, so that members of a version without owners compute the same
    // hash while no lease has one.
    if *owner == 0 { hasher.finish() } else { hasher.word(*owner).finish() }
}

const GRANT: u8 = 1;
const REVOKE: u8 = 2;
const RENEW: u8 = 3;
const EXPIRE: u8 = 4;

impl LeaseCommand {
    /// Validates the command, without looking at the state.
    pub(crate) fn check(&self) -> Result<(), Rejection> {
        match self {
            Self::Grant { ttl_s, .. } if *ttl_s > MAX_TTL_S => Err(Rejection::TtlTooLarge),
            Self::Grant { id: 0, .. } | Self::Revoke { id: 0 } => Err(Rejection::LeaseNotFound),
            Self::Renew { ids } | Self::Expire { ids } if ids.len() > MAX_LEASES_IN_ENTRY => {
                Err(Rejection::TooManyOps)
            }
            Self::Grant { .. } | Self::Revoke { .. } | Self::Renew { .. } | Self::Expire { .. } => {
                Ok(())
            }
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let put_id = |id: &i64, out: &mut Vec<u8>| put_signed(*id, out);
        match self {
            Self::Grant { id, ttl_s } => {
                out.push(GRANT);
                put_signed(*id, out);
                put_signed(*ttl_s, out);
            }
            Self::Revoke { id } => {
                out.push(REVOKE);
                put_signed(*id, out);
            }
            Self::Renew { ids } => {
                out.push(RENEW);
                put_list(ids, out, put_id);
            }
            Self::Expire { ids } => {
                out.push(EXPIRE);
                put_list(ids, out, put_id);
            }
        }
    }

    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match reader.byte("lease command")? {
            GRANT => Self::Grant { id: reader.signed()?, ttl_s: reader.signed()? },
            REVOKE => Self::Revoke { id: reader.signed()? },
            RENEW => Self::Renew { ids: take_list(reader, take_id)? },
            EXPIRE => Self::Expire { ids: take_list(reader, take_id)? },
            other => return Err(DecodeError::UnknownTag("lease command", other)),
        })
    }
}

fn put_lease(lease: &Lease, out: &mut Vec<u8>) {
    let Lease { id, ttl_s, end_us, owner } = lease;
    put_signed(*id, out);
    put_signed(*ttl_s, out);
    put_varint(*end_us, out);
    put_varint(*owner, out);
}

fn take_id(reader: &mut Reader<'_>) -> Result<i64, DecodeError> {
    reader.signed()
}

/// An item of a checkpoint.
enum Item {
    GraceEnd(u64),
    Lease(Lease),
}

fn take_item(reader: &mut Reader<'_>) -> Result<Item, DecodeError> {
    let id = reader.signed()?;
    if id == 0 {
        return Ok(Item::GraceEnd(reader.varint()?));
    }
    let ttl_s = reader.signed()?;
    Ok(Item::Lease(Lease { id, ttl_s, end_us: reader.varint()?, owner: reader.varint()? }))
}

/// An encoder of the leases for a checkpoint, in the order of their ids.
struct LeaseItems {
    grace_ends_us: std::vec::IntoIter<u64>,
    leases: OrdMap<i64, Lease>,
    last: Option<i64>,
}

impl Items for LeaseItems {
    fn put_next(&mut self, out: &mut Vec<u8>) -> bool {
        if let Some(end_us) = self.grace_ends_us.next() {
            put_signed(0, out);
            put_varint(end_us, out);
            return true;
        }
        let next = match self.last {
            None => self.leases.values().next(),
            Some(last) => last
                .checked_add(1)
                .and_then(|from| self.leases.range(from..).next())
                .map(|(_, lease)| lease),
        };
        let Some(lease) = next else { return false };
        put_lease(lease, out);
        self.last = Some(lease.id);
        true
    }
}

/// The approximate size of a lease in memory, in bytes.
const LEASE_BYTES: u64 = 128;
/// The maximum size of a lease's item in a checkpoint, in bytes.
const LEASE_ITEM_BYTES: u64 = 42;

impl Table for Leases {
    fn hash(&self) -> u64 {
        let hasher = Hasher::new(LEASES_DOMAIN).word(self.hash);
        self.grace.ends_us().iter().fold(hasher, |hasher, &end_us| hasher.word(end_us)).finish()
    }

    fn size_bytes(&self) -> u64 {
        self.len() as u64 * LEASE_BYTES
    }

    /// Returns the size of the whole table, since even an incremental checkpoint contains all of
    /// it.
    fn part_bytes(&self, _since: Cursor) -> u64 {
        self.checkpoint_bytes()
    }

    fn checkpoint_bytes(&self) -> u64 {
        (self.len() + self.grace.ends_us().len()) as u64 * LEASE_ITEM_BYTES
    }

    fn items(&self, _since: Cursor) -> Box<dyn Items> {
        let grace_ends_us = Vec::from(self.grace.ends_us()).into_iter();
        Box::new(LeaseItems { grace_ends_us, leases: self.by_id.clone(), last: None })
    }

    fn item_count(&self) -> Option<u64> {
        Some((self.len() + self.grace.ends_us().len()) as u64)
    }

    /// Clears the table, since every part of a checkpoint, even an incremental one, contains all
    /// leases.
    fn begin_part(&mut self, _header: &Header) {
        *self = Self::default();
    }

    fn restore(
        &mut self,
        item: &mut Reader<'_>,
        progress: &mut Progress,
    ) -> Result<(), CheckpointError> {
        let lease = match take_item(item)? {
            _ if progress.is_known => return Ok(()),
            Item::GraceEnd(end_us) => {
                return require(self.grace.push(end_us), "grace periods are out of order");
            }
            Item::Lease(lease) => lease,
        };
        let last = self.by_id.values().next_back();
        require(last.is_none_or(|last| last.id < lease.id), "leases are out of order")?;
        require(lease.ttl_s <= MAX_TTL_S, "invalid lease")?;
        self.set(lease);
        Ok(())
    }

    fn verify(
        &self,
        item: &mut Reader<'_>,
        _progress: &mut Progress,
    ) -> Result<(), CheckpointError> {
        let matches = match take_item(item)? {
            Item::GraceEnd(end_us) => self.grace.ends_us().contains(&end_us),
            Item::Lease(lease) => self.get(lease.id) == Some(&lease),
        };
        require(matches, "a lease does not match the state")
    }

    fn check_invariants(&self) {
        let by_end: OrdSet<(u64, i64)> =
            self.by_id.values().map(|lease| (lease.end_us, lease.id)).collect();
        assert!(by_end == self.by_end, "every lease stands once in the order of the ends");
        let sum = self.by_id.values().map(hash).fold(0, u64::wrapping_add);
        assert!(sum == self.hash, "the hash of the leases is the sum of theirs");
        assert!(
            self.by_id.iter().all(|(&id, lease)| id == lease.id && id != 0),
            "a lease has its id"
        );
    }
}

#[cfg(test)]
mod tests;
