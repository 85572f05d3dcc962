//! The replicated state, and how a replica lends it to a worker.

use std::io::{self, Write};
use std::sync::Arc;

use tenure_raft::{Index, NodeId, Time};

use crate::database::{DatabaseError, Ledger};
use crate::identity::HistoryId;
use crate::machine::sessions::{SavedKeys, SessionTable};
use crate::machine::{AnyMachine, MachineType, SnapshotWriter, StateMachine};
use crate::membership::cluster_state::{ClusterState, Inheritance};

/// The replicated state: the state machine, and the replica's own metadata.
#[derive(Clone, Debug)]
pub struct State {
    pub(crate) machine: AnyMachine,
    pub(crate) cluster: ClusterState,
    pub(crate) sessions: Arc<SessionTable>,
    pub(crate) database: Ledger,
    pub(crate) applied_index: Index,
    /// Whether this is a copy for a worker, while the replica keeps the original.
    pub(crate) is_fork: bool,
}

/// The applied index of a state, with the ids and hashes that identify the state. It is the same on
/// all members after the same entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Position {
    /// The id that distinguishes this cluster's log from that of any other cluster with the same
    /// cluster id. A restore and a forced new cluster each get a new id.
    pub history_id: HistoryId,
    /// The index of the last applied entry.
    pub index: Index,
    /// A hash of all log entries since the cluster got its `history_id`, up to and including
    /// `index`.
    pub log_hash: u64,
    /// The version of the state, such as a revision: the state machine's
    /// cursor. 0 for a machine without incremental
    /// snapshots.
    pub cursor: u128,
    /// The state machine's [hash](StateMachine::state_hash). `None` if the machine has no hash, or
    /// it may differ between members, as during an upgrade.
    pub state_hash: Option<u64>,
}

impl State {
    /// Returns the state's applied index, with the ids and hashes that identify the state. Returns
    /// `None` until the first leader has set the history id.
    pub fn position(&self) -> Option<Position> {
        // Inherited states may differ between members until one of them is chosen.
        if self.is_unsettled() {
            return None;
        }
        let is_compared = !self.cluster.may_hash_differently(self.machine_type())
            && !self.has_stored(self.applied_index.next());
        Some(Position {
            history_id: self.cluster.history_id?,
            index: self.applied_index,
            log_hash: self.cluster.log_hash()?,
            cursor: self.machine.cursor(),
            state_hash: is_compared.then(|| self.machine.state_hash()).flatten(),
        })
    }

    /// Wraps a `machine` that reflects the entries up to `applied_index`.
    pub fn new(machine: impl Into<AnyMachine>, applied_index: Index) -> State {
        State {
            machine: machine.into(),
            cluster: ClusterState::default(),
            sessions: Arc::default(),
            database: Ledger::default(),
            applied_index,
            is_fork: false,
        }
    }

    /// The state machine. Panics if its type is not `M`.
    pub fn machine<M: StateMachine>(&self) -> &M {
        self.machine.downcast_ref()
    }

    /// The description of the state machine's type.
    pub fn machine_type(&self) -> &'static MachineType {
        self.machine.machine_type()
    }

    /// Returns the idempotency keys, for an [import](crate::FirstCheckpoint::with_keys).
    #[doc(hidden)]
    pub fn saved_keys(&self) -> SavedKeys {
        SavedKeys::new(&self.sessions, self.applied_index)
    }

    /// Returns the state machine, and drops the replica's metadata.
    pub fn into_machine(self) -> AnyMachine {
        self.machine
    }

    /// Whether the state was imported from etcd, and has not been compared with the other members'
    /// states yet.
    pub(crate) fn is_unsettled(&self) -> bool {
        matches!(self.cluster.inheritance, Inheritance::Unsettled { .. })
    }

    /// Whether the state of `member` may differ from that of other members with the same log.
    pub fn is_disputed(&self, member: NodeId) -> bool {
        let cluster = &self.cluster;
        cluster.inheritance != Inheritance::Settled
            || cluster.disagrees
            || cluster.has_diverged(member)
    }

    /// The cluster's feature level as the state machine sees it, which is at least 1.
    pub fn feature_level(&self) -> u8 {
        self.cluster.machine_level()
    }

    /// Whether the first leader has set the cluster's feature level. Until then, the state machine
    /// sees level 1.
    pub fn has_feature_level(&self) -> bool {
        self.cluster.level > 0
    }

    /// Writes the state machine's snapshot to `out`, as for a checkpoint: the whole state, or only
    /// the changes after the version `since`, a value of `StateMachine::cursor`.
    ///
    /// # Errors
    ///
    /// Fails if the state machine cannot save its state, or `out` cannot be written.
    pub fn save_machine(&self, since: Option<u128>, out: &mut dyn Write) -> io::Result<()> {
        let mut out = SnapshotWriter::new(out, self.feature_level());
        out.older = self.cluster.older_state(self.machine_type());
        match since {
            Some(since) => self.machine.save_changes(since, &mut out),
            None => self.machine.save(&mut out),
        }
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.machine.size_bytes()
    }

    /// Whether the machine's database contains the entry at `index` already.
    pub(crate) fn has_stored(&self, index: Index) -> bool {
        self.machine_type().has_database && self.database.contains(index)
    }

    /// Checks that a member without a data directory may begin with `machine`.
    ///
    /// # Errors
    ///
    /// Fails if the machine has a database with data or receipts.
    pub fn check_unused(machine: &AnyMachine) -> Result<(), DatabaseError> {
        Ledger::check_unused(machine)
    }
}

