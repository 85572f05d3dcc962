//! One member: consensus, the state machine, and the requests that connect them.
//!
//! All decisions are made here or in the submodules; work that takes time is returned as a [`Job`].
//! A write: `write → propose (batched) → Log ∥ Send → quorum → apply → Reply`. A linearizable read:
//! `read → read index (one round for all that wait) → applied ≥ index → Reply with a snapshot`. A
//! follower does the same, but forwards writes to the leader and asks it for the read index.

mod acknowledged;
mod applying;
mod checkpoints;
mod consistency_check;
mod disk_space;
mod examining;
mod extension;
mod files;
mod halt;
mod levels;
mod log_check;
mod members;
mod messages;
mod peers;
mod proposals;
mod reads;
mod repair;
mod settling;
mod start;
mod status;
mod timers;

use std::collections::{BTreeMap, VecDeque};
use std::marker::PhantomData;

use tenure_raft::{
    ChangeError, ClusterTime, Configuration, Effect, EntryId, Envelope, Event, Index, Node, NodeId,
    Restored, RoleKind, Snapshot, Term, Time, TransferError,
};

use self::acknowledged::Acknowledgements;
use self::applying::ApplyQueue;
use self::checkpoints::Loads;
use self::consistency_check::ConsistencyCheck;
use self::extension::Extensions;
use self::files::Upkeep;
pub use self::halt::Halt;
use self::log_check::LogCheck;
use self::members::Publication;
use self::peers::Peers;
use self::repair::Repairs;
use self::settling::Settling;
pub use self::settling::{Rejection, Settlement};
use self::start::StartState;
pub use self::status::{Lag, ReplicaStatus};
use self::timers::Timers;

use crate::checkpoint::job::CheckpointJob;
use crate::checkpoint::schedule::CheckpointSchedule;
use crate::disk_space::DiskSpace;
use crate::failure_detector::FailureDetector;
use crate::feature_level::Release;
use crate::job::Job;
use crate::log::job::{LogDone, LogJob};
use crate::log::queue::LogQueue;
use crate::log::size::LogSize;
use crate::machine::StateMachine;
use crate::membership::cluster_state::ClusterCommand;
use crate::membership::requests::ChangeRequests;
use crate::message::{Archived, PeerMessage};
use crate::pending_reads::PendingReads;
use crate::proposal::command::{self, Conditions, ProposalId};
use crate::proposal::forward_dedup::ForwardDedup;
use crate::proposal::pending::PendingProposals;
use crate::request::{Failure, Reply, RequestId};
use crate::state::{Slot, State};
use crate::{Identity, MemberRecord, Options};

/// One member of a cluster.
#[derive(Clone, Debug)]
pub struct Replica<M: StateMachine> {
    identity: Identity,
    options: Options,
    node: Node,
    slot: Slot<M>,
    writes: PendingProposals,
    reads: PendingReads,
    forwards: ForwardDedup,
    change_requests: ChangeRequests,
    timers: Timers,
    extensions: Extensions,
    failure_detector: Option<FailureDetector>,
    suspicions: u64,
    /// The index of the last entry with which this leader raised the feature level.
    raised_at: Index,
    release: Release,
    /// The cluster's level when the release was last compared with it.
    checked_level: u8,
    /// Writes that wait until the cluster's level is known.
    early_writes: VecDeque<RequestId>,
    /// See [`Replica::take_failure_reason`].
    failure_reasons: BTreeMap<RequestId, String>,
    /// The last term in which it proposed the state machine's `leader_command`.
    leader_command_in: Term,
    log: LogQueue,
    checkpoint: CheckpointSchedule,
    log_size: LogSize,
    /// More of the log is kept than usual, because a follower needs it.
    is_log_held: bool,
    archived: Archived,
    loads: Loads<M>,
    /// The checkpoint that a backup reads.
    held_checkpoint: Option<EntryId>,
    install: Option<Install<M>>,
    upkeep: Upkeep<M>,
    repairs: Repairs,
    space: DiskSpace,
    acknowledgements: Acknowledgements,
    log_check: LogCheck,
    comparison: ConsistencyCheck,
    settling: Settling,
    applying: ApplyQueue,
    /// See [`Incremental::forget_changes`](crate::capability::Incremental::forget_changes). A fork
    /// that comes back from the worker must forget them too.
    forgotten_through: u128,
    publication: Publication,
    peers: Peers,
    start: StartState,
    membership_version: u64,
    next_request: u64,
    now: Time,
    halt: Option<Halt>,
    jobs: VecDeque<Job<M>>,
    /// Makes the derived `Clone` and `Debug` require the same of the outputs in `jobs`.
    outputs: PhantomData<M::Output>,
}

