//! The errors that end a supervisor.

use std::io;
use std::path::PathBuf;

use tenure_server::ServeError;

/// The reason why a supervisor has ended. Its process should report the error, and exit.
#[derive(Debug, thiserror::Error)]
pub enum SupervisorError {
    /// The member could not start, or has stopped because of a fault.
    #[error(transparent)]
    Member(#[from] ServeError),
    /// A setting does not work in a declared cluster.
    #[error("--declared-cluster {0}")]
    Setting(&'static str),
    /// The status port or a probe port cannot be bound.
    #[error("cannot listen at {url}: {source}. --{flag} sets another port")]
    Listen {
        /// The address of the port.
        url: String,
        /// The flag that sets the port, without the leading dashes.
        flag: &'static str,
        /// The error of the operating system.
        r#source: io::Error,
    },
    /// Peers with the same TLS settings could not connect to this process.
    #[error(
        "peers could not connect to {url}: {why}. --peer-cert-file must be valid for that host, for \
         server and client authentication, and under --peer-trusted-ca-file"
    )]
    Certificate {
        /// The advertised peer URL.
        url: String,
        /// The error of the connection.
        why: String,
    },
    /// A part of the data directory cannot be read or changed.
    #[error("cannot use {path}: {why}")]
    Volume {
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        why: String,
    },
}
