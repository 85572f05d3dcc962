//! A new cluster that begins with the checkpoint of another.
//!
//! The old cluster went on after its backup, and applications have used its later indexes and terms as ids and fencing tokens. So the new
//! one continues far above them. Its clock continues at the backup's time, so that timers keep what was left of them.

use tenure_disk::Disk;
use tenure_raft::{ClusterTime, Configuration, EntryId, Index, Snapshot};

use crate::checkpoint::worker::CheckpointWorker;
use crate::feature_level::{FeatureLevel, Release};
use crate::identity::first_after;
use crate::machine::StateMachine;
use crate::recovery::{RecoveryError, take_checkpoint};
use crate::state::State;

/// A restore in progress, into the checkpoint directory of a member that has never run. Nothing is durable before it is finished.
pub struct Restore<M, D: Disk> {
    checkpoints: CheckpointWorker<D>,
    state: State<M>,
    offset: u64,
}

impl<M: StateMachine, D: Disk> Restore<M, D> {
    /// `machine` is in its initial state.
    pub fn begin(checkpoint_disk: D, machine: M) -> Result<Self, RecoveryError> {
        let mut state = State::new(machine, Index(0));
        let (checkpoints, newest) = CheckpointWorker::open(checkpoint_disk, 0, &mut state)?;
        if newest.is_some() || state.has_stored(Index(1)) {
            return Err(RecoveryError::Mismatch(
                "the member, or the state machine's own storage, has a state already".to_owned(),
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

    /// Loads the checkpoint, which ends at `last` and `time`, and makes it the first state of a cluster with these members.
    pub fn finish(
        self,
        last: EntryId,
        time: ClusterTime,
        configuration: Configuration,
    ) -> Result<(), RecoveryError> {
        let Restore { mut checkpoints, mut state, .. } = self;
        let loaded = checkpoints.load_incoming(&mut state);
        // This explains best why it does not load.
        Release::of::<M>(FeatureLevel(M::FEATURE_LEVEL)).check(state.cluster.level, &state.cluster.schema)?;
        loaded?;
        let last_included = first_after(last);
        (state.applied_index, state.cluster) = (last_included.index, state.cluster.for_new_cluster());
        take_checkpoint(&mut checkpoints, Snapshot { last_included, time, configuration }, state).map(drop)
    }
}
