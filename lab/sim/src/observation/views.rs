//! Read-only views of members for observations.

use std::fmt;
use std::io;

use tenure_kv::Replica;
use tenure_raft::{Configuration, Entry, EntryId, HardState, Node, NodeId, Time};
use tenure_replica::{IdentityError, RecoveryError};

/// A running member.
#[derive(Clone, Copy)]
pub struct MemberView<'a> {
    /// The member itself.
    pub replica: &'a Replica,
    /// The configuration that it uses, according to its events.
    pub in_force: &'a Configuration,
    /// The time on its own clock.
    pub clock: Time,
    /// The last leader that it has received from, and when by its own clock; `None` after that
    /// connection broke.
    pub heard_leader: Option<(NodeId, Time)>,
    /// Whether it leads, and is transferring leadership.
    pub hands_over: bool,
}

impl<'a> MemberView<'a> {
    /// Its Raft core.
    pub fn node(&self) -> &'a Node {
        self.replica.node()
    }

    /// Its name.
    pub fn id(&self) -> NodeId {
        self.node().id()
    }
}

impl fmt::Debug for MemberView<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.id())
    }
}

/// The disks of a member that can fail independently.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DiskPart {
    /// That of its log.
    Log,
    /// That of its checkpoints.
    Checkpoints,
}

/// The recovered content of a log.
#[derive(Clone, Debug)]
pub struct Recovered {
    /// The term and the vote.
    pub hard_state: HardState,
    /// The entry before the log.
    pub start: EntryId,
    /// The entries.
    pub entries: Vec<Entry>,
}

impl Recovered {
    /// The last entry, or the one before the log if it is empty.
    pub fn last(&self) -> EntryId {
        self.entries.last().map_or(self.start, |entry| entry.id)
    }
}

/// Why a member cannot start, or has to stop.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    /// Its log or its checkpoints.
    #[error(transparent)]
    Data(#[from] RecoveryError),
    /// Its identity.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// Its directory.
    #[error(transparent)]
    Directory(#[from] io::Error),
}

impl MemberError {
    /// The error of the disk, if the disk has failed.
    pub fn io_error(&self) -> Option<&io::Error> {
        match self {
            MemberError::Data(error) => error.io_error(),
            MemberError::Identity(IdentityError::Io { source, .. })
            | MemberError::Directory(source) => Some(source),
            MemberError::Identity(_) => None,
        }
    }
}
