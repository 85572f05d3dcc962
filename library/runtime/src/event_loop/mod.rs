//! The event loop: the task that owns the [`Replica`]. All other tasks send it messages over
//! bounded queues.
//!
//! In each turn, the loop takes a batch of queued messages, feeds them to the replica, and
//! dispatches the resulting jobs: disk work to the worker threads, messages to the peers' queues,
//! and responses to the callers. It never waits for a job. Proposals that arrive together go into
//! one append.
//!
//! Responses from peers are handled first, then other messages from peers and disks, and client
//! requests last. So a leader has processed every response that has arrived before it concludes
//! that its followers are unresponsive. The event loop shares its thread with the peer connections,
//! except for the senders of entries and snapshots. No task of the application runs on that thread.

pub(crate) mod backups;
mod clock;
mod events;
mod handshakes;
pub(crate) mod requests;
mod scheduling;
pub(crate) mod workers;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tenure_net::{LogThrottle, ReasonThrottle};
use tenure_raft::{Event, Index, Term, Time};
use tenure_replica::identity::IdentityFault;
use tenure_replica::invariants::{self, Summary};
use tenure_replica::takeover::{self, Settlement};
use tenure_replica::{
    AnyOutput, ApplyError, ChangeApplied, ChangeFailure, Failure, Halt, Job, LogDone, LogJob,
    Notice, OptionNames, Replica, Reply, RequestId, WallTime,
};
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio::time::Instant;

use self::backups::Backup;
use self::clock::{Alarm, Clock};
use self::handshakes::Handshakes;
use self::requests::{Callers, ChangeRequest, Proposer, Query, Request, Response};
use self::workers::{RecordJob, Returned, Workers};
use crate::error::ProposeError;
use crate::feed::EventHistory;
use crate::host::Host;
use crate::input::{Input, Stop};
use crate::metrics::{Elections, Metrics};
use crate::observer::Observer;
use crate::predecessor::{Predecessor, PredecessorError};
use crate::transport::member_list::{MemberList, REMOVAL_GRACE_PERIOD};
use crate::transport::peers::Peers;
use crate::view::{ClusterMember, Leadership};

/// The resolution of the published lag, in microseconds.
const LAG_STEP_US: u64 = 500_000;
/// The delay, in microseconds, after which an overdue timer of the state machine is logged.
const LATE_TIMER_US: u64 = 5_000_000;
/// The maximum number of inputs from peers and worker threads that the event loop handles in one
/// turn.
const MAX_TURN: usize = 1024;
/// The wake-up delay, in microseconds, above which the event loop assumes that the process was
/// paused or the machine is overloaded. Messages that arrived during such a pause may still be in
/// the sockets.
const LATE_WAKEUP_US: u64 = 50_000;
/// The time for which the event loop sleeps after a late wake-up, so that the tasks that read the
/// sockets can catch up.
const CATCH_UP_TIME: Duration = Duration::from_millis(2);

/// The channels, workers and hooks that connect the event loop to the rest of the member.
pub(crate) struct Context {
    pub(crate) inputs: mpsc::Receiver<Input>,
    pub(crate) own_inputs: mpsc::Sender<Input>,
    pub(crate) callers: Callers,
    pub(crate) workers: Workers,
    pub(crate) peers: Peers,
    pub(crate) member_list: watch::Sender<MemberList>,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) members: watch::Sender<Vec<ClusterMember>>,
    pub(crate) led_term: watch::Sender<Option<Term>>,
    pub(crate) applied: watch::Sender<Index>,
    pub(crate) notices: broadcast::Sender<Notice>,
    pub(crate) history: Arc<EventHistory>,
    pub(crate) host: Host,
    pub(crate) metrics: Metrics,
    pub(crate) observer: Box<dyn Observer>,
    pub(crate) predecessor: Option<Box<dyn Predecessor>>,
    pub(crate) option_names: &'static OptionNames,
    /// Whether the replica's invariants are checked after each batch. Set in simulations.
    pub(crate) check_invariants: bool,
}

