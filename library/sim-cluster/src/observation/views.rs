//! Read-only views of running members, through which checkers inspect them.

use std::fmt;
use std::io;

use tenure_raft::{Configuration, Entry, EntryId, HardState, Node, NodeId, Time};
use tenure_replica::{IdentityError, RecoveryError};

use crate::hosted::Hosted;

/// A read-only view of a running member.
#[derive(Clone, Copy)]
pub struct MemberView<'a> {
    /// The member's replica.
    pub replica: &'a Hosted,
    /// The configuration that the member uses, according to the events that it has reported.
    pub in_force: &'a Configuration,
    /// The current time on the member's own clock.
    pub clock: Time,
    /// The leader from which the member last received an append or a heartbeat, and the time of
    /// that message on the member's clock. `None` once that connection breaks, or the member
    /// suspects that the leader has failed.
    pub heard_leader: Option<(NodeId, Time)>,
    /// Whether the member is the leader, and is transferring leadership.
    pub is_transferring: bool,
}

impl<'a> MemberView<'a> {
    /// The member's Raft core.
    pub fn node(&self) -> &'a Node {
        self.replica.node()
    }

    /// The member's id.
    pub fn id(&self) -> NodeId {
        self.node().id()
    }
}

impl fmt::Debug for MemberView<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.id())
    }
}

/// One of a member's disks, which can fail independently.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskPart {
    /// The disk that holds the log.
    Log,
    /// The disk that holds the checkpoints.
    Checkpoints,
}

/// The recovered content of a log.
#[derive(Clone, Debug)]
pub struct RecoveredLog {
    /// The term and the vote.
    pub hard_state: HardState,
    /// The id of the entry just before the log's first entry.
    pub start: EntryId,
    /// The entries of the log, in order.
    pub entries: Vec<Entry>,
}

impl RecoveredLog {
    /// The id of the last entry, or `start` if the log is empty.
    pub fn last(&self) -> EntryId {
        self.entries.last().map_or(self.start, |entry| entry.id)
    }
}

/// The reason why a member cannot start, or has to stop.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    /// An error in the member's log or checkpoints.
    #[error(transparent)]
    Data(#[from] RecoveryError),
    /// An error in loading or saving the member's identity.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// An I/O error in the member's data directory.
    #[error(transparent)]
    Directory(#[from] io::Error),
}

impl MemberError {
    /// The underlying I/O error, if a disk operation has failed.
    pub fn io_error(&self) -> Option<&io::Error> {
        match self {
            MemberError::Data(error) => error.io_error(),
            MemberError::Identity(IdentityError::Io { source, .. })
            | MemberError::Directory(source) => Some(source),
            MemberError::Identity(_) => None,
        }
    }
}
