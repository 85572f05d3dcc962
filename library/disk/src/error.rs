//! The errors of taking a directory into use.

use std::io;
use std::path::PathBuf;

/// Why a directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// Another process is using it.
    #[error("{} is in use by another process: two processes must never write to one log", path.display())]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// An operation on it failed.
    #[error("cannot {op} {}: {source}", path.display())]
    Io {
        /// The operation.
        op: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The system's error.
        r#source: io::Error,
    },
}
