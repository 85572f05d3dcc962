//! The errors that keep a server from starting, or that stop it.

use std::path::PathBuf;

use tenure_backup::BootstrapError;
use tenure_etcd::RestoreError;
use tenure_migrate::MigrateError;
use tenure_net::tls::TlsError;
use tenure_runtime::{StartError, StopError};
use tenure_service::admission::fd_budget::TooFewDescriptors;

use crate::config::ConfigError;
use crate::listeners::ListenError;

/// An error that has kept a member from starting, or has stopped it.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The JAAS file asks for Kerberos, which cannot be used.
    #[error(transparent)]
    Kerberos(#[from] tenure_zookeeper::KerberosError),
    /// The settings are invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A certificate, a key or another setting for TLS or for tokens cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A snapshot cannot be restored.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The limit on open file descriptors is too low.
    #[error(transparent)]
    FdBudget(#[from] TooFewDescriptors),
    /// A Tenure data directory contains a WAL segment of etcd.
    #[error(
        "{path} is an etcd file in a Tenure data directory. etcd's files from before a migration \
         lack all writes made since, and cannot be used again: remove them"
    )]
    EtcdData {
        /// The path of etcd's WAL segment.
        path: PathBuf,
    },
    /// etcd's data directory cannot be taken over, or its cluster cannot be joined.
    #[error(transparent)]
    Migrate(MigrateError),
    /// The member would begin an empty cluster, although its backup may have an earlier one.
    #[error(
        "{0}. If another member still has its data, start it. If all data is lost, restore it from \
         the backup. To begin an empty cluster, give it a --backup-url that exists and is \
         unused, or set --bootstrap-despite-backup for this start"
    )]
    Backup(BootstrapError),
    /// An address cannot be bound.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// A directory of the running member is no longer at its path.
    #[error(
        "{path} was moved, replaced or deleted while the member was running. A moved directory has \
         all acknowledged writes: put it back, or correct --data-dir or --wal-dir"
    )]
    Moved {
        /// The path at which the member had opened the directory.
        path: PathBuf,
    },
    /// The member was running, and stopped because of an error.
    #[error(transparent)]
    Stopped(#[from] StopError),
    /// `tenure_runtime`, which runs the Raft replica, could not start the member.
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

impl From<BootstrapError> for ServeError {
    fn from(error: BootstrapError) -> ServeError {
        match error {
            BootstrapError::Start(error) => error.into(),
            error => ServeError::Backup(error),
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
