//! Recovery: turns the contents of a data directory into a replica that is ready to run.
//!
//! 1. The newest checkpoint provides the state, and the last entry that the state includes.
//! 2. The log provides the term, the vote and the entries. Recovered entries are durable once the
//!    log is open.
//! 3. If the log does not contain the checkpoint's last entry, the checkpoint came from another
//!    member, and a crash prevented the reset of the log. Recovery then resets the log.
//! 4. Raft receives the entries after the checkpoint, and applies them again up to the stored
//!    commit index. Older entries, which are kept for followers, stay on disk.

use tenure_disk::Disk;
use tenure_raft::{
    Entry, EntryId, HardState, Index, NodeId, Payload, Restored, Snapshot, Term, Time,
};
use tenure_wal::{Position, Recovered, Wal, WalError};

use crate::apply::{self, ApplyError, NotUnderstood};
use crate::checkpoint::fault::CheckpointFault;
use crate::checkpoint::job::{CheckpointDone, CheckpointJob};
use crate::checkpoint::worker::CheckpointWorker;
use crate::database::{self, DatabaseError, failed};
use crate::feature_level::{Incompatible, Release, check_migrations};
use crate::first_term::first_term;
use crate::identity::InitialState;
use crate::log::record::{entry_id, from_record, position};
use crate::log::size::LogSize;
use crate::log::worker::LogWorker;
use crate::machine::{AnyMachine, Codec, MachineType, StateMachine};
use crate::membership::cluster_state::ClusterCommand;
use crate::proposal::command::{self, command_bytes};
use crate::replica::RecoveredState;
use crate::state::State;
use crate::{FeatureLevel, MemberRecord, OptionNames, Options, Replica};

/// An error that prevents a member from starting from its data.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecoveryError {
    /// The write-ahead log cannot be read or written.
    #[error(transparent)]
    Log(#[from] WalError),
    /// A checkpoint cannot be read or written.
    #[error(transparent)]
    Checkpoint(#[from] CheckpointFault),
    /// The state machine's database has failed, or does not belong to this member.
    #[error(transparent)]
    Database(#[from] DatabaseError),
    /// The data directory has an identity file, but no log.
    #[error(
        "{path} has no log, but this member had one: acknowledged entries are missing. If the log \
         is elsewhere, move it here or correct {}. If it is lost, remove the member from the \
         cluster, empty its data directory and add it again",
        names.log_dir
    )]
    LogMissing {
        /// The directory in which the log was expected.
        path: std::path::PathBuf,
        /// The names by which the error message refers to options. [`prepare_log`] sets the default
        /// names.
        names: &'static OptionNames,
    },
    /// The log has an entry that was written by a newer version.
    #[error(transparent)]
    NotUnderstood(#[from] NotUnderstood),
    /// This release is incompatible with the cluster.
    #[error(transparent)]
    Incompatible(#[from] Incompatible),
    /// An entry cannot be applied while the log is replayed.
    #[error(transparent)]
    Apply(#[from] ApplyError),
    /// The state machine has panicked while the log was replayed for a new cluster.
    #[error(
        "{why}. Start a corrected program, or set TENURE_SKIP_ENTRY={entry} to skip that entry"
    )]
    Panicked {
        /// The entry that it has panicked at.
        entry: crate::skip::EntryName,
        /// The message of the panic.
        why: String,
    },
    /// The files are intact, but inconsistent with each other.
    #[error("the data directory is inconsistent: {0}")]
    Mismatch(String),
    /// The disk has no space for a checkpoint that must be written before the start. The existing
    /// data is unchanged.
    #[error("the disk has no space for a checkpoint: {why}")]
    DiskFull {
        /// The error message, which names the failed operation and the I/O error.
        why: String,
    },
    /// A new cluster cannot be forced from a server that is not a member.
    #[error(
        "according to its log, this server is not a member of the cluster: it was removed, or had \
         not caught up when it was added. It cannot form a new cluster"
    )]
    NotAMember,
}

