//! One server of a Raft cluster: its state, its inputs, and the drain that turns both into effects.
//!
//! Inputs change the state and put messages into the outbox; [`Node::poll_effect`] returns what is
//! to be sent, written and applied as effects. So entries proposed together go into one write and
//! one append for each follower, without a timer: one drain is one batch.
//!
//! The rules of each chapter of the paper are in separate modules. Most of them hold only a view of
//! the node: [`Leading`], [`Following`], or the replication to one follower. Only an election
//! changes the role, so [`election`](crate::election) holds the whole node.

use bytes::Bytes;

use crate::cluster_clock::ClusterClock;
use crate::persistence::outbox::Outbox;
use crate::random::Random;
use crate::replication::append::Replication;
use crate::replication::following::Following;
use crate::replication::leading::Leading;
use crate::role::{Follower, Role};
use crate::snapshot::incoming::IncomingSnapshot;
use crate::{
    Configuration, Effect, Entry, EntryId, Envelope, Event, HardState, Index, Message, NodeId,
    Options, Payload, RaftLog, Snapshot, StepDownReason, Time, WriteToken,
};

/// The persistent state that a server loads at startup.
///
/// A new cluster begins with [`Restored::bootstrap`] on each of its servers. The default is an
/// empty disk: a server that joins a cluster begins with it, and knows no members until a leader
/// sends it the log.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub struct Restored {
    /// The term and vote.
    pub hard_state: HardState,
    /// The newest snapshot, whose state the caller has loaded.
    pub snapshot: Snapshot,
    /// The entry that the durable log follows: at or below the snapshot's last.
    pub log_start: EntryId,
    /// The first entry of each term in the part of the log that is not in `entries`. That part ends
    /// at the snapshot's last entry at the latest. It is read from the disk if a follower needs it.
    pub unread: Vec<EntryId>,
    /// The rest of the durable log.
    pub entries: Vec<Entry>,
}

impl Restored {
    /// The initial state of every server of a new cluster: no entries, and the cluster's first
    /// configuration.
    ///
    /// All servers must be given the same configuration, and each only once: a server that has lost
    /// its disk could vote twice in a term. Such a server must be removed, and must join again
    /// under a new id.
    ///
    /// # Panics
    /// If `configuration` does not pass [`Configuration::check`].
    pub fn bootstrap(configuration: Configuration) -> Restored {
        configuration.check().expect("the first configuration was checked");
        Restored {
            snapshot: Snapshot { configuration, ..Snapshot::default() },
            ..Restored::default()
        }
    }
}

/// Why a command was not accepted. It is in no log, so it is certainly not executed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProposeError {
    /// This server does not lead.
    #[error("not the leader")]
    NotLeader {
        /// The leader, as far as it is known.
        leader_id: Option<NodeId>,
    },
    /// A leadership transfer is in progress.
    #[error("leadership is being transferred to {target}")]
    TransferInProgress {
        /// The target.
        target: NodeId,
    },
    /// There are too many uncommitted entries.
    #[error("more than {limit_bytes} bytes wait to be committed")]
    TooManyUncommitted {
        /// The bound.
        limit_bytes: usize,
    },
    /// The command is too large.
    #[error("the command is larger than {limit_bytes} bytes")]
    TooLarge {
        /// The bound.
        limit_bytes: usize,
    },
}

/// One server. See the [crate](crate) for how to drive it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings of the caller")]
pub struct Node {
    pub(crate) id: NodeId,
    pub(crate) options: Options,
    pub(crate) random: Random,
    /// The latest time of any input.
    pub(crate) now: Time,
    /// Whether there was an input since the effects were last gathered.
    has_input: bool,
    /// The clock that provides the time of new entries.
    pub(crate) clock: ClusterClock,
    pub(crate) log: RaftLog,
    /// The term and the vote, and all outgoing messages and effects.
    pub(crate) outbox: Outbox,
    pub(crate) role: Role,
    pub(crate) incoming: Option<IncomingSnapshot>,
    /// See [`Node::pause_apply`].
    pub(crate) is_apply_paused: bool,
    /// See [`Node::require_whole_snapshots`].
    pub(crate) requires_whole_snapshots: bool,
    /// See [`Node::allow_switch`].
    pub(crate) is_switch_allowed: bool,
    /// When this server last received from a leader or last led; initially, when it started.
    pub(crate) leader_seen_at: Time,
    pub(crate) next_read: u64,
}

