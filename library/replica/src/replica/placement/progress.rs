//! Judges a leader by what its followers receive while entries are pending (ADR 62).
//!
//! Heartbeats and probes are small, and pass where entries do not. Commits are no measure either,
//! because one large entry can take many seconds. So each follower reports for how long it has been
//! idle, with no bytes arriving and nothing to store or apply.

use tenure_raft::quorum::quorum_value;
use tenure_raft::{Index, Node, NodeId, Quorum, Time};

use super::Placement;
use crate::job::Job;
use crate::machine::StateMachine;
use crate::placement::types::{AutomaticTransfer, TransferReason};
use crate::replica::shared::Shared;

// The following durations are in minimum election timeouts, of 750 ms by default.

/// The time without progress after which a leader steps down. A relay is found sooner.
const STALL_TIMEOUTS: u64 = 4;
/// The same if every possible successor has recently failed too.
const REPEATED_STALL_TIMEOUTS: u64 = 20;
/// The time for which a leader that has stepped down leaves the election to the others.
const CANDIDACY_DELAY_TIMEOUTS: u64 = 4;
/// The time for which a leader must be congested before the transfer to it is undone.
const CONGESTION_TIMEOUTS: u64 = 3;
/// The time that a congested leader's queue gets to drain in a transfer.
const DRAIN_TIMEOUTS: u64 = 8;

/// A period in which a leader's entries mostly wait for its links.
#[derive(Clone, Copy, Debug)]
pub(super) struct Congestion {
    /// The leader's last index at the start. Only the waits of later entries count, so that one
    /// large entry or one burst moves no leadership.
    last_index: Index,
    /// The time in rounds with congestion, less that in rounds without, in microseconds.
    balance_us: u64,
    last_round: Time,
}

impl Placement {
    /// As the leader, gives way if replication is stalled or congested. Returns false if it has, or
    /// is about to: its latencies then show only its own queue.
    pub(super) fn check_progress<M: StateMachine>(&mut self, shared: &mut Shared<M>) -> bool {
        let timeout_us = shared.options.raft.election_timeout_us;
        let delay_us = shared.node.commit_delay_us(shared.now);
        if delay_us > timeout_us / 2 {
            self.monitor.speed_up(shared.now);
        }
        if let Some(successor) = self.successor_if_stalled(shared) {
            self.record_failure(shared, successor, TransferReason::Stalled);
            self.begin_transfer(shared);
            shared.node.step_down_for(shared.now, successor, CANDIDACY_DELAY_TIMEOUTS * timeout_us);
            return false;
        }
        let is_congested = delay_us > self.unqueued_latency_us + timeout_us / 2
            && self.waits_for_links(&shared.node, |_, _| true);
        let Some(congestion) = self.track_congestion(shared, is_congested) else { return true };
        let Some(target) = self.predecessor.filter(|&id| self.can_take_back(shared, id)) else {
            return true;
        };
        let drain_us = DRAIN_TIMEOUTS * timeout_us;
        if congestion.balance_us >= CONGESTION_TIMEOUTS * timeout_us
            && match_index(&shared.node, target) >= congestion.last_index
            && shared.node.transfer_leadership_within(shared.now, target, drain_us).is_ok()
        {
            self.transfer = Some((shared.node.current_term(), shared.now.after(drain_us)));
            self.record_failure(shared, target, TransferReason::Congested);
        }
        false
    }

    /// Whether the next commit needs a follower that lacks the entry although it is idle.
    /// `counts` is given such a follower and its idle time, and may disregard it.
    fn waits_for_links(&self, node: &Node, counts: impl Fn(NodeId, u64) -> bool) -> bool {
        let is_supplied = |id| {
            let Some(report) = self.monitor.report_of(id) else { return id == node.id() };
            match_index(node, id) > node.log().commit_index()
                || report.idle_us.is_none_or(|idle_us| !counts(id, idle_us))
        };
        !quorum_value(node.configuration(), Quorum::Commit, is_supplied)
    }

    /// Returns the member that should take over, if no quorum has received anything for too long.
    fn successor_if_stalled<M: StateMachine>(&self, shared: &Shared<M>) -> Option<NodeId> {
        let Shared { node, now, .. } = shared;
        let mut successors = shared.other_voters();
        // This leader will refuse its vote to all of them, because its log is longer.
        successors.retain(|&id| self.reaches_quorum(node, id, Some(node.id())));
        let is_untried = |id| !self.policy.has_failed(*now, id);
        let has_untried = successors.iter().copied().any(is_untried);
        let timeouts = if has_untried { STALL_TIMEOUTS } else { REPEATED_STALL_TIMEOUTS };
        let limit_us = timeouts * shared.options.raft.election_timeout_us;
        // An older report may be from before the entry could have arrived.
        let is_recent =
            |id| self.monitor.probed_at(id).is_some_and(|at| now.since_us(at) < limit_us / 2);
        let is_stalled = node.commit_delay_us(*now) >= limit_us
            && self.waits_for_links(node, |id, idle_us| idle_us >= limit_us && is_recent(id));
        let best = successors.into_iter().max_by_key(|&id| (match_index(node, id), is_untried(id)));
        best.filter(|_| is_stalled)
    }

    /// Whether `member` reaches enough voters other than `excluded` to be elected and to commit.
    fn reaches_quorum(&self, node: &Node, member: NodeId, excluded: Option<NodeId>) -> bool {
        let Some(report) = self.monitor.report_of(member) else { return false };
        let is_reached =
            |id| id == member || Some(id) != excluded && report.round_trip_us(id).is_some();
        [Quorum::Election, Quorum::Commit]
            .into_iter()
            .all(|quorum| quorum_value(node.configuration(), quorum, is_reached))
    }

    fn can_take_back<M: StateMachine>(&self, shared: &Shared<M>, member: NodeId) -> bool {
        self.monitor.report_of(member).is_some_and(|report| report.can_lead)
            && self.reaches_quorum(&shared.node, member, None)
            && !self.policy.has_failed(shared.now, member)
    }

    /// Accounts for one round, and returns the period of congestion if it goes on.
    fn track_congestion<M: StateMachine>(
        &mut self,
        shared: &Shared<M>,
        is_congested: bool,
    ) -> Option<Congestion> {
        let log = shared.node.log();
        let fresh =
            Congestion { last_index: log.last_index(), balance_us: 0, last_round: shared.now };
        let mut period = self.congestion.unwrap_or(fresh);
        let round_us = shared.now.since_us(std::mem::replace(&mut period.last_round, shared.now));
        if !is_congested {
            period.balance_us = period.balance_us.saturating_sub(round_us);
        } else if log.commit_index() >= period.last_index {
            let max_us = CONGESTION_TIMEOUTS * shared.options.raft.election_timeout_us;
            period.balance_us = max_us.min(period.balance_us + round_us);
        }
        self.congestion = (is_congested || period.balance_us > 0).then_some(period);
        self.congestion
    }

    fn record_failure<M: StateMachine>(
        &mut self,
        shared: &mut Shared<M>,
        target: NodeId,
        reason: TransferReason,
    ) {
        self.previous_term = None;
        self.predecessor = None;
        shared.push(Job::AutomaticTransfer(AutomaticTransfer::without_estimates(target, reason)));
        self.announce(shared, target, Some(reason));
    }
}

fn match_index(node: &Node, follower: NodeId) -> Index {
    node.match_indexes().find(|&(id, _)| id == follower).map_or(Index(0), |(_, index)| index)
}
