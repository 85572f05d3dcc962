//! Read-only accessors of a node.

use crate::replication::progress::{Progress, ProgressState};
use crate::role::{Leader, Role, RoleKind};
use crate::takeover::TERM_FENCE;
use crate::{
    ClusterTime, Configuration, EntryId, HardState, Index, Node, NodeId, RaftLog, Term, Time,
};

/// The most by which a message from a non-member may raise this server's term. Even at ten
/// elections per second, a real term would take more than a day to grow by this much.
const MAX_UNKNOWN_PEER_TERM_JUMP: u64 = 1 << 20;
/// The most by which a message from a member may raise this server's term. A message with a larger
/// jump is ignored, because elections cannot plausibly have produced its term.
const MAX_TERM_JUMP: u64 = 1 << 48;

/// The status of a server, for display.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    /// The id of this server.
    pub id: NodeId,
    /// The server's current role.
    pub role: RoleKind,
    /// The leader, as far as this server knows.
    pub leader_id: Option<NodeId>,
    /// The server's current term and vote.
    pub hard_state: HardState,
    /// The last entry of the server's log.
    pub last: EntryId,
    /// The highest log index that is durable on this server.
    pub persisted_index: Index,
    /// The highest log index that is known to be committed.
    pub commit_index: Index,
    /// The highest log index that the state machine has applied.
    pub last_applied: Index,
}

/// Accessors for all roles.
impl Node {
    /// The id of this server.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// This server's log.
    pub fn log(&self) -> &RaftLog {
        &self.log
    }

    /// This server's current term.
    pub fn current_term(&self) -> Term {
        self.outbox.current_term()
    }

    /// The candidate that this server has voted for in the current term.
    pub fn voted_for(&self) -> Option<NodeId> {
        self.outbox.hard_state().voted_for
    }

    /// This server's current role.
    pub fn role(&self) -> RoleKind {
        match &self.role {
            Role::Follower(_) => RoleKind::Follower,
            Role::PreCandidate(_) => RoleKind::PreCandidate,
            Role::Candidate(_) => RoleKind::Candidate,
            Role::Leader(_) => RoleKind::Leader,
        }
    }

    /// The cluster time as of the last input. The clock advances only on the leader; other servers
    /// return the latest value that they received from a leader.
    pub fn cluster_time(&self) -> ClusterTime {
        self.clock.at(self.now)
    }

    /// The [cluster time](Self::cluster_time) at the local time `now`, or at the time of the last
    /// input if that is later.
    pub fn cluster_time_at(&self, now: Time) -> ClusterTime {
        self.clock.at(self.now.max(now))
    }

    /// The leader, as far as this server knows.
    pub fn leader_id(&self) -> Option<NodeId> {
        match &self.role {
            Role::Leader(_) => Some(self.id),
            Role::Follower(follower) => follower.leader_id,
            Role::PreCandidate(_) | Role::Candidate(_) => None,
        }
    }

    /// The active configuration: the latest one in the log, committed or not.
    pub fn configuration(&self) -> &Configuration {
        self.log.configuration()
    }

    /// Whether `id` is this server's leader, or a member of the latest committed configuration or
    /// of a later one.
    pub fn knows(&self, id: NodeId) -> bool {
        self.leader_id() == Some(id)
            || self.log.configurations_since_commit().any(|known| known.is_member(id))
    }

    /// Returns the term that this server may adopt from a message that `from` sent in `term`, or
    /// `None` if the term is so implausible that the message must be ignored.
    ///
    /// Elections raise the term by one. A server that sends a term far beyond ours is malicious or
    /// broken, and adopting such terms a few times would exhaust the term space. A member may raise
    /// the term much more than a non-member: it may have been partitioned together with malicious
    /// servers, and must be able to rejoin. A non-member may be the leader of a configuration that
    /// this server has not received yet, so its term is approached in bounded steps.
    pub fn believed_term(&self, from: NodeId, term: Term) -> Option<Term> {
        let current = self.current_term();
        let jump = term.0.saturating_sub(current.0);
        if term > Term::LIMIT || jump > MAX_TERM_JUMP {
            return None;
        }
        // A server that joins must be able to reach the terms above the fence, and those after a
        // restore.
        let fence = if self.has_inherited_log { TERM_FENCE } else { Term(0) };
        let base = current.max(fence).max(self.options.min_term).max(self.options.plausible_term);
        let most = if self.knows(from) { term } else { Term(base.0 + MAX_UNKNOWN_PEER_TERM_JUMP) };
        Some(term.min(most))
    }

    /// The microseconds since this server last was the leader, received a message from a leader, or
    /// started. Zero on the leader.
    pub fn leaderless_us(&self, now: Time) -> u64 {
        if let Role::Leader(_) = self.role { 0 } else { now.since_us(self.leader_seen_at) }
    }

    /// Returns a summary of this server's state, for display.
    pub fn status(&self) -> Status {
        Status {
            id: self.id,
            role: self.role(),
            leader_id: self.leader_id(),
            hard_state: self.outbox.hard_state(),
            last: self.log.last(),
            persisted_index: self.log.persisted_index,
            commit_index: self.log.commit_index,
            last_applied: self.log.last_applied,
        }
    }
}