impl Node {
    /// Creates a node, for a first start or a restart. It begins as a follower (paper §5.2).
    ///
    /// `seed` must differ between servers and between starts of the same server: election timeouts
    /// and read ids come from it.
    ///
    /// # Panics
    /// If `options` do not pass [`Options::check`], or `restored` is inconsistent.
    pub fn new(id: NodeId, options: Options, seed: u64, restored: Restored, now: Time) -> Node {
        options.check().expect("the options were checked");
        let Restored { hard_state, snapshot, log_start, unread, entries } = restored;
        let log = RaftLog::restore(snapshot, log_start, &unread, entries);
        assert!(
            hard_state.current_term >= log.last().term,
            "the term is never behind the log's last"
        );
        let mut random = Random::new(seed);
        let next_read = random.next_u64();
        let mut node = Node {
            id,
            options,
            random,
            now,
            has_input: true,
            clock: ClusterClock::new(log.last().term, log.last_time()),
            log,
            outbox: Outbox::new(id, hard_state),
            role: Role::Follower(Follower::new(now, None)),
            incoming: None,
            is_apply_paused: false,
            requires_whole_snapshots: false,
            is_switch_allowed: false,
            leader_seen_at: now,
            next_read,
        };
        node.set_first_election_deadline();
        node
    }

    /// Reseeds the random number generator, so that copies of a node can diverge in a simulation.
    pub fn reseed(&mut self, seed: u64) {
        self.random = Random::new(seed);
    }

    // ---- Inputs ---------------------------------------------------------------------------------

    /// Advances time and fires due timers. Call this no later than [`Node::next_deadline`]; calling
    /// it earlier does no harm.
    pub fn on_time(&mut self, now: Time) {
        self.observe(now);
        match &self.role {
            Role::Follower(Follower { election_deadline: deadline, .. })
                if *deadline <= self.now =>
            {
                self.on_election_timeout();
            }
            Role::PreCandidate(campaign) | Role::Candidate(campaign)
                if campaign.deadline <= self.now =>
            {
                self.on_election_timeout();
            }
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => {}
            Role::Leader(_) => {
                self.check_leadership();
                if let Some(mut leading) = self.leading() {
                    leading.on_time();
                }
            }
        }
    }

    /// Handles a received message. Messages may be lost, duplicated, delayed and reordered.
    pub fn step(&mut self, now: Time, envelope: Envelope) {
        self.observe(now);
        if envelope.to != self.id || envelope.from == self.id || self.holds_back(&envelope) {
            return;
        }
        let Some(believed_term) = self.believed_term(envelope.from, envelope.term) else { return };
        // A leader transfers leadership only to a member that has the whole log, and such a member
        // knows its leader.
        if envelope.message == Message::TimeoutNow && !self.knows(envelope.from) {
            return;
        }
        // A leader that was paused must notice that its lease is over before it acts on a message.
        // But a follower's reply counts from its arrival, even if it was read late.
        if !envelope.message.is_response_to_leader() {
            self.check_leadership();
        }
        if envelope.term < self.current_term() {
            self.reply_to_stale(&envelope);
            return;
        }
        // The exception to the rule below: while a leader is alive, a vote request is refused and
        // does not raise our term (thesis §4.2.3).
        if self.leader_is_alive() && self.refuse_disturbance(&envelope) {
            return;
        }
        if envelope.term > self.current_term() {
            self.become_follower(believed_term, None);
        }
        if envelope.term == self.current_term() {
            let _ = self.handle(envelope);
        }
    }

