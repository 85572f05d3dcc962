//! Decides when the next checkpoint is due.
//!
//! A checkpoint is taken after a fixed number of entries or bytes in the log, regardless of the
//! size of the state, because its cost is proportional to the changes since the previous checkpoint
//! (see [`crate::checkpoint::segments`]).

use tenure_raft::{Index, Time};

use crate::Options;

/// The maximum number of times that the retry delay doubles after failed checkpoints.
const MAX_DOUBLINGS: u32 = 5;

/// The conditions that can make a checkpoint due earlier or later than usual.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScheduleInputs {
    /// Whether a checkpoint is being sent to a follower, which will need the entries after it. The
    /// next checkpoint is then delayed.
    pub(crate) is_held: bool,
    /// Whether the log has no space for another segment. A checkpoint is then taken as soon as it
    /// would cover a new entry.
    pub(crate) is_urgent: bool,
    /// Whether the disk is low on space. A checkpoint is then taken if the state has shrunk,
    /// because that frees space.
    pub(crate) is_short: bool,
    /// The memory that a checkpoint would free: see
    /// `StateMachine::unsaved_bytes`.
    pub(crate) unsaved_bytes: u64,
    pub(crate) now: Time,
}

/// The checkpoint schedule: the amount applied since the last checkpoint, and the retry state.
#[derive(Clone, Debug)]
pub(crate) struct CheckpointSchedule {
    is_running: bool,
    /// The index up to which the newest checkpoint, or the one being written, covers the log.
    covered_index: u64,
    bytes_since: u64,
    /// The current size of the state, in bytes.
    state_bytes: u64,
    /// The largest size of the state since the last checkpoint, in bytes.
    peak_bytes: u64,
    /// The values of `covered_index`, `bytes_since` and `peak_bytes` when the running checkpoint
    /// began, to be restored if it fails.
    before: (u64, u64, u64),
    /// Whether a checkpoint has been requested. It is then due as soon as it would cover a new
    /// entry.
    is_asked_for: bool,
    /// The number of consecutive checkpoints that failed for lack of space. `not_before` is the
    /// earliest time for a retry.
    failures: u32,
    not_before: Time,
}

impl CheckpointSchedule {
    /// Creates the schedule for a state that a checkpoint at the given index covers completely.
    pub(crate) fn new(Index(covered_index): Index, state_bytes: u64) -> CheckpointSchedule {
        CheckpointSchedule {
            is_running: false,
            covered_index,
            bytes_since: 0,
            state_bytes,
            peak_bytes: state_bytes,
            before: (covered_index, 0, state_bytes),
            is_asked_for: false,
            failures: 0,
            not_before: Time(0),
        }
    }

    /// Panics unless the schedule agrees with the last indexes of the `newest` durable checkpoint
    /// and of the `applied` state.
    pub(crate) fn check_invariants(&self, newest: Index, applied: Index) {
        let durable = if self.is_running { self.before.0 } else { self.covered_index };
        assert_eq!(durable, newest.0, "Raft's snapshot is the newest durable checkpoint");
        assert!(self.covered_index <= applied.0, "a checkpoint has applied entries only");
    }

    /// Records an applied entry, with the size of the state before and after it. The entry counts
    /// with its own size or the growth of the state, whichever is larger.
    pub(crate) fn on_applied(&mut self, entry_bytes: u64, (before_bytes, state_bytes): (u64, u64)) {
        self.bytes_since += entry_bytes.max(state_bytes.saturating_sub(before_bytes));
        (self.state_bytes, self.peak_bytes) = (state_bytes, self.peak_bytes.max(state_bytes));
    }

    /// Whether a checkpoint should begin now.
    pub(crate) fn is_due(&self, applied: Index, due: ScheduleInputs, options: &Options) -> bool {
        let entries = applied.0 - self.covered_index;
        let delay = if due.is_held { options.max_checkpoint_delay } else { 1 };
        let is_wanted = due.is_urgent
            || due.is_short && self.state_bytes < self.peak_bytes - self.peak_bytes / 64
            || self.is_asked_for
            || due.unsaved_bytes >= options.max_unsaved_bytes
            || entries >= options.checkpoint_entries.saturating_mul(delay)
            || self.bytes_since >= options.checkpoint_bytes.saturating_mul(delay);
        is_wanted && entries > 0 && !self.is_running && self.not_before <= due.now
    }

    pub(crate) fn is_running(&self) -> bool {
        self.is_running
    }

    /// Whether the last checkpoint already covers the index `applied`. No new checkpoint can be
    /// taken then, because a checkpoint is named after its last entry.
    pub(crate) fn covers(&self, applied: Index) -> bool {
        applied.0 == self.covered_index
    }

    /// Records that a checkpoint at the index `applied` has begun.
    pub(crate) fn begin(&mut self, applied: Index) {
        assert!(!self.is_running, "one checkpoint is written at a time");
        assert!(self.covered_index < applied.0, "a checkpoint never overwrites the previous one");
        self.is_running = true;
        self.before = (self.covered_index, self.bytes_since, self.peak_bytes);
        (self.covered_index, self.bytes_since, self.peak_bytes) = (applied.0, 0, self.state_bytes);
    }

    /// Records that the running checkpoint is durable.
    pub(crate) fn finish(&mut self) {
        assert!(self.is_running, "only a running checkpoint finishes");
        self.is_running = false;
        self.is_asked_for = false;
        self.on_space();
    }

    /// Records that the running checkpoint failed for lack of space. It is retried with exponential
    /// backoff.
    pub(crate) fn fail(&mut self, now: Time, options: &Options) {
        assert!(self.is_running, "only a running checkpoint fails");
        self.is_running = false;
        let (covered_index, bytes, peak_bytes) = self.before;
        (self.covered_index, self.peak_bytes) = (covered_index, self.peak_bytes.max(peak_bytes));
        self.bytes_since += bytes;
        self.not_before = now.after(options.space_retry_us << self.failures.min(MAX_DOUBLINGS));
        self.failures += 1;
    }

