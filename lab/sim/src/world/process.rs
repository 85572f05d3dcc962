//! A running member: the server's own code, a [`Replica`] and its workers.
//!
//! Each worker does one job at a time. A job of the log begins (everything that does not wait for
//! the disk is done), takes its time, and ends with the sync; a crash in between finds a write that
//! is only in the page cache.

use std::collections::{BTreeMap, VecDeque};

use tenure_disk::MemoryDisk;
use tenure_kv::zookeeper::{Processor, Request};
use tenure_kv::{Kv, Renewals, Replica, ValueCache};
use tenure_raft::{Configuration, EntryId, Event, HardState, Index, NodeId, Term, Time};
use tenure_replica::record::from_record;
use tenure_replica::{
    ApplyDone, Begun, CheckpointJob, CheckpointOutcome, CheckpointWorker, FileId, LogJob,
    LogWorker, MemberChange, MemberInfo, Notice, RequestId, Started,
};
use tenure_store::watch::{Changes, Watches};
use tenure_store::{HasValues, ValueError};

use super::disks::Disks;
use crate::observation::{MemberView, Recovered};
use crate::workload::{LeaseAction, OperationId};

/// More read faults than are ever planned for one disk.
const MAX_READS: usize = 100;

/// A client that waits for a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Waiter {
    pub(super) client: usize,
    pub(super) operation: OperationId,
}

/// A client that waits for a response about a lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LeaseWaiter {
    /// One that holds leases, and its request.
    LeaseClient(usize, LeaseAction),
    /// One that wants a session.
    Session(usize),
    /// One that an intervention has started.
    Errand,
}

/// What a member has for ZooKeeper's clients. A request is its own tag.
#[derive(Clone, Debug)]
pub(super) struct ZooKeeperPort {
    pub(super) processor: Processor<Request>,
    /// The notices since the processor last advanced.
    pub(super) notices: Vec<Notice>,
    /// The connection of each proposal in flight.
    pub(super) proposals: BTreeMap<RequestId, u64>,
    /// The renewal in flight that waits for no disk.
    pub(super) renewal: Option<(RequestId, tenure_kv::zookeeper::Renewal)>,
    /// The connections on which something has arrived.
    pub(super) ready: Vec<u64>,
}

/// What is done about a log without space.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct LogSpace {
    /// The replica knows that the log lacks space.
    pub(super) is_reported: bool,
    /// It will be tried again.
    pub(super) is_retry_set: bool,
}

/// The workers, and their queued jobs.
pub(super) struct Workers {
    pub(super) log: LogWorker<MemoryDisk>,
    pub(super) log_jobs: VecDeque<LogJob>,
    pub(super) log_running: Option<Begun>,
    pub(super) log_space: LogSpace,
    pub(super) checkpoints: CheckpointWorker<MemoryDisk>,
    pub(super) checkpoint_jobs: VecDeque<CheckpointJob<Kv>>,
    pub(super) checkpoint_running: Option<CheckpointOutcome<Kv>>,
    /// The result of the worker that executes entries.
    pub(super) apply_running: Option<ApplyDone<Kv>>,
}

impl Workers {
    fn fork_onto(&self, disks: &Disks) -> Workers {
        Workers {
            log: self.log.fork_onto(disks.log.clone()),
            log_jobs: self.log_jobs.clone(),
            log_running: self.log_running.clone(),
            log_space: self.log_space,
            checkpoints: self.checkpoints.fork_onto(disks.checkpoints.clone()),
            checkpoint_jobs: self.checkpoint_jobs.clone(),
            checkpoint_running: self.checkpoint_running.clone(),
            apply_running: self.apply_running.clone(),
        }
    }

    /// Whether a worker has a job.
    pub(super) fn are_busy(&self) -> bool {
        self.log_running.is_some()
            || self.checkpoint_running.is_some()
            || self.log.is_waiting()
            || self.apply_running.is_some()
            || !self.log_jobs.is_empty()
            || !self.checkpoint_jobs.is_empty()
    }

    /// The content of the log's disk, read back entry by entry.
    pub(super) fn recovered(&self) -> Recovered {
        let wal = self.log.wal();
        let hard_state = wal.hard_state().map_or_else(HardState::default, |state| HardState {
            current_term: Term(state.current_term),
            voted_for: state.voted_for.map(NodeId),
        });
        let start = EntryId::new(Index(wal.start().index), Term(wal.start().term));
        let first = wal.first_index();
        let last = wal.last().index;
        if first > last {
            return Recovered { hard_state, start, entries: Vec::new() };
        }
        // A planned fault of the member's disk may hit this reader: it tries again.
        let mut reads = (0..MAX_READS).filter_map(|_| wal.read(first, last, usize::MAX).ok());
        let records = reads.next().expect("what was recovered can be read").into_iter();
        let entries = records
            .map(|record| from_record(record).expect("what was recovered was written by us"));
        Recovered { hard_state, start, entries: entries.collect() }
    }
}