impl RecoveryError {
    /// Returns the underlying I/O error, if a disk operation failed. The message of this error
    /// already includes its text.
    pub fn io_error(&self) -> Option<&std::io::Error> {
        match self {
            Self::Log(WalError::Io { source, .. } | WalError::NoSpace { source, .. })
            | Self::Checkpoint(CheckpointFault::Io { source, .. }) => Some(source),
            Self::Log(_)
            | Self::Checkpoint(_)
            | Self::Database(_)
            | Self::LogMissing { .. }
            | Self::NotUnderstood(_)
            | Self::Incompatible(_)
            | Self::Apply(_)
            | Self::Mismatch(_)
            | Self::DiskFull { .. }
            | Self::Panicked { .. }
            | Self::NotAMember => None,
        }
    }
}

/// The parameters for starting a replica.
#[derive(Clone, Debug)]
pub struct Start {
    /// The member's persistent metadata. This start must already be
    /// [counted](MemberRecord::begin_incarnation) in the record, and the record saved.
    pub record: MemberRecord,
    /// The settings of the member.
    pub options: Options,
    /// The settings of the log.
    pub log_options: tenure_wal::Options,
    /// The random seed for election timeouts and read ids. It must differ at each start.
    pub seed: u64,
}

/// A member that is ready to run, with the workers for its jobs.
pub struct Started<D: Disk> {
    /// The recovered replica.
    pub replica: Replica,
    /// The worker that runs [`Job::Log`](crate::Job::Log).
    pub log: LogWorker<D>,
    /// The worker that runs [`Job::Checkpoint`](crate::Job::Checkpoint).
    pub checkpoints: CheckpointWorker<D>,
    /// The incomplete write that recovery has truncated from the end of the log, if any, for the
    /// caller to report.
    pub torn_tail: Option<tenure_wal::TornTail>,
    /// The recovered log entries after the checkpoint.
    unapplied: Vec<Entry>,
}

impl<D: Disk> Started<D> {
    /// Returns the state machine commands in the log after the checkpoint, with their indexes. The
    /// replica applies them once they are known to be committed.
    pub fn unapplied_commands<M: StateMachine>(&self) -> impl Iterator<Item = (Index, M::Command)> {
        self.unapplied.iter().filter_map(|entry| {
            let Payload::Command(bytes) = &entry.payload else { return None };
            let command = M::Command::decode_in_release(&command_bytes(bytes)?, M::FEATURE_LEVEL);
            Some((entry.id.index, command.ok()?))
        })
    }
}

/// Creates the log of a new member, or checks that the log of an existing member is present. Call
/// it before the identity file (`MemberRecord`) is first saved. `has_record` is whether that file
/// already exists.
///
/// The log is created first, so an identity file without a log means that the log was lost. Such a
/// member has forgotten its vote and the entries that it acknowledged, and must not start.
///
/// # Errors
///
/// Returns [`RecoveryError::LogMissing`] for an identity file without a log,
/// [`RecoveryError::Mismatch`] for a used log without an identity file, and [`RecoveryError::Log`]
/// if the log cannot be opened.
pub fn prepare_log<D: Disk>(
    has_record: bool,
    log_disk: D,
    log_options: tenure_wal::Options,
) -> Result<(), RecoveryError> {
    match (has_record, Wal::exists(&log_disk)?) {
        (true, false) => Err(RecoveryError::LogMissing {
            path: log_disk.path_of("."),
            names: &OptionNames::DEFAULT,
        }),
        (true, true) => Ok(()),
        (false, _) => {
            let path = log_disk.path_of(".");
            let (wal, Recovered { hard_state, entries, .. }) = Wal::open(log_disk, log_options)?;
            let is_unused =
                hard_state.is_none() && entries.is_empty() && wal.start() == Position::default();
            if is_unused {
                return Ok(());
            }
            // Under a new identity, the old entries could be mistaken for entries of the new
            // member.
            let path = path.display();
            Err(RecoveryError::Mismatch(format!(
                "{path} contains a used log, but the member's identity is missing. Restore the \
                 file `identity`, or remove the member from the cluster, empty its data directory \
                 and add it again"
            )))
        }
    }
}

/// Writes `state` as a durable checkpoint while no replica is running, and returns the state.
pub(crate) fn take_checkpoint<D: Disk>(
    checkpoints: &mut CheckpointWorker<D>,
    snapshot: Snapshot,
    state: State,
) -> Result<State, RecoveryError> {
    let state = Box::new(state);
    let outcome = checkpoints.run(CheckpointJob::Take {
        snapshot,
        state,
        sent: Vec::new(),
        damaged: Vec::new(),
        withholds_damaged: false,
    })?;
    match outcome.done {
        CheckpointDone::NotTaken { why, .. } => Err(RecoveryError::DiskFull { why }),
        _ => Ok(*outcome.state.expect("a state that is no fork comes back")),
    }
}

