//! The files of a member that continues the log of another Raft implementation (see
//! [`tenure_raft::Options::inherits_log`]).
//!
//! Each function replaces what an earlier attempt has left, and is not atomic: the caller keeps the
//! source until it has returned.

use bytes::Bytes;
use tenure_disk::Disk;
use tenure_raft::{Entry, EntryId, HardState, NodeId, Snapshot};
use tenure_wal::Wal;

use crate::checkpoint::fault::CheckpointFault;
use crate::checkpoint::worker::CheckpointWorker;
use crate::data_dir::{DATA_SUFFIX, MANIFEST_SUFFIX, SEGMENT_SUFFIX};
use crate::log::record::{position, to_record};
use crate::machine::StateMachine;
use crate::membership::cluster_state::{ClusterCommand, Inheritance};
use crate::proposal::command::{self, Conditions, ProposalId};
use crate::recovery::{RecoveryError, take_checkpoint};
use crate::state::State;

/// How many bytes of entries are written at a time.
const BATCH_BYTES: usize = 256 << 10;

/// The predecessor's state after an entry.
pub struct InheritedState<M> {
    /// The state machine.
    pub machine: M,
    /// The entry, and the members at that point.
    pub snapshot: Snapshot,
    /// The members that were removed before.
    pub removed: Vec<NodeId>,
    /// The member whose database it is: this one, or the leader that has sent it.
    pub origin: NodeId,
}

/// The end of the predecessor's log. What follows the state may not be committed.
#[derive(Clone, Debug)]
pub struct InheritedLog {
    /// The term and the vote.
    pub hard_state: HardState,
    /// The entries.
    pub entries: Vec<Entry>,
}

/// Makes a state the only checkpoint.
pub fn write_state<M: StateMachine, D: Disk>(
    disk: D,
    inherited: InheritedState<M>,
) -> Result<(), RecoveryError> {
    let InheritedState { machine, snapshot, removed, origin } = inherited;
    let fault =
        |op, name: &str, source| CheckpointFault::Io { op, path: disk.path_of(name), source };
    for name in disk.list().map_err(|source| fault("list", "", source))? {
        if [MANIFEST_SUFFIX, SEGMENT_SUFFIX, DATA_SUFFIX]
            .iter()
            .any(|suffix| name.ends_with(suffix))
        {
            disk.remove(&name).map_err(|source| fault("remove", &name, source))?;
        }
    }
    let mut state = State::new(machine, snapshot.last_included.index);
    state.cluster.inheritance = Inheritance::Unsettled { origin, last: snapshot.last_included };
    for id in removed {
        state.cluster.remove(id);
    }
    let (mut checkpoints, _) = CheckpointWorker::open(disk, 0, &mut state)?;
    take_checkpoint(&mut checkpoints, snapshot, state).map(drop)
}

/// Makes a log that follows the entry `start`.
pub fn write_log<D: Disk>(
    disk: D,
    options: tenure_wal::Options,
    start: EntryId,
    log: &InheritedLog,
) -> Result<(), RecoveryError> {
    Wal::remove(&disk)?;
    let (mut wal, _) = Wal::open(disk, options)?;
    let HardState { current_term, voted_for } = log.hard_state;
    let hard_state =
        tenure_wal::HardState { current_term: current_term.0, voted_for: voted_for.map(|id| id.0) };
    wal.append(Some(hard_state), &[])?;
    wal.reset(position(start))?;
    let mut batch = Vec::new();
    let mut batch_bytes = 0;
    for entry in &log.entries {
        if batch_bytes + entry.size_bytes() > BATCH_BYTES {
            wal.append(None, &std::mem::take(&mut batch))?;
            batch_bytes = 0;
        }
        batch.push(to_record(entry));
        batch_bytes += entry.size_bytes();
    }
    wal.append(None, &batch)?;
    wal.sync()?;
    Ok(wal.close()?)
}

/// The payload of an entry with this command. None if it cannot be decoded again.
pub fn encode_command<M: StateMachine>(id: ProposalId, command: &M::Command) -> Option<Bytes> {
    command::encode::<M>(id, command, Conditions::default())
}

/// The payload of an entry that only the predecessor can execute. A member
/// [rejects](crate::Rejection::UnknownEntry) its state there.
pub fn encode_unknown(id: ProposalId) -> Bytes {
    command::encode_for_cluster(id, ClusterCommand::Unknown)
}
