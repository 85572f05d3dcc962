//! One member: consensus, the state machine, and the requests that connect them.
//!
//! All decisions are made here or in the submodules; work that takes time is returned as a [`Job`]. A write: `write →
//! propose (batched) → Log ∥ Send → quorum → apply → Reply`. A linearizable read: `read → read index (one round for all
//! that wait) → applied ≥ index → Reply with a snapshot`. A follower does the same, but forwards writes to the leader
//! and asks it for the read index.

mod acknowledged;
mod applying;
mod checkpoints;
mod consistency_check;
mod disk_space;
mod halt;
mod leases;
mod levels;
mod members;
mod proposals;
mod start;
mod status;

use std::collections::{BTreeSet, VecDeque};

use tenure_raft::{
    ChangeError, Configuration, Effect, EntryId, Event, Index, Node, NodeId, ProposeError, Restored,
    RoleKind, Snapshot, Time, TransferError,
};
use tenure_store::{Command, Store};

use self::acknowledged::Acknowledgements;
pub use self::acknowledged::Loss;
use self::checkpoints::Loads;
use self::consistency_check::ConsistencyCheck;
pub use self::halt::Halt;
use self::leases::LeaseKeeping;
use self::members::Publication;
use self::start::StartState;
pub use self::status::{Lag, ReplicaStatus};

use crate::apply::changes_users;
use crate::bootstrap::Bootstrap;
use crate::checkpoint::job::{CheckpointDone, CheckpointJob};
use crate::checkpoint::schedule::CheckpointSchedule;
use crate::disk_space::DiskSpace;
use crate::job::Job;
use crate::log::job::{LogDone, LogJob};
use crate::log::queue::LogQueue;
use crate::log::size::LogSize;
use crate::membership::requests::ChangeRequests;
use crate::message::PeerMessage;
use crate::pending_reads::PendingReads;
use crate::proposal::command::{self, ProposalId};
use crate::proposal::forward_dedup::ForwardDedup;
use crate::proposal::pending::PendingProposals;
use crate::renewals::Renewals;
use crate::request::{Failure, ReadPoint, Reply, RequestId, Written};
use crate::{Identity, Options};

/// One member of a cluster.
#[derive(Clone, Debug)]
pub struct Replica {
    identity: Identity,
    options: Options,
    node: Node,
    store: Store,
    writes: PendingProposals,
    reads: PendingReads,
    forwards: ForwardDedup,
    change_requests: ChangeRequests,
    renewals: Renewals,
    lease_keeping: LeaseKeeping,
    /// The index of the last entry with which this leader raised the feature level.
    raised_at: Index,
    /// The last entry with which it set the quota.
    quota_set_by: EntryId,
    /// The operations on keys that were applied since the start.
    operations: tenure_store::OperationCounts,
    log: LogQueue,
    checkpoint: CheckpointSchedule,
    log_size: LogSize,
    /// More of the log is kept than usual, because a follower needs it.
    is_log_held: bool,
    loads: Loads,
    install: Option<Install>,
    room: DiskSpace,
    acknowledgements: Acknowledgements,
    comparison: ConsistencyCheck,
    /// A worker executes entries on a fork of the state.
    is_applying: bool,
    /// The tombstones that the fork must drop too: those up to this revision.
    buried_through: i64,
    publication: Publication,
    /// The members that a joining server was told of.
    contacts: BTreeSet<NodeId>,
    start: StartState,
    /// At the start, the log contained no change of users that the state did not have.
    has_all_users: bool,
    membership_version: u64,
    next_request: u64,
    now: Time,
    halt: Option<Halt>,
    jobs: VecDeque<Job>,
}

/// What a member had on its disks.
pub(crate) struct RecoveredState {
    /// What consensus continues from.
    pub(crate) restored: Restored,
    /// How many bytes the log takes.
    pub(crate) log_size: LogSize,
    /// The state in the newest checkpoint.
    pub(crate) store: Store,
}

/// A snapshot that is replacing the state and the log.
#[derive(Clone, Debug)]
enum Install {
    /// The state is ready; pending writes to the log must finish before the log is reset.
    WaitsForLog { snapshot: Snapshot, store: Box<Store> },
    /// The log is being reset.
    ResetsLog { snapshot: Snapshot, store: Box<Store> },
    /// The checkpoint worker is checking it.
    Checking { snapshot: Snapshot },
}

