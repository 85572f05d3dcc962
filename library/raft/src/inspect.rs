//! What a caller can learn of a node without changing it.

use crate::replication::progress::{Progress, ProgressState};
use crate::role::{Leader, Role, RoleKind};
use crate::{
    ClusterTime, Configuration, EntryId, HardState, Index, Node, NodeId, RaftLog, Term, Time,
};

/// How much a message from a non-member may raise the term: more than ten elections a second for a
/// day.
const MAX_UNKNOWN_PEER_TERM_JUMP: u64 = 1 << 20;
/// How much a message from a member may raise the term: more than that member can have accepted
/// from non-members.
const MAX_TERM_JUMP: u64 = 1 << 48;

/// The status of a server, for display.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    /// The id of this server.
    pub id: NodeId,
    /// Its role.
    pub role: RoleKind,
    /// The leader, as far as this server knows.
    pub leader_id: Option<NodeId>,
    /// Its term and vote.
    pub hard_state: HardState,
    /// The last entry.
    pub last: EntryId,
    /// The last index that is durable.
    pub persisted_index: Index,
    /// The last index that is known to be committed.
    pub commit_index: Index,
    /// The last index that is applied.
    pub last_applied: Index,
}

/// Accessors for all roles.
impl Node {
    /// The id of this server.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Its log.
    pub fn log(&self) -> &RaftLog {
        &self.log
    }

    /// Its term.
    pub fn current_term(&self) -> Term {
        self.outbox.current_term()
    }

    /// The candidate that this server has voted for in the current term.
    pub fn voted_for(&self) -> Option<NodeId> {
        self.outbox.hard_state().voted_for
    }

    /// Its role.
    pub fn role(&self) -> RoleKind {
        match &self.role {
            Role::Follower(_) => RoleKind::Follower,
            Role::PreCandidate(_) => RoleKind::PreCandidate,
            Role::Candidate(_) => RoleKind::Candidate,
            Role::Leader(_) => RoleKind::Leader,
        }
    }

    /// The cluster's clock as this server knows it: it advances on the leader; on other servers it
    /// is the largest value received.
    pub fn cluster_time(&self) -> ClusterTime {
        self.clock.at(self.now)
    }

    /// The [cluster time](Self::cluster_time) at `now`, which must not be before the time of any
    /// earlier input.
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

    /// The active configuration.
    pub fn configuration(&self) -> &Configuration {
        self.log.configuration()
    }

    /// Whether `id` is a member in the newest configuration that is known to be committed or in one
    /// after it, or the leader that this server follows.
    pub fn knows(&self, id: NodeId) -> bool {
        self.leader_id() == Some(id)
            || self.log.uncommitted_configurations().any(|known| known.is_member(id))
    }

    /// The term to adopt from a message of `from` with `term`; none if the message is to be
    /// ignored.
    ///
    /// Elections raise the term one by one. A server that sends a term far beyond ours is malicious
    /// or broken, and following it a few times would use up all terms. A member may raise the term
    /// much more than a non-member: it may have been partitioned together with malicious servers,
    /// and must be able to rejoin. A non-member may be the leader of members that we do not know
    /// yet, so its term is followed in steps.
    pub fn believed_term(&self, from: NodeId, term: Term) -> Option<Term> {
        let current = self.current_term();
        let jump = term.0.saturating_sub(current.0);
        if term > Term::LIMIT || jump > MAX_TERM_JUMP {
            return None;
        }
        // A server that joins must be able to reach the terms above the fence, and those after a
        // restore.
        let fence = if self.options.inherits_log { Term::FENCE } else { Term(0) };
        let base = current.max(fence).max(self.options.min_term).max(self.options.plausible_term);
        let most = if self.knows(from) { term } else { Term(base.0 + MAX_UNKNOWN_PEER_TERM_JUMP) };
        Some(term.min(most))
    }

    /// For how long this server has neither been the leader nor heard from one.
    pub fn leaderless_us(&self, now: Time) -> u64 {
        if let Role::Leader(_) = self.role { 0 } else { now.since_us(self.leader_seen_at) }
    }

    /// The current status.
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
    /// The lowest index that any follower which still responds needs, so that the caller can keep
    /// the log that far back for a while. A follower that receives a snapshot needs the first index
    /// after it. None if this server does not lead, or no follower responds.
    pub fn oldest_needed_index(&self) -> Option<Index> {
        let needed = self.responsive_followers().map(|progress| match &progress.state {
            ProgressState::Snapshot(stream) => stream.snapshot.last_included.index.next(),
            ProgressState::Probe { .. } | ProgressState::Replicate { .. } => {
                progress.match_index.next()
            }
        });
        needed.min()
    }

    /// The snapshots that are being sent to followers which still respond. The caller should keep
    /// each until it is installed there: otherwise the transfer starts again, with a newer one.
    /// Empty on other servers.
    pub fn snapshots_sent(&self) -> impl Iterator<Item = EntryId> + '_ {
        self.responsive_followers().filter_map(|progress| match &progress.state {
            ProgressState::Snapshot(stream) => Some(stream.snapshot.last_included),
            ProgressState::Probe { .. } | ProgressState::Replicate { .. } => None,
        })
    }

    fn responsive_followers(&self) -> impl Iterator<Item = &Progress> + '_ {
        let alive_since = Time(self.now.0.saturating_sub(self.options.election_timeout_us));
        let followers = self.followers().map(|(_, progress)| progress);
        followers.filter(move |progress| progress.last_heard >= alive_since)
    }

    /// The match index of each follower of this leader. Empty on other servers.
    pub fn match_indexes(&self) -> impl Iterator<Item = (NodeId, Index)> + '_ {
        self.followers().map(|(id, progress)| (id, progress.match_index))
    }

    fn followers(&self) -> impl Iterator<Item = (NodeId, &Progress)> + '_ {
        self.leader()
            .into_iter()
            .flat_map(|leader| &leader.progress)
            .map(|(&id, progress)| (id, progress))
    }

    /// Whether a follower of this leader lacks at most the entries that were added during the last
    /// election timeout (thesis §4.2.1). False on other servers.
    pub fn is_caught_up(&self, id: NodeId) -> bool {
        self.leader().is_some_and(|leader| leader.is_caught_up(id, self.now, &self.options))
    }

    /// The voter that can take over leadership soonest. None if there is no other voter, or this
    /// server does not lead.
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
