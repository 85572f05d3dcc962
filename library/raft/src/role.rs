//! The four roles, each with the data that only it has (paper figure 4, with the pre-candidate of
//! thesis §9.6).

use std::collections::{BTreeMap, BTreeSet};

use crate::quorum::quorum_value;
use crate::read::leader_reads::LeaderReads;
use crate::replication::out_of_order::OutOfOrderAppends;
use crate::replication::progress::{Progress, ProgressState};
use crate::{Configuration, Index, NodeId, Options, Quorum, ReadId, Time};

/// The current role of a server.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Role {
    Follower(Follower),
    PreCandidate(Campaign),
    Candidate(Campaign),
    Leader(Leader),
}

/// The roles without their data, for display.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum RoleKind {
    /// Takes entries from a leader.
    Follower,
    /// Asks for pre-votes.
    PreCandidate,
    /// Asks for votes.
    Candidate,
    /// Won its term.
    Leader,
}

impl std::fmt::Display for RoleKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            RoleKind::Follower => "follower",
            RoleKind::PreCandidate => "pre-candidate",
            RoleKind::Candidate => "candidate",
            RoleKind::Leader => "leader",
        })
    }
}

/// A follower's data.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Follower {
    /// The leader of this term, once a message from it has arrived.
    pub(crate) leader_id: Option<NodeId>,
    /// When the last message from the leader arrived; none after the connection to it broke.
    pub(crate) heard_at: Option<Time>,
    pub(crate) election_deadline: Time,
    /// The highest commit index that the leader of this term has sent. It may come from an
    /// out-of-order append; it is also valid for the entries that fill the gap.
    pub(crate) leader_commit: Index,
    /// Appends that arrived before their predecessors.
    pub(crate) out_of_order: OutOfOrderAppends,
    /// Reads for which a read index has been requested from the leader.
    pub(crate) reads: BTreeSet<ReadId>,
}

impl Follower {
    /// A follower without a leader, or one that has just received from `leader_id`. Its election
    /// deadline is not set yet.
    pub(crate) fn new(now: Time, leader_id: Option<NodeId>) -> Follower {
        Follower {
            leader_id,
            heard_at: leader_id.map(|_| now),
            election_deadline: now,
            leader_commit: Index(0),
            out_of_order: OutOfOrderAppends::default(),
            reads: BTreeSet::new(),
        }
    }
}

/// A candidate's or pre-candidate's data.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Campaign {
    /// The replies so far, one for each server.
    pub(crate) votes: BTreeMap<NodeId, bool>,
    pub(crate) began: Time,
    /// How long to wait for the replies.
    pub(crate) timeout_us: u64,
    pub(crate) deadline: Time,
    /// How many candidacies in a row have failed.
    pub(crate) failed: u32,
}

/// A leader's data.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Leader {
    /// The state of every other member.
    pub(crate) progress: BTreeMap<NodeId, Progress>,
    pub(crate) heartbeat_deadline: Time,
    /// A quorum has responded recently enough to lead until then at least: every reply postpones
    /// the deadline. A change of the voters resets it.
    pub(crate) quorum_until: Time,
    /// The index of the no-op entry that began the term: reads wait until it is committed.
    pub(crate) first_index_of_term: Index,
    /// The configuration whose change this leader has finished, by the index of its entry.
    pub(crate) finished_change: Option<Index>,
    pub(crate) uncommitted_bytes: usize,
    pub(crate) reads: LeaderReads,
    pub(crate) transfer: Option<Transfer>,
}

impl Leader {
    /// The value that a commit quorum has reached: `own` is this server's, `of` returns that of a
    /// follower.
    pub(crate) fn reached_by_quorum<T: Ord + Copy + Default>(
        &self,
        configuration: &Configuration,
        id: NodeId,
        own: T,
        of: impl Fn(&Progress) -> T,
    ) -> T {
        quorum_value(configuration, Quorum::Commit, |voter| {
            if voter == id { own } else { self.progress.get(&voter).map_or_else(T::default, &of) }
        })
    }

    /// The voter that can take over soonest, if there is another one. A follower that has been
    /// silent for two heartbeats may be dead, and a broken connection turns a stream into a probe.
    /// Among the others, the one with the longest log is chosen.
    pub(crate) fn best_successor(
        &self,
        configuration: &Configuration,
        now: Time,
        options: &Options,
    ) -> Option<NodeId> {
        let recently = Time(now.0.saturating_sub(2 * options.heartbeat_interval_us));
        let voters = self.progress.iter().filter(|&(&id, _)| configuration.is_voter(id));
        let best = voters.max_by_key(|(_, progress)| {
            let is_streaming = matches!(progress.state, ProgressState::Replicate { .. });
            (progress.last_heard >= recently, is_streaming, progress.match_index)
        });
        best.map(|(&id, _)| id)
    }

    /// Whether a follower lacks at most the entries that were added during the last election
    /// timeout (thesis §4.2.1).
    pub(crate) fn is_caught_up(&self, id: NodeId, now: Time, options: &Options) -> bool {
        let limit_us = options.election_timeout_us;
        self.progress.get(&id).is_some_and(|progress| {
            progress.is_caught_up(now, limit_us) && progress.has_responded_within(now, limit_us)
        })
    }
}

/// A leadership transfer in progress.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Transfer {
    pub(crate) target: NodeId,
    pub(crate) deadline: Time,
    /// TimeoutNow has been sent.
    pub(crate) sent: bool,
}
