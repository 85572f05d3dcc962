//! Why a migration cannot go on.

use std::io;
use std::path::{Path, PathBuf};

use tenure_runtime::StartError;

/// Why a directory was not taken over or exported. etcd's files are unchanged in any case.
#[derive(Debug, thiserror::Error)]
pub enum MigrateError {
    /// An etcd runs on the directory.
    #[error("{path} is locked: an etcd is running on this data directory. Stop it first")]
    Locked {
        /// The locked file.
        path: PathBuf,
    },
    /// A file of etcd is missing or damaged.
    #[error(
        "{path}: {why}. etcd's files are unchanged. If the cluster has a quorum without this member, remove it with `member \
         remove`, empty its data directory and add it again. Otherwise try etcd on a copy, since it can \
         rebuild a database from a complete WAL, or restore a snapshot"
    )]
    Damaged {
        /// The file, or its directory.
        path: PathBuf,
        /// What is wrong with it.
        why: String,
    },
    /// The files are intact, but this version cannot continue them.
    #[error("{why}. etcd's files are unchanged")]
    Unsupported {
        /// The reason, and what to do.
        why: String,
    },
    /// The disk is too small.
    #[error(
        "the conversion needs {} MiB of free space in {path}, which has {} MiB. etcd's files are unchanged: free some space, or \
         compact and defragment etcd",
        needed_bytes >> 20,
        free_bytes >> 20
    )]
    NoSpace {
        /// The directory.
        path: PathBuf,
        /// What is needed there.
        needed_bytes: u64,
        /// What is available.
        free_bytes: u64,
    },
    /// A request makes no sense for this directory or cluster.
    #[error("{0}")]
    Refused(String),
    /// The disk has failed.
    #[error("cannot {op} {path}: {source}")]
    File {
        /// The operation.
        op: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's error.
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
