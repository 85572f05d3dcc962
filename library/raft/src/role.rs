//! The four roles and the state that is specific to each (paper figure 4, with the pre-candidate of
//! thesis §9.6).

use std::collections::{BTreeMap, BTreeSet};

use crate::quorum::quorum_value;
use crate::read::leader_reads::LeaderReads;
use crate::replication::out_of_order::OutOfOrderAppends;
use crate::replication::progress::{Progress, ProgressState};
use crate::{Configuration, Index, NodeId, Options, Quorum, ReadId, Time};

/// The current role of a server, with the state of that role.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Role {
    Follower(Follower),
    PreCandidate(Campaign),
    Candidate(Campaign),
    Leader(Leader),
}

/// The role of a server, without the role's state.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum RoleKind {
    /// The server accepts entries from a leader, or waits for one to be elected.
    Follower,
    /// The server is requesting pre-votes, and has not raised its term yet.
    PreCandidate,
    /// The server is requesting votes for its current term.
    Candidate,
    /// The server has won the election for its current term.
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

/// The state that only a follower has.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Follower {
    /// The leader of this term, once a message from it has arrived.
    pub(crate) leader_id: Option<NodeId>,
    /// The arrival time of the last message from the leader. `None` if no leader is known, or the
    /// connection to it has broken since.
    pub(crate) heard_at: Option<Time>,
    pub(crate) election_deadline: Time,
    /// The highest commit index in any append from the leader of this term. It is remembered
    /// because an append may arrive out of order, before the entries that its commit index covers.
    pub(crate) leader_commit: Index,
    /// Buffered appends that arrived before the entries that precede them.
    pub(crate) out_of_order: OutOfOrderAppends,
    /// Reads for which a read index has been requested from the leader.
    pub(crate) reads: BTreeSet<ReadId>,
    pub(crate) early_commit: EarlyCommit,
}

impl Follower {
    /// Creates the state of a follower that knows no leader, or has just received a message from
    /// `leader_id`. The caller must then set the election deadline.
    pub(crate) fn new(now: Time, leader_id: Option<NodeId>) -> Follower {
        Follower {
            leader_id,
            heard_at: leader_id.map(|_| now),
            election_deadline: now,
            leader_commit: Index(0),
            out_of_order: OutOfOrderAppends::default(),
            reads: BTreeSet::new(),
            early_commit: EarlyCommit::default(),
        }
    }
}

/// A follower's state for [early commit](crate::early_commit). It is valid for one term.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) struct EarlyCommit {
    /// The time from which early commit counts as disabled, unless the leader sends another notice.
    pub(crate) enabled_until: Time,
    /// The highest index in a `DurableNotice` from the leader, and from each other voter.
    pub(crate) durable: BTreeMap<NodeId, Index>,
    /// The index in this follower's own last `DurableNotice`.
    pub(crate) notified_index: Index,
    pub(crate) reads: BTreeMap<ReadId, EarlyRead>,
}

/// The responses for a read whose quorum a follower counts itself.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) struct EarlyRead {
    /// The leader's provisional read index, once it has arrived.
    pub(crate) index: Option<Index>,
    /// The voters that have sent a `TermCheckReply`.
    pub(crate) confirmed_by: BTreeSet<NodeId>,
}

/// The state of a candidate's election or a pre-candidate's pre-vote.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Campaign {
    /// The responses so far: for each server, whether it granted its vote.
    pub(crate) votes: BTreeMap<NodeId, bool>,
    /// The votes for the current term, in the pre-vote after a candidacy that has timed out.
    pub(crate) late_votes: BTreeMap<NodeId, bool>,
    pub(crate) began: Time,
    pub(crate) own_vote: OwnVote,
    /// The time to wait for the responses, in microseconds.
    pub(crate) timeout_us: u64,
    pub(crate) deadline: Time,
    /// The number of consecutive failed candidacies, for the backoff.
    pub(crate) failed: u32,
}

/// The write of a server's vote for itself in its latest candidacy.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) struct OwnVote {
    /// The duration of the write, in microseconds.
    pub(crate) write_us: u64,
    /// The time at which the write completed, and the vote requests were sent.
    pub(crate) durable_at: Time,
}

/// The state that only a leader has.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Leader {
    /// The replication state of every other member.
    pub(crate) progress: BTreeMap<NodeId, Progress>,
    pub(crate) heartbeat_deadline: Time,
    /// The time until which the leader can skip its CheckQuorum test, because a quorum has
    /// responded recently enough. A new configuration resets it to the current time.
    pub(crate) quorum_until: Time,
    /// The time before which the leader expects no responses, because the votes took that long.
    pub(crate) first_responses_at: Time,
    /// The index of the no-op entry that began the term: reads wait until it is committed.
    pub(crate) first_index_of_term: Index,
    /// The highest index that followers have been allowed to [commit early](crate::early_commit).
    pub(crate) announced_index: Index,
    /// The index of the last committed configuration entry for which this leader has finished the
    /// membership change (in `finish_change`), so that each change is finished only once.
    pub(crate) finished_change: Option<Index>,
    pub(crate) uncommitted_bytes: usize,
    pub(crate) reads: LeaderReads,
    pub(crate) transfer: Option<Transfer>,
    pub(crate) disk: LeaderDisk,
}

impl Leader {
    /// Returns the largest value, such as a log index, that a commit quorum of the voters has
    /// reached. `own` is the value of the leader `id`, and `of` returns the value of a follower.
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

    /// Returns the other voter that can take over leadership soonest, if there is one.
    ///
    /// It prefers voters that have responded within two heartbeat intervals, since a silent one may
    /// be dead. Next it prefers the `Replicate` state, which a broken connection ends, and then the
    /// highest match index.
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
    pub(crate) began: Time,
    pub(crate) deadline: Time,
    /// Whether TimeoutNow has been sent to the target.
    pub(crate) sent: bool,
}

/// A leader's measurements of its own disk.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct LeaderDisk {
    /// The duration of the latest completed write, in microseconds.
    pub(crate) write_us: u64,
    /// The time at which the oldest write in flight counts as stalled. It is `Time::NEVER` until a
    /// quorum without the leader has stored the entries of that write.
    pub(crate) write_deadline: Time,
    /// The time until which the caller has [postponed](crate::Node::tolerate_stalled_write) that
    /// deadline.
    pub(crate) tolerated_until: Time,
}

impl LeaderDisk {
    pub(crate) fn new(write_us: u64) -> LeaderDisk {
        LeaderDisk { write_us, write_deadline: Time::NEVER, tolerated_until: Time(0) }
    }
}
