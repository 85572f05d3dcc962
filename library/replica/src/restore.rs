//! A new cluster that begins with the checkpoint of another.
//!
//! The old cluster went on after its backup, and applications have used its later indexes and terms
//! as ids and fencing tokens. So the new one continues far above them. Its clock continues at the
//! backup's time, so that timers keep what was left of them.

use tenure_disk::Disk;
use tenure_raft::{Configuration, Entry, EntryId, Index, Payload, Snapshot};

use crate::checkpoint::worker::CheckpointWorker;
use crate::feature_level::{FeatureLevel, Release};
use crate::identity::first_after;
use crate::machine::StateMachine;
use crate::recovery::{RecoveryError, check_understood, take_checkpoint};
use crate::state::State;

/// A restore in progress, into the checkpoint directory of a member that has never run. Nothing is
/// durable before it is finished.
pub struct Restore<M, D: Disk> {
    checkpoints: CheckpointWorker<D>,
    state: State<M>,
    offset: u64,
}

impl<M: StateMachine, D: Disk> Restore<M, D> {
    /// Begins a restore. `machine` must be in its initial state.
    pub fn begin(checkpoint_disk: D, machine: M) -> Result<Self, RecoveryError> {
        let mut state = State::new(machine, Index(0));
        let (checkpoints, newest) = CheckpointWorker::open(checkpoint_disk, 0, &mut state)?;
        if newest.is_some() || state.has_stored(Index(1)) {
            return Err(RecoveryError::Mismatch(
                "the data directory or the state machine's storage is not empty".to_owned(),
            ));
        }
        Ok(Restore { checkpoints, state, offset: 0 })
    }

    /// Takes the next bytes of the checkpoint, as they are sent to a follower that has nothing.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), RecoveryError> {
        self.checkpoints.store(self.offset, bytes)?;
        self.offset += bytes.len() as u64;
        Ok(())
    }

    /// Lets the next bytes begin another checkpoint, which replaces those pushed so far.
    pub fn rewind(&mut self) {
        self.offset = 0;
    }

    /// Loads the checkpoint, which has arrived completely.
    pub fn load(self, snapshot: Snapshot) -> Result<Replay<M, D>, RecoveryError> {
        let Restore { mut checkpoints, mut state, .. } = self;
        let loaded = checkpoints.load_incoming(&mut state);
        let release = Release::of::<M>(FeatureLevel(M::FEATURE_LEVEL));
        // This explains best why it does not load.
        release.check(state.cluster.level, &state.cluster.schema)?;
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
pub struct Replay<M, D: Disk> {
    checkpoints: CheckpointWorker<D>,
    state: State<M>,
    /// What a checkpoint of the state would stand for.
    snapshot: Snapshot,
    release: Release,
}

impl<M: StateMachine, D: Disk> Replay<M, D> {
    /// The state.
    pub fn state(&self) -> &State<M> {
        &self.state
    }

    /// The last entry that it includes.
    pub fn last(&self) -> EntryId {
        self.snapshot.last_included
    }

    /// See [`Position::cursor`](crate::Position::cursor).
    pub fn cursor(&self) -> u128 {
        (M::CAPABILITIES.cursor)(&self.state.machine)
    }

    /// See [`Position::log_hash`](crate::Position::log_hash).
    pub fn log_hash(&self) -> Option<u64> {
        self.state.cluster.log_hash
    }

    /// Applies the next entry.
    pub fn apply(&mut self, entry: Entry) -> Result<(), RecoveryError> {
        check_understood(&entry, &self.release, FeatureLevel(M::FEATURE_LEVEL))?;
        let id = entry.id;
        let time = entry.time;
        let next = if let Payload::Configuration(next) = &entry.payload {
            Some((**next).clone())
        } else {
            None
        };
        self.state.replay_if(entry, &self.snapshot.configuration, false)?;
        (self.snapshot.last_included, self.snapshot.time) = (id, time);
        if let Some(next) = next {
            self.snapshot.configuration = next;
        }
        Ok(())
    }

    /// Takes a checkpoint if that frees at least so many [unsaved
    /// bytes](crate::capability::Files::unsaved_bytes). It is one of the old cluster, so this is
    /// only for a directory that no member will start from.
    pub fn limit_memory(mut self, max_unsaved_bytes: u64) -> Result<Self, RecoveryError> {
        if (M::CAPABILITIES.unsaved_bytes)(&self.state.machine) >= max_unsaved_bytes.max(1) {
            self.state = take_checkpoint(&mut self.checkpoints, self.snapshot.clone(), self.state)?;
        }
        Ok(self)
    }

    /// Makes the state the first one of a cluster with these members.
    pub fn finish(self, configuration: Configuration) -> Result<(), RecoveryError> {
        let Replay { mut checkpoints, mut state, snapshot, .. } = self;
        let last_included = first_after(snapshot.last_included);
        (state.applied_index, state.cluster) =
            (last_included.index, state.cluster.for_new_cluster());
        take_checkpoint(
            &mut checkpoints,
            Snapshot { last_included, configuration, ..snapshot },
            state,
        )
        .map(drop)
    }
}

#[cfg(test)]
mod tests;
