//! The conditions that stop a member although no operation has failed.

use super::Replica;
use crate::Incompatible;
use crate::apply::NotUnderstood;
use crate::identity::IdentityFault;
use crate::machine::StateMachine;

/// The reason why a member must stop although no operation has failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Halt {
    /// The data directory is no longer valid for this member.
    #[error(transparent)]
    Identity(IdentityFault),
    /// The log has an entry that this release cannot execute.
    #[error(transparent)]
    NotUnderstood(NotUnderstood),
    /// The member's release is incompatible with the cluster's feature level.
    #[error(transparent)]
    Incompatible(Incompatible),
    /// The member's state differs from the state that a quorum agrees on.
    #[error(
        "the state of this member differs from the one that a quorum agrees on: its memory may be \
         damaged, it was restored from another snapshot, or the state machine is not \
         deterministic. Remove it from the cluster and add it again"
    )]
    Diverged,
    /// The members' states differ, and no quorum agrees on one of them.
    #[error(
        "the states of the members differ, and no quorum agrees on one: the state machine is \
         probably not deterministic. Correct it, restart one member with \
         Options::force_new_cluster, and add the others again"
    )]
    Disagreement,
}

impl<M: StateMachine> Replica<M> {
    /// Returns the reason why this member must stop, or `None` if it can continue.
    pub fn halt(&self) -> Option<Halt> {
        self.halt.clone()
    }

    /// Halts this member if the cluster state has an incompatible feature level, or records a
    /// divergence.
    pub(super) fn check_cluster_state(&mut self) {
        self.check_level();
        self.check_consistency();
    }
}
