//! Why a server does not start, or stops.

use std::path::PathBuf;

use tenure_etcd::RestoreError;
use tenure_migrate::MigrateError;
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
    /// A data directory of Tenure has a WAL of etcd in it.
    #[error(
        "{path} is an etcd file in a Tenure data directory. etcd's files from before a migration lack all writes made \
         since, and cannot be used again: remove them"
    )]
    EtcdData {
        /// The file.
        path: PathBuf,
    },
    /// etcd's data directory cannot be taken over, or its cluster cannot be joined.
    #[error(transparent)]
    Migrate(MigrateError),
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

impl From<MigrateError> for ServeError {
    fn from(error: MigrateError) -> ServeError {
        match error {
            MigrateError::Start(error) => error.into(),
            error => ServeError::Migrate(error),
        }
    }
}
