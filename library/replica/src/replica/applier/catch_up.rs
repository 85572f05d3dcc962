//! Decides whether a member has caught up after its start: whether its state contains everything
//! that it may have exposed to clients before.

use tenure_raft::{EntryId, Index, Restored};

/// The progress of catching up.
#[derive(Clone, Debug)]
pub(super) struct CatchUp {
    /// The last entry that the log had at the start. No later entry can have been applied before
    /// the start.
    recovered_last: EntryId,
    has_caught_up: bool,
}

impl CatchUp {
    /// Creates the state for a start from `restored`. A new member has neither voted nor followed a
    /// leader.
    pub(super) fn new(restored: &Restored, is_new: bool) -> CatchUp {
        let Restored { snapshot, entries, .. } = restored;
        let recovered_last = entries.last().map_or(snapshot.last_included, |entry| entry.id);
        // A new member has not caught up, because its directory may have replaced one with more
        // data.
        CatchUp { recovered_last, has_caught_up: entries.is_empty() && !is_new }
    }

    pub(super) fn has_caught_up(&self) -> bool {
        self.has_caught_up
    }

    /// Whether the entry at `index` may have been applied before this start.
    pub(super) fn is_recovered(&self, index: Index) -> bool {
        index <= self.recovered_last.index
    }

    /// Records that the state now includes `entry`.
    ///
    /// The member has caught up if the entry is the last of the recovered log or later, or has a
    /// later term, whose leader has all earlier committed entries (paper §5.4.1).
    pub(super) fn on_applied(&mut self, entry: EntryId) {
        self.has_caught_up |= entry >= self.recovered_last;
    }

    /// Records that a linearizable read was served, which proves that the member has caught up.
    pub(super) fn on_read(&mut self) {
        self.has_caught_up = true;
    }
}