impl Replica {
    /// A member with recovered state. See [`start`](crate::start).
    pub(crate) fn new(
        identity: Identity,
        options: Options,
        seed: u64,
        recovered: RecoveredState,
        contacts: BTreeSet<NodeId>,
        now: Time,
    ) -> Replica {
        let RecoveredState { restored, log_size, store } = recovered;
        assert_eq!(
            store.applied_index(),
            restored.snapshot.last_included.index.0,
            "the state is the one that the snapshot stands for"
        );
        let checkpoint = CheckpointSchedule::covered(&store);
        let start =
            StartState::new(&restored, Bootstrap::begin(identity.member_id, &restored, seed, &options, now));
        let has_all_users = !restored.snapshot.configuration.is_empty()
            && !restored.entries.iter().any(|entry| changes_users(entry, options.feature_level));
        let node = Node::new(identity.member_id, options.raft.clone(), seed, restored, now);
        let mut replica = Replica {
            writes: PendingProposals::new(identity.member_id, identity.boot),
            identity,
            options,
            node,
            store,
            reads: PendingReads::default(),
            forwards: ForwardDedup::default(),
            change_requests: ChangeRequests::default(),
            renewals: Renewals::default(),
            lease_keeping: LeaseKeeping::default(),
            raised_at: Index(0),
            quota_set_by: EntryId::ZERO,
            operations: tenure_store::OperationCounts::default(),
            log: LogQueue::default(),
            checkpoint,
            log_size,
            is_log_held: false,
            loads: Loads::default(),
            install: None,
            room: DiskSpace::default(),
            acknowledgements: Acknowledgements::default(),
            comparison: ConsistencyCheck::default(),
            is_applying: false,
            buried_through: 0,
            publication: Publication::default(),
            contacts,
            start,
            has_all_users,
            membership_version: 0,
            next_request: 1,
            now,
            halt: None,
            jobs: VecDeque::new(),
        };
        replica.check_table_of_cluster();
        replica
    }

    // ---- Clients ------------------------------------------------------------------------------------

    /// Takes a write that has passed [`tenure_store::check`]. Always answered by a [`Job::Reply`].
    pub fn write(&mut self, now: Time, command: &Command) -> RequestId {
        self.observe(now);
        let request = self.next_request();
        if let Err(failure) = self.take_write(request, command) {
            self.end_write(request, Err(failure));
        }
        request
    }

    /// Takes a linearizable read. Always answered by a [`Job::Reply`].
    pub fn read(&mut self, now: Time) -> RequestId {
        self.observe(now);
        let request = self.next_request();
        if self.reads.len() >= self.options.max_requests {
            self.reply(request, Reply::Read(Err(Failure::TooManyRequests)));
        } else {
            self.reads.insert(self.now.after(self.options.request_timeout_us), request);
        }
        request
    }

    /// The state as this member has applied it, which may be stale: for serializable reads, backups and watches. None
    /// until it [has caught up](Self::has_caught_up).
    pub fn state(&self) -> Option<tenure_store::Snapshot> {
        self.has_caught_up().then(|| self.store.snapshot())
    }

    /// Transfers leadership to `target`, or to the voter with the longest log if none is named.
    pub fn transfer_leadership(&mut self, now: Time, target: Option<NodeId>) -> Result<(), TransferError> {
        self.observe(now);
        let target = target.or_else(|| self.node.best_successor(self.now));
        match target {
            Some(target) => self.node.transfer_leadership(self.now, target),
            None if self.node.role() == RoleKind::Leader => Ok(()),
            None => Err(TransferError::NotLeader { leader_id: self.node.leader_id() }),
        }
    }

    /// Changes the configuration, if this member leads: see [`Node::change_membership`]. It is done when the
    /// configuration is committed. For clients there is [`Replica::change_members`].
    pub fn change_membership(
        &mut self,
        now: Time,
        target: &Configuration,
        force: bool,
    ) -> Result<EntryId, ChangeError> {
        self.observe(now);
        self.node.change_membership(self.now, target, force)
    }

    // ---- Peers --------------------------------------------------------------------------------------

