//! Why a member must stop although no operation failed.

use tenure_raft::NodeId;
use tenure_raft::{EntryId, Index};

use super::Replica;
use crate::FeatureLevel;
use crate::apply::NotUnderstood;
use crate::machine::StateMachine;

/// Why a member must stop although no operation failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Halt {
    /// It has less than it acknowledged.
    #[error(transparent)]
    Loss(Loss),
    /// It cannot execute an entry of a newer version.
    #[error(transparent)]
    NotUnderstood(NotUnderstood),
    /// It does not understand the cluster's feature level.
    #[error(
        "the cluster uses feature level {cluster}, this member understands {own}: start it with a newer version"
    )]
    TooOld {
        /// The cluster's level.
        cluster: FeatureLevel,
        /// What this member understands.
        own: FeatureLevel,
    },
    /// Its state differs from the others'.
    #[error(
        "the state of this member differs from the one that a quorum agrees on: its memory may be damaged, it was \
         restored from another snapshot, or the state machine is not deterministic. Remove it from the cluster and add it again"
    )]
    Diverged,
    /// The members' states differ, and none is known to be right.
    #[error(
        "the states of the members differ, and no quorum agrees on one: the state machine is probably not deterministic. Correct \
         it, restart one member with --force-new-cluster, and add the others again"
    )]
    Disagreement,
    /// A peer knows it with another data directory.
    #[error(
        "this member has already been bootstrapped: member {:x} knows it with another data directory, so its disk was \
         emptied or replaced. Remove it from the cluster and add it again. If a majority has lost its data, first restart \
         a member that has it with --force-new-cluster", by.as_u64()
    )]
    Disowned {
        /// The peer.
        by: NodeId,
    },
    /// A second cluster with the same cluster id has replaced it.
    #[error(
        "member {:x} belongs to a second cluster with this cluster id, which expects another member at this address. One of the \
         two was bootstrapped by wiped members. Keep all data directories, stop all members, and restart one that has the \
         right data with --force-new-cluster", by.as_u64()
    )]
    OtherHistory {
        /// The peer.
        by: NodeId,
    },
    /// It was founded with another state than the others.
    #[error(
        "the state of this member differs from the one that the others began with: all members of a restored cluster \
         must be restored from the same snapshot, with the same options"
    )]
    OtherInitialState,
    /// Most of the others run another state machine.
    #[error("the other members run another state machine")]
    OtherStateMachine,
}

impl<M: StateMachine> Replica<M> {
    /// Why this member must stop, if it must.
    pub fn halt(&self) -> Option<Halt> {
        self.halt.clone()
    }

    /// The state of the cluster may say that this member must stop.
    pub(super) fn check_cluster_state(&mut self) {
        self.check_level();
        self.check_consistency();
    }
}

/// A member has less than it acknowledged: it must stop.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "this member acknowledged index {} in term {} and has the log up to index {}: its data directory was put back to an \
     older copy while it ran. Remove it from the cluster and add it again", had.index.0, had.term.0, has.0
)]
pub struct Loss {
    /// The last index that it acknowledged, and the term of that leader.
    pub had: EntryId,
    /// The last index that it has.
    pub has: Index,
}