/// What a member had on its disks.
pub(crate) struct RecoveredState<M> {
    /// What consensus continues from.
    pub(crate) restored: Restored,
    /// How many bytes the log takes.
    pub(crate) log_size: LogSize,
    /// The state in the newest checkpoint.
    pub(crate) state: State<M>,
}

/// A snapshot that is replacing the state and the log.
#[derive(Clone, Debug)]
enum Install<M> {
    /// It has arrived, and waits for the state machine.
    Received { snapshot: Snapshot },
    /// The state is ready; pending writes to the log must finish before the log is reset.
    WaitsForLog { snapshot: Snapshot, state: Box<State<M>> },
    /// The log is being reset.
    ResetsLog { snapshot: Snapshot, state: Box<State<M>> },
    /// The checkpoint worker is checking it.
    Checking { snapshot: Snapshot },
}

impl<M: StateMachine> Replica<M> {
    /// A member with recovered state. See [`start`](crate::start).
    pub(crate) fn new(
        record: MemberRecord,
        options: Options,
        seed: u64,
        recovered: RecoveredState<M>,
        now: Time,
    ) -> Self {
        let RecoveredState { restored, log_size, state } = recovered;
        assert_eq!(
            state.applied_index, restored.snapshot.last_included.index,
            "the state is the one that the snapshot stands for"
        );
        let checkpoint = CheckpointSchedule::covered(state.applied_index, state.size_bytes());
        let identity = record.identity;
        let start = StartState::new(identity.member_id, &restored, seed, &options, now);
        let node = Node::new(identity.member_id, options.raft.clone(), seed, restored, now);
        let mut replica = Replica {
            extensions: Extensions::new(node.current_term()),
            writes: PendingProposals::new(identity.member_id, identity.boot),
            failure_detector: options
                .suspects_silent_leader
                .then(|| FailureDetector::new(&options.raft)),
            suspicions: 0,
            upkeep: Upkeep::new(now, &options),
            repairs: Repairs::default(),
            settling: Settling::new(state.cluster.inheritance),
            release: Release::of::<M>(options.feature_level),
            checked_level: 0,
            early_writes: VecDeque::new(),
            failure_reasons: BTreeMap::new(),
            identity,
            options,
            node,
            slot: Slot::Present(state),
            reads: PendingReads::default(),
            forwards: ForwardDedup::default(),
            change_requests: ChangeRequests::default(),
            timers: Timers::default(),
            raised_at: Index(0),
            leader_command_in: Term(0),
            log: LogQueue::default(),
            checkpoint,
            log_size,
            is_log_held: false,
            archived: Archived::default(),
            loads: Loads::new(),
            held_checkpoint: None,
            install: None,
            space: DiskSpace::default(),
            acknowledgements: Acknowledgements::default(),
            log_check: LogCheck::new(now),
            comparison: ConsistencyCheck::default(),
            applying: ApplyQueue::default(),
            forgotten_through: 0,
            publication: Publication::default(),
            peers: Peers::new(record),
            start,
            membership_version: 0,
            next_request: 1,
            now,
            halt: None,
            jobs: VecDeque::new(),
            outputs: PhantomData,
        };
        replica.check_cluster_state();
        // A forced start has changed the history, which the first hello must name.
        replica.maintain_record();
        replica
    }

