//! The part of a simulated process that depends on the type of its state machine.
//!
//! The cluster uses it only through [`AnyReplica`], so that the members of one cluster can run
//! different releases of a state machine.

use std::any::Any;
use std::collections::VecDeque;
use std::ops::{Deref, DerefMut};

use bytes::Bytes;
use tenure_disk::MemoryDisk;
use tenure_raft::{
    ChangeError, Configuration, EntryId, Event, Index, Node, NodeId, Snapshot, Time, TransferError,
};
use tenure_replica::identity::{Hello, Verdict};
use tenure_replica::invariants::{self, Summary};
use tenure_replica::{
    ApplyDone, AutomaticTransfer, CheckpointDone, CheckpointFault, CheckpointJob,
    CheckpointOutcome, CheckpointWorker, Halt, Identity, Job, LogDone, LogJob, MemberChange,
    MemberInfo, MemberRecord, Notice, PeerMessage, Replica, Reply, RequestId, State, StateMachine,
};

/// A replica with its pending checkpoint and apply jobs, whose types depend on the state machine
/// `M`. Dereferences to the replica.
pub struct Hosted<M: StateMachine> {
    replica: Replica<M>,
    /// The replica's summary at the last check of its invariants.
    checked: Summary,
    checkpoint_jobs: VecDeque<CheckpointJob<M>>,
    /// The result of the running checkpoint job, which is delivered after the job's duration.
    checkpoint_outcome: Option<CheckpointOutcome<M>>,
    /// The result of the running apply job, which is delivered after the job's duration.
    applied: Option<ApplyDone<M>>,
}

/// A replica's response in which the state machine's output is type-erased. See
/// [`Hosted::downcast_reply`].
pub type AnyReply = Reply<Box<dyn Any>>;

/// A [`Job`] that a replica asks its host to do, with the state machine's type erased.
pub enum Task {
    /// A message to send to a peer.
    Send(NodeId, PeerMessage),
    /// A job for the log worker.
    Log(LogJob),
    /// A worker has begun to apply committed entries. [`AnyReplica::finish_apply_job`] passes the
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

/// The kind of a [`CheckpointJob`], with the state machine's type erased.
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

/// The interface of a [`Hosted`] replica, with the state machine's type erased.
pub trait AnyReplica: Any {
    /// Returns the replica's next job. Checkpoint jobs are queued instead of returned.
    fn poll_task(&mut self) -> Option<Task>;
    /// Passes the result of the running apply job to the replica.
    fn finish_apply_job(&mut self, now: Time);
    /// The checkpoint job to begin next; `None` if none is queued, or one is running.
    fn next_checkpoint_task(&self) -> Option<CheckpointTask<'_>>;
    /// Executes the next checkpoint job, and returns its result, which the caller may corrupt.
    fn begin_checkpoint_job(
        &mut self,
        worker: &mut CheckpointWorker<MemoryDisk>,
    ) -> Result<&mut CheckpointDone, CheckpointFault>;
    /// The result of the running checkpoint job, if there is one.
    fn checkpoint_done(&self) -> Option<&CheckpointDone>;
    /// Passes the result of the running checkpoint job to the replica.
    fn finish_checkpoint_job(&mut self, now: Time);
    /// Whether a checkpoint job or an apply job is queued or running.
    fn has_jobs(&self) -> bool;

