//! One simulated machine: its disks, and the process that runs on them.

use std::collections::{BTreeMap, VecDeque};
use std::error::Error;

use bytes::Bytes;
use tenure_disk::{Crash, MemoryDisk};
use tenure_raft::{Configuration, Index, NodeId, Time};
use tenure_replica::{
    ApplyJob, Begun, CheckpointJob, LogJob, MemberInfo, MemberRecord, Options, RequestId, Start,
    Started, StateMachine, prepare_log, start,
};

use crate::random::Random;

/// A machine.
pub(crate) struct Host<Old: StateMachine, New: StateMachine> {
    /// The configuration that it begins with; empty if it joins.
    first: Configuration,
    /// For the identity, the log and the checkpoints.
    pub(crate) disks: [MemoryDisk; 3],
    pub(crate) process: Option<Either<Process<Old>, Process<New>>>,
    /// Whether its last process had the old release.
    pub(crate) was_old: Option<bool>,
    /// How often it has crashed. Events for an earlier process are dropped.
    pub(crate) crashes: u64,
}

/// Something of the old release or of the new one. A run without an upgrade has only the new one.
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
    /// A write that is not synced yet.
    pub(crate) log_running: Option<Begun>,
    pub(crate) checkpoint_jobs: VecDeque<CheckpointJob<M>>,
    pub(crate) apply_job: Option<ApplyJob<M>>,
    pub(crate) requests: BTreeMap<RequestId, Pending>,
    /// For each peer that it has connected to, how often that one had crashed by then.
    pub(crate) connections: BTreeMap<NodeId, u64>,
    /// The index at which its state was last compared.
    pub(crate) compared: Option<Index>,
}

/// A proposal or a read without a response.
pub(crate) struct Pending {
    /// What had been acknowledged when it began.
    pub(crate) floor: Index,
    /// The encoded command; empty for a read.
    pub(crate) command: Bytes,
    pub(crate) is_of_session: bool,
    /// The old release has made the command.
    pub(crate) is_old: bool,
}

impl<Old: StateMachine, New: StateMachine> Host<Old, New> {
    pub(crate) fn new(first: Configuration) -> Self {
        Host { first, disks: Default::default(), process: None, was_old: None, crashes: 0 }
    }

    /// Recovers from the disks.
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
        let mut record =
            found.unwrap_or_else(|| MemberRecord::new(1, id, id.as_u64(), self.first.clone()));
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

    /// Ends the process. If the power fails, any part of what was not synced is lost.
    pub(crate) fn crash(&mut self, crash: Crash, random: &mut Random) {
        (self.process, self.crashes) = (None, self.crashes + 1);
        for disk in &self.disks {
            disk.crash(crash, random.next_u64());
        }
    }
}
