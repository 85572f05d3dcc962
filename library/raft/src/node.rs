//! One server of a Raft cluster: its state, its inputs, and the generation of its effects.
//!
//! Inputs change the state and put messages into the outbox. The caller then *drains* the node:
//! [`Node::poll_effect`] returns the messages to send and the entries to write and to apply. Each
//! drain is one batch, so entries that are proposed together share one write, and one append per
//! follower, without a timer.
//!
//! Each part of the protocol has its own module. Most modules borrow only a view of the node:
//! [`Leading`], [`Following`], or the replication to one follower. Only elections change the role,
//! so [`election`](crate::election) works on the whole node.

use bytes::Bytes;
use tenure_random::Random;

use crate::cluster_clock::ClusterClock;
use crate::persistence::outbox::Outbox;
use crate::replication::append::Replication;
use crate::replication::following::Following;
use crate::replication::leading::Leading;
use crate::role::{Follower, Role};
use crate::snapshot::incoming::IncomingSnapshot;
use crate::{
    Effect, Entry, EntryId, Envelope, Event, Index, Message, NodeId, Options, Payload, RaftLog,
    Restored, StepDownReason, Time, WriteToken,
};

/// The reason why a proposal was rejected. The command is in no log, so it will never be executed
/// and is safe to retry.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ProposeError {
    /// This server is not the leader.
    #[error("not the leader")]
    NotLeader {
        /// The current leader, if known.
        leader_id: Option<NodeId>,
    },
    /// A leadership transfer is in progress.
    #[error("leadership is being transferred to {target}")]
    TransferInProgress {
        /// The server that is to become leader.
        target: NodeId,
    },
    /// The size of the uncommitted entries exceeds the limit.
    #[error("more than {limit_bytes} bytes wait to be committed")]
    TooManyUncommitted {
        /// The limit, [`Options::max_uncommitted_bytes`].
        limit_bytes: usize,
    },
    /// The command exceeds the maximum command size.
    #[error("the command is larger than {limit_bytes} bytes")]
    TooLarge {
        /// The limit, [`Options::max_command_bytes`].
        limit_bytes: usize,
    },
}

/// The Raft state of one server, without any I/O. See the [crate documentation](crate) for how to
/// drive it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings of the caller")]
pub struct Node {
    pub(crate) id: NodeId,
    pub(crate) options: Options,
    pub(crate) random: Random,
    /// The latest local time that the caller has passed with an input.
    pub(crate) now: Time,
    /// Whether the node has received an input whose effects `poll_effect` has not computed yet.
    has_input: bool,
    /// The cluster clock, which provides the timestamps of new entries.
    pub(crate) clock: ClusterClock,
    pub(crate) log: RaftLog,
    /// The term and the vote, and all outgoing messages and effects.
    pub(crate) outbox: Outbox,
    pub(crate) role: Role,
    pub(crate) incoming: Option<IncomingSnapshot>,
    /// The number of chunks of an abandoned snapshot transfer that the caller is still storing. No
    /// other chunk is accepted until the caller has reported them.
    pub(crate) abandoned_chunks: usize,
    /// Whether applying entries is paused. See [`Node::pause_apply`].
    pub(crate) is_apply_paused: bool,
    /// Whether this server accepts only full snapshots. See [`Node::require_whole_snapshots`].
    pub(crate) requires_whole_snapshots: bool,
    /// Whether this server allows early commits while it leads. See [`Node::set_early_commit`].
    pub(crate) has_early_commit: bool,
    /// Whether another Raft implementation created the cluster. See
    /// [`inherit_log`](crate::takeover::inherit_log).
    pub(crate) has_inherited_log: bool,
    /// Whether this server may take part in taking over leadership from the other Raft
    /// implementation that created the cluster. See
    /// [`allow_switch`](crate::takeover::allow_switch).
    pub(crate) is_switch_allowed: bool,
    /// The last time at which this server received a message from a leader or was the leader.
    /// Initially its start time.
    pub(crate) leader_seen_at: Time,
    /// The time before which no timeout starts a campaign. See [`Node::step_down_for`].
    pub(crate) campaign_not_before: Time,
    pub(crate) next_read: u64,
}