    // ---- Clients --------------------------------------------------------------------------------

    /// Proposes a command, through the leader if that is another member. Always followed by a
    /// [`Job::Reply`].
    pub fn propose(&mut self, now: Time, command: &M::Command) -> RequestId {
        self.propose_if(now, command, Conditions::default())
    }

    /// Like [`Self::propose`], for a command that is executed only under some conditions.
    pub fn propose_if(
        &mut self,
        now: Time,
        command: &M::Command,
        conditions: Conditions,
    ) -> RequestId {
        self.observe(now);
        let request = self.next_request();
        if let Err(failure) = self.take_write(request, command, conditions) {
            self.reply(request, Reply::Write(Err(failure)));
        }
        request
    }

    /// Transfers leadership to `target`, or to the voter with the longest log if none is named.
    pub fn transfer_leadership(
        &mut self,
        now: Time,
        target: Option<NodeId>,
    ) -> Result<(), TransferError> {
        self.observe(now);
        let target = target.or_else(|| self.node.best_successor(self.now));
        match target {
            Some(target) => self.node.transfer_leadership(self.now, target),
            None if self.node.role() == RoleKind::Leader => Ok(()),
            None => Err(TransferError::NotLeader { leader_id: self.node.leader_id() }),
        }
    }

    /// Changes the configuration, if this member leads: see [`Node::change_membership`]. It is done
    /// when the configuration is committed. For clients there is [`Replica::change_members`].
    pub fn change_membership(
        &mut self,
        now: Time,
        target: &Configuration,
        force: bool,
    ) -> Result<EntryId, ChangeError> {
        self.observe(now);
        self.node.change_membership(self.now, target, force)
    }

    /// See [`Node::allow_switch`].
    pub fn allow_switch(&mut self, now: Time, is_allowed: bool) {
        self.observe(now);
        self.node.allow_switch(self.now, is_allowed);
    }

    // ---- Time and workers -----------------------------------------------------------------------

    /// Advances the clock, and handles expired timeouts.
    pub fn on_time(&mut self, now: Time) {
        self.observe(now);
        self.end_bootstrap_if_due();
        self.follow_leader();
        if let Some(leader) =
            self.failure_detector.as_mut().and_then(|detector| detector.suspect(self.now))
        {
            self.suspicions += 1;
            self.on_unreachable(now, leader);
        }
        if self.start.bootstrap.is_none() && self.node.next_deadline() <= self.now {
            self.node.on_time(self.now);
        }
        for (request, failure) in self.writes.expire(self.now, self.node.leader_id().is_some()) {
            self.reply(request, Reply::Write(Err(failure)));
        }
        for request in self.reads.expire(self.now, self.options.read_retry_us) {
            // A change that began with this read times out at the same time, and is answered below.
            if self.change_requests.contains(request) {
                continue;
            }
            let failure =
                if self.node.leader_id().is_none() { Failure::NoLeader } else { Failure::TimedOut };
            self.reply(request, Reply::Read(Err(failure)));
        }
        for (request, failure) in self.change_requests.expire(self.now) {
            self.end_change(request, Err(failure.into()));
        }
        if self.extensions.next_deadline() <= self.now {
            self.fail_extension();
        }
        self.space.expire(self.now);
    }