/// Recovers a member from its log and checkpoint directories, and returns its replica and workers.
/// `machine` must be in its initial state, or have the member's database.
///
/// # Errors
///
/// Fails for the same reasons as [`recover`].
pub fn start<D: Disk>(
    start: Start,
    machine: impl Into<AnyMachine>,
    log_disk: D,
    checkpoint_disk: D,
    now: Time,
) -> Result<Started<D>, RecoveryError> {
    let mut state = State::new(machine, Index(0));
    let recovery = recover(&start, &mut state, log_disk, checkpoint_disk)?;
    Ok(recovery.start(start, state, now))
}

/// The data that [`recover`] has read from a member's log and checkpoint directories.
pub struct RecoveredStorage<D: Disk> {
    pub(crate) restored: Restored,
    log_size: LogSize,
    wal: Wal<D>,
    pub(crate) checkpoints: CheckpointWorker<D>,
    torn_tail: Option<tenure_wal::TornTail>,
}

impl<D: Disk> RecoveredStorage<D> {
    /// Creates the replica and its workers from the state that [`recover`] has loaded. This is the
    /// second half of [`start`].
    pub fn start(self, start: Start, state: State, now: Time) -> Started<D> {
        let RecoveredStorage { restored, log_size, wal, checkpoints, torn_tail } = self;
        let level = start.feature_level(state.machine_type());
        let Start { record, mut options, seed, .. } = start;
        options.feature_level = level;
        let has_begun = !restored.entries.is_empty() || state.cluster.history_id.is_some();
        let is_restored = matches!(record.history.initial_state, InitialState::Restored(_));
        if !has_begun && record.founders.is_empty() {
            // This member joins a running cluster, whose terms are high if it was restored or
            // forced.
            let is_forced = record.history.forced_by.is_some();
            options.raft.plausible_term =
                if is_restored || is_forced { Term::MAX_START } else { Term(0) };
        } else if !has_begun && is_restored {
            options.raft.min_term = first_term(options.unix_time);
        }
        let unapplied = restored.entries.clone();
        let replica =
            Replica::new(record, options, seed, RecoveredState { restored, log_size, state }, now);
        Started { replica, log: LogWorker::new(wal), checkpoints, torn_tail, unapplied }
    }
}

impl Start {
    /// The feature level that the member supports: the state machine's level, capped by the
    /// options.
    pub(crate) fn feature_level(&self, machine_type: &MachineType) -> FeatureLevel {
        self.options
            .feature_level
            .min(FeatureLevel::of(machine_type, self.options.imitates_next_release))
    }
}

