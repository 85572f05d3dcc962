//! Taking over a running cluster from another Raft implementation, the *predecessor*, which in
//! practice is etcd (see [`tenure_raft::takeover`]). This module writes the files of a member that
//! continues etcd's log, and controls how the members [agree on one state](Settlement).
//!
//! This module is for the Tenure server. Semantic versioning does not cover it.
//!
//! Each function that writes replaces the files of an earlier attempt, and is not atomic. The
//! caller must keep etcd's data until the function has returned.

use bytes::Bytes;
use tenure_disk::Disk;
use tenure_raft::{Entry, EntryId, HardState, NodeId, Snapshot};
use tenure_wal::Wal;

use crate::checkpoint::fault::CheckpointFault;
use crate::checkpoint::worker::CheckpointWorker;
use crate::data_dir::{DATA_SUFFIX, MANIFEST_SUFFIX, SEGMENT_SUFFIX};
use crate::log::record::{position, to_record};
use crate::machine::{AnyMachine, MachineType, StateMachine, borrow_command};
use crate::membership::cluster_state::{ClusterCommand, Inheritance};
use crate::proposal::command::{self, Conditions, ProposalId};
use crate::recovery::{RecoveryError, take_checkpoint};
use crate::state::State;

pub use crate::machine::Digest;
pub use crate::message::{StateQuery, TakeoverMessage};
pub use crate::replica::takeover_hooks::{
    allow_switch, has_seen_candidate, is_inheriting, origin, reject_state, settlement,
    state_reports,
};
pub use crate::replica::{Rejection, Settlement};
pub use crate::settlement::StateReport;

/// The maximum size of the entries in one append to the log, in bytes. A single entry may be
/// larger.
const BATCH_BYTES: usize = 256 << 10;

/// The applied state of the etcd member that is being migrated, converted to a state machine.
pub struct InheritedState {
    /// The state machine, which holds the data imported from etcd.
    pub machine: AnyMachine,
    /// The last applied entry, and the configuration in force at that entry.
    pub snapshot: Snapshot,
    /// The members that had been removed from the cluster as of the last applied entry.
    pub removed: Vec<NodeId>,
    /// The member from whose etcd database the state derives: this member, or the leader that sent
    /// the database as a snapshot.
    pub origin: NodeId,
}

/// The tail of the log of the etcd member that is being migrated. Entries that etcd had not applied
/// may be uncommitted.
#[derive(Clone, Debug)]
pub struct InheritedLog {
    /// The member's current term and vote.
    pub hard_state: HardState,
    /// The log entries, in order.
    pub entries: Vec<Entry>,
}

/// Writes a state imported from etcd as the only checkpoint in the directory, and removes all
/// others.
///
/// # Errors
///
/// Fails if the disk fails or is full, or the state machine cannot save its snapshot.
pub fn write_state<D: Disk>(disk: D, inherited: InheritedState) -> Result<(), RecoveryError> {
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

/// Writes a new, durable log whose entries follow the entry `start`, in place of any existing log.
///
/// # Errors
///
/// Returns [`RecoveryError::Log`] if the log cannot be written.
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

/// Encodes a command as the payload of a log entry. Returns `None` if the command cannot be
/// encoded, or its encoding cannot be decoded.
pub fn encode_command<M: StateMachine>(id: ProposalId, command: &M::Command) -> Option<Bytes> {
    let command = borrow_command::<M>(command);
    command::encode(MachineType::of::<M>(), id, &command, Conditions::default())
}

/// Returns the payload of a placeholder for a log entry that only etcd can execute. A member that
/// reaches the placeholder [rejects](Rejection::UnknownEntry) its own state, and waits for a
/// snapshot.
pub fn encode_unknown(id: ProposalId) -> Bytes {
    command::encode_for_cluster(id, ClusterCommand::Unknown)
}

/// Whether `state` was imported from etcd, and has not been compared with the other members' states
/// yet.
pub fn is_unsettled(state: &State) -> bool {
    state.is_unsettled()
}