    /// The replica's Raft core. See [`Replica::node`].
    fn node(&self) -> &Node;
    /// The member's identity, as stored in its data directory. See [`Replica::identity`].
    fn identity(&self) -> &Identity;
    /// The reason why the member must stop, if any. See [`Replica::halt`].
    fn halt(&self) -> Option<Halt>;
    /// The number of times that the member has suspected a silent leader of having failed. See
    /// [`Replica::suspicions`].
    fn suspicions(&self) -> u64;
    /// The time by which `on_time` must be called. See [`Replica::next_deadline`].
    fn next_deadline(&self) -> Time;
    /// Whether the replica would accept `message` from `from`. See [`Replica::listens_to`].
    fn listens_to(&self, now: Time, from: NodeId, message: &PeerMessage) -> bool;
    /// Returns the handshake message for a connection with `to`. See [`Replica::hello`].
    fn hello(&self, to: NodeId) -> Hello;
    /// Decides whether to accept a peer, given its handshake message. See [`Replica::on_hello`].
    fn on_hello(&mut self, peer: &Hello) -> Verdict;
    /// Reports a successful handshake with a peer. See [`Replica::on_connected`].
    fn on_connected(&mut self, peer: &Hello);
    /// Advances the clock, and handles expired timeouts. See [`Replica::on_time`].
    fn on_time(&mut self, now: Time);
    /// Handles a message from the peer `from`. See [`Replica::on_peer`].
    fn on_peer(&mut self, now: Time, from: NodeId, message: PeerMessage);
    /// Reports that a part of a message has arrived. See [`Replica::on_receiving`].
    fn on_receiving(&mut self, now: Time, peer: NodeId);
    /// Reports that the connection to `peer` has broken. See [`Replica::on_unreachable`].
    fn on_unreachable(&mut self, now: Time, peer: NodeId);
    /// Reports that `message` was not sent, and never will be. See [`Replica::on_not_sent`].
    fn on_not_sent(&mut self, now: Time, message: PeerMessage);
    /// Handles the result of a job of the log worker. See [`Replica::on_log_done`].
    fn on_log_done(&mut self, now: Time, done: LogDone);
    /// Reports that saving the member's metadata has finished. See [`Replica::on_record_saved`].
    fn on_record_saved(&mut self);
    /// Starts a linearizable read. See [`Replica::read`].
    fn read(&mut self, now: Time) -> RequestId;
    /// Publishes the member's details, such as its name, in the cluster's configuration. See
    /// [`Replica::publish`].
    fn publish(&mut self, info: MemberInfo);
    /// Requests a checkpoint of the state machine. See [`Replica::request_checkpoint`].
    fn request_checkpoint(&mut self);
    /// Reseeds Raft's random number generator. See [`Replica::reseed`].
    fn reseed(&mut self, seed: u64);
    /// Requests a membership change, on any member. See [`Replica::change_members`].
    fn change_members(
        &mut self,
        now: Time,
        change: MemberChange,
        force: bool,
        caller: Option<Bytes>,
    ) -> RequestId;
    /// Begins a change to a given configuration, on the leader only. See
    /// [`Replica::change_membership`].
    fn change_membership(
        &mut self,
        now: Time,
        target: &Configuration,
        force: bool,
    ) -> Result<EntryId, ChangeError>;
    /// Transfers leadership to another voter. See [`Replica::transfer_leadership`].
    fn transfer_leadership(
        &mut self,
        now: Time,
        target: Option<NodeId>,
    ) -> Result<(), TransferError>;
    /// Reports a measured scheduling delay. See [`Replica::on_scheduling_delay`].
    fn on_scheduling_delay(&mut self, delay_us: u64);
}

impl<M: StateMachine> Hosted<M> {
    pub(crate) fn new(replica: Replica<M>) -> Self {
        Hosted {
            checked: invariants::summary(&replica),
            replica,
            checkpoint_jobs: VecDeque::new(),
            checkpoint_outcome: None,
            applied: None,
        }
    }

    /// The queued checkpoint jobs, oldest first.
    pub fn checkpoint_jobs(&self) -> &VecDeque<CheckpointJob<M>> {
        &self.checkpoint_jobs
    }

    /// The state machine that the running checkpoint job will hand to the replica, if any.
    pub fn checkpointed_machine(&self) -> Option<&M> {
        self.checkpoint_outcome.as_ref()?.state.as_deref().map(State::machine)
    }

    /// Downcasts a type-erased response. Panics if it holds an output that is not an `M::Output`.
    pub fn downcast_reply(reply: AnyReply) -> Reply<M::Output> {
        map_output(reply, |output| *output.downcast().expect("the response is from this replica"))
    }
}

fn map_output<A, B>(reply: Reply<A>, map: impl FnOnce(A) -> B) -> Reply<B> {
    match reply {
        Reply::Write(result) => Reply::Write(result.map(map)),
        Reply::Read(result) => Reply::Read(result),
        Reply::Change(result) => Reply::Change(result),
    }
}

impl<M: StateMachine + Clone> Clone for Hosted<M>
where
    Replica<M>: Clone,
    ApplyDone<M>: Clone,
{
    fn clone(&self) -> Self {
        Hosted {
            replica: self.replica.clone(),
            checked: self.checked.clone(),
            checkpoint_jobs: self.checkpoint_jobs.clone(),
            checkpoint_outcome: self.checkpoint_outcome.clone(),
            applied: self.applied.clone(),
        }
    }
}

impl<M: StateMachine> Deref for Hosted<M> {
    type Target = Replica<M>;

