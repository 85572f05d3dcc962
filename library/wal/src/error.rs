//! What can go wrong outside the program: the one error type of this crate.
//!
//! Bugs of the caller (a gap in the log, a term that decreases) are not included: they panic with
//! the rule that was broken.

use std::io;
use std::path::PathBuf;

/// A fault of the disk, or a request that the log cannot serve.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    /// Synced data was changed: the log is damaged. Nothing was modified on the disk.
    #[error(
        "{} is damaged at byte {offset}: {why}. Nothing was changed. This member may have lost \
         acknowledged entries, so it must not start from this log: move its data directory away, remove the member \
         from the cluster and add it as a new one, and it will be sent the state by its peers", segment.display()
    )]
    Corrupt {
        /// The file.
        segment: PathBuf,
        /// Where the first damaged record (or header) begins.
        offset: u64,
        /// What is wrong.
        why: String,
    },
    /// The log was written by a version of the program with a newer format.
    #[error(
        "{} has log format version {found}, and this program knows none newer than {supported}: start the \
         version of Tenure that wrote it, or a later one", segment.display()
    )]
    UnsupportedVersion {
        /// The file.
        segment: PathBuf,
        /// The version in its header.
        found: u32,
        /// The newest version known here.
        supported: u32,
    },
    /// An operation on the disk failed. If it was a write or a sync, the log is poisoned from now
    /// on.
    #[error("cannot {op} {}: {source}", path.display())]
    Io {
        /// The operation.
        op: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's error.
        r#source: io::Error,
    },
    /// There is no space for the next segment, or too many files are open. Nothing was written and
    /// nothing is lost: the call can be repeated when there is space.
    #[error(
        "no space for the next log segment {} of {needed_bytes} bytes ({source}): free some space on its volume",
        path.display()
    )]
    NoSpace {
        /// The file that could not be allocated.
        path: PathBuf,
        /// The required size.
        needed_bytes: u64,
        /// The system's error.
        r#source: io::Error,
    },
    /// One batch is larger than a record may be. Nothing was written.
    #[error("a batch of {bytes} bytes exceeds the log record size limit of {limit_bytes} bytes")]
    BatchTooLarge {
        /// Its encoded size.
        bytes: u64,
        /// The limit, [`MAX_BATCH_BYTES`](crate::MAX_BATCH_BYTES).
        limit_bytes: u64,
    },
    /// Some of the requested entries have been compacted or never existed.
    #[error("the log holds entries {first_index} to {last_index} only")]
    NotInLog {
        /// The first entry that exists.
        first_index: u64,
        /// The last entry that exists.
        last_index: u64,
    },
    /// An earlier write or sync failed. What is on the disk is unknown until the log is opened
    /// again.
    #[error("an earlier write or sync of the log failed: the member must stop")]
    Poisoned,
}

impl WalError {
    /// Whether the state of the disk is unknown after this error, so that nothing more must be
    /// written.
    pub(crate) fn is_final(&self) -> bool {
        match self {
            Self::Io { .. }
            | Self::Corrupt { .. }
            | Self::UnsupportedVersion { .. }
            | Self::Poisoned => true,
            Self::NoSpace { .. } | Self::BatchTooLarge { .. } | Self::NotInLog { .. } => false,
        }
    }
}
