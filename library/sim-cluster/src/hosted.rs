//! A replica in a simulated process, with the checkpoint and apply jobs that it has handed out.

use std::collections::VecDeque;
use std::ops::{Deref, DerefMut};

use tenure_disk::MemoryDisk;
use tenure_raft::{Event, Index, NodeId, Snapshot, Time};
use tenure_replica::invariants::{self, Summary};
use tenure_replica::{
    AnyOutput, ApplyDone, AutomaticTransfer, CheckpointDone, CheckpointFault, CheckpointJob,
    CheckpointOutcome, CheckpointWorker, Job, LogJob, MemberRecord, Notice, PeerMessage, Replica,
    Reply, RequestId, State, StateMachine,
};

/// A replica with its pending checkpoint and apply jobs. Dereferences to the replica.
#[derive(Clone)]
pub struct Hosted {
    replica: Replica,
    /// The replica's summary at the last check of its invariants.
    checked: Summary,
    checkpoint_jobs: VecDeque<CheckpointJob>,
    /// The result of the running checkpoint job, which is delivered after the job's duration.
    checkpoint_outcome: Option<CheckpointOutcome>,
    /// The result of the running apply job, which is delivered after the job's duration.
    applied: Option<ApplyDone>,
}

/// A replica's response, with the output of any state machine.
pub type AnyReply = Reply<AnyOutput>;

/// A [`Job`] that a replica asks its host to do.
pub enum Task {
    /// A message to send to a peer.
    Send(NodeId, PeerMessage),
    /// A job for the log worker.
    Log(LogJob),
    /// A worker has begun to apply committed entries. `Hosted::finish_apply_job` passes the
    /// result to the replica.
    Apply,
    /// The member's persistent metadata, which has to be saved to disk.
    SaveRecord(Box<MemberRecord>),
    /// The response to a request, and the log index at which the request took effect.
    Reply(RequestId, AnyReply, Index),
    /// An event of the Raft core.
    Event(Event),
    /// A leadership transfer that the member has started by itself.
    AutomaticTransfer(AutomaticTransfer),
    /// A measurement of the scheduling delay, after a sleep of this many microseconds.
    MeasureSchedulingDelay(u64),
    /// A notification from the state machine.
    Notice(Notice),
}

/// The kind of a [`CheckpointJob`].
#[derive(Clone, Copy, Debug)]
pub enum CheckpointTask<'a> {
    /// Writes a checkpoint of the member's own state.
    Take(&'a Snapshot),
    /// Stores a chunk of the leader's snapshot.
    Store,
    /// Installs the leader's snapshot.
    Install(&'a Snapshot),
    /// Making or removing a copy of a database.
    Copy,
    /// Any other job of the checkpoint worker, such as a read. No fsync time is simulated for it.
    Other,
}

impl Hosted {
    pub(crate) fn new(replica: Replica) -> Self {
        Hosted {
            checked: invariants::summary(&replica),
            replica,
            checkpoint_jobs: VecDeque::new(),
            checkpoint_outcome: None,
            applied: None,
        }
    }

    /// The queued checkpoint jobs, oldest first.
    pub fn checkpoint_jobs(&self) -> &VecDeque<CheckpointJob> {
        &self.checkpoint_jobs
    }

    /// The state machine that the running checkpoint job will hand to the replica, if any.
    pub fn checkpointed_machine<M: StateMachine>(&self) -> Option<&M> {
        self.checkpoint_outcome.as_ref()?.state.as_deref().map(State::machine)
    }

    /// Returns the replica's next job. Checkpoint jobs are queued instead of returned.
    pub(crate) fn poll_task(&mut self) -> Option<Task> {
        loop {
            let Some(job) = self.replica.poll_job() else {
                invariants::check(&self.replica);
                invariants::check_step(&self.checked, &self.replica);
                self.checked = invariants::summary(&self.replica);
                return None;
            };
            match job {
                Job::Send { to, message } => return Some(Task::Send(to, message)),
                Job::Log(job) => return Some(Task::Log(job)),
                Job::Checkpoint(job) => self.checkpoint_jobs.push_back(job),
                Job::Apply(job) => {
                    assert!(self.applied.is_none(), "one batch at a time is executed");
                    self.applied = Some(job.run());
                    return Some(Task::Apply);
                }
                Job::SaveRecord(record) => return Some(Task::SaveRecord(record)),
                Job::Discard(_) => {}
                Job::Reply { request, reply, index } => {
                    return Some(Task::Reply(request, reply, index));
                }
                Job::AutomaticTransfer(transfer) => return Some(Task::AutomaticTransfer(transfer)),
                Job::MeasureSchedulingDelay { sleep_us } => {
                    return Some(Task::MeasureSchedulingDelay(sleep_us));
                }
                Job::Event(event) => return Some(Task::Event(event)),
                Job::Notice(notice) => return Some(Task::Notice(notice)),
            }
        }
    }

    /// Passes the result of the running apply job to the replica.
    pub(crate) fn finish_apply_job(&mut self, now: Time) {
        self.replica.on_apply_done(now, self.applied.take().expect("a job was running"));
    }

    /// The checkpoint job to begin next; `None` if none is queued, or one is running.
    pub(crate) fn next_checkpoint_task(&self) -> Option<CheckpointTask<'_>> {
        if self.checkpoint_outcome.is_some() {
            return None;
        }
        Some(match self.checkpoint_jobs.front()? {
            CheckpointJob::Take { snapshot, .. } => CheckpointTask::Take(snapshot),
            CheckpointJob::Store { .. } => CheckpointTask::Store,
            CheckpointJob::Copy(_) => CheckpointTask::Copy,
            CheckpointJob::Install { snapshot, .. } => CheckpointTask::Install(snapshot),
            CheckpointJob::Load { .. }
            | CheckpointJob::Reserve { .. }
            | CheckpointJob::Scrub
            | CheckpointJob::ServeRepair { .. } => CheckpointTask::Other,
        })
    }

    /// Executes the next checkpoint job, and returns its result, which the caller may corrupt.
    pub(crate) fn begin_checkpoint_job(
        &mut self,
        worker: &mut CheckpointWorker<MemoryDisk>,
    ) -> Result<&mut CheckpointDone, CheckpointFault> {
        let job = self.checkpoint_jobs.pop_front().expect("a job is queued");
        Ok(&mut self.checkpoint_outcome.insert(worker.run(job)?).done)
    }

    /// The result of the running checkpoint job, if there is one.
    pub(crate) fn checkpoint_done(&self) -> Option<&CheckpointDone> {
        self.checkpoint_outcome.as_ref().map(|outcome| &outcome.done)
    }

    /// Passes the result of the running checkpoint job to the replica.
    pub(crate) fn finish_checkpoint_job(&mut self, now: Time) {
        let outcome = self.checkpoint_outcome.take().expect("a job was running");
        self.replica.on_checkpoint_done(now, outcome);
    }

    /// Whether a checkpoint job or an apply job is queued or running.
    pub fn has_jobs(&self) -> bool {
        self.checkpoint_outcome.is_some()
            || self.applied.is_some()
            || !self.checkpoint_jobs.is_empty()
    }
}

impl Deref for Hosted {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.replica
    }
}

impl DerefMut for Hosted {
    fn deref_mut(&mut self) -> &mut Replica {
        &mut self.replica
    }
}