    /// The time by which [`Replica::on_time`] must be called.
    pub fn next_deadline(&self) -> Time {
        let Options { read_retry_us, forward_repeat_us, max_forwarded_bytes, .. } = self.options;
        let (offer, probe) = match self.leader_for_writes() {
            None => (Time::NEVER, Time::NEVER),
            Some(leader_id) if leader_id == self.node.id() => {
                (self.writes.next_offer(usize::MAX), Time::NEVER)
            }
            Some(_) => (
                self.writes.next_offer(max_forwarded_bytes),
                self.writes.next_probe(forward_repeat_us),
            ),
        };
        let deadlines = [
            self.next_raft_deadline(),
            self.writes.next_deadline(),
            offer,
            probe,
            self.reads.next_deadline(read_retry_us),
            self.next_read_request(),
            self.change_requests.next_deadline(self.node.leader_id().is_some(), forward_repeat_us),
            self.space.next_deadline(&self.options),
            self.next_acknowledged_report(),
            self.next_log_check(),
            self.next_timer_deadline(),
            self.extensions.next_deadline(),
            self.next_apply_deadline(),
            self.upkeep.next_deadline(),
            self.repairs.next_deadline(),
            self.settling.next_deadline(),
            self.failure_detector.as_ref().map_or(Time::NEVER, FailureDetector::deadline),
        ];
        deadlines.into_iter().min().unwrap_or(Time::NEVER)
    }

    /// The log worker has done a job.
    pub fn on_log_done(&mut self, now: Time, done: LogDone) {
        self.observe(now);
        match done {
            LogDone::Written(token) => {
                for envelope in self.log.complete(token) {
                    self.send_raft(envelope);
                }
                self.node.on_persisted(self.now, token);
            }
            LogDone::Read { to, entries } => self.node.on_entries_loaded(self.now, to, entries),
            LogDone::Compacted => {}
            LogDone::GaveUpSpares => self.space.on_gave_up(),
            LogDone::Space { is_lacking } => self.space.on_log_space(is_lacking),
            LogDone::Reset { start } => {
                let Some(Install::ResetsLog { snapshot, state }) = self.install.take() else {
                    panic!("the log is reset for a snapshot only");
                };
                assert_eq!(snapshot.last_included, start, "the log is reset to the snapshot");
                self.finish_install(&snapshot, *state);
            }
        }
    }

    /// The next job. Call it until it returns none, after one or more inputs.
    #[must_use]
    pub fn poll_job(&mut self) -> Option<Job<M>> {
        if self.jobs.is_empty() {
            self.work();
        }
        // Only now: the state machine may leave for a worker, and the reads so far need it.
        if self.jobs.is_empty() && self.halt.is_none() {
            self.checkpoint_if_due();
            self.begin_install();
            self.apply_slow_entries();
        }
        self.jobs.pop_front()
    }

    // ---- Inspection -----------------------------------------------------------------------------

    /// The identity in its data directory.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// From now on its random numbers come from `seed`: see [`Node::reseed`].
    pub fn reseed(&mut self, seed: u64) {
        self.node.reseed(seed);
    }

    /// The Raft node.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// The state machine. None while a worker has it, which happens only to one without a
    /// [fork](StateMachine::fork). Until the member [has caught up](Self::has_caught_up), it may be
    /// older than it was before a restart.
    pub fn machine(&self) -> Option<&M> {
        self.slot.machine()
    }

    /// The cluster's clock, as this member knew it at its last input.
    pub fn cluster_time(&self) -> ClusterTime {
        self.node.cluster_time_at(self.now)
    }

    /// Its term, and the index up to which its log is durable.
    pub fn durable(&self) -> EntryId {
        let status = self.node.status();
        EntryId { term: status.hard_state.current_term, index: status.persisted_index }
    }

    /// How often it has [suspected](Options::suspects_silent_leader) its leader.
    pub fn suspicions(&self) -> u64 {
        self.suspicions
    }

    /// Whether its disk is low on space.
    pub fn is_low_on_space(&self) -> bool {
        self.space.is_short()
    }

    // ---- Internal -------------------------------------------------------------------------------

    fn observe(&mut self, now: Time) {
        self.now = self.now.max(now);
    }

    /// The id of proposals for which no client waits. The attempts of the others are counted from
    /// one.
    fn own_proposal(&self) -> ProposalId {
        ProposalId { member: self.identity.member_id, boot: self.identity.boot, attempt: 0 }
    }