    /// Appends a command to the leader's log and returns its entry. The entry may still be lost if
    /// this server loses its leadership. [`Pending`](crate::Pending) reports the outcome.
    pub fn propose(&mut self, now: Time, command: Bytes) -> Result<EntryId, ProposeError> {
        let mut leading = self.take_proposal(now)?;
        let Options { max_command_bytes, max_uncommitted_bytes, .. } = *leading.options;
        if command.len() > max_command_bytes {
            return Err(ProposeError::TooLarge { limit_bytes: max_command_bytes });
        }
        // One entry is always accepted, however large, so that the bound cannot block forever.
        let uncommitted_bytes = leading.leader.uncommitted_bytes;
        if uncommitted_bytes > 0 && uncommitted_bytes + command.len() > max_uncommitted_bytes {
            return Err(ProposeError::TooManyUncommitted { limit_bytes: max_uncommitted_bytes });
        }
        Ok(leading.append(Payload::Command(command)))
    }

    /// Appends an entry without a command to the leader's log, to record the current cluster time.
    pub fn propose_nothing(&mut self, now: Time) -> Result<EntryId, ProposeError> {
        self.take_proposal(now).map(|mut leading| leading.append(Payload::Empty))
    }

    /// The leader's view, if this server leads and is not transferring its leadership.
    fn take_proposal(&mut self, now: Time) -> Result<Leading<'_>, ProposeError> {
        self.observe(now);
        self.check_leadership();
        let leader_id = self.leader_id();
        let leading = self.leading().ok_or(ProposeError::NotLeader { leader_id })?;
        match &leading.leader.transfer {
            Some(transfer) => Err(ProposeError::TransferInProgress { target: transfer.target }),
            None => Ok(leading),
        }
    }

    /// Reports that the write `token` and all writes before it are durable, and their messages have
    /// been sent.
    pub fn on_persisted(&mut self, now: Time, token: WriteToken) {
        self.observe(now);
        let Some(durable_index) = self.outbox.on_persisted(token) else { return };
        self.log.persisted_index = self.log.persisted_index.max(durable_index);
        self.count_own_vote();
        self.outbox.send_what_waited(&self.log);
    }

    /// Reports that the entries up to `index` have been applied.
    pub fn on_applied(&mut self, now: Time, index: Index) {
        self.now = self.now.max(now);
        // Only further entries and a snapshot wait for this.
        self.has_input |= index < self.log.commit_index || self.incoming.is_some();
        self.log.applied(index);
        if self.log.recent_bytes() > self.options.spare_recent_bytes() {
            self.shrink_log();
        }
    }

    /// Pauses apply, for example because the caller's state is corrupt. The caller drops all
    /// entries that it has not applied. None are emitted until [`Node::resume_apply`], or until a
    /// snapshot is installed: meanwhile one is accepted even if the log has its entries (see
    /// [`Node::send_snapshot`]).
    pub fn pause_apply(&mut self, now: Time) {
        self.observe(now);
        (self.is_apply_paused, self.log.applying_index) = (true, self.log.last_applied);
    }

    /// Whether apply is [paused](Node::pause_apply).
    pub fn is_apply_paused(&self) -> bool {
        self.is_apply_paused
    }

    /// Resumes apply: unapplied entries are emitted again.
    pub fn resume_apply(&mut self, now: Time) {
        self.observe(now);
        self.is_apply_paused = false;
    }

    /// Drops applied entries from memory, unless a follower is known to lack them. That saves a
    /// busy member 12 MiB.
    fn shrink_log(&mut self) {
        let lacked_after = match &self.role {
            Role::Leader(leader) => {
                leader.progress.values().map(|follower| follower.match_index).min()
            }
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => None,
        };
        let applied = self.log.last_applied;
        self.log.shrink(lacked_after.unwrap_or(applied), self.options.spare_recent_bytes());
        self.log.shrink(applied, self.options.max_recent_bytes);
    }

    /// Reports that the connection to `peer` broke. This is a hint, which may be wrong or late.
    pub fn on_unreachable(&mut self, now: Time, peer: NodeId) {
        self.observe(now);
        match &self.role {
            Role::Follower(follower) if follower.leader_id == Some(peer) => {
                self.on_leader_unreachable()
            }
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => {}
            Role::Leader(_) => {
                if let Some(mut replication) = self.replication_to(peer) {
                    replication.on_unreachable();
                }
            }
        }
    }

    /// Reports that a message was not sent, because the caller's queue to its receiver is full. Its
    /// content is sent again once the receiver has replied to any message.
    pub fn on_not_sent(&mut self, now: Time, envelope: &Envelope) {
        self.observe(now);
        if envelope.term == self.current_term()
            && let Some(mut replication) = self.replication_to(envelope.to)
        {
            replication.on_not_sent(&envelope.message);
        }
    }

    /// Supplies the entries that [`Effect::LoadEntries`] requested; empty if they no longer exist.
    pub fn on_entries_loaded(&mut self, now: Time, to: NodeId, entries: Vec<Entry>) {
        self.observe(now);
        if let Some(mut replication) = self.replication_to(to) {
            replication.on_entries_loaded(entries);
        }
    }

    // ---- Outputs --------------------------------------------------------------------------------

    /// The next effect. Call this until it returns none, after one or more inputs.
    #[must_use]
    #[inline]
    pub fn poll_effect(&mut self) -> Option<Effect> {
        if self.outbox.is_empty() && self.has_input {
            self.has_input = false;
            self.gather();
        }
        self.outbox.pop()
    }

    /// Whether the effects gathered last were all: without another input there is nothing more to
    /// do.
    pub(crate) fn is_drained(&self) -> bool {
        let mut node = self.clone();
        node.gather();
        node.outbox.is_empty()
    }

    /// The latest time for the next call of [`Node::on_time`].
    #[must_use]
    pub fn next_deadline(&self) -> Time {
        match &self.role {
            Role::Leader(leader) => self.leader_deadline(leader),
            _ if !self.may_campaign() && !self.is_switch_held() => Time::NEVER,
            Role::Follower(follower) => follower.election_deadline,
            Role::PreCandidate(campaign) | Role::Candidate(campaign) => campaign.deadline,
        }
    }

    // ---- Internal -------------------------------------------------------------------------------

    pub(crate) fn observe(&mut self, now: Time) {
        self.has_input = true;
        self.now = self.now.max(now);
    }

    pub(crate) fn send(&mut self, to: NodeId, message: Message) {
        self.outbox.send(&self.log, to, message);
    }

    pub(crate) fn event(&mut self, event: Event) {
        self.outbox.event(event);
    }

    /// The leader's view, if this server leads.
    pub(crate) fn leading(&mut self) -> Option<Leading<'_>> {
        let time = self.cluster_time();
        let Role::Leader(leader) = &mut self.role else { return None };
        let id = self.id;
        let now = self.now;
        let options = &self.options;
        Some(Leading {
            id,
            now,
            time,
            options,
            log: &mut self.log,
            outbox: &mut self.outbox,
            leader,
        })
    }

    /// The replication to a server, if this one leads and `id` is a follower.
    pub(crate) fn replication_to(&mut self, id: NodeId) -> Option<Replication<'_>> {
        self.leading()?.follower(id)
    }

    /// A message from the leader of our term makes this server its follower. None if the sender
    /// cannot be that leader.
    fn follow(&mut self, leader_id: NodeId) -> Option<Following<'_>> {
        match &mut self.role {
            Role::Follower(Follower { leader_id: Some(known), heard_at, .. })
                if *known == leader_id =>
            {
                *heard_at = Some(self.now);
                self.reset_election_deadline();
            }
            // At most one leader per term (paper §5.2): a second one means that the cluster is
            // broken.
            Role::Leader(_) | Role::Follower(Follower { leader_id: Some(_), .. }) => return None,
            Role::Follower(Follower { leader_id: None, .. })
            | Role::PreCandidate(_)
            | Role::Candidate(_) => {
                self.become_follower(self.current_term(), Some(leader_id));
            }
        }
        self.leader_seen_at = self.now;
        let is_installing = self.is_installing();
        let Role::Follower(follower) = &mut self.role else { return None };
        let options = &self.options;
        let clock = &mut self.clock;
        let log = &mut self.log;
        let outbox = &mut self.outbox;
        Some(Following { leader_id, options, clock, log, outbox, follower, is_installing })
    }

    /// Handles a message of our term. Returns none if it is not meant for this role, and has no
    /// effect.
    fn handle(&mut self, envelope: Envelope) -> Option<()> {
        let Envelope { from, message, .. } = envelope;
        match message {
            Message::PreVote { proposed_term, last } => self.on_pre_vote(from, proposed_term, last),
            Message::PreVoteReply { proposed_term, granted } => {
                self.on_pre_vote_reply(from, proposed_term, granted);
            }
            Message::RequestVote { last, .. } => self.on_request_vote(from, last),
            Message::RequestVoteReply { granted } => self.on_request_vote_reply(from, granted),
            Message::AppendEntries { slice, leader_commit } => {
                self.follow(from)?.on_append_entries(slice, leader_commit);
            }
            Message::AppendEntriesReply(reply) => self.replication_to(from)?.on_append_reply(reply),
            Message::Heartbeat { commit_index, round, time } => {
                self.follow(from)?.on_heartbeat(commit_index, round, time);
            }
            Message::HeartbeatReply { round } => self.leading()?.on_heartbeat_reply(from, round),
            Message::CommitNotice { commit_index } => {
                self.follow(from)?.on_commit_notice(commit_index)
            }
            Message::InstallSnapshot { snapshot, chunk } => {
                self.follow(from)?;
                self.on_install_snapshot(from, *snapshot, chunk);
            }
            Message::InstallSnapshotReply { last_included, reply } => {
                self.replication_to(from)?.on_snapshot_reply(last_included, reply);
            }
            Message::NewerTerm => {}
            Message::TimeoutNow => {
                self.follow(from)?;
                self.on_timeout_now();
            }
            Message::ReadIndex { read } => self.on_remote_read(from, read),
            Message::ReadIndexReply { read, index } => self.on_read_index_reply(read, index),
        }
        Some(())
    }

    /// A message of an old term has no effect; the reply tells its sender our term (paper §5.1).
    ///
    /// The sender may lead our term by now, and then takes the reply for a current one. So nothing
    /// in it may count.
    fn reply_to_stale(&mut self, envelope: &Envelope) {
        let reply = match &envelope.message {
            Message::PreVote { proposed_term, .. } => {
                Message::PreVoteReply { proposed_term: *proposed_term, granted: false }
            }
            Message::RequestVote { .. }
            | Message::AppendEntries { .. }
            | Message::Heartbeat { .. }
            | Message::InstallSnapshot { .. } => Message::NewerTerm,
            Message::ReadIndex { read } => Message::ReadIndexReply { read: *read, index: None },
            Message::TimeoutNow
            | Message::NewerTerm
            | Message::PreVoteReply { .. }
            | Message::RequestVoteReply { .. }
            | Message::AppendEntriesReply(_)
            | Message::HeartbeatReply { .. }
            | Message::CommitNotice { .. }
            | Message::InstallSnapshotReply { .. }
            | Message::ReadIndexReply { .. } => return,
        };
        self.send(envelope.from, reply);
    }

    /// Creates the effects that follow from the inputs since the last drain.
    fn gather(&mut self) {
        if let Some(mut leading) = self.leading() {
            leading.advance_commit_index();
            // With the next configuration, more may be committed at once.
            while leading.advance_change() {
                leading.advance_commit_index();
            }
            leading.confirm_reads();
            leading.advance_transfer();
            leading.replicate();
            if leading.finish_change() {
                self.step_down(StepDownReason::Removed);
            }
        }
        self.outbox.persist(self.now, &mut self.log);
        self.begin_installing();
        if !self.is_apply_paused {
            self.apply();
        }
    }

    /// One batch at a time: the next is returned when this one is applied.
    fn apply(&mut self) {
        let RaftLog { last_applied, applying_index, commit_index, .. } = self.log;
        if applying_index > last_applied || applying_index == commit_index || self.is_installing() {
            return;
        }
        let entries = self.log.take_unapplied(self.options.max_apply_bytes);
        if !entries.is_empty() {
            self.outbox.push(Effect::Apply(entries));
        }
    }
}
