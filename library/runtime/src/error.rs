//! Why a proposal failed, and why a member did not start or had to stop.

use std::io;
use std::path::PathBuf;

use tenure_disk::DiskError;
use tenure_net::tls::TlsError;
use tenure_raft::TransferError;
use tenure_replica::identity::IdentityFault;
use tenure_replica::{Failure, IdentityError, RecoveryError};
use tenure_wal::WalError;

/// Why a proposal failed, or has an unknown outcome.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProposeError {
    /// The command was not applied, and never will be. It is safe to propose it again.
    #[error("not executed: {0}")]
    NotExecuted(Failure),
    /// The command was not applied because of its content. A retry fails too, at least until the
    /// feature level rises.
    #[error("not executed: {failure}: {reason}")]
    Rejected {
        /// [`Failure::Unsupported`] or [`Failure::Undecodable`].
        failure: Failure,
        /// The details, with the path of the field or variant.
        reason: String,
    },
    /// The command may have been applied, or may be applied later. Proposing it again may apply it
    /// twice.
    #[error("outcome unknown: {0}")]
    Unknown(Failure),
}

impl ProposeError {
    /// The cause, without its details.
    pub fn failure(&self) -> Failure {
        match *self {
            Self::NotExecuted(failure)
            | Self::Rejected { failure, .. }
            | Self::Unknown(failure) => failure,
        }
    }
}

impl From<Failure> for ProposeError {
    fn from(failure: Failure) -> ProposeError {
        if failure.is_certainly_not_done() {
            ProposeError::NotExecuted(failure)
        } else {
            ProposeError::Unknown(failure)
        }
    }
}

/// Why a transfer of leadership has not begun.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TransferFailure {
    /// This member is not the leader, or the target is not a voter.
    #[error(transparent)]
    Refused(#[from] TransferError),
    /// The member has stopped.
    #[error(transparent)]
    Failed(#[from] Failure),
}

/// Invalid options.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OptionsError {
    /// The member is not in the list of members.
    #[error(
        "couldn't find local name {name:?} in the initial cluster configuration ({known}): check Options::name and \
         Options::initial_cluster"
    )]
    NameNotInCluster {
        /// The name.
        name: String,
        /// The names in the list.
        known: String,
    },
    /// The other members would look for this one at an address that it does not advertise.
    #[error(
        "Options::initial_cluster has {name}={in_cluster} but missing from Options::initial_advertise_peer_urls={advertised}"
    )]
    PeerUrlsDiffer {
        /// The name.
        name: String,
        /// Its URLs in `Options::initial_cluster`.
        in_cluster: String,
        /// Its URLs in `Options::initial_advertise_peer_urls`.
        advertised: String,
    },
    /// Two members have the same address.
    #[error("Options::initial_cluster names {url} twice: every member needs a peer URL of its own")]
    DuplicateUrl {
        /// The address.
        url: String,
    },
    /// The initial cluster cannot be parsed.
    #[error("Options::initial_cluster: {0}")]
    InitialCluster(String),
    /// A value is out of its range.
    #[error("{0}")]
    Invalid(&'static str),
}

/// Why a member did not start.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// Invalid options.
    #[error(transparent)]
    Options(#[from] OptionsError),
    /// A certificate or a key cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// An address cannot be bound.
    #[error(
        "cannot listen for peers at {url}: {source}. Options::listen_peer_urls sets another address"
    )]
    Listen {
        /// The address.
        url: String,
        /// The system's error.
        r#source: io::Error,
    },
    /// The data directory belongs to another state machine.
    #[error(
        "{data_dir} holds the data of the state machine {found:?}, and this one is {own:?}. If it was only renamed, return the old name from `StateMachine::name`"
    )]
    OtherStateMachine {
        /// The data directory.
        data_dir: PathBuf,
        /// The name in it.
        found: String,
        /// [`StateMachine::name`](crate::StateMachine::name).
        own: String,
    },
    /// A backup cannot be read, is damaged, or is of another state machine.
    #[error("cannot restore the backup: {0}")]
    Backup(io::Error),
    /// The directory for a restored member is in use.
    #[error("{data_dir} is not empty: a snapshot is restored into a new directory")]
    NotEmpty {
        /// The data directory.
        data_dir: PathBuf,
    },
    /// A restore into the directory was started, but did not finish.
    #[error(
        "the restore of a snapshot into {data_dir} is incomplete: delete that directory, and restore again"
    )]
    RestoreIncomplete {
        /// The data directory.
        data_dir: PathBuf,
    },
    /// The data directory belongs to another member.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The data directory cannot be opened.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The log cannot be opened.
    #[error(transparent)]
    Log(#[from] WalError),
    /// The data cannot be recovered.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    /// A file of the data directory cannot be read or written.
    #[error("cannot {op} {path}: {source}")]
    File {
        /// The operation.
        op: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's error.
        r#source: io::Error,
    },
    /// An operating system resource, such as a thread, is unavailable.
    #[error("{what}: {source}")]
    Io {
        /// The operation.
        what: &'static str,
        /// The system's error.
        r#source: io::Error,
    },
    /// The disk is full, and no reserve is left to release.
    #[error(
        "not enough disk space to start ({why}): free a megabyte on the volume of Options::data_dir"
    )]
    DiskFull {
        /// The operation, and the system's error.
        why: String,
    },
    /// The cluster that is to be joined does not know this member, or cannot be asked.
    #[error("{0}")]
    Join(String),
    /// A new cluster cannot be forced, because other members may still be running.
    #[error(
        "Options::forces_new_cluster is for a cluster whose majority is permanently lost, but others may still be running: {members}. \
         A member that is not to be part of the new cluster must be stopped first, and its data directory emptied"
    )]
    OthersRun {
        /// Their names and addresses.
        members: String,
    },
    /// An earlier start found that the data directory is no longer valid for its member.
    #[error("{fault}. (An earlier start on {data_dir} detected this.)")]
    Refused {
        /// The fault that was found.
        fault: IdentityFault,
        /// The data directory.
        data_dir: PathBuf,
    },
    /// The configured name and peer URLs belong to a different member than the data directory does.
    #[error(
        "{data_dir} holds the data of member {owner}, but Options::name and Options::initial_advertise_peer_urls are those of member {named}. Start \
         each member on its own directory. If the data of {named} is lost, remove that member from the cluster, and add it again with \
         an empty directory"
    )]
    OtherMember {
        /// The data directory.
        data_dir: PathBuf,
        /// The name and the id of its member.
        owner: String,
        /// The name and the id of the member that the options describe.
        named: String,
    },
}

/// Why a running member had to stop.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StopError {
    /// The member was removed from the cluster.
    #[error(
        "the member has been permanently removed from the cluster; a new member can begin in {data_dir} only when \
         that is empty. If the cluster was forced from another member, this data may have writes that it lacks"
    )]
    Removed {
        /// The data directory.
        data_dir: PathBuf,
    },
    /// A peer has shown that the data directory is no longer valid for this member. It cannot be
    /// started again.
    #[error(transparent)]
    Refused(IdentityFault),
    /// The disk, the state machine or another essential part has failed. The text says what to do.
    #[error("{0}")]
    Failed(String),
}

// A `main` that returns an error prints it with `Debug`, and the messages say what to do.
impl std::fmt::Debug for StartError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

impl std::fmt::Debug for StopError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}