    /// As the leader, proposes a command of the state machine for which no client waits.
    fn propose_own(&mut self, command: &M::Command) -> Option<EntryId> {
        let is_allowed = self.knows_level() && !self.is_settling();
        let command = is_allowed
            .then(|| command::encode::<M>(self.own_proposal(), command, Conditions::default()))??;
        let command = self.fit_to_level(command).ok()?;
        self.node.propose(self.now, command).ok()
    }

    /// As the leader, proposes a command of the cluster for which no client waits.
    fn propose_for_cluster(&mut self, command: ClusterCommand) -> Option<EntryId> {
        self.node.propose(self.now, command::encode_for_cluster(self.own_proposal(), command)).ok()
    }

    fn next_request(&mut self) -> RequestId {
        let request = RequestId(self.next_request);
        self.next_request += 1;
        request
    }

    fn reply(&mut self, request: RequestId, reply: Reply<M::Output>) {
        self.jobs.push_back(Job::Reply { request, reply, index: self.node.log().last_applied() });
    }

    fn send_raft(&mut self, envelope: Envelope) {
        self.extensions.on_send(&envelope);
        self.jobs.push_back(Job::Send { to: envelope.to, message: PeerMessage::Raft(envelope) });
    }

    /// Creates the jobs that follow from the inputs so far.
    fn work(&mut self) {
        self.publish_if_needed();
        self.adopt_files();
        self.apply_fast_entries();
        self.maintain_repairs();
        self.offer_writes();
        self.ask_for_reads();
        loop {
            while let Some(effect) = self.node.poll_effect() {
                self.on_effect(effect);
            }
            self.serve_reads();
            self.send_change_requests();
            // Applied entries may allow the next step.
            let has_early_writes = !self.early_writes.is_empty() && self.knows_level();
            if has_early_writes {
                self.offer_writes();
            }
            let has_raised = has_early_writes
                | self.settle()
                | self.raise_level()
                | self.propose_leader_command();
            let has_fired = self.run_timers() | self.maintain_files();
            if !self.run_change_tasks() && !has_raised && !has_fired {
                break;
            }
        }
        self.respond_to_done_changes();
        self.maintain_disk_space();
        self.send_acknowledged();
        self.check_log();
        self.maintain_record();
        self.release_held_log();
        self.give_log_work();
        self.follow_leader();
    }

    fn follow_leader(&mut self) {
        if let Some(detector) = &mut self.failure_detector {
            detector
                .follow(self.now, self.node.leader_id().filter(|&leader| leader != self.node.id()));
        }
    }

    fn on_effect(&mut self, effect: Effect) {
        match effect {
            Effect::Persist(write) => self.log.push(write),
            Effect::Send(envelope) => self.send_raft(envelope),
            Effect::Apply(entries) => self.on_committed(entries),
            Effect::ReadReady { read, index } => self.reads.on_ready(read, index),
            Effect::ReadFailed { read } => self.reads.on_failed(read),
            Effect::LoadEntries { to, first, last, max_bytes } => {
                self.jobs.push_back(Job::Log(LogJob::Read { to, first, last, max_bytes }));
            }
            Effect::LoadSnapshotChunk { to, last_included, above, offset, max_bytes } => {
                if !self.may_send_snapshot(to) {
                    return self.node.on_snapshot_unavailable(self.now, to, last_included);
                }
                let job = CheckpointJob::Load { to, last_included, above, offset, max_bytes };
                self.jobs.extend(self.loads.begin(to, job).map(Job::Checkpoint));
            }
            Effect::StoreSnapshotChunk { snapshot, chunk } => {
                self.jobs.push_back(Job::Checkpoint(CheckpointJob::Store {
                    snapshot: *snapshot,
                    chunk,
                }));
            }
            Effect::InstallSnapshot(snapshot) => {
                self.install = Some(Install::Received { snapshot: *snapshot });
            }
            Effect::Event(event) => {
                if let Event::ConfigurationChanged { .. } = event {
                    self.membership_version += 1;
                }
                if let Event::BecameLeader { term, .. } = event {
                    self.extensions.on_elected(term);
                }
                self.jobs.push_back(Job::Event(event));
            }
        }
    }
}
