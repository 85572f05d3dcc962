//! A running member: a replica and its workers.
//!
//! Each worker does one job at a time. A job of the log begins (everything that does not wait for
//! the disk is done), takes its time, and ends with the sync; a crash in between finds a write that
//! is only in the page cache.

use std::collections::{BTreeMap, VecDeque};

use tenure_disk::MemoryDisk;
use tenure_raft::{Configuration, EntryId, Event, HardState, Index, NodeId, Term, Time};
use tenure_replica::record::from_record;
use tenure_replica::{
    AnyMachine, CheckpointWorker, LogJob, LogWorker, MemberChange, RecoveryError, RequestId, Start,
    Started, StartedJob,
};

use crate::disks::Disks;
use crate::hosted::Hosted;
use crate::observation::{MemberView, RecoveredLog};

/// The maximum number of attempts to read back a recovered log. It exceeds the number of read
/// errors that are ever injected into one disk.
const MAX_READS: usize = 100;

/// A member's progress in handling a full log disk.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct LogSpace {
    /// Whether the replica has been notified that the log lacks space.
    pub(super) is_reported: bool,
    /// Whether a retry of the log worker is scheduled.
    pub(super) is_retry_set: bool,
}

/// Everything that is needed to start a member, except for its state machine: its start parameters,
/// its disks and the current time.
pub struct Launch {
    /// The member's persistent metadata, options and random seed, which the workload may adjust.
    pub start: Start,
    pub(super) disks: Disks,
    pub(super) now: Time,
}

impl Launch {
    /// Recovers `machine`, which must be in its initial state, from the member's disks.
    ///
    /// # Errors
    ///
    /// Fails if a disk operation fails, or the log or the checkpoint cannot be used.
    pub fn recover(self, machine: AnyMachine) -> Result<(Hosted, Workers), RecoveryError> {
        let Launch { start, disks, now } = self;
        let Started { replica, log, checkpoints, torn_tail, .. } =
            tenure_replica::start(start, machine, disks.log, disks.checkpoints, now)?;
        let workers = Workers {
            log,
            log_jobs: VecDeque::new(),
            log_running: None,
            log_space: LogSpace::default(),
            checkpoints,
            had_torn_tail: torn_tail.is_some(),
        };
        Ok((Hosted::new(replica), workers))
    }
}

/// The workers that do a member's disk I/O for its log and its checkpoints, with the log worker's
/// running and queued jobs.
pub struct Workers {
    pub(super) log: LogWorker<MemoryDisk>,
    pub(super) log_jobs: VecDeque<LogJob>,
    pub(super) log_running: Option<StartedJob>,
    pub(super) log_space: LogSpace,
    pub(super) checkpoints: CheckpointWorker<MemoryDisk>,
    /// Whether recovery has truncated a torn tail of the log.
    pub(super) had_torn_tail: bool,
}

impl Workers {
    fn fork_onto(&self, disks: &Disks) -> Workers {
        Workers {
            log: self.log.fork_onto(disks.log.clone()),
            log_jobs: self.log_jobs.clone(),
            log_running: self.log_running.clone(),
            log_space: self.log_space,
            checkpoints: self.checkpoints.fork_onto(disks.checkpoints.clone()),
            had_torn_tail: self.had_torn_tail,
        }
    }

    /// Reads the hard state and all entries back from the log's disk.
    pub(super) fn recovered(&self) -> RecoveredLog {
        let wal = self.log.wal();
        let hard_state = wal.hard_state().map_or_else(HardState::default, |state| HardState {
            current_term: Term(state.current_term),
            voted_for: state.voted_for.map(NodeId),
        });
        let start = EntryId::new(Index(wal.start().index), Term(wal.start().term));
        let first = wal.first_index();
        let last = wal.last().index;
        if first > last {
            return RecoveredLog { hard_state, start, entries: Vec::new() };
        }
        // An injected read error may hit this reader too, so it retries.
        let mut reads = (0..MAX_READS).filter_map(|_| wal.read(first, last, usize::MAX).ok());
        let records = reads.next().expect("what was recovered can be read").into_iter();
        let entries = records
            .map(|record| from_record(record).expect("what was recovered was written by us"));
        RecoveredLog { hard_state, start, entries: entries.collect() }
    }
}

/// The volatile state of a running member: its replica, its workers and its pending requests.
pub struct Process<F> {
    /// The member's replica. Call [`Cluster::wake`](crate::Cluster::wake) after giving it input.
    pub replica: Hosted,
    pub(super) workers: Workers,
    /// The workload's state in this process, such as its pending requests.
    pub front_end: F,
    /// The membership changes that operators wait for.
    pub(super) changes: BTreeMap<RequestId, MemberChange>,
    /// The leader from which the member last received an append or a heartbeat, and the time of
    /// that message on the member's clock. `None` once that connection breaks, or the member
    /// suspects that the leader has failed.
    pub(super) heard_leader: Option<(NodeId, Time)>,
    /// The simulated time of the pending timer event, if there is one.
    pub(super) timer_at_us: Option<u64>,
    /// Whether the process is collecting input for a batch, which a scheduled `Input::Batch` event
    /// will end.
    pub(super) is_batching: bool,
    /// The configuration that the member uses, according to the events that it has reported.
    pub(super) in_force: Configuration,
    /// Whether the member is the leader, and is transferring leadership.
    pub(super) is_transferring: bool,
}

impl<F> Process<F> {
    /// Creates a process from the result of [`Launch::recover`].
    pub fn new(replica: Hosted, workers: Workers, front_end: F) -> Self {
        Process {
            in_force: replica.node().configuration().clone(),
            replica,
            workers,
            front_end,
            changes: BTreeMap::new(),
            heard_leader: None,
            timer_at_us: None,
            is_batching: false,
            is_transferring: false,
        }
    }

    /// Returns a copy of the process that uses `disks`, which must be copies of its own disks.
    pub(super) fn fork_onto(&self, disks: &Disks) -> Self
    where
        F: Clone,
    {
        Process {
            replica: self.replica.clone(),
            workers: self.workers.fork_onto(disks),
            front_end: self.front_end.clone(),
            changes: self.changes.clone(),
            heard_leader: self.heard_leader,
            timer_at_us: self.timer_at_us,
            is_batching: self.is_batching,
            in_force: self.in_force.clone(),
            is_transferring: self.is_transferring,
        }
    }

    /// Whether the log worker has begun a job, such as a write, that is not durable yet.
    pub fn is_syncing(&self) -> bool {
        self.workers.log_running.is_some()
    }

    /// Whether any worker has a running, waiting or queued job.
    pub fn is_busy(&self) -> bool {
        self.is_syncing()
            || self.workers.log.is_waiting()
            || !self.workers.log_jobs.is_empty()
            || self.replica.has_jobs()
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
}
