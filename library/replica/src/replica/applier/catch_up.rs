//! Decides whether a member has caught up after its start: whether its state contains everything
//! that it may have exposed to clients before.

use tenure_raft::{EntryId, Index, Restored};

/// Tracks whether a restarted member has applied everything that it may have shown to clients
/// before the restart.
#[derive(Clone, Debug)]
pub(super) struct CatchUp {
    /// The last entry of the log when this member started. No later entry can have been applied
    /// before that start.
    recovered_last: EntryId,
    has_caught_up: bool,
}

impl CatchUp {
    /// Creates the tracker for a member that starts with the recovered data `restored`. `is_new`
    /// means that the member has neither voted nor followed a leader.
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
    /// The member has caught up once it has applied the last entry that its log had at the start.
    /// An entry of a later term suffices too, because that term's leader has all earlier committed
    /// entries (paper §5.4.1).
    pub(super) fn on_applied(&mut self, entry: EntryId) {
        self.has_caught_up |= entry >= self.recovered_last;
    }

    /// Records that a linearizable read was served, which proves that the member has caught up.
    pub(super) fn on_read(&mut self) {
        self.has_caught_up = true;
    }
}