struct EventLoop {
    replica: Replica,
    /// The replica's summary at the last check of its invariants; `None` if they are not checked.
    checked: Option<Summary>,
    context: Context,
    clock: Clock,
    alarm: Alarm,
    proposals: BTreeMap<RequestId, Proposer>,
    reads: BTreeMap<RequestId, Box<dyn Query>>,
    extensions: BTreeMap<RequestId, requests::Extender>,
    changes: BTreeMap<RequestId, oneshot::Sender<Result<ChangeApplied, ChangeFailure>>>,
    /// Pending queries of the local replica (`Request::Inspect`). They run after the current batch
    /// of inputs, or later if a worker thread is using the state machine.
    inspections: Vec<Box<dyn Query>>,
    /// Pending reads of the local state machine, which fail if it is stalled.
    local_reads: Vec<Box<dyn Query>>,
    elections: Elections,
    /// The version of the membership that was last published to the transport.
    membership_version: Option<u64>,
    /// Whether this member has learned of its removal, and has scheduled its own stop.
    is_leaving: bool,
    /// Whether the disk was low on space after the previous batch. Only changes are logged.
    is_low_on_space: bool,
    late_timers: LogThrottle,
    apply_errors: LogThrottle,
    incidents: ReasonThrottle,
    handshakes: Handshakes,
    backup: Backup,
}

/// The inputs, worker results and requests that the event loop handles in one turn.
struct Batch {
    inputs: Vec<Input>,
    returned: Vec<Returned>,
    requests: Vec<Request>,
}

/// Runs the event loop until it receives `Input::Stop`, or returns the error that forces the member
/// to stop. The replica's clock starts at zero when this function begins to run.
pub(crate) async fn run(replica: Replica, context: Context) -> Result<(), Stop> {
    let mut this = EventLoop {
        checked: context.check_invariants.then(|| invariants::summary(&replica)),
        replica,
        elections: context.metrics.elections.clone(),
        context,
        clock: Clock::start(),
        alarm: Alarm::new(),
        proposals: BTreeMap::new(),
        reads: BTreeMap::new(),
        extensions: BTreeMap::new(),
        changes: BTreeMap::new(),
        inspections: Vec::new(),
        local_reads: Vec::new(),
        membership_version: None,
        is_leaving: false,
        is_low_on_space: false,
        late_timers: LogThrottle::default(),
        apply_errors: LogThrottle::default(),
        incidents: ReasonThrottle::default(),
        handshakes: Handshakes::default(),
        backup: Backup::default(),
    };
    let mut batch = Batch { inputs: Vec::new(), returned: Vec::new(), requests: Vec::new() };
    loop {
        this.finish_batch()?;
        assert!(batch.requests.is_empty(), "every request of the last turn was handled");
        let deadline = this.replica.next_deadline();
        this.await_batch(deadline, &mut batch).await;
        this.context.observer.before_batch();
        let now = this.clock.now();
        if this.replica.machine_type().has_wall_clock {
            this.replica.on_wall_clock(now, WallTime(0).after(this.context.host.unix_time()));
        }
        batch.inputs.iter_mut().for_each(|input| this.take_responses(now, input));
        for input in batch.inputs.drain(..) {
            match input {
                Input::Stop => {
                    this.save_progress();
                    return Ok(());
                }
                Input::Fatal(why) => return Err(why),
                input => this.on_input(now, input),
            }
        }
        if let Some(predecessor) = &mut this.context.predecessor {
            let is_connected = |peer| this.context.peers.is_connected(peer);
            let delivered = predecessor.deliver(now, &mut this.replica, &is_connected);
            delivered.map_err(|error| match error {
                PredecessorError::Removed => Stop::Removed,
                PredecessorError::Failed(why) => Stop::Failed(why),
            })?;
        }
        batch.returned.drain(..).for_each(|returned| this.on_returned(now, returned));
        if deadline <= now {
            this.on_time(now);
        }
        batch.requests.drain(..).for_each(|request| this.on_request(now, request));
    }
}

impl EventLoop {
    /// Waits until input arrives or `deadline` passes, and moves the available inputs into `batch`.
    async fn await_batch(&mut self, deadline: Time, batch: &mut Batch) {
        let Context { inputs, callers, workers, predecessor, .. } = &mut self.context;
        let predecessor = poll_fn(|context| {
            predecessor.as_mut().map_or(Poll::Pending, |it| it.poll_input(context))
        });
        tokio::select! {
            biased;
            _ = inputs.recv_many(&mut batch.inputs, MAX_TURN) => {}
            Some(returned) = workers.returned.recv() => batch.returned.push(returned),
            Some(requests) = callers.requests.recv() => batch.requests = requests,
            () = predecessor => {}
            () = self.alarm.ring(self.clock.instant(deadline)) => {}
        }
        if self.clock.now().since_us(deadline) > LATE_WAKEUP_US {
            tokio::time::sleep(CATCH_UP_TIME).await;
        }
        // Add the inputs that arrived while the loop was waiting for something else.
        while batch.inputs.len() < MAX_TURN
            && let Ok(input) = inputs.try_recv()
        {
            batch.inputs.push(input);
        }
        batch.returned.extend(std::iter::from_fn(|| workers.returned.try_recv().ok()));
        callers.take_queued(&mut batch.requests);
    }

