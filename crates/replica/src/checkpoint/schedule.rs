//! When the next checkpoint is due.
//!
//! Checkpoints are taken after a number of entries or bytes in the log, whatever the size of the state: a checkpoint
//! costs in proportion to what has changed since the one before (see [`crate::checkpoint::segments`]).

use tenure_raft::Time;
use tenure_store::Store;

use crate::Options;

/// The maximum number of times that the wait after a failure is doubled.
const MOST_DOUBLINGS: u32 = 5;

/// What may bring a checkpoint forward or delay it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Due {
    /// A follower needs entries that the checkpoint would let the log discard: the checkpoint waits longer.
    pub(crate) is_held: bool,
    /// The log has no space for another segment: a checkpoint is taken as soon as it would free some.
    pub(crate) is_urgent: bool,
    /// The disk is short of space, and a compaction frees some with the next checkpoint.
    pub(crate) is_short: bool,
    pub(crate) now: Time,
}

/// The state of checkpointing, and what has been applied since the last checkpoint.
#[derive(Clone, Debug)]
pub(crate) struct CheckpointSchedule {
    is_running: bool,
    /// The index up to which the newest checkpoint, or the one being written, covers the log.
    covered_index: u64,
    bytes_since: u64,
    /// The compact revision in that checkpoint.
    compact_revision: i64,
    /// The three values before the checkpoint that is being written.
    before: (u64, u64, i64),
    /// A new checkpoint is written as soon as it would cover anything new.
    is_asked_for: bool,
    /// How many checkpoints in a row failed because the disk was full, and when the next attempt may begin.
    failures: u32,
    not_before: Time,
}

impl CheckpointSchedule {
    /// The whole state is in a checkpoint.
    pub(crate) fn covered(store: &Store) -> CheckpointSchedule {
        let covered_index = store.applied_index();
        CheckpointSchedule {
            is_running: false,
            covered_index,
            bytes_since: 0,
            compact_revision: store.compact_revision(),
            before: (covered_index, 0, store.compact_revision()),
            is_asked_for: false,
            failures: 0,
            not_before: Time(0),
        }
    }

    /// An entry was applied that counts as this many bytes.
    pub(crate) fn on_applied(&mut self, bytes: usize) {
        self.bytes_since += bytes as u64;
    }

    /// Whether a checkpoint is to be written now.
    pub(crate) fn is_due(&self, store: &Store, due: Due, options: &Options) -> bool {
        let entries = store.applied_index() - self.covered_index;
        let delay = if due.is_held { options.max_checkpoint_delay } else { 1 };
        let is_wanted = due.is_urgent
            || due.is_short && store.compact_revision() > self.compact_revision
            || self.is_asked_for
            || entries >= options.checkpoint_entries.saturating_mul(delay)
            || self.bytes_since >= options.checkpoint_bytes.saturating_mul(delay);
        is_wanted && entries > 0 && !self.is_running && self.not_before <= due.now
    }

    /// A checkpoint of the current state is being written.
    pub(crate) fn begin(&mut self, store: &Store) {
        self.is_running = true;
        self.before = (self.covered_index, self.bytes_since, self.compact_revision);
        (self.covered_index, self.bytes_since) = (store.applied_index(), 0);
        self.compact_revision = store.compact_revision();
    }

    /// The checkpoint is written.
    pub(crate) fn finish(&mut self) {
        self.is_running = false;
        self.is_asked_for = false;
        self.on_room();
    }

    /// The disk was full: the checkpoint is still due, but not at once.
    pub(crate) fn fail(&mut self, now: Time, options: &Options) {
        self.is_running = false;
        let (covered_index, bytes, compact_revision) = self.before;
        (self.covered_index, self.compact_revision) = (covered_index, compact_revision);
        self.bytes_since += bytes;
        self.not_before = now.after(options.room_retry_us << self.failures.min(MOST_DOUBLINGS));
        self.failures += 1;
    }

    /// There is space for a checkpoint now.
    pub(crate) fn on_room(&mut self) {
        (self.failures, self.not_before) = (0, Time(0));
    }

    /// One is wanted though it is not due: the newest cannot be read any more, say.
    pub(crate) fn ask(&mut self) {
        self.is_asked_for = true;
    }

