//! The errors of proposals, leadership transfers, options and startup, and the reasons why a
//! running member stops.

use std::io;
use std::path::PathBuf;

use tenure_disk::DiskError;
use tenure_net::tls::TlsError;
use tenure_raft::TransferError;
use tenure_replica::identity::IdentityFault;
use tenure_replica::{Failure, IdentityError, OptionNames, RecoveryError};
use tenure_wal::WalError;

/// An error from a proposal. The variant says whether the command may have been applied.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProposeError {
    /// The command was not applied, and never will be. It is safe to propose it again, which may
    /// succeed later or on another member.
    #[error("not executed: {0}")]
    NotExecuted(Failure),
    /// The command was not applied, because of its content. A retry fails too, at least until an
    /// upgrade raises the cluster's feature level or a limit.
    #[error("not executed: {failure}: {reason}")]
    Rejected {
        /// The kind of rejection: [`Failure::Unsupported`], [`Failure::Undecodable`],
        /// [`Failure::TooLarge`] or [`Failure::KeyReused`].
        failure: Failure,
        /// A description of the problem, with the path of the offending field or variant.
        reason: String,
    },
    /// The command may have been applied, or may be applied later. Proposing it again may apply it
    /// twice.
    #[error("outcome unknown: {0}")]
    Unknown(Failure),
}

impl ProposeError {
    /// Returns the underlying [`Failure`], without the `reason` of a rejection.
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
        if !failure.is_certainly_not_executed() {
            return ProposeError::Unknown(failure);
        }
        if failure.is_retryable() {
            return ProposeError::NotExecuted(failure);
        }
        let reason = match failure {
            Failure::TooLarge => "see max_command_bytes of this member and of the leader",
            Failure::KeyReused => "a retry must have the same command as its first attempt",
            _ => "the leader or the cluster's feature level does not accept it",
        };
        ProposeError::Rejected { failure, reason: reason.to_owned() }
    }
}

/// The reason why a leadership transfer did not start.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TransferFailure {
    /// This member is not the leader, or the target is not a voter.
    #[error(transparent)]
    Refused(#[from] TransferError),
    /// The member has stopped.
    #[error(transparent)]
    Failed(#[from] Failure),
}

/// An error in the [`Options`](crate::Options) of a member.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OptionsError {
    /// The member's name is not in `Options::initial_cluster`.
    #[error(
        "couldn't find local name {name:?} in the initial cluster configuration ({known}): check \
         {} and {}",
        names.name,
        names.initial_cluster
    )]
    NameNotInCluster {
        /// The value of `Options::name`.
        name: String,
        /// The names in `Options::initial_cluster`, separated by commas.
        known: String,
        /// The names (such as command-line flags) by which the error message refers to options.
        names: &'static OptionNames,
    },
    /// The member's URLs in `Options::initial_cluster` differ from the URLs that it advertises.
    #[error(
        "{} has {name}={in_cluster} but missing from {}={advertised}",
        names.initial_cluster,
        names.initial_advertise_peer_urls
    )]
    PeerUrlsDiffer {
        /// The member's name.
        name: String,
        /// The member's URLs in `Options::initial_cluster`.
        in_cluster: String,
        /// The member's URLs in `Options::initial_advertise_peer_urls`.
        advertised: String,
        /// The names (such as command-line flags) by which the error message refers to options.
        names: &'static OptionNames,
    },
    /// A peer URL appears twice in `Options::initial_cluster`.
    #[error(
        "{} names {url} twice: every member needs a peer URL of its own",
        names.initial_cluster
    )]
    DuplicateUrl {
        /// The duplicate URL.
        url: String,
        /// The names (such as command-line flags) by which the error message refers to options.
        names: &'static OptionNames,
    },
    /// `Options::initial_cluster` cannot be parsed.
    #[error("{}: {why}", names.initial_cluster)]
    InitialCluster {
        /// A description of the syntax error.
        why: String,
        /// The names (such as command-line flags) by which the error message refers to options.
        names: &'static OptionNames,
    },
    /// A setting is out of range, or conflicts with another setting. The text states the rule.
    #[error("{0}")]
    Invalid(&'static str),
}