    fn on_request(&mut self, now: Time, request: Request) {
        match request {
            Request::Propose(write, proposer) => {
                self.proposals.insert(self.replica.propose_encoded(now, write), proposer);
            }
            Request::Read(query) => drop(self.reads.insert(self.replica.read(now), query)),
            Request::ExtendTimers(it, reply) => {
                self.extensions.insert(self.replica.extend_timers(now, &it.0, it.1), reply);
            }
            Request::Chunk(request) => self.backup.request = Some(request),
            Request::Entries(request) => {
                if let Some(job) = self.backup.read_log(&self.replica, *request) {
                    self.context.workers.log.submit(job);
                }
            }
            Request::Archived(archived) => self.replica.on_archived(archived),
            Request::Inspect(query) => self.inspections.push(query),
            Request::ReadLocal(query) => self.local_reads.push(query),
            Request::Status(mut query) => {
                query.run(Ok(&self.replica));
                self.context.callers.batch.push(Response::Other(query));
            }
            Request::Transfer(target, reply) => {
                let result = self.replica.transfer_leadership(now, target);
                self.context.callers.batch.push(Response::Other(Box::new((reply, result))));
            }
            Request::Impeded(impediment, reply) => {
                let has_begun = self.replica.report_impediment(now, impediment);
                self.context.callers.batch.push(Response::Other(Box::new((reply, has_begun))));
            }
            Request::ChangeMembers(request) => {
                let ChangeRequest { change, force, credentials, reply } = *request;
                self.changes
                    .insert(self.replica.change_members(now, change, force, credentials), reply);
            }
        }
    }

    fn on_returned(&mut self, now: Time, returned: Returned) {
        match returned {
            Returned::Checkpoint(outcome) => {
                self.backup.on_done(self.replica.node().id(), &outcome.done);
                self.replica.on_checkpoint_done(now, outcome);
            }
            Returned::Apply(done) => {
                if let Some(error @ ApplyError::Unreadable { .. }) = &done.error
                    && let Some(times) = self.apply_errors.record()
                {
                    tracing::warn!(%error, times, "apply is paused");
                }
                self.replica.on_apply_done(now, done);
            }
        }
        // Run the queries that were waiting for the state machine now: under load, a worker takes
        // it again before the end of the batch.
        self.run_inspections();
    }

    /// Ends a turn of the event loop: dispatches the replica's jobs (such as disk writes and
    /// messages), publishes the new status, and then responds to callers. Returns an error if the
    /// replica has halted.
    fn finish_batch(&mut self) -> Result<(), Stop> {
        if let Some(job) = self.backup.poll(&mut self.replica) {
            self.context.workers.checkpoints.submit(job);
        }
        while let Some(job) = self.replica.poll_job() {
            self.on_job(job);
        }
        self.context.peers.flush();
        if let Some(checked) = &mut self.checked {
            invariants::check(&self.replica);
            invariants::check_step(checked, &self.replica);
            *checked = invariants::summary(&self.replica);
        }
        // Notify the observer before the responses are sent: a client that starts a watch after its
        // write has returned must not receive that write as a new event. Skip the observer if a
        // snapshot has replaced the inherited state, because the state may have moved backwards.
        if takeover::settlement(&self.replica) != Settlement::Replaced {
            self.context.observer.after_batch(&self.replica, &self.context.workers.garbage);
        }
        if let Some(predecessor) = &mut self.context.predecessor {
            predecessor.after_batch(&self.replica);
            if !takeover::is_inheriting(&self.replica) {
                self.context.predecessor = None;
            }
        }
        self.publish_status();
        if let Some(incident) = self.replica.take_incident() {
            events::log_incident(&incident, &mut self.incidents);
        }
        self.sync_members();
        self.handshakes.release(&self.replica);
        self.run_inspections();
        self.context.callers.flush();
        if matches!(self.replica.halt(), Some(Halt::Identity(_))) {
            // A recovery will ask what this member knew to be committed.
            self.save_progress();
        }
        match self.replica.halt() {
            None => Ok(()),
            Some(Halt::Identity(IdentityFault::Removed(_))) => Err(Stop::Removed),
            Some(Halt::Identity(fault)) => Err(Stop::Refused(fault)),
            // Removing the last member of an old release raises the feature level, which also halts
            // that member. Report the removal as the cause.
            Some(_) if self.replica.is_removed() => Err(Stop::Removed),
            Some(halt) => Err(Stop::Failed(halt.message(self.context.option_names))),
        }
    }