    /// A message from `from` has arrived.
    pub fn on_peer(&mut self, now: Time, from: NodeId, message: PeerMessage) {
        self.observe(now);
        if !self.listens_to(now, from, &message) {
            return;
        }
        match message {
            PeerMessage::Raft(envelope) => {
                if envelope.from == from {
                    self.node.step(self.now, envelope);
                }
            }
            PeerMessage::Forward(forward) => self.on_forward(from, forward),
            PeerMessage::ForwardRefused(refused) => self.on_forward_refused(&refused),
            PeerMessage::ForwardProbe(question) => self.on_forward_probe(from, question),
            PeerMessage::ForwardMissing(lacked) => self.on_forward_missing(from, &lacked),
            PeerMessage::ChangeMembers(asked) => self.on_change_members(from, asked),
            PeerMessage::MembersChanged(changed) => self.on_members_changed(changed),
            PeerMessage::Room { is_short } => self.room.on_told(self.now, from, is_short, &self.options),
            PeerMessage::Acknowledged(acknowledged) => self.on_acknowledged(from, acknowledged),
            PeerMessage::StateHash { index, hash } => self.on_state_hash(from, index, hash),
        }
    }

    /// Whether a message from `from` is accepted. The sender must be a member, or possibly one that this member does
    /// not know yet because it is too far behind (thesis §4.2.2; docs/adr/0013-strangers.md). A member that has a
    /// leader learns of new members from it. So an unknown server is accepted only after a long time without a leader,
    /// and only its Raft messages.
    pub fn listens_to(&self, now: Time, from: NodeId, message: &PeerMessage) -> bool {
        if self.start.bootstrap.is_some() {
            return false;
        }
        if self.node.knows(from) {
            return true;
        }
        let is_consensus = matches!(message, PeerMessage::Raft(_));
        is_consensus
            && (self.is_invited(from) || self.node.leaderless_us(now) >= self.options.stranger_patience_us())
    }

    /// A joining server knows only the members that it was told of. If it was told of none, any server may be a member.
    fn is_invited(&self, from: NodeId) -> bool {
        let is_waiting = self.node.configuration().is_empty() && self.node.leader_id().is_none();
        is_waiting && (self.contacts.is_empty() || self.contacts.contains(&from))
    }

    /// The connection to a peer broke.
    pub fn on_unreachable(&mut self, now: Time, peer: NodeId) {
        self.observe(now);
        self.node.on_unreachable(self.now, peer);
        if self.node.leader_id() == Some(peer) {
            self.writes.on_unreachable();
        }
    }

    /// A message that was to be sent was certainly not sent, and never will be.
    pub fn on_not_sent(&mut self, now: Time, message: PeerMessage) {
        self.observe(now);
        match message {
            PeerMessage::Forward(forward) => self.on_forward_not_sent(&forward),
            PeerMessage::Raft(envelope) => self.node.on_not_sent(self.now, &envelope),
            // The sender of a refused write or of a change asks again, and so does a member that lacks an answer.
            PeerMessage::ForwardRefused(_)
            | PeerMessage::ForwardProbe(_)
            | PeerMessage::ForwardMissing(_)
            | PeerMessage::ChangeMembers(_)
            | PeerMessage::MembersChanged(_)
            | PeerMessage::Room { .. }
            | PeerMessage::Acknowledged(_)
            | PeerMessage::StateHash { .. } => {}
        }
    }

    // ---- Time and workers ---------------------------------------------------------------------------

    /// Time has passed.
    pub fn on_time(&mut self, now: Time) {
        self.observe(now);
        self.end_bootstrap_if_due();
        if self.start.bootstrap.is_none() && self.node.next_deadline() <= self.now {
            self.node.on_time(self.now);
        }
        for (request, failure) in self.writes.expire(self.now, self.node.leader_id().is_some()) {
            self.end_write(request, Err(failure));
        }
        for request in self.reads.expire(self.now, self.options.read_retry_us) {
            // A change that began with this read times out at the same time, and is answered below.
            if self.change_requests.contains(request) {
                continue;
            }
            let failure = if self.node.leader_id().is_none() { Failure::NoLeader } else { Failure::TimedOut };
            self.reply(request, Reply::Read(Err(failure)));
        }
        for (request, failure) in self.change_requests.expire(self.now) {
            self.end_change(request, Err(failure.into()));
        }
        self.room.expire(self.now);
    }

    /// When [`Replica::on_time`] is to be called at the latest.
    pub fn next_deadline(&self) -> Time {
        let Options { read_retry_us, forward_repeat_us, max_forwarded_bytes, .. } = self.options;
        let (offer, question) = match self.node.leader_id() {
            None => (Time::NEVER, Time::NEVER),
            Some(leader_id) if leader_id == self.node.id() => {
                (self.writes.next_offer(usize::MAX), Time::NEVER)
            }
            Some(_) => {
                (self.writes.next_offer(max_forwarded_bytes), self.writes.next_question(forward_repeat_us))
            }
        };
        let deadlines = [
            self.next_raft_deadline(),
            self.writes.next_deadline(),
            offer,
            question,
            self.reads.next_deadline(read_retry_us),
            self.change_requests.next_deadline(self.node.leader_id().is_some(), forward_repeat_us),
            self.room.next_deadline(&self.options),
            self.next_telling(),
            self.renewals.next_deadline(),
            self.next_lease_deadline(),
        ];
        deadlines.into_iter().min().unwrap_or(Time::NEVER)
    }