/// An error that prevents a member from being started or restored.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The options are invalid.
    #[error(transparent)]
    Options(#[from] OptionsError),
    /// A TLS certificate or key cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A peer listener cannot be bound.
    #[error(
        "cannot listen for peers at {url}: {source}. {} sets another address",
        names.listen_peer_urls
    )]
    Listen {
        /// The URL that could not be bound.
        url: String,
        /// The underlying I/O error.
        r#source: io::Error,
        /// The names (such as command-line flags) by which the error message refers to options.
        names: &'static OptionNames,
    },
    /// The data directory belongs to another state machine.
    #[error(
        "{data_dir} holds the data of the state machine {found:?}, and this one is {own:?}. If it \
         was only renamed, return the old name from `StateMachine::name`"
    )]
    OtherStateMachine {
        /// The data directory.
        data_dir: PathBuf,
        /// The state machine name that is recorded in the data directory.
        found: String,
        /// The [`StateMachine::name`](crate::StateMachine::name) of this program.
        own: String,
    },
    /// A backup is unreadable or corrupt, or belongs to another state machine.
    #[error("cannot restore the backup: {0}")]
    Backup(io::Error),
    /// The target directory of a restore already contains a member's data.
    #[error("{data_dir} is not empty: a restore or an import needs a new directory")]
    NotEmpty {
        /// The directory that is not empty: the data directory, or the log directory.
        data_dir: PathBuf,
    },
    /// The data directory is new, and the options name no other member.
    #[error(
        "{data_dir} has no member's data. If that data is lost, list the other members in the \
         options, and replace this member. To create a new, empty cluster of one, set the option \
         `bootstrap_alone` for this start only"
    )]
    NotBootstrapped {
        /// The data directory.
        data_dir: PathBuf,
    },
    /// A restore into the directory was started, but did not finish.
    #[error(
        "the restore of a snapshot into {data_dir} is incomplete: delete that directory, and \
         restore again"
    )]
    RestoreIncomplete {
        /// The data directory.
        data_dir: PathBuf,
    },
    /// The file that stores the member's identity is missing or invalid, or cannot be read or
    /// written.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The data directory cannot be opened.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The log cannot be opened.
    #[error(transparent)]
    Log(#[from] WalError),
    /// The state cannot be recovered from the checkpoint and the log.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    /// A file of the data directory cannot be read or written.
    #[error("cannot {op} {path}: {source}")]
    File {
        /// The operation that failed.
        op: &'static str,
        /// The path of the file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        r#source: io::Error,
    },
    /// An operating system resource, such as a thread, is unavailable.
    #[error("{what}: {source}")]
    Io {
        /// A description of the failure.
        what: &'static str,
        /// The underlying I/O error.
        r#source: io::Error,
    },
    /// The disk is full, and there is no reserved space left to release.
    #[error(
        "not enough disk space to start ({why}): free a megabyte on the volume of {}",
        names.data_dir
    )]
    DiskFull {
        /// The message of the error that the full disk caused.
        why: String,
        /// The names (such as command-line flags) by which the error message refers to options.
        names: &'static OptionNames,
    },
    /// The member cannot join: the cluster is unreachable, does not list the member, or reports
    /// that it has been started before.
    #[error("{0}")]
    Join(String),
    /// A new cluster cannot be forced, because other members may still be running.
    #[error(
        "{} is for a cluster whose majority is permanently lost, but others may still be running: \
         {members}. A member that is not to be part of the new cluster must be stopped first, and \
         its data directory emptied. If the cluster works, remove this option",
        names.force_new_cluster
    )]
    OthersRun {
        /// The names and addresses of the members that may be running, each with the reason why it
        /// appears to be.
        members: String,
        /// The names (such as command-line flags) by which the error message refers to options.
        names: &'static OptionNames,
    },
    /// An earlier start found that the data directory is no longer valid for its member.
    #[error("{}. (An earlier start on {data_dir} detected this.)", fault.message(names))]
    Refused {
        /// The reason why an earlier start found the data directory invalid.
        fault: IdentityFault,
        /// The data directory.
        data_dir: PathBuf,
        /// The names (such as command-line flags) by which the error message refers to options.
        names: &'static OptionNames,
    },
    /// The configured name and peer URLs belong to a different member than the data directory does.
    #[error(
        "{data_dir} holds the data of member {owner}, but {} and {} are those of member {named}. \
         Start each member on its own directory. If the data of {named} is lost, remove that \
         member from the cluster, and add it again with an empty directory",
        names.name,
        names.initial_advertise_peer_urls
    )]
    OtherMember {
        /// The data directory.
        data_dir: PathBuf,
        /// The name and id of the member that owns the data directory.
        owner: String,
        /// The name and the id of the member that the options describe.
        named: String,
        /// The names (such as command-line flags) by which the error message refers to options.
        names: &'static OptionNames,
    },
}

/// The reason why a running member had to stop.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StopError {
    /// The member was removed from the cluster.
    #[error(
        "the member has been permanently removed from the cluster; a new member can begin in \
         {data_dir} only when that is empty. If the cluster was forced from another member, this \
         data may have writes that it lacks"
    )]
    Removed {
        /// The data directory.
        data_dir: PathBuf,
    },
    /// A peer has shown that the data directory is no longer valid for this member. The member
    /// cannot be restarted on that directory.
    #[error("{}", fault.message(names))]
    Refused {
        /// The reason why the data directory is invalid, for example that it was wiped or rolled
        /// back.
        fault: IdentityFault,
        /// The names (such as command-line flags) by which the error message refers to options.
        names: &'static OptionNames,
    },
    /// The disk, the state machine or another essential component has failed. The message tells the
    /// operator what to do.
    #[error("{0}")]
    Failed(String),
}

// `Debug` prints the message, because a `main` that returns an error prints it with `Debug`, and
// the message tells the operator what to do.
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

#[cfg(test)]
mod tests {
    use tenure_raft::NodeId;

    use super::*;
    use crate::Options;

    const FLAGS: OptionNames = OptionNames {
        initial_cluster: "--cluster",
        join_existing: "--join",
        ..OptionNames::DEFAULT
    };

    #[test]
    fn an_error_in_the_options_uses_their_option_names() {
        let message = |options: &Options| {
            StartError::from(options.check().expect_err("it has no URL")).to_string()
        };
        let options = Options::new("a", "/nonexistent", "a");
        assert_eq!(message(&options), "Options::initial_cluster: \"a\": expected name=url");
        assert_eq!(message(&options.option_names(&FLAGS)), "--cluster: \"a\": expected name=url");
    }

    #[test]
    fn a_nested_fault_uses_the_names_of_its_error() {
        let fault = IdentityFault::Removed(NodeId::new(1).expect("not zero"));
        for (names, advice) in [
            (&OptionNames::DEFAULT, "start it with Options::join_existing."),
            (&FLAGS, "start it with --join."),
        ] {
            let stop = StopError::Refused { fault: fault.clone(), names };
            assert!(stop.to_string().contains(advice), "{stop}");
            let start = StartError::Refused { fault: fault.clone(), data_dir: "a".into(), names };
            assert!(start.to_string().contains(advice), "{start}");
        }
    }
}