    fn run_inspections(&mut self) {
        if self.replica.any_machine().is_some() {
            for mut query in self.inspections.drain(..).chain(self.local_reads.drain(..)) {
                query.run(Ok(&self.replica));
                self.context.callers.batch.push(Response::Other(query));
            }
        } else if self.replica.is_stalled() {
            for mut query in self.local_reads.drain(..) {
                query.run(Err(Failure::TimedOut));
                self.context.callers.batch.push(Response::Other(query));
            }
        }
    }

    fn on_job(&mut self, job: Job) {
        let Context { workers, peers, observer, metrics, predecessor, notices, history, .. } =
            &mut self.context;
        match job {
            Job::Send { to, mut message } => {
                let now = self.clock.now();
                if let Some(predecessor) = predecessor {
                    let Some(own) = predecessor.send(now, &mut self.replica, to, message) else {
                        return;
                    };
                    message = own;
                }
                if let Some(message) = peers.send(now, to, message) {
                    self.replica.on_not_sent(now, message);
                }
            }
            Job::Log(job) => workers.log.submit(job),
            Job::Checkpoint(job) => workers.checkpoints.submit(job),
            Job::Apply(job) => workers.apply.submit(job),
            Job::SaveRecord(record) => workers.record.submit(RecordJob::Save(record)),
            Job::Discard(garbage) => workers.garbage.drop_in_background(garbage),
            Job::Notice(notice) => {
                history.push(&notice);
                // Sending fails if there is no subscriber.
                let _ = notices.send(notice.clone());
                observer.on_notice(notice, &workers.garbage);
            }
            Job::Reply { request, reply, .. } => {
                let response = self.response(request, reply).expect("every request has a caller");
                self.context.callers.batch.push(response);
            }
            Job::MeasureSchedulingDelay { sleep_us } => {
                workers.scheduling.submit(Instant::now() + Duration::from_micros(sleep_us));
            }
            Job::AutomaticTransfer(transfer) => {
                events::log_transfer(self.replica.node().id(), &transfer);
                self.elections.on_automatic_transfer(transfer.reason);
            }
            Job::Event(event) => {
                if let Event::BecameLeader { .. } = event {
                    workers.record.submit(RecordJob::Check);
                } else if let Event::SnapshotInstalled { .. } = event {
                    metrics.snapshots_installed.inc();
                }
                events::log(self.replica.node().id(), &event);
                self.elections.on_event(&event, || self.clock.now());
            }
        }
    }

    fn response(&mut self, request: RequestId, reply: Reply<AnyOutput>) -> Option<Response> {
        let Metrics { proposals_failed, reads_failed, .. } = &self.context.metrics;
        if let Reply::Read(outcome) = reply
            && let Some(extender) = self.extensions.remove(&request)
        {
            let promise = outcome.map(|()| self.replica.take_promise(request));
            return Some(Response::Other(Box::new((extender, promise))));
        }
        // That is also the response to closing a session.
        let is_end_of_session = matches!(reply, Reply::Write(Err(Failure::SessionExpired)));
        if !is_end_of_session
            && matches!(reply, Reply::Write(Err(_)) | Reply::Change(Err(ChangeFailure::Failed(_))))
        {
            proposals_failed.inc();
        } else if matches!(reply, Reply::Read(Err(_))) {
            reads_failed.inc();
        }
        Some(match reply {
            Reply::Write(outcome) => {
                let outcome =
                    outcome.map_err(|failure| match self.replica.take_failure_reason(request) {
                        Some(reason) => ProposeError::Rejected { failure, reason },
                        None => failure.into(),
                    });
                Response::Proposal(self.proposals.remove(&request)?, outcome)
            }
            Reply::Read(outcome) => {
                let mut query = self.reads.remove(&request)?;
                query.run(outcome.map(|()| &self.replica));
                Response::Other(query)
            }
            Reply::Change(outcome) => {
                Response::Other(Box::new((self.changes.remove(&request)?, outcome)))
            }
        })
    }

