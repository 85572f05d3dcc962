//! Why a server does not start, or stops.

use std::path::PathBuf;

use tenure_etcd::RestoreError;
use tenure_net::tls::TlsError;
use tenure_runtime::{StartError, StopError};
use tenure_service::admission::fd_budget::TooFewDescriptors;

use crate::config::ConfigError;
use crate::listeners::ListenError;

/// Why a member did not start, or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// Invalid settings.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A certificate, a key, or something else that TLS or tokens need.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A snapshot cannot be restored.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The limit of open files is too low.
    #[error(transparent)]
    FdBudget(#[from] TooFewDescriptors),
    /// The data directory belongs to etcd.
    #[error(
        "{path} holds the data of an etcd, which Tenure cannot read, and leaves alone: --data-dir takes another \
         directory"
    )]
    EtcdData {
        /// The files of etcd that were found.
        path: PathBuf,
    },
    /// An address cannot be bound.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The member ran, and had to stop.
    #[error(transparent)]
    Stopped(#[from] StopError),
    /// The member did not start.
    #[error(transparent)]
    Start(StartError),
}

impl From<StartError> for ServeError {
    fn from(error: StartError) -> ServeError {
        match error {
            StartError::Options(error) => ServeError::Config(error.into()),
            error => ServeError::Start(error),
        }
    }
}