    /// The log worker has done a job.
    pub fn on_log_done(&mut self, now: Time, done: LogDone) {
        self.observe(now);
        match done {
            LogDone::Written(token) => {
                for envelope in self.log.complete(token) {
                    self.jobs.push_back(Job::Send { to: envelope.to, message: PeerMessage::Raft(envelope) });
                }
                self.node.on_persisted(self.now, token);
            }
            LogDone::Read { to, entries } => self.node.on_entries_loaded(self.now, to, entries),
            LogDone::Compacted => {}
            LogDone::GaveUpSpares => self.room.on_gave_up(),
            LogDone::Room { is_lacking } => self.room.on_log_room(is_lacking),
            LogDone::Reset { start } => {
                let Some(Install::ResetsLog { snapshot, store }) = self.install.take() else {
                    panic!("the log is reset for a snapshot only");
                };
                assert_eq!(snapshot.last_included, start, "the log is reset to the snapshot");
                self.finish_install(&snapshot, *store);
            }
        }
    }

    /// The checkpoint worker has done a job.
    pub fn on_checkpoint_done(&mut self, now: Time, done: CheckpointDone) {
        self.observe(now);
        match done {
            CheckpointDone::Taken { snapshot, base_revision, .. } => {
                self.checkpoint.finish();
                self.room.on_reserve_used();
                self.forget_compacted_tombstones(base_revision);
                let covered = snapshot.last_included.index.0;
                self.node.on_snapshot_taken(self.now, snapshot);
                self.compact_log(covered);
            }
            CheckpointDone::NotTaken { .. } => {
                self.checkpoint.fail(self.now, &self.options);
                self.room.on_reserve_used();
            }
            CheckpointDone::Loaded { to, snapshot, chunk } => {
                self.jobs.extend(self.loads.end(to).map(Job::Checkpoint));
                self.node.on_snapshot_chunk_loaded(self.now, to, snapshot, chunk);
            }
            CheckpointDone::Unavailable { to, last_included, unreadable } => {
                self.jobs.extend(self.loads.end(to).map(Job::Checkpoint));
                if unreadable.is_some() {
                    self.checkpoint.ask();
                }
                self.node.on_snapshot_unavailable(self.now, to, last_included);
            }
            CheckpointDone::Stored { last_included } => {
                self.node.on_snapshot_chunk_stored(self.now, last_included);
            }
            CheckpointDone::Installed { last_included, store } => {
                let Some(Install::Checking { snapshot }) = self.install.take() else {
                    panic!("a checkpoint is installed when Raft asks for it only");
                };
                assert_eq!(snapshot.last_included, last_included, "the snapshot that was asked for");
                self.install = Some(Install::WaitsForLog { snapshot, store });
            }
            CheckpointDone::Damaged { last_included } | CheckpointDone::CannotFollow { last_included } => {
                self.install = None;
                self.node.on_snapshot_damaged(self.now, last_included);
            }
            CheckpointDone::NotKept { last_included, .. } => {
                self.install = None;
                self.room.on_reserve_used();
                self.node.on_snapshot_damaged(self.now, last_included);
            }
            CheckpointDone::Reserved { bytes } => self.on_reserved(bytes),
        }
    }

    /// The next job. Call it until it returns none, after one or more inputs.
    #[must_use]
    pub fn poll_job(&mut self) -> Option<Job> {
        if self.jobs.is_empty() {
            self.work();
        }
        self.jobs.pop_front()
    }

    // ---- Inspection ---------------------------------------------------------------------------------

    /// The identity in its data directory.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Whether the state at the start had all changes of users that were in the log. (Others may be elsewhere.)
    pub fn has_all_users(&self) -> bool {
        self.has_all_users
    }

    /// From now on its random numbers come from `seed`: see [`Node::reseed`].
    pub fn reseed(&mut self, seed: u64) {
        self.node.reseed(seed);
    }

    /// The Raft node.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// The state machine.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Its term, and the index up to which its log is durable.
    pub fn durable(&self) -> EntryId {
        let status = self.node.status();
        EntryId { term: status.hard_state.current_term, index: status.persisted_index }
    }

