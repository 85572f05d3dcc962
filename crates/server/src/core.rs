//! The one task that owns the [`Replica`]: all others send it messages over bounded queues.
//!
//! It takes the messages that have gathered in the queues, feeds them to the replica, and passes on the resulting jobs:
//! disk work to that disk's thread, messages into the queue of the peer, answers to the waiting client. It never waits
//! for any of them. One turn is one batch: writes that arrived together go into one append.
//!
//! Messages of peers and disks are handled before those of clients, and replies of peers first of all: before a leader
//! concludes that no follower answers, it has processed every reply that has arrived. The core shares its thread with
//! the connections to the peers, and with no work for clients.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tenure_raft::{Event, NodeId, Time};
use tenure_replica::{CheckpointDone, Halt, Job, MemberInfo, Replica};
use tenure_store::Users;
use tokio::sync::{mpsc, watch};

use crate::batches::{Answer, CoreSide};
use crate::clock::{Alarm, Clock};
use crate::compaction_hashes::CompactionHashes;
use crate::gate::{Gate, REMOVAL_GRACE_PERIOD};
use crate::heavy::Heavy;
use crate::input::{Asked, Input, Renewal, Stop};
use crate::metrics::{Elections, Metrics};
use crate::peer::Peers;
use crate::roster::Roster;
use crate::shown_state::{Showing, ShownState};
use crate::silence::Silence;
use crate::waiting::Waiting;
use crate::watching::ChangesSlot;
use crate::workers::Workers;

/// How many inputs one turn takes.
const MAX_TURN: usize = 1024;
/// If the task is woken so much too late, the process was paused or its machine is overloaded: messages that arrived
/// meanwhile may still be in the sockets.
const LATE_US: u64 = 50_000;
/// How long the tasks that read the sockets get to catch up.
const READERS_TIME: Duration = Duration::from_millis(2);

/// The member's state that any task may read at any time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Leadership {
    pub(crate) leader_id: Option<NodeId>,
    pub(crate) raft_term: u64,
    pub(crate) is_leader: bool,
    /// It has no vote: it may be behind, and serves no request that needs the latest state.
    pub(crate) is_learner: bool,
}

/// The other parts that the core needs.
pub(crate) struct CoreContext {
    pub(crate) clock: Clock,
    pub(crate) inputs: mpsc::Receiver<Input>,
    pub(crate) clients: CoreSide,
    pub(crate) renewals: mpsc::Receiver<Renewal>,
    pub(crate) workers: Workers,
    pub(crate) inputs_of_core: mpsc::Sender<Input>,
    pub(crate) gate: Arc<Gate>,
    pub(crate) peers: Peers,
    /// The members that a joining server was given.
    pub(crate) contacts: BTreeMap<NodeId, MemberInfo>,
    pub(crate) leadership: watch::Sender<Leadership>,
    pub(crate) state: ShownState,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) compaction_hashes: Arc<CompactionHashes>,
    pub(crate) heavy: Arc<Heavy>,
    pub(crate) changes: ChangesSlot,
    /// None if only the election timeout is to end the wait for a leader.
    pub(crate) silence: Option<Silence>,
    pub(crate) users: watch::Sender<Users>,
}

struct Core {
    replica: Replica,
    context: CoreContext,
    waiting: Waiting,
    alarm: Alarm,
    elections: Elections,
    /// The version of the member list that the gate and the peers have.
    membership_version: Option<u64>,
    /// It knows that it was removed, and is about to stop.
    is_leaving: bool,
    /// The operator was told that its disk is short of space.
    is_short: bool,
    /// The operator was told that the state has nearly reached its quota, or has.
    shown_quota: QuotaUse,
    /// The revision and the compact revision that the watches were last given.
    shown_changes: (i64, i64),
    /// The size of the state at that time.
    shown_bytes: u64,
}

/// How much of its quota the state takes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum QuotaUse {
    Low,
    High,
    Exceeded,
}