/// The holder of a replica's state, which may be lent to a worker.
#[derive(Clone, Debug)]
pub(crate) enum Slot {
    Present(State),
    /// The state is lent to a worker. The fields are copies from the moment when it was lent.
    Lent {
        since: Time,
        cluster: ClusterState,
        size_bytes: u64,
        snapshot_bytes: u64,
        timer_failure: Option<String>,
    },
}

impl Slot {
    pub(crate) fn state(&self) -> Option<&State> {
        if let Slot::Present(state) = self { Some(state) } else { None }
    }

    pub(crate) fn state_mut(&mut self) -> Option<&mut State> {
        if let Slot::Present(state) = self { Some(state) } else { None }
    }

    pub(crate) fn machine(&self) -> Option<&AnyMachine> {
        self.state().map(|state| &state.machine)
    }

    /// The time at which a worker got the state; `None` if the state is present.
    pub(crate) fn lent_since(&self) -> Option<Time> {
        if let Slot::Lent { since, .. } = self { Some(*since) } else { None }
    }

    pub(crate) fn cluster(&self) -> &ClusterState {
        match self {
            Slot::Present(State { cluster, .. }) | Slot::Lent { cluster, .. } => cluster,
        }
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        match self {
            Slot::Present(state) => state.size_bytes(),
            Slot::Lent { size_bytes, .. } => *size_bytes,
        }
    }

    pub(crate) fn snapshot_bytes(&self) -> u64 {
        match self {
            Slot::Present(state) => {
                state.machine.snapshot_bytes()
                    + state.machine.new_files_bytes()
                    + state.sessions.saved_key_bytes(Index(0))
            }
            Slot::Lent { snapshot_bytes, .. } => *snapshot_bytes,
        }
    }

    pub(crate) fn timer_failure(&self) -> Option<&str> {
        match self {
            Slot::Present(state) => state.machine.timer_failure(),
            Slot::Lent { timer_failure, .. } => timer_failure.as_deref(),
        }
    }

    pub(crate) fn unsaved_bytes(&self) -> u64 {
        self.machine().map_or(0, |machine| machine.unsaved_bytes())
    }

    /// Returns a state for a worker thread: a copy if the machine implements `fork`, otherwise the
    /// state itself. Returns `None` if a worker already has the state itself.
    pub(crate) fn lend(&mut self, now: Time) -> Option<Box<State>> {
        let state = self.state()?;
        let cluster = state.cluster.clone();
        let applied_index = state.applied_index;
        if !state.machine_type().has_database
            && let Some(machine) = state.machine.fork()
        {
            return Some(Box::new(State {
                machine,
                cluster,
                sessions: state.sessions.clone(),
                database: Ledger::default(),
                applied_index,
                is_fork: true,
            }));
        }
        let lent = Slot::Lent {
            since: now,
            cluster,
            size_bytes: self.size_bytes(),
            snapshot_bytes: self.snapshot_bytes(),
            timer_failure: self.timer_failure().map(str::to_owned),
        };
        self.swap(lent).map(Box::new)
    }

    /// Makes a state that a worker has returned the current state. Returns the previous state, or
    /// `None` if the worker had the only copy.
    pub(crate) fn replace(&mut self, state: State) -> Option<State> {
        self.swap(Slot::Present(State { is_fork: false, ..state }))
    }

    fn swap(&mut self, next: Slot) -> Option<State> {
        if let Slot::Present(state) = std::mem::replace(self, next) { Some(state) } else { None }
    }
}
