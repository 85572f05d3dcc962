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
    ApplyDone, CheckpointJob, CheckpointOutcome, CheckpointWorker, FileId, LogJob, LogWorker,
    MemberChange, MemberInfo, Notice, RequestId, Started, StartedJob,
};
use tenure_store::watch::{Changes, Watches};
use tenure_store::{HasValues, ValueError};

use super::disks::Disks;
use crate::observation::{MemberView, Recovered};
use crate::workload::{LeaseAction, OperationId};

/// The maximum number of attempts to read back a recovered log. It exceeds the number of read
/// errors that are ever injected into one disk.
const MAX_READS: usize = 100;

/// A client that waits for a member's response, and its operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Waiter {
    pub(super) client: usize,
    pub(super) operation: OperationId,
}

/// A client that waits for a response about a lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LeaseWaiter {
    /// The lease client with this number, and its request.
    LeaseClient(usize, LeaseAction),
    /// The key-value client with this number, which has requested the lease with which its retried
    /// writes are deduplicated.
    Session(usize),
    /// A scripted client, which an `Intervention` has started.
    Errand,
}

/// A member's state for serving ZooKeeper clients: the request processor, and its pending input and
/// proposals.
#[derive(Clone, Debug)]
pub(super) struct ZooKeeperPort {
    pub(super) processor: Processor<Request>,
    /// The events that the state machine has emitted, and that have not been passed to `processor`
    /// yet.
    pub(super) notices: Vec<Notice>,
    /// For each pending proposal, the id of the connection whose requests it carries.
    pub(super) proposals: BTreeMap<RequestId, u64>,
    /// The pending request that renews ZooKeeper sessions, if any. It is proposed with
    /// `Replica::extend_timers`, so it does not wait for a disk write.
    pub(super) renewal: Option<(RequestId, tenure_kv::zookeeper::Renewal)>,
    /// The connections that have received a frame since they were last served.
    pub(super) ready: Vec<u64>,
}

/// A member's progress in handling a full log disk.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct LogSpace {
    /// Whether the replica has been notified that the log lacks space.
    pub(super) is_reported: bool,
    /// Whether a retry of the log worker is scheduled.
    pub(super) is_retry_set: bool,
}

/// A member's log, checkpoint and apply workers, with their running and queued jobs.
pub(super) struct Workers {
    pub(super) log: LogWorker<MemoryDisk>,
    pub(super) log_jobs: VecDeque<LogJob>,
    pub(super) log_running: Option<StartedJob>,
    pub(super) log_space: LogSpace,
    pub(super) checkpoints: CheckpointWorker<MemoryDisk>,
    pub(super) checkpoint_jobs: VecDeque<CheckpointJob<Kv>>,
    pub(super) checkpoint_running: Option<CheckpointOutcome<Kv>>,
    /// The result of the running apply job, which is delivered when the job's duration has elapsed.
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

    /// Whether any worker has a running, waiting or queued job.
    pub(super) fn are_busy(&self) -> bool {
        self.log_running.is_some()
            || self.checkpoint_running.is_some()
            || self.log.is_waiting()
            || self.apply_running.is_some()
            || !self.log_jobs.is_empty()
            || !self.checkpoint_jobs.is_empty()
    }

    /// Reads the hard state and all entries back from the log's disk.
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
        // An injected read error may hit this reader too, so it retries.
        let mut reads = (0..MAX_READS).filter_map(|_| wal.read(first, last, usize::MAX).ok());
        let records = reads.next().expect("what was recovered can be read").into_iter();
        let entries = records
            .map(|record| from_record(record).expect("what was recovered was written by us"));
        Recovered { hard_state, start, entries: entries.collect() }
    }
}

