//! Restores a backup: creates a new cluster that begins with a checkpoint of an old cluster.
//!
//! The old cluster kept running after its backup, and applications may have used its later indexes
//! and terms as ids and fencing tokens. The new cluster therefore continues far above them. Its
//! cluster time continues from the backup's time, so that timers keep their remaining time.

use std::sync::Arc;

use tenure_disk::Disk;
use tenure_raft::{Configuration, Entry, EntryId, Index, Payload, Snapshot, Term};

use crate::checkpoint::worker::CheckpointWorker;
use crate::database::IMPORT_INDEX;
use crate::feature_level::{FeatureLevel, Incompatible, Release};
use crate::identity::first_after;
use crate::library_level::LibraryLevel;
use crate::machine::{AnyMachine, SavedKeys, WallTime};
use crate::recovery::{RecoveryError, check_understood, take_checkpoint};
use crate::state::State;

/// A restore in progress, which writes a backup's checkpoint into the checkpoint directory of a
/// member that has never run. The member has no checkpoint until [`FirstCheckpoint::write`].
pub struct Restore<D: Disk> {
    checkpoints: CheckpointWorker<D>,
    state: State,
    offset: u64,
    level: FeatureLevel,
}

impl<D: Disk> Restore<D> {
    /// Begins a restore. `machine` must be in its initial state.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be opened, already has a checkpoint, or the machine's
    /// database is not empty.
    pub fn begin(checkpoint_disk: D, machine: AnyMachine) -> Result<Self, RecoveryError> {
        State::check_unused(&machine)?;
        let mut state = State::new(machine, Index(0));
        let checkpoints = open_empty(checkpoint_disk, &mut state)?;
        let level = FeatureLevel(state.machine_type().feature_level);
        Ok(Restore { checkpoints, state, offset: 0, level })
    }

    /// Sets whether the backup may have the artificial feature level of
    /// [`Options::imitates_next_release`](crate::Options::imitates_next_release).
    #[doc(hidden)]
    #[must_use]
    pub fn imitating_next_release(self, imitates: bool) -> Self {
        Restore { level: FeatureLevel::of(self.state.machine_type(), imitates), ..self }
    }

    /// Stores the next bytes of the checkpoint, in the format that is sent to a follower without a
    /// checkpoint of its own.
    ///
    /// # Errors
    ///
    /// Fails if the bytes cannot be written. Corruption is detected only by [`load`](Self::load).
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), RecoveryError> {
        self.checkpoints.store(self.offset, bytes)?;
        self.offset += bytes.len() as u64;
        Ok(())
    }

    /// Restarts the transfer: the next bytes pushed begin a new checkpoint, which replaces the
    /// bytes pushed so far.
    pub fn rewind(&mut self) {
        self.offset = 0;
    }

    /// Loads the checkpoint after all its bytes have been pushed. `snapshot` is the checkpoint's
    /// metadata.
    ///
    /// # Errors
    ///
    /// Fails if the checkpoint is incomplete or corrupt, does not match `snapshot`, or cannot be
    /// loaded by this release.
    pub fn load(self, snapshot: Snapshot) -> Result<Replay<D>, RecoveryError> {
        let Restore { mut checkpoints, mut state, level, .. } = self;
        let loaded = checkpoints.load_incoming(&mut state, snapshot.last_included.index);
        let release = Release::new(state.machine_type(), level);
        // Checked first, because an incompatible release best explains why the checkpoint does not
        // load.
        release.check_cluster(&state.cluster)?;
        loaded?;
        if state.applied_index != snapshot.last_included.index {
            return Err(RecoveryError::Mismatch(
                "the checkpoint's last entry does not match its metadata".to_owned(),
            ));
        }
        Ok(Replay { checkpoints, state, snapshot, release })
    }
}

/// The state of a backup, to which later entries of its log can be applied. No clock runs, and no
/// timer fires.
pub struct Replay<D: Disk> {
    checkpoints: CheckpointWorker<D>,
    state: State,
    /// The snapshot metadata of the current state: its last entry, time and configuration.
    snapshot: Snapshot,
    release: Release,
}

impl<D: Disk> Replay<D> {
    /// The state after the entries applied so far.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// The last entry that the state includes.
    pub fn last(&self) -> EntryId {
        self.snapshot.last_included
    }

