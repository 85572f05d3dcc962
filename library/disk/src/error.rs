//! Errors from opening a directory.

use std::io;
use std::path::PathBuf;

/// An error from opening and locking a directory.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// Another process holds the lock on the directory.
    #[error(
        "{} is in use by another process: two processes must never write to one log",
        path.display()
    )]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// A system call on the directory, its parent or its lock file failed.
    #[error("cannot {op} {}: {source}", path.display())]
    Io {
        /// The operation that failed, such as `"create"` or `"lock"`.
        op: &'static str,
        /// The directory that the operation concerned.
        path: PathBuf,
        /// The underlying I/O error.
        r#source: io::Error,
    },
}