/// A running member.
pub(super) struct Process {
    pub(super) replica: Replica,
    pub(super) workers: Workers,
    pub(super) cache: ValueCache,
    /// The clients that wait for responses.
    pub(super) requests: BTreeMap<RequestId, Waiter>,
    /// The clients that wait for a response about a lease.
    pub(super) leases: BTreeMap<RequestId, LeaseWaiter>,
    pub(super) renewals: Renewals<RequestId>,
    /// The write with the renewals in flight.
    pub(super) renewing: Option<RequestId>,
    /// Renewals are numbered downward, so that they differ from the replica's requests.
    last_renewal: u64,
    /// The watches of its clients, if there were any.
    pub(super) watches: Option<Watches>,
    /// From its first connection on.
    pub(super) zookeeper: Option<ZooKeeperPort>,
    /// The changes from before each compaction since the watches received the latest ones.
    pub(super) compacted: Vec<Changes>,
    /// The membership changes that operators wait for.
    pub(super) changes: BTreeMap<RequestId, MemberChange>,
    /// The last leader that it has received from, and when by its own clock; `None` after that
    /// connection broke.
    pub(super) heard_leader: Option<(NodeId, Time)>,
    /// When the earliest timer event is due.
    pub(super) timer_at_us: Option<u64>,
    /// An event to handle the arrived messages is scheduled.
    pub(super) is_batching: bool,
    /// The configuration that it uses, according to its events.
    pub(super) in_force: Configuration,
    /// It leads, and is transferring leadership.
    pub(super) hands_over: bool,
}

impl Process {
    pub(super) fn new(started: Started<Kv, MemoryDisk>, cache: ValueCache) -> Process {
        let Started { replica, log, checkpoints, .. } = started;
        Process {
            in_force: replica.node().configuration().clone(),
            replica,
            cache,
            workers: Workers {
                log,
                log_jobs: VecDeque::new(),
                log_running: None,
                log_space: LogSpace::default(),
                checkpoints,
                checkpoint_jobs: VecDeque::new(),
                checkpoint_running: None,
                apply_running: None,
            },
            requests: BTreeMap::new(),
            leases: BTreeMap::new(),
            renewals: Renewals::default(),
            renewing: None,
            last_renewal: u64::MAX,
            watches: None,
            zookeeper: None,
            compacted: Vec::new(),
            changes: BTreeMap::new(),
            heard_leader: None,
            timer_at_us: None,
            is_batching: false,
            hands_over: false,
        }
    }

    /// A copy of the process, on a copy of its disks.
    pub(super) fn fork_onto(&self, disks: &Disks) -> Process {
        Process {
            replica: self.replica.clone(),
            workers: self.workers.fork_onto(disks),
            cache: self.cache.clone(),
            requests: self.requests.clone(),
            leases: self.leases.clone(),
            renewals: self.renewals.clone(),
            renewing: self.renewing,
            last_renewal: self.last_renewal,
            watches: self.watches.clone(),
            zookeeper: self.zookeeper.clone(),
            compacted: self.compacted.clone(),
            changes: self.changes.clone(),
            heard_leader: self.heard_leader,
            timer_at_us: self.timer_at_us,
            is_batching: self.is_batching,
            in_force: self.in_force.clone(),
            hands_over: self.hands_over,
        }
    }

    /// Queues the renewal of a lease.
    pub(super) fn keep_alive(&mut self, lease: i64) -> RequestId {
        self.last_renewal -= 1;
        self.renewals.push(RequestId(self.last_renewal), lease);
        RequestId(self.last_renewal)
    }

    /// Proposes the queued renewals, if they are due.
    pub(super) fn renew_leases(&mut self, now: Time) {
        if let Some(batch) = self.renewals.begin(now) {
            self.renewing = Some(self.replica.propose(now, &batch));
        }
    }

    pub(super) fn next_deadline(&self) -> Time {
        self.replica.next_deadline().min(self.renewals.next_deadline())
    }

    /// The observable state, when its clock shows `clock`.
    pub(super) fn view(&self, clock: Time) -> MemberView<'_> {
        let Process { replica, in_force, heard_leader, hands_over, .. } = self;
        MemberView {
            replica,
            in_force,
            clock,
            heard_leader: *heard_leader,
            hands_over: *hands_over,
        }
    }

    /// Records an event of the member.
    pub(super) fn note(&mut self, event: &Event) {
        match event {
            Event::ConfigurationChanged { configuration } => {
                self.in_force = Configuration::clone(configuration);
            }
            Event::TransferStarted { .. } => self.hands_over = true,
            Event::TransferAborted { .. } | Event::BecameFollower { .. } => self.hands_over = false,
            Event::BecameLeader { .. }
            | Event::BecamePreCandidate { .. }
            | Event::BecameCandidate { .. }
            | Event::SteppedDown { .. }
            | Event::VoteGranted { .. }
            | Event::VoteRefused { .. }
            | Event::CommitAdvanced { .. }
            | Event::AppendRejected { .. }
            | Event::Truncated { .. }
            | Event::SnapshotInstalled { .. }
            | Event::SnapshotDamaged { .. } => {}
        }
    }

    /// Whether the cluster has the name of the member. A removed member need not be known by name,
    /// even if the core was made to add it again.
    pub(super) fn is_known(&self) -> bool {
        let id = self.replica.node().id();
        let known = MemberInfo::of(self.replica.applied_configuration(), id);
        self.replica.is_removed() || known.name == id.to_string()
    }
}

/// Loads the values of a response, as the service does. A damaged one is reported to the member.
pub(super) fn load_values(
    response: &mut impl HasValues,
    cache: &mut ValueCache,
    replica: &mut Replica,
) -> Result<(), ValueError> {
    let loaded = response.load_with(|stored| {
        let read = |cache: &mut ValueCache| {
            stored.read().inspect(|value| cache.insert(stored.reference, value.clone()))
        };
        cache.get(stored.reference).map_or_else(|| read(cache), Ok)
    });
    if let Err(ValueError { file: Some(id), .. }) = loaded {
        replica.report_damage(FileId(id));
    }
    loaded
}