/// Runs the member until it is told to stop; an error is the reason why it had to.
pub(crate) async fn run(
    mut replica: Replica,
    own_info: MemberInfo,
    context: CoreContext,
) -> Result<(), Stop> {
    replica.publish(own_info);
    let mut core = Core {
        replica,
        elections: context.metrics.elections.clone(),
        context,
        waiting: Waiting::default(),
        alarm: Alarm::new(),
        membership_version: None,
        is_leaving: false,
        is_short: false,
        shown_quota: QuotaUse::Low,
        shown_changes: (0, 0),
        shown_bytes: 0,
    };
    let mut turn = Turn::default();
    loop {
        core.do_jobs();
        let showing = core.show_state();
        core.context.clients.flush();
        if let Some(halt) = core.replica.halt() {
            let stop = if let Halt::Disowned { .. } = halt { Stop::Disowned } else { Stop::Failed };
            return Err(stop(halt.to_string()));
        }
        let deadline = core.replica.next_deadline();
        let suspicion = core.context.silence.as_ref().map_or(Time::NEVER, Silence::deadline);
        core.await_turn(deadline.min(suspicion), &mut turn).await;
        drop(showing);
        let now = core.context.clock.now();
        turn.inputs.iter_mut().for_each(|input| core.take_answers(now, input));
        for input in turn.inputs.drain(..) {
            match input {
                Input::Stop => {
                    core.note_acknowledged();
                    return Ok(());
                }
                Input::Fatal(why) => return Err(why),
                input => core.on_input(now, input),
            }
        }
        core.judge_silence(now);
        if deadline <= now {
            core.replica.on_time(now);
        }
        for request in turn.requests.drain(..) {
            core.on_request(now, request);
        }
        for Renewal { lease, reply } in turn.renewals.drain(..) {
            let request = core.replica.keep_alive(now, lease);
            core.waiting.keep_alives.insert(request, reply);
        }
    }
}

/// The inputs of one turn.
#[derive(Default)]
struct Turn {
    inputs: Vec<Input>,
    requests: Vec<Asked>,
    renewals: Vec<Renewal>,
}

impl Core {
    /// Waits for inputs, until `deadline` at the latest, and takes those that are there.
    async fn await_turn(&mut self, deadline: Time, turn: &mut Turn) {
        let Core { context: CoreContext { inputs, clients, renewals, clock, .. }, alarm, replica, .. } = self;
        let instant = clock.instant(deadline);
        tokio::select! {
            biased;
            _ = inputs.recv_many(&mut turn.inputs, MAX_TURN) => {}
            Some(requests) = clients.next_requests() => turn.requests = requests,
            // A turn for each renewal took a quarter of their processor time (docs/benchmarks.md, "Keep-alives").
            Some(renewal) = renewals.recv(), if !replica.collects_renewals() => turn.renewals.push(renewal),
            () = alarm.ring(instant) => {}
        }
        if clock.now().since_us(deadline) > LATE_US {
            tokio::time::sleep(READERS_TIME).await;
        }
        // Those that arrived during the wait for others.
        while turn.inputs.len() < MAX_TURN
            && let Ok(input) = inputs.try_recv()
        {
            turn.inputs.push(input);
        }
        // All of them: their entry may be made in this turn.
        let waiting = renewals.len();
        turn.renewals.extend(std::iter::from_fn(|| renewals.try_recv().ok()).take(waiting));
    }

    /// Treats a leader that has fallen silent like one whose connection broke.
    fn judge_silence(&mut self, now: Time) {
        let Some(silence) = &mut self.context.silence else { return };
        let node = self.replica.node();
        silence.follow(now, node.leader_id().filter(|&leader| leader != node.id()));
        if now.since_us(silence.deadline()) > LATE_US {
            silence.excuse(now);
        } else if let Some(leader) = silence.suspect(now) {
            tracing::info!(%leader, "the leader has fallen silent");
            self.elections.on_leader_silent(now);
            self.replica.on_unreachable(now, leader);
        }
    }

    /// Processes the replies among a peer's messages.
    fn take_answers(&mut self, now: Time, input: &mut Input) {
        let Input::Peer { from, messages, bytes, .. } = input else { return };
        let from = *from;
        if let Some(silence) = &mut self.context.silence {
            silence.hear(now, from);
        }
        self.context.peers.count_received(now, from, messages, *bytes);
        for message in messages.iter_mut() {
            self.context.gate.drop_unmet(message);
        }
        if self.context.peers.is_known(from) {
            for message in messages.extract_if(.., |message| message.is_answer()) {
                self.replica.on_peer(now, from, message);
            }
        }
    }

