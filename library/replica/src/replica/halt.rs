//! Why a member must stop although no operation failed.

use super::Replica;
use crate::Incompatible;
use crate::apply::NotUnderstood;
use crate::identity::IdentityFault;
use crate::machine::StateMachine;

/// Why a member must stop although no operation failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Halt {
    /// Its data directory is no longer valid for this member.
    #[error(transparent)]
    Identity(IdentityFault),
    /// It cannot execute an entry of a newer version.
    #[error(transparent)]
    NotUnderstood(NotUnderstood),
    /// Its release is incompatible with the cluster.
    #[error(transparent)]
    Incompatible(Incompatible),
    /// Its state differs from the others'.
    #[error(
        "the state of this member differs from the one that a quorum agrees on: its memory may be damaged, it was \
         restored from another snapshot, or the state machine is not deterministic. Remove it from the cluster and add it again"
    )]
    Diverged,
    /// The members' states differ, and none is known to be right.
    #[error(
        "the states of the members differ, and no quorum agrees on one: the state machine is probably not deterministic. Correct \
         it, restart one member with Options::forces_new_cluster, and add the others again"
    )]
    Disagreement,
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