    /// The current version of the state, such as a revision: see
    /// [`Position::cursor`](crate::Position::cursor).
    pub fn cursor(&self) -> u128 {
        self.state.machine.cursor()
    }

    /// The [hash of the log](crate::Position::log_hash) up to the last applied entry; `None` before
    /// the entry that sets the cluster's history id, where hashing begins.
    pub fn log_hash(&self) -> Option<u64> {
        self.state.cluster.log_hash()
    }

    /// Whether the state contradicts a hash that the old cluster has recorded for it. An unknown
    /// hash contradicts nothing.
    pub fn differs_from(&self, state_hash: Option<u64>) -> bool {
        let own_hash = self.state.position().and_then(|position| position.state_hash);
        state_hash.zip(own_hash).is_some_and(|(theirs, own)| theirs != own)
    }

    /// Applies the next entry of the backup's log.
    ///
    /// # Errors
    ///
    /// Fails if this release cannot execute the entry, or the state machine cannot read data that
    /// the entry needs.
    pub fn apply(&mut self, entry: Entry) -> Result<(), RecoveryError> {
        check_understood(
            &entry,
            &self.release,
            FeatureLevel(self.state.machine_type().feature_level),
        )?;
        let id = entry.id;
        let time = entry.time;
        let next = if let Payload::Configuration(next) = &entry.payload {
            Some((**next).clone())
        } else {
            None
        };
        // No restart will replay these entries, so their outputs need not be kept in receipts.
        self.state.database.release_receipts();
        self.state.replay_if(entry, &self.snapshot.configuration, false)?;
        (self.snapshot.last_included, self.snapshot.time) = (id, time);
        if let Some(next) = next {
            self.snapshot.configuration = next;
        }
        Ok(())
    }

    /// Takes a checkpoint to free memory, if the state machine has at least `max_unsaved_bytes`
    /// unsaved bytes.
    ///
    /// The checkpoint belongs to the old cluster, so use this only in a directory that no member
    /// will start from.
    ///
    /// # Errors
    ///
    /// Fails if the checkpoint cannot be written.
    pub fn limit_memory(mut self, max_unsaved_bytes: u64) -> Result<Self, RecoveryError> {
        if self.state.machine.unsaved_bytes() >= max_unsaved_bytes.max(1) {
            self.state = take_checkpoint(&mut self.checkpoints, self.snapshot.clone(), self.state)?;
        }
        Ok(self)
    }

    /// Ends the replay, and turns the state into that of a new cluster.
    pub fn finish(self) -> FirstCheckpoint<D> {
        let Replay { checkpoints, mut state, snapshot, .. } = self;
        let last_included = first_after(snapshot.last_included);
        (state.applied_index, state.cluster) =
            (last_included.index, state.cluster.for_new_cluster());
        FirstCheckpoint::new(checkpoints, state, Snapshot { last_included, ..snapshot })
    }
}

/// The state with which a restored cluster begins, before it is written.
#[must_use]
pub struct FirstCheckpoint<D: Disk> {
    checkpoints: CheckpointWorker<D>,
    state: State,
    snapshot: Snapshot,
    /// The wall-clock time of the last write to an adopted database, which is 0 if unknown.
    adopted_at: Option<WallTime>,
}

impl<D: Disk> FirstCheckpoint<D> {
    fn new(checkpoints: CheckpointWorker<D>, state: State, snapshot: Snapshot) -> Self {
        FirstCheckpoint { checkpoints, state, snapshot, adopted_at: None }
    }

    /// Treats `machine` as the result of entry 1. `term` is the term of the cluster that the state
    /// comes from, or 0. `id` identifies the state in a database.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be opened or already has a checkpoint, or if the machine's
    /// database belongs to a cluster.
    pub fn import(
        checkpoint_disk: D,
        machine: AnyMachine,
        term: Term,
        id: u64,
    ) -> Result<Self, RecoveryError> {
        let mut state = State::new(machine, IMPORT_INDEX);
        let checkpoints = open_empty(checkpoint_disk, &mut state)?;
        state.database.import(&mut state.machine, id)?;
        let last_included =
            EntryId { index: IMPORT_INDEX, ..first_after(EntryId::new(Index(0), term)) };
        let snapshot = Snapshot { last_included, ..Snapshot::default() };
        Ok(FirstCheckpoint::new(checkpoints, state, snapshot))
    }

