//! One simulated machine: its disks, and the process that runs on them.

use std::collections::{BTreeMap, VecDeque};
use std::error::Error;

use bytes::Bytes;
use tenure_disk::{Crash, MemoryDisk};
use tenure_raft::{Configuration, Index, NodeId, Time};
use tenure_replica::{
    ApplyJob, CheckpointJob, LogJob, MemberInfo, MemberRecord, Options, RequestId, Start, Started,
    StartedJob, StateMachine, prepare_log, start,
};

use crate::random::Random;

/// A simulated machine, with its disks and its current process.
pub(crate) struct Host<Old: StateMachine, New: StateMachine> {
    /// The member's initial configuration; empty if the member joins an existing cluster.
    initial_configuration: Configuration,
    /// The disks of the member record, the log and the checkpoints, in that order.
    pub(crate) disks: [MemoryDisk; 3],
    pub(crate) process: Option<Either<Process<Old>, Process<New>>>,
    /// Whether the machine's most recent process ran the old release; `None` before the first
    /// start.
    pub(crate) was_old: Option<bool>,
    /// The number of crashes of this machine. Worker events that were scheduled before the latest
    /// crash are ignored.
    pub(crate) crashes: u64,
}

/// A value that belongs to either the old release or the new release. A run without an upgrade has
/// only the new release.
pub(crate) enum Either<Old, New> {
    Old(Old),
    New(New),
}

/// Evaluates the same expression for the process of either release.
macro_rules! either {
    ($either:expr, $process:ident => $expression:expr) => {
        match $either {
            Either::Old($process) => $expression,
            Either::New($process) => $expression,
        }
    };
}
pub(crate) use either;

/// A running member.
pub(crate) struct Process<M: StateMachine> {
    pub(crate) started: Started<M, MemoryDisk>,
    pub(crate) log_jobs: VecDeque<LogJob>,
    /// The log job that has begun, and is not synced yet.
    pub(crate) log_running: Option<StartedJob>,
    pub(crate) checkpoint_jobs: VecDeque<CheckpointJob<M>>,
    pub(crate) apply_job: Option<ApplyJob<M>>,
    pub(crate) requests: BTreeMap<RequestId, Pending>,
    /// The peers that this process has connected to, each with the peer's crash count at the time.
    /// A higher count means that the connection is broken.
    pub(crate) connections: BTreeMap<NodeId, u64>,
    /// The applied index at which this process's state was last compared with the reference.
    pub(crate) compared: Option<Index>,
}

/// A proposal or a read that is waiting for its response.
pub(crate) struct Pending {
    /// The highest log index that had been acknowledged to any client when the request began.
    pub(crate) floor: Index,
    /// The encoded command; empty for a read.
    pub(crate) command: Bytes,
    pub(crate) has_session: bool,
    /// Whether the old release generated the command.
    pub(crate) is_old: bool,
}

impl<Old: StateMachine, New: StateMachine> Host<Old, New> {
    pub(crate) fn new(first: Configuration) -> Self {
        Host {
            initial_configuration: first,
            disks: Default::default(),
            process: None,
            was_old: None,
            crashes: 0,
        }
    }

    /// Starts a process with the state machine `machine`, and recovers its data from the disks.
    pub(crate) fn boot<M: StateMachine>(
        &self,
        id: NodeId,
        machine: M,
        options: Options,
        seed: u64,
        now: Time,
    ) -> Result<Process<M>, Box<dyn Error>> {
        let [identity_disk, log_disk, checkpoint_disk] = self.disks.clone();
        let log_options =
            tenure_wal::Options { segment_bytes: 16 << 10, ..tenure_wal::Options::default() };
        let found = MemberRecord::load(&identity_disk)?;
        prepare_log(found.is_some(), log_disk.clone(), log_options)?;
        let mut record = found.unwrap_or_else(|| {
            MemberRecord::new(1, id, id.as_u64(), self.initial_configuration.clone())
        });
        record.count_start(seed);
        record.save(&identity_disk)?;
        let how = Start { record, options, log_options, seed };
        let mut started = start(how, machine, log_disk, checkpoint_disk, now)?;
        started.replica.publish(MemberInfo::default());
        Ok(Process {
            apply_job: None,
            started,
            log_jobs: VecDeque::new(),
            log_running: None,
            checkpoint_jobs: VecDeque::new(),
            requests: BTreeMap::new(),
            connections: BTreeMap::new(),
            compared: None,
        })
    }

    /// Kills the process. After a power failure, any part of the unsynced data may be lost.
    pub(crate) fn crash(&mut self, crash: Crash, random: &mut Random) {
        (self.process, self.crashes) = (None, self.crashes + 1);
        for disk in &self.disks {
            disk.crash(crash, random.next_u64());
        }
    }
}
