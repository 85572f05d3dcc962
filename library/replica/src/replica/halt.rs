//! The conditions that stop a member although its own files are intact.

use super::Replica;
use crate::apply::NotUnderstood;
use crate::identity::IdentityFault;
use crate::{ApplyError, Incompatible, OptionNames};

/// The reason why a member must stop although its own files are intact.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{}", self.message(&OptionNames::DEFAULT))]
pub enum Halt {
    /// The data directory is no longer valid for this member.
    Identity(IdentityFault),
    /// The log has an entry that this release cannot execute.
    NotUnderstood(NotUnderstood),
    /// The member's release is incompatible with the cluster's feature level.
    Incompatible(Incompatible),
    /// The member's state differs from the state that a quorum agrees on.
    Diverged,
    /// The members' states differ, and no quorum agrees on one of them.
    Disagreement,
    /// An upgrade of the state machine, or a transaction of its database, has failed.
    Apply(ApplyError),
}

impl Halt {
    /// Returns the error message, which refers to options by `names`. `Display` uses the default
    /// names.
    pub fn message(&self, names: &OptionNames) -> String {
        match self {
            Self::Identity(fault) => fault.message(names),
            Self::NotUnderstood(error) => error.to_string(),
            Self::Incompatible(error) => error.to_string(),
            Self::Apply(error) => error.to_string(),
            Self::Diverged => {
                "the state of this member differs from the one that a quorum agrees on: its memory \
                 may be damaged, it was restored from another snapshot, or the state machine is \
                 not deterministic. Remove it from the cluster and add it again"
                    .to_owned()
            }
            Self::Disagreement => format!(
                "the states of the members differ, and no quorum agrees on one: the state machine \
                 is probably not deterministic. Correct it, restart one member with {}, and add \
                 the others again",
                names.force_new_cluster
            ),
        }
    }
}

impl Replica {
    /// Returns the reason why this member must stop, or `None` if it can continue.
    pub fn halt(&self) -> Option<Halt> {
        self.halt.clone()
    }

    /// Halts this member if the cluster's metadata has a feature level that this release is
    /// incompatible with, or records that this member's state has diverged or that no quorum agrees
    /// on a state.
    pub(super) fn check_cluster_state(&mut self) {
        self.check_level();
        self.check_consistency();
    }
}
