//! Decides when the commit index is stored.
//!
//! Raft does not need the commit index after a restart, because every leader has all committed
//! entries. A leader that was elected by rolled-back members does not, and a member can defend only
//! the entries that it knows to be committed.
//!
//! Each log write carries the commit index, so only an idle log needs a write of its own.

use tenure_raft::{Index, Time};

/// The time for which a new commit index waits for a log write to carry it, in microseconds.
const MAX_DELAY_US: u64 = 1_000_000;

/// The commit index that is to be stored.
#[derive(Clone, Debug)]
pub(super) struct CommitIndex {
    index: Index,
    /// The time by which `index` must be written; `Time::NEVER` if a job has it already.
    due_at: Time,
}

impl CommitIndex {
    pub(super) fn new(stored: Index) -> CommitIndex {
        CommitIndex { index: stored, due_at: Time::NEVER }
    }

    pub(super) fn index(&self) -> Index {
        self.index
    }

    pub(super) fn due_at(&self) -> Time {
        self.due_at
    }

    pub(super) fn advance(&mut self, now: Time, index: Index) {
        if index > self.index {
            self.index = index;
            self.due_at = self.due_at.min(now.after(MAX_DELAY_US));
        }
    }

    /// Records that a job of the log worker carries the index.
    pub(super) fn on_submitted(&mut self) {
        self.due_at = Time::NEVER;
    }
}
