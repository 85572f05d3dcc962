//! The idempotency keys of the session table.
//!
//! There may be millions of keys. They are appended in log order and removed from the front, so a
//! copy shares all memory with its original, and a checkpoint needs only the newest keys.

use std::num::{NonZeroU32, NonZeroU64};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet, Vector};
use tenure_raft::{ClusterTime, Index};

use super::{KEY_BYTES, SessionId};

/// An owner gets no further key once its keys take this multiple of the free space. So one owner
/// can fill four fifths of the space, and never all of it (Choudhury and Hahne, "Dynamic Queue
/// Length Thresholds for Shared-Memory Packet Switches", 1998).
const SHARE_OF_FREE_SPACE: u64 = 4;
pub(super) const MICROS_PER_SECOND: u64 = 1_000_000;

/// An idempotency key whose command was applied.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Key {
    pub(super) id: SessionId,
    /// The index and the time of the command's entry.
    pub(super) index: Index,
    pub(super) time: ClusterTime,
    /// The hash of the content that the client has bound the key to, or 0.
    pub(super) sequence: u64,
    pub(super) fingerprint: Option<NonZeroU64>,
    pub(super) owner: Option<NonZeroU64>,
    /// The retention that the command's entry has set; `None` if the table's limit applies.
    pub(super) retention_s: Option<NonZeroU32>,
    pub(super) output: Option<Arc<[u8]>>,
}

impl Key {
    /// Whether the key's retention, which is `default_us` unless it has its own, is over.
    pub(super) fn is_expired(&self, now: ClusterTime, default_us: u64) -> bool {
        let own_us = self.retention_s.map(|it| u64::from(it.get()) * MICROS_PER_SECOND);
        now.0.saturating_sub(self.time.0) >= own_us.unwrap_or(default_us)
    }

    fn output_bytes(&self) -> u64 {
        self.output.as_ref().map_or(0, |output| output.len() as u64)
    }
}

/// The space that some keys take.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct KeyUsage {
    /// The number of keys.
    pub count: u64,
    /// The total size of their stored outputs, in bytes.
    pub output_bytes: u64,
}

impl KeyUsage {
    /// The memory that the keys and their outputs take, in bytes.
    pub fn bytes(self) -> u64 {
        self.count * KEY_BYTES + self.output_bytes
    }
}

/// The remembered keys, in the order of their entries.
#[derive(Clone, Default, Debug)]
pub(super) struct Keys {
    queue: Vector<Key>,
    /// The number of keys that this value has removed. Adding it to a position in `queue` gives the
    /// key's number, which never changes.
    removed: u64,
    /// The high half of each key's id, with the key's number.
    by_id: OrdSet<(u64, u64)>,
    /// The position in `queue` of the first key that has an output, or the length of `queue`.
    first_output: usize,
    total: KeyUsage,
    by_owner: OrdMap<NonZeroU64, KeyUsage>,
}

/// The other fields are derived from the queue.
impl PartialEq for Keys {
    fn eq(&self, other: &Keys) -> bool {
        self.queue == other.queue
    }
}

impl Eq for Keys {}

impl Keys {
    pub(super) fn usage(&self) -> KeyUsage {
        self.total
    }

    pub(super) fn oldest(&self) -> Option<&Key> {
        self.queue.front()
    }

    pub(super) fn newest(&self) -> Option<&Key> {
        self.queue.back()
    }

    /// Returns the keys with this id, of any owner, newest first.
    pub(super) fn with_id(&self, id: SessionId) -> impl Iterator<Item = &Key> {
        let numbers = self.by_id.range((id.opened_at(), 0)..=(id.opened_at(), u64::MAX));
        let keys = numbers.rev().map(|(_, number)| &self.queue[(number - self.removed) as usize]);
        keys.filter(move |key| key.id == id)
    }

    /// Returns the keys whose entries follow `index`, oldest first.
    pub(super) fn after(&self, index: Index) -> Vector<Key> {
        self.queue.skip(self.count_up_to(index))
    }

    /// Returns the keys of the entries up to `index`, oldest first.
    pub(super) fn up_to(&self, index: Index) -> Vector<Key> {
        self.queue.take(self.count_up_to(index))
    }

    fn count_up_to(&self, index: Index) -> usize {
        let found = self.queue.binary_search_by_key(&index, |key| key.index);
        found.map_or_else(|next| next, |at| at + 1)
    }

    /// Whether `owner` may add a key, if all keys together may take `limit` by `measure`.
    pub(super) fn has_room(
        &self,
        owner: Option<NonZeroU64>,
        limit: u64,
        measure: fn(KeyUsage) -> u64,
    ) -> bool {
        let free = limit.saturating_sub(measure(self.total));
        let own = owner.and_then(|owner| self.by_owner.get(&owner)).copied().map_or(0, measure);
        own < free.saturating_mul(SHARE_OF_FREE_SPACE)
    }

    pub(super) fn push(&mut self, key: Key) {
        let is_next = self.newest().is_none_or(|newest| newest.index < key.index);
        assert!(is_next, "keys are added in log order");
        self.by_id.insert((key.id.opened_at(), self.removed + self.queue.len() as u64));
        let output_bytes = key.output_bytes();
        self.account(key.owner, |usage| {
            usage.count += 1;
            usage.output_bytes += output_bytes;
        });
        self.queue.push_back(key);
        self.skip_keys_without_output();
    }

    pub(super) fn remove_oldest(&mut self) {
        let Some(key) = self.queue.pop_front() else { return };
        self.by_id.remove(&(key.id.opened_at(), self.removed));
        self.removed += 1;
        self.account(key.owner, |usage| {
            usage.count -= 1;
            usage.output_bytes -= key.output_bytes();
        });
        self.first_output = self.first_output.saturating_sub(1);
        self.skip_keys_without_output();
    }

    /// The index of the oldest key that still has an output.
    pub(super) fn oldest_output(&self) -> Option<Index> {
        self.queue.get(self.first_output).map(|key| key.index)
    }

    pub(super) fn drop_oldest_output(&mut self) {
        let Some(key) = self.queue.get_mut(self.first_output) else { return };
        let (owner, output_bytes) = (key.owner, key.output_bytes());
        key.output = None;
        self.account(owner, |usage| usage.output_bytes -= output_bytes);
        self.skip_keys_without_output();
    }

    fn skip_keys_without_output(&mut self) {
        while self.queue.get(self.first_output).is_some_and(|key| key.output.is_none()) {
            self.first_output += 1;
        }
    }

    fn account(&mut self, owner: Option<NonZeroU64>, change: impl Fn(&mut KeyUsage)) {
        change(&mut self.total);
        let Some(owner) = owner else { return };
        let usage = self.by_owner.entry(owner).or_default();
        change(usage);
        if usage.count == 0 {
            self.by_owner.remove(&owner);
        }
    }
}
