//! The error type of this crate.
//!
//! Bugs in the caller (a gap in the log, a term that decreases) are not errors: they cause a panic
//! that names the broken rule.

use std::io;
use std::path::PathBuf;

/// A disk failure, corruption, or a request that the log cannot serve.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    /// The log is corrupt: synced data was changed or lost. The log's files are left as they were
    /// found.
    #[error(
        "{} is damaged at byte {offset}: {why}. Nothing was changed. This member may have lost \
         acknowledged entries, so it must not start from this log: move its data directory away, \
         remove the member from the cluster and add it as a new one, and it will be sent the state \
         by its peers",
        segment.display()
    )]
    Corrupt {
        /// The path of the corrupt segment.
        segment: PathBuf,
        /// The byte offset of the first corrupt record or header.
        offset: u64,
        /// A description of the corruption.
        why: String,
    },
    /// A segment has a format version that this release cannot read.
    #[error(
        "{} has log format version {found}, and this program knows none newer than {supported}: \
         start the version of Tenure that wrote it, or a later one",
        segment.display()
    )]
    UnsupportedVersion {
        /// The path of the segment.
        segment: PathBuf,
        /// The format version in the segment's header.
        found: u32,
        /// The format version that this release reads and writes.
        supported: u32,
    },
    /// A disk operation failed. If the call was changing or syncing the log, later calls fail with
    /// [`WalError::Poisoned`].
    #[error("cannot {op} {}: {source}", path.display())]
    Io {
        /// The operation that failed, such as `"write"` or `"sync"`.
        op: &'static str,
        /// The file or directory that the operation concerned.
        path: PathBuf,
        /// The underlying I/O error.
        r#source: io::Error,
    },
    /// There is no disk space for the next segment, or too many files are open. Nothing was written
    /// and nothing is lost: the call can be retried later.
    #[error(
        "no space for the next log segment {} of {needed_bytes} bytes ({source}): free some \
         space on its volume",
        path.display()
    )]
    NoSpace {
        /// The file that could not be allocated.
        path: PathBuf,
        /// The required size of the segment, in bytes.
        needed_bytes: u64,
        /// The underlying I/O error.
        r#source: io::Error,
    },
    /// The batch exceeds the maximum size of a record. Nothing was written.
    #[error("a batch of {bytes} bytes exceeds the log record size limit of {limit_bytes} bytes")]
    BatchTooLarge {
        /// The encoded size of the batch, in bytes.
        bytes: u64,
        /// The limit, [`MAX_BATCH_BYTES`](crate::MAX_BATCH_BYTES).
        limit_bytes: u64,
    },
    /// Some of the requested entries have been compacted or never existed.
    #[error("the log holds entries {first_index} to {last_index} only")]
    NotInLog {
        /// The index of the first entry in the log.
        first_index: u64,
        /// The index of the last entry in the log.
        last_index: u64,
    },
    /// An earlier write or sync failed. The state of the files is unknown until the log is opened
    /// again.
    #[error("an earlier write or sync of the log failed: the member must stop")]
    Poisoned,
}

impl WalError {
    /// Whether this error poisons the log: the state of the files is unknown, so nothing more may
    /// be written.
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