    fn deref(&self) -> &Replica<M> {
        &self.replica
    }
}

impl<M: StateMachine> DerefMut for Hosted<M> {
    fn deref_mut(&mut self) -> &mut Replica<M> {
        &mut self.replica
    }
}

impl<M: StateMachine> AnyReplica for Hosted<M> {
    fn poll_task(&mut self) -> Option<Task> {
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
                    let reply = map_output(reply, |output| Box::new(output) as Box<dyn Any>);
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

    fn finish_apply_job(&mut self, now: Time) {
        self.replica.on_apply_done(now, self.applied.take().expect("a job was running"));
    }

    fn next_checkpoint_task(&self) -> Option<CheckpointTask<'_>> {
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

    fn begin_checkpoint_job(
        &mut self,
        worker: &mut CheckpointWorker<MemoryDisk>,
    ) -> Result<&mut CheckpointDone, CheckpointFault> {
        let job = self.checkpoint_jobs.pop_front().expect("a job is queued");
        Ok(&mut self.checkpoint_outcome.insert(worker.run(job)?).done)
    }

    fn checkpoint_done(&self) -> Option<&CheckpointDone> {
        self.checkpoint_outcome.as_ref().map(|outcome| &outcome.done)
    }

    fn finish_checkpoint_job(&mut self, now: Time) {
        let outcome = self.checkpoint_outcome.take().expect("a job was running");
        self.replica.on_checkpoint_done(now, outcome);
    }

    fn has_jobs(&self) -> bool {
        self.checkpoint_outcome.is_some()
            || self.applied.is_some()
            || !self.checkpoint_jobs.is_empty()
    }

    fn node(&self) -> &Node {
        self.replica.node()
    }

    fn identity(&self) -> &Identity {
        self.replica.identity()
    }

    fn halt(&self) -> Option<Halt> {
        self.replica.halt()
    }

    fn suspicions(&self) -> u64 {
        self.replica.suspicions()
    }

    fn next_deadline(&self) -> Time {
        self.replica.next_deadline()
    }

    fn listens_to(&self, now: Time, from: NodeId, message: &PeerMessage) -> bool {
        self.replica.listens_to(now, from, message)
    }

    fn hello(&self, to: NodeId) -> Hello {
        self.replica.hello(to)
    }

    fn on_hello(&mut self, peer: &Hello) -> Verdict {
        self.replica.on_hello(peer)
    }

    fn on_connected(&mut self, peer: &Hello) {
        self.replica.on_connected(peer);
    }

    fn on_time(&mut self, now: Time) {
        self.replica.on_time(now);
    }

    fn on_peer(&mut self, now: Time, from: NodeId, message: PeerMessage) {
        self.replica.on_peer(now, from, message);
    }

    fn on_unreachable(&mut self, now: Time, peer: NodeId) {
        self.replica.on_unreachable(now, peer);
    }

    fn on_receiving(&mut self, now: Time, peer: NodeId) {
        self.replica.on_receiving(now, peer);
    }

    fn on_not_sent(&mut self, now: Time, message: PeerMessage) {
        self.replica.on_not_sent(now, message);
    }

    fn on_log_done(&mut self, now: Time, done: LogDone) {
        self.replica.on_log_done(now, done);
    }

    fn on_record_saved(&mut self) {
        self.replica.on_record_saved();
    }

    fn read(&mut self, now: Time) -> RequestId {
        self.replica.read(now)
    }

    fn publish(&mut self, info: MemberInfo) {
        self.replica.publish(info);
    }

    fn request_checkpoint(&mut self) {
        self.replica.request_checkpoint();
    }

    fn reseed(&mut self, seed: u64) {
        self.replica.reseed(seed);
    }

    fn change_members(
        &mut self,
        now: Time,
        change: MemberChange,
        force: bool,
        caller: Option<Bytes>,
    ) -> RequestId {
        self.replica.change_members(now, change, force, caller)
    }

    fn change_membership(
        &mut self,
        now: Time,
        target: &Configuration,
        force: bool,
    ) -> Result<EntryId, ChangeError> {
        self.replica.change_membership(now, target, force)
    }

    fn transfer_leadership(
        &mut self,
        now: Time,
        target: Option<NodeId>,
    ) -> Result<(), TransferError> {
        self.replica.transfer_leadership(now, target)
    }

    fn on_scheduling_delay(&mut self, delay_us: u64) {
        self.replica.on_scheduling_delay(delay_us);
    }
}