    fn publish_status(&mut self) {
        let node = self.replica.node();
        let metrics = &self.context.metrics;
        let leader_id = node.leader_id();
        let is_leader = leader_id == Some(node.id());
        metrics.has_leader.set(leader_id.is_some().into());
        metrics.is_leader.set(is_leader.into());
        metrics.commit_index.set(node.log().commit_index().0 as i64);
        metrics.applied_index.set(node.log().last_applied().0 as i64);
        metrics.backup.update(self.replica.archived());
        assert!(
            self.context.leadership.borrow().term <= node.current_term(),
            "the published term never decreases"
        );
        let is_learner = !node.configuration().is_voter(node.id());
        // Each change wakes the subscribers, so the lag changes in steps, and not without end.
        let is_lagging = self.replica.is_lagging();
        let previous = *self.context.leadership.borrow();
        let is_stalled = self.replica.is_stalled();
        match (previous.is_stalled, is_stalled) {
            (false, true) => tracing::warn!("the state machine does not respond; requests fail"),
            (true, false) => tracing::info!("the state machine responds again"),
            _ => {}
        }
        metrics.machine_busy_seconds.set((self.replica.machine_busy_us() / 1_000_000) as i64);
        let lag = if is_lagging && previous.is_lagging {
            previous.lag
        } else {
            Duration::from_micros(self.replica.lag_us() / LAG_STEP_US * LAG_STEP_US)
        };
        publish(
            &self.context.leadership,
            Leadership {
                leader_id,
                term: node.current_term(),
                is_leader,
                is_learner,
                awaits_successor: self.replica.awaits_successor(),
                lag,
                is_lagging,
                is_stalled,
                is_read_replica: node.configuration().is_read_replica(node.id()),
            },
        );
        let applied = node.log().last_applied();
        let term = node.current_term();
        publish(&self.context.applied, applied);
        publish(
            &self.context.led_term,
            (is_leader && node.log().term_at(applied) == Some(term)).then_some(term),
        );
        let level = self.replica.feature_level();
        let own = self.replica.machine_type().feature_level;
        if metrics.feature_level.set(level.into()) != i64::from(level) && own > 1 {
            tracing::info!(cluster = level, own, "feature level");
        }
        metrics.library_level.set(self.replica.library_level().0.into());
        metrics.upgrade_failed.set(self.replica.upgrade_failure().is_some().into());
        let timer_failure = self.replica.timer_failure();
        let had_failed = metrics.timers_failed.set(timer_failure.is_some().into()) != 0;
        if let Some(error) = timer_failure.filter(|_| !had_failed) {
            tracing::error!(error, "no timer fires until a command corrects the data");
        }
        if let Some(usage) = self.replica.key_usage() {
            metrics.idempotency_keys.set(usage.count as i64);
            metrics.idempotency_key_bytes.set(usage.bytes() as i64);
        }
        if let Some(delay_us) =
            self.replica.take_timer_delay_us().filter(|&delay_us| delay_us >= LATE_TIMER_US)
            && self.late_timers.record().is_some()
        {
            tracing::warn!(
                seconds = delay_us / 1_000_000,
                "an expired timer was not advanced: its command does not reset it, needs a higher \
                 feature level, or is backlogged"
            );
        }
        let is_low = self.replica.is_low_on_space();
        match (std::mem::replace(&mut self.is_low_on_space, is_low), is_low) {
            (false, true) => tracing::warn!("low on disk space: free some, or delete data"),
            (true, false) => tracing::info!("disk space is sufficient again"),
            _ => {}
        }
    }

    fn on_time(&mut self, now: Time) {
        let suspicions = self.replica.suspicions();
        let leader = self.replica.node().leader_id();
        self.replica.on_time(now);
        if self.replica.suspicions() > suspicions {
            tracing::info!(
                leader = leader.map(events::hex),
                "leader missed its heartbeats; suspecting it"
            );
            self.elections.on_leader_silent(now);
        }
    }