    fn on_request(&mut self, now: Time, request: Asked) {
        match request {
            Asked::Write { command, reply } => {
                let request = self.replica.write(now, &command);
                self.waiting.writes.insert(request, reply);
            }
            Asked::Read { reply } => {
                let request = self.replica.read(now);
                self.waiting.reads.insert(request, reply);
            }
            Asked::State { reply } => self.waiting.states.push(reply),
            Asked::Status { reply } => {
                let status = Box::new(self.replica.status());
                self.context.clients.answer(Answer::Status(reply, status));
            }
            Asked::Transfer { target, reply } => {
                let result = self.replica.transfer_leadership(now, target);
                self.context.clients.answer(Answer::Transfer(reply, result));
            }
            Asked::ChangeMembers { change, force, caller, reply } => {
                let request = self.replica.change_members(now, change, force, caller);
                self.waiting.changes.insert(request, reply);
            }
        }
    }

    fn on_input(&mut self, now: Time, input: Input) {
        match input {
            Input::Handshake { peer, recognition } => self.replica.on_handshake(now, peer, recognition),
            Input::Heard { peer, urls } => self.context.peers.hear(peer, &urls),
            Input::Peer { from, urls, messages, .. } => {
                for message in messages {
                    // If messages from a process that is not a member here are accepted, it must also get answers.
                    let peers = &mut self.context.peers;
                    if !peers.is_known(from) && self.replica.listens_to(now, from, &message) {
                        peers.welcome(from, &urls);
                    }
                    self.replica.on_peer(now, from, message);
                }
            }
            Input::Unreachable { peer } => {
                self.note_acknowledged();
                if self.replica.node().leader_id() == Some(peer) {
                    self.elections.on_leader_unreachable(now);
                }
                self.replica.on_unreachable(now, peer);
            }
            Input::NotSent { message } => self.replica.on_not_sent(now, message),
            Input::LogDone(done) => self.replica.on_log_done(now, done),
            Input::CheckpointDone(done) => {
                if let CheckpointDone::Taken { .. } = done {
                    self.note_acknowledged();
                }
                self.replica.on_checkpoint_done(now, done);
            }
            Input::ApplyDone(done) => self.replica.on_apply_done(now, done),
            Input::Fatal(_) | Input::Stop => {}
        }
    }

    /// Answers those who have asked for the state, and leaves it for those who will.
    fn show_state(&mut self) -> Option<Showing> {
        if self.waiting.states.is_empty() {
            return None;
        }
        let state = self.replica.state().map(|state| (state, self.replica.node().current_term().0));
        for reply in self.waiting.states.drain(..) {
            self.context.clients.answer(Answer::State(reply, state.clone()));
        }
        Some(self.context.state.show(state?))
    }

    fn do_jobs(&mut self) {
        while let Some(job) = self.replica.poll_job() {
            match job {
                Job::Send { to, mut message } => {
                    self.context.gate.add_boots(&mut message);
                    let now = self.context.clock.now();
                    if let Some(message) = self.context.peers.send(now, to, message) {
                        self.replica.on_not_sent(now, message);
                    }
                }
                Job::Log(job) => self.context.workers.log.give(job),
                Job::Checkpoint(job) => self.context.workers.checkpoints.give(job),
                Job::Apply(job) => self.context.workers.apply.give(job),
                Job::Discard(garbage) => self.context.workers.garbage.give(garbage),
                Job::Reply { request, reply } => {
                    if let Some(answer) = self.waiting.answer(request, reply) {
                        self.context.metrics.on_answer(&answer);
                        self.context.clients.answer(answer);
                    }
                }
                Job::Event(event) => {
                    if let Event::BecameLeader { .. } = event {
                        self.context.gate.look();
                    } else if let Event::SnapshotInstalled { .. } = event {
                        self.context.metrics.snapshots_installed.inc();
                    }
                    crate::events::log(self.replica.node().id(), &event);
                    self.elections.on_event(&event, || self.context.clock.now());
                }
                Job::Compacted { before, revision, is_recovered } => {
                    if let Some(surplus) = self.context.changes.keep(before.history()) {
                        self.context.workers.garbage.give(surplus.into_garbage());
                    }
                    // Like etcd, it does not know the hashes of compactions from before its start.
                    if !is_recovered {
                        tracing::info!("compact-revision" = revision, "finished scheduled compaction");
                        self.context.compaction_hashes.begin(before, revision);
                    }
                }
            }
        }
        // Before the answers: a client that has its answer and then starts a watch must not get the write as a new
        // event.
        self.show_changes();
        self.show_users();
        self.show();
        self.show_room();
        self.sync_members();
    }