/// Reads a member's directories, completes any operation that a crash has interrupted, and loads
/// the newest checkpoint into `state`. This is the first half of [`start`].
///
/// # Errors
///
/// Fails if the log or the checkpoint is unreadable, if they contradict each other or the machine's
/// database, or if this release is incompatible with them. If the disk is full, the call can be
/// retried with the same `state`.
pub fn recover<D: Disk>(
    start: &Start,
    state: &mut State,
    log_disk: D,
    checkpoint_disk: D,
) -> Result<RecoveredStorage<D>, RecoveryError> {
    let Start { record, options, log_options, .. } = start;
    let level = start.feature_level(state.machine_type());
    let release = Release::new(state.machine_type(), level).limited_to(options.library_level);
    let opened = CheckpointWorker::open(checkpoint_disk, options.max_dead_checkpoint_bytes, state);
    // Checked first, because an incompatible release best explains why a checkpoint does not load.
    release.check_cluster(&state.cluster)?;
    let (mut checkpoints, newest) = opened?;
    let snapshot = newest.unwrap_or_else(|| Snapshot {
        configuration: record.founders.clone(),
        ..Snapshot::default()
    });
    let last_included = snapshot.last_included;
    // The entries that the checkpoint covers are not loaded. They are kept only for followers, and
    // may be far more than the entries to apply again.
    let (mut wal, recovered) = Wal::open_after(log_disk, *log_options, last_included.index.0)?;
    let recovered_hard_state = recovered.hard_state.map(|state| HardState {
        current_term: Term(state.current_term),
        voted_for: state.voted_for.map(NodeId),
    });
    let mut hard_state = recovered_hard_state.unwrap_or_default();
    let contains_checkpoint = wal.term_at(last_included.index.0) == Some(last_included.term.0)
        || position(last_included) == recovered.start;
    let mut log_start = entry_id(recovered.start);
    let mut unread = Vec::new();
    let mut entries = Vec::new();
    if contains_checkpoint {
        unread = terms_through(&wal, last_included);
        for record in recovered.entries {
            let index = record.index;
            let entry = from_record(record).map_err(|error| {
                RecoveryError::Mismatch(format!("entry {index} of the log: {error}"))
            })?;
            check_understood(&entry, &release, level)?;
            entries.push(entry);
        }
    } else if log_start.index > last_included.index {
        let why =
            format!("the log begins after {log_start}, the checkpoint ends at {last_included}");
        return Err(RecoveryError::Mismatch(why));
    } else {
        // The checkpoint may have become durable before the term in which it arrived. This member
        // then sent no message in that term, so it has not voted.
        if hard_state.current_term < last_included.term {
            hard_state = HardState { current_term: last_included.term, voted_for: None };
            let record =
                tenure_wal::HardState { current_term: hard_state.current_term.0, voted_for: None };
            wal.append(Some(record), &[])?;
        }
        wal.reset(position(last_included))?;
        log_start = last_included;
    }
    let mut log_size = LogSize::new(log_start.index.0, options.log_mark_bytes());
    wal.runs(last_included.index.0).for_each(|run| log_size.add(run.last_index, run.bytes));
    recover_database(state, &mut checkpoints, &entries)?;
    // A database has only committed entries. They are replayed without a quorum, because it cannot
    // be copied for a follower until then.
    let commit_index = Index(wal.commit_index()).max(state.database.stamp.index);
    let restored = Restored { hard_state, snapshot, log_start, unread, entries, commit_index };
    Ok(RecoveredStorage { restored, log_size, wal, checkpoints, torn_tail: recovered.torn_tail })
}

/// Completes the installation of a snapshot in the machine's database, and checks that the database
/// matches the loaded checkpoint and the `entries` after it.
fn recover_database<D: Disk>(
    state: &mut State,
    checkpoints: &mut CheckpointWorker<D>,
    entries: &[Entry],
) -> Result<(), RecoveryError> {
    state.database.open(&state.machine)?;
    if !state.machine_type().has_database {
        return Ok(());
    }
    if state.database.awaits_replacement() {
        checkpoints.load_copy(state)?;
    }
    let hash_after = |stored: &[Entry]| Some(apply::digest_after(&state.cluster, stored)?.hash());
    state.database.verify(entries, hash_after)?;
    state.database.verify_data(&state.machine)?;
    // A view that fails must not go unnoticed until a follower needs a snapshot.
    drop(state.machine.view().map_err(failed("view"))?);
    // The previous process may have ended between `load` and `sync`.
    database::sync(&mut state.machine)?;
    Ok(checkpoints.remove_loaded_copy()?)
}

/// Checks that this release can execute an entry, as far as the entry's header and any schema in it
/// show.
pub(crate) fn check_understood(
    entry: &Entry,
    release: &Release,
    level: FeatureLevel,
) -> Result<(), RecoveryError> {
    let Payload::Command(bytes) = &entry.payload else { return Ok(()) };
    if command::is_skipped(bytes) {
        return Ok(());
    }
    command::decode_header(bytes, level).map_err(|why| NotUnderstood { id: entry.id, why })?;
    if let Some(ClusterCommand::RaiseLevel { level, library_level, schema, checksums, .. }) =
        command::decode_cluster_command(bytes)
    {
        release.check(level, library_level, &schema)?;
        check_migrations(&release.checksums, &checksums)?;
    }
    Ok(())
}

/// Returns the first entry of each term in the part of the log that the checkpoint covers.
fn terms_through<D: Disk>(wal: &Wal<D>, last_included: EntryId) -> Vec<EntryId> {
    let mut firsts: Vec<EntryId> =
        wal.runs(last_included.index.0).map(|run| entry_id(run.first)).collect();
    firsts.dedup_by_key(|first| first.term);
    firsts
}