    /// Resets the backoff, because the disk has space for a checkpoint again.
    pub(crate) fn on_space(&mut self) {
        (self.failures, self.not_before) = (0, Time(0));
    }

    /// Requests a checkpoint ahead of schedule, for example because the newest one is unreadable.
    pub(crate) fn request(&mut self) {
        self.is_asked_for = true;
    }

    /// Resets the schedule after a checkpoint from another member has replaced the state.
    pub(crate) fn install(&mut self, applied: Index, state_bytes: u64) {
        *self = CheckpointSchedule {
            is_running: self.is_running,
            ..CheckpointSchedule::new(applied, state_bytes)
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: ScheduleInputs = ScheduleInputs {
        is_held: false,
        is_urgent: false,
        is_short: false,
        unsaved_bytes: 0,
        now: Time(1),
    };
    const HELD: ScheduleInputs = ScheduleInputs { is_held: true, ..NOW };

    const VALUE_BYTES: u64 = 100_000;

    fn put(applied: &mut Index, schedule: &mut CheckpointSchedule) {
        schedule.on_applied(VALUE_BYTES, (applied.0 * VALUE_BYTES, (applied.0 + 1) * VALUE_BYTES));
        *applied = applied.next();
    }

    #[test]
    fn p3_a_large_state_waits_no_longer_than_a_small_one() {
        let options = Options { checkpoint_entries: 10, ..Options::default() };
        let mut applied = Index(0);
        let mut checkpointing = CheckpointSchedule::new(applied, 0);
        for number in 1..=1000 {
            put(&mut applied, &mut checkpointing);
            assert_eq!(checkpointing.is_due(applied, NOW, &options), number % 10 == 0);
            if number % 10 == 0 {
                checkpointing.begin(applied);
                assert!(!checkpointing.is_due(applied, NOW, &options), "one at a time");
                checkpointing.finish();
            }
        }
    }

    #[test]
    fn bytes_alone_make_a_checkpoint_due() {
        let options = Options { checkpoint_bytes: 1_000_000, ..Options::default() };
        let mut applied = Index(0);
        let mut checkpointing = CheckpointSchedule::new(applied, 0);
        for _ in 1..10 {
            put(&mut applied, &mut checkpointing);
            assert!(!checkpointing.is_due(applied, NOW, &options));
        }
        put(&mut applied, &mut checkpointing);
        assert!(checkpointing.is_due(applied, NOW, &options));
    }

    #[test]
    fn a_checkpoint_waits_for_a_follower_but_not_for_ever() {
        let options =
            Options { checkpoint_entries: 10, max_checkpoint_delay: 4, ..Options::default() };
        let mut applied = Index(0);
        let mut checkpointing = CheckpointSchedule::new(applied, 0);
        for number in 1..=40 {
            put(&mut applied, &mut checkpointing);
            assert_eq!(checkpointing.is_due(applied, NOW, &options), number >= 10);
            assert_eq!(
                checkpointing.is_due(applied, HELD, &options),
                number >= 40,
                "the log stays bounded"
            );
        }
    }

    #[test]
    fn a_checkpoint_without_space_is_due_again_but_not_at_once() {
        let options = Options { checkpoint_entries: 10, ..Options::default() };
        let at = |us| ScheduleInputs { now: Time(us), ..NOW };
        let mut applied = Index(0);
        let mut checkpointing = CheckpointSchedule::new(applied, 0);
        (0..10).for_each(|_| put(&mut applied, &mut checkpointing));
        let mut now_us = 0;
        for wait_us in [1, 2, 4, 8, 16, 32, 32].map(|times| times * options.space_retry_us) {
            assert!(checkpointing.is_due(applied, at(now_us), &options));
            checkpointing.begin(applied);
            checkpointing.fail(Time(now_us), &options);
            assert!(!checkpointing.is_due(applied, at(now_us + wait_us - 1), &options));
            now_us += wait_us;
        }
        checkpointing.begin(applied);
        checkpointing.fail(Time(now_us), &options);
        checkpointing.on_space();
        assert!(checkpointing.is_due(applied, at(now_us), &options), "there is space");
        checkpointing.begin(applied);
        checkpointing.finish();
        assert!(!checkpointing.is_due(applied, at(now_us), &options));
    }

    #[test]
    fn urgent_or_requested_checkpoints_are_due_immediately() {
        let options = Options::default();
        let urgent = ScheduleInputs { is_urgent: true, ..NOW };
        let mut applied = Index(0);
        let mut checkpointing = CheckpointSchedule::new(applied, 0);
        assert!(!checkpointing.is_due(applied, urgent, &options), "there is nothing to write");
        put(&mut applied, &mut checkpointing);
        assert!(checkpointing.is_due(applied, urgent, &options));
        assert!(!checkpointing.is_due(applied, NOW, &options));
        let short = ScheduleInputs { is_short: true, ..NOW };
        assert!(!checkpointing.is_due(applied, short, &options), "it would give nothing back");
        checkpointing.on_applied(10, (VALUE_BYTES, 0));
        assert!(checkpointing.is_due(applied, short, &options));
        checkpointing.begin(applied);
        checkpointing.fail(NOW.now, &options);
        assert!(
            checkpointing.is_due(
                applied,
                ScheduleInputs { now: Time(u64::MAX), ..short },
                &options
            ),
            "as before"
        );
        checkpointing.on_space();
        checkpointing.request();
        assert!(checkpointing.is_due(applied, NOW, &options));
    }
}