    /// Whether its disk is short of room.
    pub fn is_low_on_space(&self) -> bool {
        self.room.is_short()
    }

    // ---- Internal -----------------------------------------------------------------------------------

    fn observe(&mut self, now: Time) {
        self.now = self.now.max(now);
    }

    /// As the leader, proposes a command for which no client waits.
    fn propose_own(&mut self, command: &Command) -> Result<EntryId, ProposeError> {
        let Identity { member_id: member, boot, .. } = self.identity;
        // The attempts of clients' writes are counted from one.
        let command = command::encode(ProposalId { member, boot, attempt: 0 }, command);
        self.node.propose(self.now, command)
    }

    fn next_request(&mut self) -> RequestId {
        let request = RequestId(self.next_request);
        self.next_request += 1;
        request
    }

    fn reply(&mut self, request: RequestId, reply: Reply) {
        self.jobs.push_back(Job::Reply { request, reply });
    }

    /// A write is finished: a client's, or a batch of renewals.
    fn end_write(&mut self, request: RequestId, outcome: Result<Written, Failure>) {
        if let Some(batch) = self.renewals.end(request) {
            self.answer_renewals(batch, outcome);
        } else {
            self.reply(request, Reply::Write(outcome));
        }
    }

    /// Creates the jobs that follow from the inputs so far.
    fn work(&mut self) {
        self.publish_if_needed();
        self.renew_leases();
        self.offer_writes();
        self.ask_for_reads();
        loop {
            while let Some(effect) = self.node.poll_effect() {
                self.on_effect(effect);
            }
            self.serve_reads();
            self.send_change_requests();
            // Applied entries may allow the next step.
            let has_raised = self.raise_level() | self.set_quota();
            let has_ended = self.look_after_leases();
            if !self.run_change_tasks() && !has_raised && !has_ended {
                break;
            }
        }
        self.answer_done_changes();
        self.look_after_room();
        self.tell_acknowledged();
        self.checkpoint_if_due();
        self.give_log_work();
    }

    fn on_effect(&mut self, effect: Effect) {
        match effect {
            Effect::Persist(write) => self.log.push(write),
            Effect::Send(envelope) => {
                self.jobs.push_back(Job::Send { to: envelope.to, message: PeerMessage::Raft(envelope) });
            }
            Effect::Apply(entries) => self.apply(entries),
            Effect::ReadReady { read, index } => self.reads.on_ready(read, index),
            Effect::ReadFailed { read } => self.reads.on_failed(read),
            Effect::LoadEntries { to, first, last, max_bytes } => {
                self.jobs.push_back(Job::Log(LogJob::Read { to, first, last, max_bytes }));
            }
            Effect::LoadSnapshotChunk { to, last_included, above, offset, max_bytes } => {
                let job = CheckpointJob::Load { to, last_included, above, offset, max_bytes };
                self.jobs.extend(self.loads.begin(to, job).map(Job::Checkpoint));
            }
            Effect::StoreSnapshotChunk { snapshot, chunk } => {
                self.jobs.push_back(Job::Checkpoint(CheckpointJob::Store { snapshot: *snapshot, chunk }));
            }
            Effect::InstallSnapshot(snapshot) => {
                let snapshot = *snapshot;
                self.install = Some(Install::Checking { snapshot: snapshot.clone() });
                let state = Box::new(self.store.fork());
                self.jobs.push_back(Job::Checkpoint(CheckpointJob::Install { snapshot, state }));
            }
            Effect::Event(event) => {
                if let Event::ConfigurationChanged { .. } = event {
                    self.membership_version += 1;
                }
                self.jobs.push_back(Job::Event(event));
            }
        }
    }

    // ---- Reads --------------------------------------------------------------------------------------

    fn ask_for_reads(&mut self) {
        if self.reads.wants_to_ask()
            && let Ok(read) = self.node.read_index(self.now)
        {
            self.reads.asked(self.now, read);
        }
    }

    fn serve_reads(&mut self) {
        let ready = self.reads.take_ready(self.node.log().last_applied());
        if ready.is_empty() {
            return;
        }
        self.start.on_read();
        let state = self.store.snapshot();
        let raft_term = self.node.current_term().0;
        let time = self.node.cluster_time_at(self.now);
        for request in ready {
            if !self.begin_change(request) {
                let point = ReadPoint { state: state.clone(), time, raft_term };
                self.reply(request, Reply::Read(Ok(point)));
            }
        }
    }
}