impl Node {
    /// Creates a node, for a first start or a restart. It begins as a follower (paper §5.2).
    ///
    /// `seed` must differ between servers and between starts of the same server, because election
    /// timeouts and read ids are derived from it.
    ///
    /// # Panics
    /// If `options` do not pass [`Options::check`], or `restored` is inconsistent.
    pub fn new(id: NodeId, options: Options, seed: u64, restored: Restored, now: Time) -> Node {
        options.check().expect("the options were checked");
        let Restored { hard_state, snapshot, log_start, unread, entries, commit_index } = restored;
        let mut log = RaftLog::restore(snapshot, log_start, &unread, entries);
        log.commit_to(commit_index.max(log.commit_index));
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
            abandoned_chunks: 0,
            is_apply_paused: false,
            requires_whole_snapshots: false,
            has_early_commit: false,
            has_inherited_log: false,
            is_switch_allowed: false,
            leader_seen_at: now,
            campaign_not_before: Time(0),
            next_read,
        };
        node.set_first_election_deadline();
        node
    }

    /// Restarts the election timer as if the server had started at `now`. Call it when input
    /// begins, if that is some time after [`Node::new`]. It does nothing once the server knows a
    /// leader or campaigns.
    pub fn restart_election_timer(&mut self, now: Time) {
        self.observe(now);
        if matches!(self.role, Role::Follower(_)) && self.leader_id().is_none() {
            self.role = Role::Follower(Follower::new(self.now, None));
            self.leader_seen_at = self.now;
            self.set_first_election_deadline();
        }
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
                self.compare_disks();
                self.regulate_clock();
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
        // A leader transfers leadership only to a member that has its whole log, so a legitimate
        // sender of TimeoutNow is always known here.
        if envelope.message == Message::TimeoutNow && !self.knows(envelope.from) {
            return;
        }
        // A leader whose process was paused must notice that it has lost its quorum before it acts
        // on a message. Followers' responses are exempt: they count towards the quorum even if they
        // are read late.
        if !envelope.message.is_response_to_leader() {
            self.check_leadership();
        }
        if envelope.term < self.current_term() {
            self.reply_to_stale(&envelope);
            return;
        }
        // The exception to the rule below: while a leader is alive, a vote request is refused and
        // does not raise our term (thesis §4.2.3).
        if self.leader_is_alive() && self.refuse_disruptive_vote(&envelope) {
            return;
        }
        if envelope.term > self.current_term() {
            self.become_follower(believed_term, None);
        }
        if envelope.term == self.current_term() {
            let _ = self.handle(envelope);
        }
    }

    /// Appends a command to the leader's log, and returns the id of its entry. The entry may still
    /// be lost if this server loses its leadership. Use [`Pending`](crate::Pending) to track the
    /// outcome.
    ///
    /// # Errors
    /// If this server is not the leader or is transferring its leadership, or the command exceeds a
    /// size limit.
    pub fn propose(&mut self, now: Time, command: Bytes) -> Result<EntryId, ProposeError> {
        let mut leading = self.take_proposal(now)?;
        let Options { max_command_bytes, max_uncommitted_bytes, .. } = *leading.options;
        if command.len() > max_command_bytes {
            return Err(ProposeError::TooLarge { limit_bytes: max_command_bytes });
        }
        // The command's own size does not count. Otherwise a stream of small commands could keep
        // the free space below the size of a large one forever.
        if leading.leader.uncommitted_bytes > max_uncommitted_bytes {
            return Err(ProposeError::TooManyUncommitted { limit_bytes: max_uncommitted_bytes });
        }
        Ok(leading.append(Payload::Command(command)))
    }

    /// Appends an entry without a command to the leader's log, to record the current cluster time.
    ///
    /// # Errors
    /// If this server is not the leader, or is transferring its leadership.
    pub fn propose_nothing(&mut self, now: Time) -> Result<EntryId, ProposeError> {
        self.take_proposal(now).map(|mut leading| leading.append(Payload::Empty))
    }

    /// Checks that this server can accept a proposal: it is the leader, and is not transferring its
    /// leadership. Returns the borrowed leader state with which to append the entry.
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
        let since = self.outbox.oldest_write().map_or(self.now, |write| write.since);
        let Some(durable_index) = self.outbox.on_persisted(token) else { return };
        if let Role::Leader(leader) = &mut self.role {
            leader.disk.write_us = self.now.since_us(since);
            leader.disk.write_deadline = Time::NEVER;
        }
        self.log.persisted_index = self.log.persisted_index.max(durable_index);
        self.count_own_vote();
        self.outbox.send_held_messages(&self.log);
    }

    /// Reports that the entries up to `index` have been applied.
    pub fn on_applied(&mut self, now: Time, index: Index) {
        self.now = self.now.max(now);
        // Skip the next gathering of effects unless more entries or a snapshot are waiting for this
        // batch.
        self.has_input |= index < self.log.commit_index || self.incoming.is_some();
        self.log.applied(index);
        if self.log.recent_bytes() > self.options.spare_recent_bytes() {
            self.shrink_log();
        }
    }

    /// Pauses the application of entries, for example because the caller's state is corrupt.
    ///
    /// The caller must drop all entries that it has received but not applied. The node emits no
    /// more entries until [`Node::resume_apply`] is called or a snapshot is installed. While
    /// paused, it accepts a snapshot even if its log already has the entries that the snapshot
    /// covers (see [`Node::send_snapshot`]).
    pub fn pause_apply(&mut self, now: Time) {
        self.observe(now);
        self.is_apply_paused = true;
        self.log.applying_index = self.log.last_applied;
    }

    /// Whether the application of entries is [paused](Node::pause_apply).
    pub fn is_apply_paused(&self) -> bool {
        self.is_apply_paused
    }

    /// Resumes the application of entries after a pause. The node emits the unapplied entries
    /// again.
    pub fn resume_apply(&mut self, now: Time) {
        self.observe(now);
        self.is_apply_paused = false;
    }

    /// Evicts applied entries from memory. Entries that a follower is known to lack are kept up to
    /// `max_recent_bytes`, others only up to the much smaller `spare_recent_bytes`. Compared with
    /// using the larger limit for all entries, this saves a busy server 12 MiB.
    fn shrink_log(&mut self) {
        let lacked_after = match &self.role {
            Role::Leader(leader) => {
                // A read replica may stay down for long, and no commit waits for its return.
                let waiting = leader.progress.iter().filter(|&(&id, follower)| {
                    follower.has_responded_within(self.now, self.options.election_timeout_us)
                        || !self.configuration().is_read_replica(id)
                });
                waiting.map(|(_, follower)| follower.match_index).min()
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
                self.on_leader_unreachable();
            }
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => {}
            Role::Leader(_) => {
                if let Some(mut replication) = self.replication_to(peer) {
                    replication.on_unreachable();
                }
            }
        }
    }

    /// Reports that a message was dropped, because the caller's queue to its receiver is full. The
    /// entries or the snapshot chunk in it are sent again once the receiver has responded to
    /// another message.
    pub fn on_not_sent(&mut self, now: Time, envelope: &Envelope) {
        self.observe(now);
        if envelope.term == self.current_term()
            && let Some(mut replication) = self.replication_to(envelope.to)
        {
            replication.on_not_sent(&envelope.message);
        }
    }

    /// Supplies the entries that [`Effect::LoadEntries`] requested for follower `to`. Pass an empty
    /// list if they no longer exist.
    pub fn on_entries_loaded(&mut self, now: Time, to: NodeId, entries: Vec<Entry>) {
        self.observe(now);
        if let Some(mut replication) = self.replication_to(to) {
            replication.on_entries_loaded(entries);
        }
    }

    // ---- Outputs --------------------------------------------------------------------------------

    /// Returns the next effect. After one or more inputs, call this until it returns `None`.
    #[must_use]
    #[inline]
    pub fn poll_effect(&mut self) -> Option<Effect> {
        if self.outbox.is_empty() && self.has_input {
            self.has_input = false;
            self.gather();
        }
        self.outbox.pop()
    }

    /// Whether the node would produce no more effects without a new input. Clones the node to find
    /// out.
    pub(crate) fn is_drained(&self) -> bool {
        let mut node = self.clone();
        node.gather();
        node.outbox.is_empty()
    }

    /// The time by which [`Node::on_time`] must be called next. Any input can change it.
    #[must_use]
    pub fn next_deadline(&self) -> Time {
        match &self.role {
            Role::Leader(leader) => self.leader_deadline(leader),
            _ if self.leader_id().is_none() && !self.may_campaign() && !self.is_switch_held() => {
                Time::NEVER
            }
            Role::Follower(follower) => follower.election_deadline,
            Role::PreCandidate(campaign) | Role::Candidate(campaign) => campaign.deadline,
        }
    }

    // ---- Internal -------------------------------------------------------------------------------

    /// Records that an input arrived at `now`. The node's time never goes back.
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

    /// Borrows the parts of the node that a leader works with. Returns `None` if this server is not
    /// the leader.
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
            has_early_commit: self.has_early_commit,
            log: &mut self.log,
            outbox: &mut self.outbox,
            leader,
        })
    }

    /// Borrows the state that is needed to replicate to follower `id`. Returns `None` if this
    /// server is not the leader or has no such follower.
    pub(crate) fn replication_to(&mut self, id: NodeId) -> Option<Replication<'_>> {
        self.leading()?.follower(id)
    }

    /// Accepts `leader_id` as the leader of the current term, resets the election timer, and
    /// borrows the state that is needed to handle the leader's message. Returns `None` if the term
    /// already has another leader.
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

    /// Dispatches a message of the current term. Returns `None` if the message was ignored because
    /// it does not apply to this server's role.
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
            Message::HeartbeatReply { round, durable_index } => {
                self.leading()?.on_heartbeat_reply(from, round, durable_index);
            }
            Message::CommitNotice { commit_index } => {
                self.follow(from)?.on_commit_notice(commit_index);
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
            Message::DurableNotice { index } => self.counting()?.on_durable_notice(from, index),
            Message::ProvisionalReadIndex { read, index } => {
                self.counting()?.on_provisional_read_index(from, read, index);
            }
            Message::TermCheck { read } => self.counting()?.on_term_check(from, read),
            Message::TermCheckReply { read } => self.counting()?.on_term_check_reply(from, read),
        }
        Some(())
    }

    /// Replies to a request from an older term, so that its sender learns the current term (paper
    /// §5.1). The request has no other effect.
    ///
    /// The sender may have reached the current term by now, and could mistake the reply for one to
    /// a current request. So the reply never grants or acknowledges anything.
    fn reply_to_stale(&mut self, envelope: &Envelope) {
        let reply = match &envelope.message {
            Message::PreVote { proposed_term, .. } => {
                Message::PreVoteReply { proposed_term: *proposed_term, granted: false }
            }
            Message::RequestVote { .. }
            | Message::AppendEntries { .. }
            | Message::Heartbeat { .. }
            | Message::InstallSnapshot { .. }
            | Message::TermCheck { .. } => Message::NewerTerm,
            Message::ReadIndex { read } => Message::ReadIndexReply { read: *read, index: None },
            Message::TimeoutNow
            | Message::NewerTerm
            | Message::PreVoteReply { .. }
            | Message::RequestVoteReply { .. }
            | Message::AppendEntriesReply(_)
            | Message::HeartbeatReply { .. }
            | Message::CommitNotice { .. }
            | Message::InstallSnapshotReply { .. }
            | Message::ReadIndexReply { .. }
            | Message::DurableNotice { .. }
            | Message::ProvisionalReadIndex { .. }
            | Message::TermCheckReply { .. } => return,
        };
        self.send(envelope.from, reply);
    }

    /// Computes the effects of all inputs since the last call: advances the commit index, and
    /// queues the messages to send, the entries to write and the entries to apply.
    fn gather(&mut self) {
        if let Some(mut leading) = self.leading() {
            leading.advance_commit_index();
            // The next configuration has different quorums, which may commit more entries
            // immediately.
            while leading.advance_change() {
                leading.advance_commit_index();
            }
            leading.confirm_reads();
            leading.advance_transfer();
            leading.replicate();
            leading.announce_durable();
            if leading.finish_change() {
                self.step_down(StepDownReason::Removed);
            }
        } else if let Some(mut counting) = self.counting() {
            counting.advance();
        }
        self.outbox.persist(self.now, &mut self.log);
        self.begin_installing();
        if !self.is_apply_paused {
            self.apply();
        }
    }

    /// Emits the next batch of committed entries to apply, unless the previous batch is still being
    /// applied or a snapshot is being installed.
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