    /// If `input` holds messages from a peer, passes the responses among them to the replica now,
    /// so that they are handled before all other inputs. The other messages stay in `input`. Also
    /// counts all the messages in the metrics.
    fn take_responses(&mut self, now: Time, input: &mut Input) {
        let Input::Peer { connection, messages, bytes, .. } = input else { return };
        let from = connection.hello.from;
        self.context.peers.count_received(now, from, messages, *bytes);
        if self.context.peers.has_queues(from) && !connection.superseded.is_cancelled() {
            for message in messages.extract_if(.., |message| message.is_response()) {
                self.replica.on_peer(now, from, message);
            }
        }
    }

    fn on_input(&mut self, now: Time, input: Input) {
        match input {
            Input::Handshake(step) => {
                let Context { peers, option_names, .. } = &self.context;
                self.handshakes.on_step(&mut self.replica, peers, *step, option_names);
            }
            Input::RecordSaved => self.replica.on_record_saved(),
            Input::Advertised { peer, urls } => self.context.peers.on_advertised(peer, &urls),
            // The leader may be an unknown peer itself, which a late response must not evict.
            Input::Discovered { .. } if self.replica.node().leader_id().is_some() => {}
            Input::Discovered { peer, urls } => self.context.peers.add_unknown(peer, &urls),
            Input::Offer(offer) => self.context.peers.on_offer(*offer),
            Input::Peer { connection, .. } if connection.superseded.is_cancelled() => {}
            Input::Peer { connection, urls, messages, .. } => {
                let from = connection.hello.from;
                for message in messages {
                    // If the replica accepts a message from a peer that is not a member in its
                    // configuration, it needs a connection for the responses.
                    let peers = &mut self.context.peers;
                    if !peers.has_queues(from) && self.replica.listens_to(now, from, &message) {
                        peers.add_unknown(from, &urls);
                    }
                    self.replica.on_peer(now, from, message);
                }
            }
            Input::Unreachable { peer } => {
                if self.replica.node().leader_id() == Some(peer) {
                    self.elections.on_leader_unreachable(now);
                }
                self.replica.on_unreachable(now, peer);
            }
            Input::Receiving { peer } => self.replica.on_receiving(now, peer),
            Input::Rerouted { peer } => self.replica.on_rerouted(now, peer),
            Input::NotSent { message } => self.replica.on_not_sent(now, message),
            Input::LogDone(LogDone::Read { to, mut entries }) if to == self.replica.node().id() => {
                self.replica.mark_skipped(&mut entries);
                self.backup.on_entries(entries);
            }
            Input::LogDone(done) => self.replica.on_log_done(now, done),
            Input::SchedulingDelay(delay) => {
                self.replica.on_scheduling_delay(delay.as_micros() as u64);
            }
            Input::Damaged(id) => self.replica.report_damage(id),
            Input::BeginShutdown => self.replica.begin_shutdown(),
            Input::MaxUnsavedBytes(bytes) => self.replica.set_max_unsaved_bytes(bytes),
            Input::Fatal(_) | Input::Stop => unreachable!("`run` handles the inputs that stop it"),
        }
    }

    /// Saves the commit index and the latest known log positions of the peers, at shutdown. The
    /// replica's other pending jobs are discarded.
    fn save_progress(&mut self) {
        self.replica.save_progress();
        while let Some(job) = self.replica.poll_job() {
            if let Job::SaveRecord(_) | Job::Log(LogJob::StoreCommitIndex(_)) = job {
                self.on_job(job);
            }
        }
    }

    /// Publishes membership changes to the transport and to the `Member` handles. If this member
    /// was removed, schedules its stop.
    fn sync_members(&mut self) {
        let version = self.replica.membership_version();
        if self.membership_version == Some(version) {
            return;
        }
        self.membership_version = Some(version);
        let Context { member_list, peers, own_inputs, members, .. } = &mut self.context;
        let list = MemberList::from_replica(&self.replica);
        peers.update(self.replica.node().id(), &list);
        publish(member_list, list);
        publish(members, ClusterMember::all(self.replica.applied_configuration()));
        if self.replica.is_removed() && !self.is_leaving {
            self.is_leaving = true;
            let inputs = own_inputs.clone();
            tokio::spawn(async move {
                // Keep running for a moment, so that the member that requested the removal gets its
                // response.
                tokio::time::sleep(REMOVAL_GRACE_PERIOD).await;
                let _ = inputs.send(Input::Fatal(Stop::Removed)).await;
            });
        }
    }
}

/// Stores `value` in a watch channel, and wakes the receivers only if the value has changed.
fn publish<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|published| {
        let old = std::mem::replace(published, value);
        old != *published
    });
}