    /// Passes the latest changes to the watches.
    fn show_changes(&mut self) {
        let store = self.replica.store();
        let latest = (store.revision(), store.compact_revision());
        if std::mem::replace(&mut self.shown_changes, latest) == latest {
            return;
        }
        let before_bytes = std::mem::replace(&mut self.shown_bytes, store.size_bytes());
        self.context.heavy.on_dropped(before_bytes.saturating_sub(self.shown_bytes));
        let before = self.context.changes.publish(store.changes());
        // Freeing the data dropped by a compaction, or the history of a replaced state, takes a while.
        if before.compact_revision() != latest.1 {
            self.context.workers.garbage.give(before.into_garbage());
        }
    }

    /// Tells the other tasks of changes of users and roles.
    fn show_users(&self) {
        let users = self.replica.store().users();
        self.context.users.send_if_modified(|shown| {
            let changed = shown.changes() != users.changes();
            if changed {
                *shown = users.clone();
            }
            changed
        });
    }

    fn show_room(&mut self) {
        self.show_quota();
        let is_short = self.replica.is_low_on_space();
        if std::mem::replace(&mut self.is_short, is_short) == is_short {
            return;
        }
        let member = format_args!("{:x}", self.replica.node().id().as_u64()).to_string();
        if is_short {
            tracing::warn!(
                member,
                "the disk is short of room: alarm NOSPACE. Free some, or delete keys and compact their history"
            );
        } else {
            tracing::info!(member, "the disk has room again");
        }
    }

    /// Warns long before puts are refused.
    fn show_quota(&mut self) {
        let Some(percent) = self.replica.quota_percent() else { return };
        let quota_use = match percent {
            0..=70 => QuotaUse::Low,
            // Not again for each little change around the bound.
            71..=80 if self.shown_quota != QuotaUse::Exceeded => self.shown_quota,
            71..=100 => QuotaUse::High,
            _ => QuotaUse::Exceeded,
        };
        if std::mem::replace(&mut self.shown_quota, quota_use) == quota_use {
            return;
        }
        match quota_use {
            QuotaUse::Low => tracing::info!(percent, "the state is far from its quota again"),
            QuotaUse::High => tracing::warn!(
                percent,
                "the state has nearly reached its quota: compact its history, delete keys, or raise --quota-backend-bytes"
            ),
            QuotaUse::Exceeded => {
                tracing::warn!(percent, "the state is over its quota: alarm NOSPACE, and puts are refused");
            }
        }
    }

    /// Has the gate store how much of the log the others have acknowledged: a member that comes back with less was
    /// restored from an older copy.
    fn note_acknowledged(&mut self) {
        self.context.gate.note(self.replica.acknowledged());
    }

    /// Tells the gate and the senders of members that were added, removed, or moved.
    fn sync_members(&mut self) {
        let version = self.replica.membership_version();
        if self.membership_version == Some(version) {
            return;
        }
        self.membership_version = Some(version);
        let CoreContext { gate, peers, contacts, inputs_of_core, .. } = &mut self.context;
        let roster = Roster::of(&self.replica, contacts);
        peers.update(self.replica.node().id(), &roster);
        gate.update(roster);
        if self.replica.is_removed() && !self.is_leaving {
            self.is_leaving = true;
            let inputs = inputs_of_core.clone();
            tokio::spawn(async move {
                // The member that asked for it must get an answer.
                tokio::time::sleep(REMOVAL_GRACE_PERIOD).await;
                let _ = inputs.send(Input::Fatal(Stop::Removed)).await;
            });
        }
    }

    /// Publishes the member's status to the other tasks.
    fn show(&self) {
        let node = self.replica.node();
        let leader_id = node.leader_id();
        let leadership = Leadership {
            leader_id,
            raft_term: node.current_term().0,
            is_leader: leader_id == Some(node.id()),
            is_learner: !node.configuration().is_voter(node.id()),
        };
        self.context.leadership.send_if_modified(|shown| {
            let changed = *shown != leadership;
            *shown = leadership;
            changed
        });
    }
}
