//! Turns the data directory of a stopped etcd member into that of a Tenure member, in place.
//!
//! 1. Tenure's checkpoint and log are written next to etcd's files. At this point etcd would still
//!    start, with all its data.
//! 2. The guards are written, and etcd's files are moved aside. From now on etcd refuses to start
//!    on the directory.
//! 3. The identity file is written. Only now can the member vote or acknowledge entries.
//!
//! After a crash before the end, the next start repeats all steps.

use std::fs::{self, File};
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;
use tenure_kv::Kv;
use tenure_raft::{ClusterTime, EntryId, Index, NodeId, Snapshot, Term};
use tenure_replica::MachineType;
use tenure_replica::takeover::InheritedState;
use tenure_runtime::Options;
use tenure_runtime::unstable::inherit::{self, InheritedMember};

use super::check::{load, load_database};
use super::layout::{Layout, remove_durably};
use super::loss::Loss;
use super::source::{Database, Source};
use crate::error::{MigrateError, damaged, failed};
use crate::format::members::V2Store;
use crate::format::snap;
use crate::translate::Rules;

/// Interval between the progress messages of a long step in the conversion of etcd's data.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// The file lock on etcd's database. While Tenure holds the lock, a starting etcd waits for it.
#[derive(Debug)]
pub struct EtcdLock {
    _database: Option<File>,
}

impl EtcdLock {
    /// Locks etcd's database, if the directory has one.
    ///
    /// # Errors
    ///
    /// Returns [`MigrateError::Locked`] if etcd is running on the directory, and
    /// [`MigrateError::File`] if the database cannot be opened or locked.
    pub fn take(layout: &Layout) -> Result<EtcdLock, MigrateError> {
        let found =
            layout.etcd_files(&layout.snap_dir()).into_iter().find(|(name, _)| name == "db");
        let Some((_, path)) = found else { return Ok(EtcdLock { _database: None }) };
        let file = File::open(&path).map_err(failed("open", &path))?;
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(EtcdLock { _database: Some(file) }),
            Err(Errno::WOULDBLOCK) => Err(MigrateError::Locked { path }),
            Err(errno) => Err(failed("lock", &path)(errno.into())),
        }
    }
}

/// Reads etcd's WAL and metadata. This is the first half of converting a data directory to Tenure's
/// format, and writes nothing.
pub(crate) fn read(options: &Options) -> Result<Source, MigrateError> {
    tracing::info!(
        data_dir = %options.data_dir.display(),
        "taking over the data directory of etcd"
    );
    with_progress("reading etcd's WAL", None, || {
        Source::read(&Layout::from_options(options), Rules::from_options(options))
    })
}

/// Loads etcd's database, writes Tenure's files, and moves etcd's files aside. This is the second
/// half of converting a data directory to Tenure's format.
pub(crate) fn convert(
    options: &Options,
    source: Source,
    memory_budget_bytes: Option<u64>,
    accepted: &[Loss],
) -> Result<(), MigrateError> {
    let layout = Layout::from_options(options);
    let started = Instant::now();
    let (machine, report) = with_progress("reading etcd's database", None, || {
        load(&layout, &source, memory_budget_bytes, accepted)
    })?;
    report.log();
    let Source { cluster_id, member_id, snapshot, removed, log_start, log, .. } = source;
    let configuration = snapshot.configuration.clone();
    write_state(
        options,
        InheritedState { machine: machine.into(), snapshot, removed, origin: member_id },
    )?;
    inherit::write_log(options, log_start, &log)?;
    layout.move_aside()?;
    inherit::claim(
        MachineType::of::<Kv>(),
        options,
        InheritedMember { cluster_id, member_id, configuration, contacts: [].into() },
    )?;
    layout.finish()?;
    tracing::info!(
        took = ?started.elapsed(),
        "took over the data directory; etcd's files are kept until `tenure migrate cleanup`"
    );
    Ok(())
}

/// Installs the snapshot that this member accepted from etcd's leader before it restarted, if there
/// is one.
///
/// # Errors
///
/// Fails if the received database is damaged or unsupported, or if a file cannot be read, written
/// or removed.
pub fn finish_snapshot(options: &Options) -> Result<(), MigrateError> {
    let layout = Layout::from_options(options);
    layout.finish()?;
    let (database_path, message_path) = layout.received_snapshot();
    // An unreadable message file was still being written at a crash, so the state is unchanged.
    let bytes = fs::read(&message_path).unwrap_or_default();
    if let Some((sender, message)) = bytes.split_first_chunk()
        && let Some(origin) = NodeId::new(u64::from_be_bytes(*sender))
        && let Some(snapshot) = snap::decode(message.to_vec().into())
    {
        let database = Database::open(&database_path)?;
        let members = database.members_at(&snapshot, V2Store::decode(&snapshot.data));
        let members = members
            .ok_or_else(|| damaged(&message_path, "cannot determine the snapshot's membership"))?;
        let metadata = snapshot.metadata.unwrap_or_default();
        let last_included = match database.term {
            Some(term) if database.index > metadata.index => {
                EntryId::new(Index(database.index), Term(term))
            }
            _ => EntryId::new(Index(metadata.index), Term(metadata.term)),
        };
        tracing::info!(last = %last_included, "installing a snapshot from etcd's leader");
        let machine = with_progress("reading etcd's database", None, || {
            load_database(&database, last_included, None)
        })?;
        let snapshot = Snapshot {
            last_included,
            time: ClusterTime(0),
            configuration: members.configuration(),
        };
        write_state(
            options,
            InheritedState { machine: machine.into(), snapshot, removed: members.removed, origin },
        )?;
    }
    remove_durably(&message_path)?;
    remove_durably(&database_path)
}

fn write_state(options: &Options, state: InheritedState) -> Result<(), MigrateError> {
    let directory = Layout::from_options(options).snap_dir();
    Ok(with_progress("writing the checkpoint", Some(&directory), || {
        inherit::write_state(options, state)
    })?)
}

/// Runs `work`, and periodically logs its elapsed time and the growth of `directory`.
fn with_progress<T>(step: &str, directory: Option<&Path>, work: impl FnOnce() -> T) -> T {
    let size_bytes = |directory: &Path| -> u64 {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.metadata().ok()).map(|metadata| metadata.len()).sum()
    };
    let before_bytes = directory.map_or(0, size_bytes);
    let started = Instant::now();
    let (running, ended) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            while ended.recv_timeout(PROGRESS_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let written_mib =
                    directory.map(|it| size_bytes(it).saturating_sub(before_bytes) >> 20);
                tracing::info!(elapsed_s = started.elapsed().as_secs(), written_mib, "{step}");
            }
        });
        let _running = running;
        work()
    })
}
