//! The events about a state machine that an operator should learn of.

use tenure_raft::{Index, NodeId};

/// An event for the member's log, from [`Replica::take_incident`](crate::Replica::take_incident).
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Incident {
    /// This leader has tried a migration, which has failed. The cluster stays at its level.
    UpgradeFailed {
        /// The reason, with the feature level.
        why: String,
    },
    /// This member refuses an entry, and waits until the other members refuse it too.
    AwaitsRefusals {
        /// The index of the entry.
        index: Index,
        /// The members that have not reported that they refuse it.
        members: Vec<NodeId>,
    },
    /// All members refuse the entry at this index, so it is skipped.
    Skipped(Index),
}
