//! The errors of a migration.

use std::io;
use std::path::{Path, PathBuf};

use tenure_runtime::StartError;

/// An error in converting a data directory from etcd's format to Tenure's, or back. The contents of
/// etcd's files are unchanged in every case.
#[derive(Debug, thiserror::Error)]
pub enum MigrateError {
    /// etcd is running on the data directory.
    #[error("{path} is locked: an etcd is running on this data directory. Stop it first")]
    Locked {
        /// The locked file.
        path: PathBuf,
    },
    /// One of etcd's files is missing or damaged.
    #[error(
        "{path}: {why}. etcd's files are unchanged. If the cluster has a quorum without this \
         member, remove it with `member remove`, empty its data directory and add it again. \
         Otherwise try etcd on a copy, since it can rebuild a database from a complete WAL, or \
         restore a snapshot"
    )]
    Damaged {
        /// The file, or its directory.
        path: PathBuf,
        /// A description of the damage.
        why: String,
    },
    /// etcd's files are intact, but this version of Tenure cannot convert them, or not with this
    /// member's settings.
    #[error("{why}. etcd's files are unchanged")]
    Unsupported {
        /// The reason, and advice for the operator.
        why: String,
    },
    /// The disk has too little free space for the conversion.
    #[error(
        "the conversion needs {} MiB of free space in {path}, which has {} MiB. etcd's files are \
         unchanged: free some space, or compact and defragment etcd",
        needed_bytes >> 20,
        free_bytes >> 20
    )]
    NoSpace {
        /// The directory that lacks space.
        path: PathBuf,
        /// The free space that the conversion needs in the directory.
        needed_bytes: u64,
        /// The free space that is available in the directory.
        free_bytes: u64,
    },
    /// The requested operation does not apply to this directory or cluster, at least for now. The
    /// text says why.
    #[error("{0}")]
    Refused(String),
    /// A file operation has failed.
    #[error("cannot {op} {path}: {source}")]
    File {
        /// The failed operation, as a verb such as `open`.
        op: &'static str,
        /// The path of the file or directory.
        path: PathBuf,
        /// The error from the operating system.
        r#source: io::Error,
    },
    /// Tenure's own files cannot be written or read.
    #[error(transparent)]
    Start(#[from] StartError),
}

pub(crate) fn failed(
    op: &'static str,
    path: &Path,
) -> impl FnOnce(io::Error) -> MigrateError + use<> {
    let path = path.to_owned();
    move |source| MigrateError::File { op, path, source }
}

pub(crate) fn damaged(path: &Path, why: impl std::fmt::Display) -> MigrateError {
    MigrateError::Damaged { path: path.to_owned(), why: why.to_string() }
}
