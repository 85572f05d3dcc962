//! The ways in which a cluster fails to start or to keep running.

use std::io;
use std::path::PathBuf;
use std::process::ExitStatus;
use std::time::Duration;

/// A failure of a cluster, with a message for the user.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// One of the cluster's ports is not available.
    #[error("cannot listen on port {port}: {cause}")]
    Port {
        /// The port.
        port: u16,
        /// The error of the operating system.
        cause: io::Error,
    },
    /// A member's process cannot be started.
    #[error("cannot start {} with the log {}: {cause}", program.display(), log_path.display())]
    Start {
        /// The program of the member's command.
        program: PathBuf,
        /// The member's log file.
        log_path: PathBuf,
        /// The error of the operating system.
        cause: io::Error,
    },
    /// A member has exited while it was expected to run.
    #[error("{name} has exited ({status}):\n{log_tail}")]
    Exited {
        /// The member's name.
        name: String,
        /// The exit status of its process.
        status: ExitStatus,
        /// The last lines of its log.
        log_tail: String,
    },
    /// A condition did not become true in time.
    #[error("{what}: not within {timeout:?}: {cause}")]
    Timeout {
        /// The condition.
        what: String,
        /// The time that was allowed.
        timeout: Duration,
        /// The failure of the last attempt.
        cause: String,
    },
}

impl From<Error> for String {
    fn from(error: Error) -> String {
        error.to_string()
    }
}