    /// A checkpoint from another member has replaced the state.
    pub(crate) fn install(&mut self, store: &Store) {
        *self = CheckpointSchedule { is_running: self.is_running, ..CheckpointSchedule::covered(store) };
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tenure_store::{Command, PutRequest};

    use super::*;

    const NOW: Due = Due { is_held: false, is_urgent: false, is_short: false, now: Time(1) };
    const HELD: Due = Due { is_held: true, ..NOW };

    const VALUE_BYTES: usize = 100_000;

    fn put(store: &mut Store, checkpointing: &mut CheckpointSchedule) {
        let value = Bytes::from(vec![7; VALUE_BYTES]);
        let put = PutRequest { key: Bytes::from_static(b"k"), value, ..PutRequest::default() };
        let applied = store.apply(store.applied_index() + 1, &Command::put(put));
        assert!(applied.result.is_ok());
        checkpointing.on_applied(VALUE_BYTES);
    }

    #[test]
    fn p3_a_large_state_waits_no_longer_than_a_small_one() {
        let options = Options { checkpoint_entries: 10, ..Options::default() };
        let mut store = Store::new();
        let mut checkpointing = CheckpointSchedule::covered(&store);
        for number in 1..=1000 {
            put(&mut store, &mut checkpointing);
            assert_eq!(checkpointing.is_due(&store, NOW, &options), number % 10 == 0);
            if number % 10 == 0 {
                checkpointing.begin(&store);
                assert!(!checkpointing.is_due(&store, NOW, &options), "one at a time");
                checkpointing.finish();
            }
        }
    }

    #[test]
    fn bytes_alone_make_a_checkpoint_due() {
        let options = Options { checkpoint_bytes: 1_000_000, ..Options::default() };
        let mut store = Store::new();
        let mut checkpointing = CheckpointSchedule::covered(&store);
        for _ in 1..10 {
            put(&mut store, &mut checkpointing);
            assert!(!checkpointing.is_due(&store, NOW, &options));
        }
        put(&mut store, &mut checkpointing);
        assert!(checkpointing.is_due(&store, NOW, &options));
    }

    #[test]
    fn a_checkpoint_waits_for_a_follower_but_not_for_ever() {
        let options = Options { checkpoint_entries: 10, max_checkpoint_delay: 4, ..Options::default() };
        let mut store = Store::new();
        let mut checkpointing = CheckpointSchedule::covered(&store);
        for number in 1..=40 {
            put(&mut store, &mut checkpointing);
            assert_eq!(checkpointing.is_due(&store, NOW, &options), number >= 10);
            assert_eq!(checkpointing.is_due(&store, HELD, &options), number >= 40, "the log stays bounded");
        }
    }

    #[test]
    fn a_checkpoint_without_room_is_due_again_but_not_at_once() {
        let options = Options { checkpoint_entries: 10, ..Options::default() };
        let at = |us| Due { now: Time(us), ..NOW };
        let mut store = Store::new();
        let mut checkpointing = CheckpointSchedule::covered(&store);
        (0..10).for_each(|_| put(&mut store, &mut checkpointing));
        let mut now_us = 0;
        for wait_us in [1, 2, 4, 8, 16, 32, 32].map(|times| times * options.room_retry_us) {
            assert!(checkpointing.is_due(&store, at(now_us), &options));
            checkpointing.begin(&store);
            checkpointing.fail(Time(now_us), &options);
            assert!(!checkpointing.is_due(&store, at(now_us + wait_us - 1), &options));
            now_us += wait_us;
        }
        checkpointing.begin(&store);
        checkpointing.fail(Time(now_us), &options);
        checkpointing.on_room();
        assert!(checkpointing.is_due(&store, at(now_us), &options), "there is room");
        checkpointing.begin(&store);
        checkpointing.finish();
        assert!(!checkpointing.is_due(&store, at(now_us), &options));
    }

    #[test]
    fn what_is_urgent_or_unreadable_is_written_as_soon_as_it_brings_anything() {
        let options = Options::default();
        let urgent = Due { is_urgent: true, ..NOW };
        let mut store = Store::new();
        let mut checkpointing = CheckpointSchedule::covered(&store);
        assert!(!checkpointing.is_due(&store, urgent, &options), "there is nothing to write");
        put(&mut store, &mut checkpointing);
        assert!(checkpointing.is_due(&store, urgent, &options));
        assert!(!checkpointing.is_due(&store, NOW, &options));
        let short = Due { is_short: true, ..NOW };
        assert!(!checkpointing.is_due(&store, short, &options), "it would give nothing back");
        let compaction = Command::compact(store.revision());
        assert!(store.apply(store.applied_index() + 1, &compaction).result.is_ok());
        assert!(checkpointing.is_due(&store, short, &options));
        checkpointing.begin(&store);
        checkpointing.fail(NOW.now, &options);
        assert!(checkpointing.is_due(&store, Due { now: Time(u64::MAX), ..short }, &options), "as before");
        checkpointing.on_room();
        checkpointing.ask();
        assert!(checkpointing.is_due(&store, NOW, &options));
    }
}
