//! The steps that a supervisor can take with its own process.

use std::fmt;

use tenure_replica::identity::History;

use crate::declaration::{DeclaredMember, Recovery};
use crate::status::{Digest, Pause};

/// The next step of a supervisor. Every action except `Run` first stops a running member.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Action {
    /// Start the member, or keep it running.
    Run,
    /// Do nothing, for the given reason.
    Wait(String),
    /// Look for members that would contradict a bootstrap, on the peer port.
    Listen,
    /// Begin a new history, with this process as its only member. `replaced` has the ids of the
    /// histories that the new one replaces, and the number of the recovery.
    Create { origin: Origin, replaced: History },
    /// Become the member `member_id`, which the cluster of `contact` has added for this process.
    /// That cluster has committed the entries in `applied`.
    Join { contact: DeclaredMember, member_id: u64, applied: Digest },
    /// Promise durably not to run the member.
    Pause(Pause),
    /// Withdraw the promise of `Pause`.
    Resume,
    /// Read and publish a summary of the log.
    ReadLog,
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Action::Run => write!(f, "running"),
            Action::Wait(reason) => write!(f, "waiting: {reason}"),
            Action::Create { origin: Origin::Empty, .. } => write!(f, "bootstrapping the cluster"),
            Action::Create { replaced, .. } => {
                write!(f, "carrying out recovery {}", replaced.recovery)
            }
            Action::Join { contact, .. } => write!(f, "joining the cluster of {}", contact.name),
            Action::Listen => write!(f, "listening for the members of an earlier cluster"),
            Action::Pause(_) => write!(f, "pausing for a recovery"),
            Action::Resume => write!(f, "resuming, because the recovery was withdrawn or refused"),
            Action::ReadLog => write!(f, "reading the log for a recovery"),
        }
    }
}

/// The initial data of a new history.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Origin {
    Empty,
    OwnLog,
    Restore(Recovery),
}
