//! Operations on the data directory of a member that is not running.

use std::pin::Pin;
use std::time::Duration;

use tenure_kv::Kv;
use tenure_runtime::unstable::inherit::{self, Stopped};
use tenure_runtime::unstable::{self, History, MemberRecord, RecoveredMember};
use tenure_runtime::{NodeId, StartError};

use crate::config::Config;
use crate::error::ServeError;

/// The future of an operation, boxed so that it is compiled in this crate
/// (`docs/internals/design/builds.md`).
type Operation<'a, T, E = StartError> = Pin<Box<dyn Future<Output = Result<T, E>> + 'a>>;

/// Checks that a start with `config` would not begin an empty cluster beside its own backup.
///
/// # Errors
///
/// The future fails with [`ServeError::Backup`] if it might.
pub fn check_bootstrap(config: &Config) -> Operation<'_, (), ServeError> {
    Box::pin(async {
        match &config.backup {
            Some(backup) if !config.bootstrap_despite_backup => {
                Ok(backup.archive.check_bootstrap(&config.member_options()).await?)
            }
            _ => Ok(()),
        }
    })
}

/// Bootstraps or joins a cluster as a start with `config` would, but does not run the
/// member. Returns the member's id.
///
/// # Errors
///
/// The future fails if a start would fail.
pub fn initialize(config: &Config) -> Operation<'_, NodeId> {
    let options = config.member_options();
    let machine = Kv::default();
    Box::pin(config.host.off_thread(async {
        let recovered = Box::pin(RecoveredMember::open(options, machine.into())).await?;
        Ok(recovered.replica().identity().member_id)
    }))
}

/// Forces a new cluster from the member's log, without running the member. The new history replaces
/// the member's own, and also `replaced`.
///
/// # Errors
///
/// The future fails if a start with `--force-new-cluster` would fail.
pub fn force(config: &Config, replaced: History) -> Operation<'_, ()> {
    let options = config.member_options();
    let machine = Kv::default().with_keep_leases(config.keep_leases);
    Box::pin(config.host.off_thread(async move {
        Box::pin(unstable::force(&options, machine.into(), &replaced)).await
    }))
}

/// Reads the member's checkpoint and log.
///
/// # Errors
///
/// The future fails if the data directory is in use, or cannot be recovered.
pub fn read_stopped(config: &Config) -> Operation<'_, Stopped> {
    let options = config.member_options();
    Box::pin(
        config
            .host
            .off_thread(async move { inherit::read_stopped(&options, Kv::default().into()) }),
    )
}

/// Looks for the running peers of the member with this record, or of one that has lost its data.
///
/// # Errors
///
/// The future fails with [`StartError::OthersRun`] if there may be any.
pub fn check_peers_stopped(config: &Config, record: Option<MemberRecord>) -> Operation<'_, ()> {
    Box::pin(async move {
        // If the data is damaged, only the peers that connect to this member are found.
        let stopped = if record.is_some() { read_stopped(config).await.ok() } else { None };
        let configuration = stopped.map(|stopped| stopped.configuration).unwrap_or_default();
        unstable::check_peers_stopped(&config.member_options(), record.as_ref(), &configuration)
            .await
    })
}

/// Listens on the peer ports for `time`, and describes the members of any cluster that connect.
///
/// # Errors
///
/// The future fails if a peer port cannot be opened.
pub fn listen_for_members(config: &Config, time: Duration) -> Operation<'_, Vec<String>> {
    Box::pin(async move { unstable::listen_for_members(&config.member_options(), time).await })
}
