//! Why an archive does not have what is asked for.

use std::fmt::Write;
use std::io;

use tenure_runtime::StartError;

use crate::point::Moment;

/// Why one object cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ObjectError {
    /// The bucket has failed.
    #[error(transparent)]
    Bucket(#[from] io::Error),
    /// It is not there.
    #[error("it is missing")]
    Missing,
    /// Its checksum is wrong, or it was written under another name.
    #[error("it is damaged")]
    Damaged,
    /// A later release has written it.
    #[error("it has a newer format")]
    NewerFormat,
    /// None of the keys is the one with this id.
    #[error("it is encrypted with a key that was not given (id {0:016x})")]
    WrongKey(u64),
    /// Anybody who can write to the bucket could have made it.
    #[error("it is not encrypted, although a key was given")]
    NotEncrypted,
    /// It does not continue the log before it.
    #[error(
        "it belongs to another history: two clusters have written this timeline, as after a machine was cloned"
    )]
    Forked,
    /// The replayed state is not the one that the cluster had.
    #[error(
        "the state hash after it differs from the cluster's: the state machine is not deterministic, or has changed"
    )]
    Diverged,
}

/// Why a state cannot be restored.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ArchiveError {
    /// The bucket cannot be listed.
    #[error("cannot list the backup: {0}")]
    List(io::Error),
    /// No range contains the target.
    #[error("the backup does not have that state{}", nearest(.before.as_deref(), .after.as_deref()))]
    NotCovered {
        /// The last state before it.
        before: Option<Box<Moment>>,
        /// The first state after it.
        after: Option<Box<Moment>>,
    },
    /// Several timelines contain the target. These are their newest states.
    #[error("several timelines match, so one must be chosen; they end at {}", list(.0))]
    Ambiguous(Vec<Moment>),
    /// An object that is needed cannot be used.
    #[error("cannot use the object {name}: {why}{}", nearest(.before.as_deref(), .after.as_deref()))]
    Object {
        /// Its name in the bucket.
        name: String,
        /// The reason.
        why: ObjectError,
        /// The last state that does not need it.
        before: Option<Box<Moment>>,
        /// The first one after it.
        after: Option<Box<Moment>>,
    },
    /// The state cannot be loaded, applied or written.
    #[error(transparent)]
    Start(#[from] StartError),
}

impl From<tenure_replica::RecoveryError> for ArchiveError {
    fn from(error: tenure_replica::RecoveryError) -> ArchiveError {
        ArchiveError::Start(error.into())
    }
}

fn nearest(before: Option<&Moment>, after: Option<&Moment>) -> String {
    let mut text = String::new();
    for (side, moment) in [("before", before), ("after", after)] {
        if let Some(moment) = moment {
            let _ = write!(text, ". The nearest point {side} it is {moment}");
        }
    }
    text
}

fn list(moments: &[Moment]) -> String {
    moments.iter().map(Moment::to_string).collect::<Vec<_>>().join(", ")
}