/// The volatile state of a running member: its replica, its workers and its pending requests.
pub(super) struct Process {
    pub(super) replica: Replica,
    pub(super) workers: Workers,
    pub(super) cache: ValueCache,
    /// The key-value clients that wait for responses, by request id.
    pub(super) requests: BTreeMap<RequestId, Waiter>,
    /// The clients that wait for a response about a lease, by request id.
    pub(super) leases: BTreeMap<RequestId, LeaseWaiter>,
    pub(super) renewals: Renewals<RequestId>,
    /// The request id of the batch of lease renewals in flight, if there is one.
    pub(super) renewing: Option<RequestId>,
    /// The request id of the latest lease renewal. These ids count down from `u64::MAX`, so that
    /// they differ from the replica's request ids.
    last_renewal: u64,
    /// The watches that the member serves; `None` until they are first needed.
    pub(super) watches: Option<Watches>,
    /// The state for serving ZooKeeper clients; `None` until the first client connects.
    pub(super) zookeeper: Option<ZooKeeperPort>,
    /// The store's history of changes as it was just before each compaction. It is kept until it
    /// has been passed to the watches, so that they miss no events.
    pub(super) compacted: Vec<Changes>,
    /// The membership changes that operators wait for.
    pub(super) changes: BTreeMap<RequestId, MemberChange>,
    /// The leader from which the member last received an append or a heartbeat, and the time of
    /// that message on the member's clock. `None` once that connection breaks, or the member
    /// suspects that the leader has failed.
    pub(super) heard_leader: Option<(NodeId, Time)>,
    /// The simulated time of the pending timer event, if there is one.
    pub(super) timer_at_us: Option<u64>,
    /// Whether an `Input::Batch` event is scheduled.
    pub(super) is_batching: bool,
    /// The configuration that the member uses, according to the events that it has reported.
    pub(super) in_force: Configuration,
    /// Whether the member is the leader, and is transferring leadership.
    pub(super) is_transferring: bool,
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
            is_transferring: false,
        }
    }

    /// Returns a copy of the process that uses `disks`, which must be copies of its own disks.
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
            is_transferring: self.is_transferring,
        }
    }

    /// Queues the renewal of a lease.
    pub(super) fn keep_alive(&mut self, lease: i64) -> RequestId {
        self.last_renewal -= 1;
        self.renewals.push(RequestId(self.last_renewal), lease);
        RequestId(self.last_renewal)
    }

    /// Proposes the queued lease renewals as one batch, if a batch is due.
    pub(super) fn renew_leases(&mut self, now: Time) {
        if let Some(batch) = self.renewals.begin(now) {
            self.renewing = Some(self.replica.propose(now, &batch));
        }
    }

    pub(super) fn next_deadline(&self) -> Time {
        self.replica.next_deadline().min(self.renewals.next_deadline())
    }

    /// Returns a read-only view of the member, whose own clock reads `clock`.
    pub(super) fn view(&self, clock: Time) -> MemberView<'_> {
        let Process { replica, in_force, heard_leader, is_transferring, .. } = self;
        MemberView {
            replica,
            in_force,
            clock,
            heard_leader: *heard_leader,
            is_transferring: *is_transferring,
        }
    }

    /// Updates `in_force` and `is_transferring` from a Raft event of the member.
    pub(super) fn note(&mut self, event: &Event) {
        match event {
            Event::ConfigurationChanged { configuration } => {
                self.in_force = Configuration::clone(configuration);
            }
            Event::TransferStarted { .. } => self.is_transferring = true,
            Event::TransferAborted { .. } | Event::BecameFollower { .. } => {
                self.is_transferring = false;
            }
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

    /// Whether the member's name, which it proposes itself at each start, is in the configuration
    /// that it has applied. Always true for a removed member, even if an operator has added it
    /// again through the Raft core.
    pub(super) fn is_known(&self) -> bool {
        let id = self.replica.node().id();
        let known = MemberInfo::from_configuration(self.replica.applied_configuration(), id);
        self.replica.is_removed() || known.name == id.to_string()
    }
}

/// Loads the values of a response through the cache, as the service does. A damaged value file is
/// reported to the replica.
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
