//! The errors of listing a backup and restoring from it.

use std::fmt::{self, Write};
use std::io;

use tenure_runtime::StartError;

use crate::point::{Moment, Point};

/// The reason why an object cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ObjectError {
    /// A request to the bucket failed.
    #[error(transparent)]
    Bucket(#[from] io::Error),
    /// The object does not exist.
    #[error("it is missing")]
    Missing,
    /// The object fails its checksum or authentication, is malformed, or was written under another
    /// name.
    #[error("it is damaged")]
    Damaged,
    /// The object was written in an unknown format, usually by a newer release.
    #[error("it has an unknown format version: use the release that wrote it")]
    NewerFormat,
    /// The object is encrypted with a key that was not provided. The field is that key's id.
    #[error("it is encrypted with a key that was not given (id {0:016x})")]
    WrongKey(u64),
    /// The object is not encrypted although a key was provided, so it cannot be authenticated.
    #[error("it is not encrypted, although a key was given")]
    NotEncrypted,
    /// The object does not continue the log that was replayed before it: the log hashes differ.
    #[error(
        "it belongs to another history: two clusters wrote to this timeline (was a machine cloned?)"
    )]
    Forked,
    /// The hash of the replayed state differs from the hash that the cluster recorded in the
    /// object.
    #[error(
        "the state hash after it differs from the cluster's: the state machine is not \
         deterministic, or has changed"
    )]
    Diverged,
}

/// The reason why a state cannot be restored.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ContinuousBackupError {
    /// The bucket cannot be listed.
    #[error("cannot list the backup: {0}")]
    List(io::Error),
    /// No restorable state matches the target.
    #[error(
        "no restorable state matches the target{}",
        nearest(.before.as_deref(), .after.as_deref())
    )]
    NotCovered {
        /// The last restorable state before the target, if any.
        before: Option<Box<Moment>>,
        /// The first restorable state after the target, if any.
        after: Option<Box<Moment>>,
    },
    /// The restore target may refer to several histories of the cluster: the backup has several
    /// timelines (directories) and none was chosen, or two diverged copies of the cluster have
    /// written to the chosen one.
    #[error("the backup has several histories, so one must be chosen: {}", list(.0))]
    Ambiguous(Vec<Candidate>),
    /// The state at the target time cannot be determined, because a leader's clock was wrong or the
    /// cluster was down.
    #[error(
        "the time is ambiguous, because a leader's clock was wrong or the cluster was down. By \
         one clock the state at that time is {earliest}, and by another one it is {latest} or later"
    )]
    AmbiguousTime {
        /// The state just before the first entry that may have been written after the target time.
        earliest: Point,
        /// The state just after the last entry that may have been written by the target time.
        latest: Point,
    },
    /// The target is a point from a diverged history: its log hash differs from the hash that the
    /// backup has at the same index. The field is the backup's point at that index.
    #[error("the target is on another branch: the backup has {0} at its index")]
    OtherBranch(Point),
    /// An object that the restore needs cannot be used.
    #[error(
        "cannot use the object {name}: {why}{}",
        nearest(.before.as_deref(), .after.as_deref())
    )]
    Object {
        /// The object's name in the bucket.
        name: String,
        /// The reason why the object cannot be used.
        why: ObjectError,
        /// The last state before the unusable object that can be restored without it, if known.
        before: Option<Box<Moment>>,
        /// The first state after the unusable object that can be restored without it, if known.
        after: Option<Box<Moment>>,
    },
    /// The state cannot be loaded, applied or written.
    #[error(transparent)]
    Start(#[from] StartError),
}

/// One of several diverged or unrelated histories in a backup, to any of which an ambiguous restore
/// target may refer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Candidate {
    /// The id of the cluster that has written the history.
    pub cluster_id: u64,
    /// The history's newest state.
    pub end: Moment,
    /// The log position to which the restore target resolves in this history, if it is known
    /// without replaying the log.
    pub point: Option<Point>,
}

impl fmt::Display for Candidate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Candidate { cluster_id, end, point } = self;
        write!(f, "timeline {} of cluster {cluster_id:x} ends at {end}", end.point.timeline)?;
        match point {
            Some(point) if *point != end.point => write!(f, " and has {point} as the target"),
            Some(_) => write!(f, ", which is the target"),
            None => Ok(()),
        }
    }
}

impl From<tenure_replica::RecoveryError> for ContinuousBackupError {
    fn from(error: tenure_replica::RecoveryError) -> ContinuousBackupError {
        ContinuousBackupError::Start(error.into())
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

fn list(candidates: &[Candidate]) -> String {
    candidates.iter().map(Candidate::to_string).collect::<Vec<_>>().join("; ")
}
