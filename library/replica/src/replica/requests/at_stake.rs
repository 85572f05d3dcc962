//! Finds the timers that a leader's unapplied entries may create or end.

use std::collections::{BTreeSet, VecDeque};

use tenure_raft::{EntryId, Index, Payload};

use crate::FeatureLevel;
use crate::proposal::command::{self, Body};
use crate::replica::shared::Shared;

/// The result of the last search, so that each entry is decoded only once.
#[derive(Clone, Default, Debug)]
pub(super) struct TimersAtStake {
    /// The last entry that was examined. A leader's log only grows within its term.
    last: EntryId,
    timers: VecDeque<(Index, i64)>,
}

impl TimersAtStake {
    /// Returns the timers' ids, or `None` if an entry cannot be decoded. The member must have
    /// applied an entry of the term that it leads.
    pub(super) fn find(&mut self, shared: &Shared, level: FeatureLevel) -> Option<BTreeSet<i64>> {
        let log = shared.node.log();
        if self.last.term != shared.node.current_term() {
            *self = TimersAtStake::default();
        }
        self.timers.retain(|&(index, _)| index > log.last_applied());
        let examined = self.last.index.0.saturating_sub(log.last_applied().0);
        for entry in log.unapplied().skip(examined as usize) {
            if let Payload::Command(bytes) = &entry.payload
                && let (_, Body::Machine(command)) =
                    command::decode(shared.machine_type, bytes, level).ok()?
            {
                let ids = command.erased().timers_at_stake();
                self.timers.extend(ids.into_iter().map(|id| (entry.id.index, id)));
            }
            self.last = entry.id;
        }
        Some(self.timers.iter().map(|&(_, id)| id).collect())
    }
}