    /// Gives an [imported](Self::import) state the idempotency keys of the cluster that it comes
    /// from. The state then counts as the result of the entry at [`SavedKeys::import_index`].
    #[doc(hidden)]
    pub fn with_keys(mut self, keys: &SavedKeys) -> Self {
        assert!(!self.state.machine_type().has_database, "a database stores its own index");
        if !keys.is_empty() {
            self.state.applied_index = keys.import_index();
            self.snapshot.last_included.index = keys.import_index();
            self.state.cluster.library_level = LibraryLevel::SECOND;
            keys.add_to(Arc::make_mut(&mut self.state.sessions));
        }
        self
    }

    /// Continues from the database of a cluster whose logs are lost, with the guarantees of a
    /// restore. `id` identifies the state in the database. The state has `feature_level` unless its
    /// receipts name a level.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be opened or already has a checkpoint, if the database has no
    /// verified state of a cluster, or if this release is too old for it.
    pub fn adopt(
        checkpoint_disk: D,
        machine: AnyMachine,
        id: u64,
        feature_level: u8,
    ) -> Result<Self, RecoveryError> {
        let mut state = State::new(machine, Index(0));
        let checkpoints = open_empty(checkpoint_disk, &mut state)?;
        let details = state.database.check_adoptable(&state.machine)?;
        let own = FeatureLevel::of(state.machine_type(), false);
        let cluster = FeatureLevel(details.feature_level);
        if cluster > own {
            return Err(Incompatible::TooOld { cluster, own }.into());
        }
        let last_included = state.database.adopt(&mut state.machine, id)?;
        state.applied_index = last_included.index;
        // The sessions are lost, and the database may contain any of their commands.
        Arc::make_mut(&mut state.sessions).expire_below(last_included.index);
        let snapshot = Snapshot { last_included, time: details.time, ..Snapshot::default() };
        let level = if details.feature_level == 0 { feature_level } else { details.feature_level };
        let adopted_at = Some(details.wall_time);
        Ok(FirstCheckpoint { checkpoints, state, snapshot, adopted_at }.at_feature_level(level))
    }

    /// Lets the cluster begin at the latest library level, at the time `now`.
    ///
    /// An [adopted](Self::adopt) state has lost its idempotency keys. So the cluster accepts no key
    /// until they would all have expired, counted from the last write if its time is known.
    pub fn at_latest_library_level(mut self, now: WallTime) -> Self {
        let limits = self.state.machine_type().session_limits;
        let cluster = &mut self.state.cluster;
        cluster.library_level = LibraryLevel::LATEST;
        if let Some(written_at) = self.adopted_at {
            cluster.wall_time = written_at;
            let lost_at = if written_at == WallTime(0) { now } else { written_at };
            let expiry_us = limits.map_or(0, |it| it.key_expiry_us);
            cluster.keys_lost_until = WallTime(lost_at.0.saturating_add(expiry_us));
        }
        self
    }

    /// Declares that the imported state has had the upgrades up to `level`, or up to the machine's
    /// own level if that is lower.
    pub fn at_feature_level(mut self, level: u8) -> Self {
        let machine_type = self.state.machine_type();
        let own = machine_type.feature_level;
        self.state.cluster.level = level.min(own);
        if level >= own {
            self.state.cluster.schema = Release::new(machine_type, FeatureLevel(own)).schema;
            if let Some(limits) = self.state.cluster.schema.session_limits {
                Arc::make_mut(&mut self.state.sessions).set_limits(limits, self.snapshot.time);
            }
        }
        self
    }

    /// Writes the checkpoint durably, with the configuration of the new cluster.
    ///
    /// # Errors
    ///
    /// Fails if the checkpoint cannot be written.
    pub fn write(self, configuration: Configuration) -> Result<(), RecoveryError> {
        let FirstCheckpoint { mut checkpoints, state, snapshot, .. } = self;
        take_checkpoint(&mut checkpoints, Snapshot { configuration, ..snapshot }, state).map(drop)
    }
}

/// Opens the checkpoint directory of a member that has never run.
fn open_empty<D: Disk>(disk: D, state: &mut State) -> Result<CheckpointWorker<D>, RecoveryError> {
    let (checkpoints, newest) = CheckpointWorker::open(disk, 0, state)?;
    if newest.is_some() {
        return Err(RecoveryError::Mismatch("the data directory is not empty".to_owned()));
    }
    Ok(checkpoints)
}

#[cfg(test)]
mod tests;
