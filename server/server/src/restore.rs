//! Creates the data directory of a restored member, from a snapshot file or from a replayed state.

use std::fs::File;
use std::pin::Pin;

use tenure_etcd::{RestoreError, RestoreOptions, Restored};
use tenure_kv::{Import, Kv};
use tenure_replica::{FirstCheckpoint, MachineType, SavedKeys};
use tenure_runtime::unstable::restore_member;
use tenure_runtime::{StartError, Term};
use tenure_store::Snapshot;

use crate::config::Config;
use crate::error::ServeError;

/// The parts of a replayed state that a restore keeps as they are. By default there are none.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Keep {
    /// Whether the revisions and the history are kept: see [`RestoreOptions::keep_revisions`].
    pub revisions: bool,
    /// Whether leases stay renewable: see [`RestoreOptions::keep_leases`].
    pub leases: bool,
}

/// Creates the data directory of a new member from a snapshot file.
///
/// `config` determines the cluster that the member belongs to. All members of that cluster must be
/// restored from the same file, with the same options.
///
/// # Errors
///
/// The future fails if [`check_restorable`] does, if the snapshot cannot be read, or if the data
/// directory cannot be written.
pub fn restore(
    config: &Config,
    file: File,
    options: RestoreOptions,
) -> Pin<Box<dyn Future<Output = Result<(), ServeError>> + '_>> {
    // Boxed for the same reason as `serve`.
    Box::pin(async move {
        check_restorable(config)?;
        create_member(config, tenure_etcd::read_snapshot(file, options)?).await
    })
}

/// Like [`restore`], from a state of the continuous backup, whose last entry has the term `term`.
///
/// # Errors
///
/// The future fails if [`check_restorable`] does, if a value cannot be read, or if the data
/// directory cannot be written.
pub fn restore_replayed(
    config: &Config,
    state: Snapshot,
    keys: SavedKeys,
    term: Term,
    keep: Keep,
) -> Pin<Box<dyn Future<Output = Result<(), ServeError>> + '_>> {
    Box::pin(async move {
        check_restorable(config)?;
        let mut import = Import::from_state(&state, keep.revisions).map_err(RestoreError::Keys)?;
        import.rest.applied_index = keys.import_index().0;
        // The old index is freed first, so that the two are never in memory together.
        drop(state);
        let machine = import.into_machine(keep.leases).map_err(RestoreError::Keys)?;
        create_member(config, Restored { machine, keys, term: term.0 }).await
    })
}

/// Checks that a snapshot can be restored with these settings.
///
/// # Errors
///
/// Fails if the settings do not describe a new member, or if its directories are in use.
pub fn check_restorable(config: &Config) -> Result<(), ServeError> {
    if !config.host.is_simulated() {
        if !config.layout().is_empty() {
            return Err(StartError::NotEmpty { data_dir: config.data_dir.clone() }.into());
        }
        if let Some(wal_dir) = config.wal_dir.clone()
            && config.layout().belongs_to_etcd()
        {
            return Err(StartError::NotEmpty { data_dir: wal_dir }.into());
        }
    }
    Ok(config.check_bootstrap()?)
}

async fn create_member(config: &Config, restored: Restored) -> Result<(), ServeError> {
    let Restored { machine, keys, term } = restored;
    let hash = machine.store().state_hash().0 ^ term ^ u64::from(keys.checksum());
    let load = |disk| async move {
        let first = FirstCheckpoint::import(disk, machine.into(), Term(term), hash);
        first.map(|first| first.with_keys(&keys)).map_err(StartError::from)
    };
    restore_member(MachineType::of::<Kv>(), &config.member_options(), hash, load).await?;
    if config.host.is_simulated() { Ok(()) } else { Ok(config.layout().keep_etcd_out()?) }
}