/// Accessors for a leader's replication progress.
impl Node {
    /// The lowest log index that a responsive follower still needs. The caller can use it to
    /// postpone compacting those entries for a while.
    ///
    /// A follower that is receiving a snapshot needs the first index after that snapshot. Returns
    /// `None` if this server is not the leader, or no follower has responded within three election
    /// timeouts. That is long enough for a paused follower to continue from the log.
    pub fn oldest_needed_index(&self) -> Option<Index> {
        self.oldest_index_needed_by(|_| true)
    }

    /// Like [`Node::oldest_needed_index`], for the followers that `filter` accepts.
    pub fn oldest_index_needed_by(&self, filter: impl Fn(NodeId) -> bool) -> Option<Index> {
        let needed = self.responsive_followers(3, filter).map(|progress| match &progress.state {
            ProgressState::Snapshot(stream) => stream.snapshot.last_included.index.next(),
            ProgressState::Probe { .. } | ProgressState::Replicate { .. } => {
                progress.match_index.next()
            }
        });
        needed.min()
    }

    /// The snapshots that are being sent to responsive followers, each identified by its last
    /// entry. Empty unless this server is the leader.
    ///
    /// The caller should keep each snapshot until the follower has installed it. Otherwise the
    /// transfer restarts with a newer snapshot.
    pub fn snapshots_sent(&self) -> impl Iterator<Item = EntryId> + '_ {
        self.snapshots_sent_to(|_| true)
    }

    /// Like [`Node::snapshots_sent`], for the followers that `filter` accepts.
    pub fn snapshots_sent_to(
        &self,
        filter: impl Fn(NodeId) -> bool,
    ) -> impl Iterator<Item = EntryId> {
        self.responsive_followers(1, filter).filter_map(|progress| match &progress.state {
            ProgressState::Snapshot(stream) => Some(stream.snapshot.last_included),
            ProgressState::Probe { .. } | ProgressState::Replicate { .. } => None,
        })
    }

    /// The progress of each accepted follower that has responded within the last election timeout.
    /// The followers that have responded within this many election timeouts.
    fn responsive_followers(
        &self,
        timeouts: u64,
        filter: impl Fn(NodeId) -> bool,
    ) -> impl Iterator<Item = &Progress> {
        let silence_us = self.options.election_timeout_us.saturating_mul(timeouts);
        let alive_since = Time(self.now.0.saturating_sub(silence_us));
        let followers =
            self.followers().filter(move |&(id, _)| filter(id)).map(|(_, progress)| progress);
        followers.filter(move |progress| progress.last_heard >= alive_since)
    }

    /// The highest index that this leader has allowed its followers to [commit
    /// early](Node::set_early_commit). A follower may have applied the entries up to it before the
    /// leader. Zero unless this server is the leader.
    pub fn announced_index(&self) -> Index {
        self.leader().map_or(Index(0), |leader| leader.announced_index)
    }

    /// The age of the oldest uncommitted entry of this leader's term, in microseconds. Zero if
    /// there is none, or this server is not the leader.
    pub fn commit_delay_us(&self, now: Time) -> u64 {
        let Some(leader) = self.leader() else { return 0 };
        let oldest = leader.first_index_of_term.max(self.log.commit_index.next());
        self.log
            .time_at(oldest)
            .map_or(0, |time| self.cluster_time_at(now).0.saturating_sub(time.0))
    }

    /// Whether the cluster time advances at this server: it leads, and none of its entries has been
    /// uncommitted for 20 minimum election timeouts.
    pub fn is_clock_running(&self) -> bool {
        self.clock.is_running()
    }

    /// The time for which the leadership transfer in progress has blocked proposals, in
    /// microseconds. Zero if there is none.
    pub fn transfer_duration_us(&self, now: Time) -> u64 {
        self.leader().and_then(|it| it.transfer.as_ref()).map_or(0, |it| now.since_us(it.began))
    }

    /// The match index of each follower. Empty unless this server is the leader.
    pub fn match_indexes(&self) -> impl Iterator<Item = (NodeId, Index)> + '_ {
        self.followers().map(|(id, progress)| (id, progress.match_index))
    }

    /// The index of the next entry to send to each follower, in the order of
    /// [`match_indexes`](Node::match_indexes). Empty unless this server is the leader.
    pub fn next_indexes(&self) -> impl Iterator<Item = (NodeId, Index)> + '_ {
        self.followers().map(|(id, progress)| (id, progress.next_index))
    }

    fn followers(&self) -> impl Iterator<Item = (NodeId, &Progress)> + '_ {
        self.leader()
            .into_iter()
            .flat_map(|leader| &leader.progress)
            .map(|(&id, progress)| (id, progress))
    }

    /// Whether follower `id` has caught up: it lacks at most the entries appended during the last
    /// election timeout (thesis §4.2.1). `false` unless this server is the leader.
    pub fn is_caught_up(&self, id: NodeId) -> bool {
        self.leader().is_some_and(|leader| leader.is_caught_up(id, self.now, &self.options))
    }

    /// The voter that can take over leadership soonest. `None` if there is no other voter, or this
    /// server is not the leader.
    pub fn best_successor(&self, now: Time) -> Option<NodeId> {
        self.leader()?.best_successor(self.configuration(), now, &self.options)
    }

    fn leader(&self) -> Option<&Leader> {
        match &self.role {
            Role::Leader(leader) => Some(leader),
            Role::Follower(_) | Role::PreCandidate(_) | Role::Candidate(_) => None,
        }
    }
}
