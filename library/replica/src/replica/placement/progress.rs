//! Judges a leader by what its followers receive while entries are pending.
//!
//! Heartbeats and probes are small, and pass where entries do not. Commits are no measure either,
//! because one large entry can take many seconds. So each follower reports for how long it has been
//! idle, with no bytes arriving and nothing to store or apply. It also names its oldest forwarded
//! write, because entries that never reach the leader are never pending there.

use tenure_raft::quorum::quorum_value;
use tenure_raft::{Index, Node, NodeId, Quorum, Term, Time};

use super::Placement;
use crate::job::Job;
use crate::machine::StateMachine;
use crate::placement::types::{AutomaticTransfer, TransferNotice, TransferReason};
use crate::replica::shared::Shared;

// The following durations are in minimum election timeouts, of 750 ms by default.

/// The time without progress after which a leader steps down. A relay is found sooner.
const STALL_TIMEOUTS: u64 = 4;
/// The same if the best successor has recently failed too.
const REPEATED_STALL_TIMEOUTS: u64 = 20;
/// The time for which a leader that has stepped down leaves the election to the others.
const CANDIDACY_DELAY_TIMEOUTS: u64 = 4;
/// The time for which a leader must be congested before the transfer to it is undone.
const CONGESTION_TIMEOUTS: u64 = 3;
/// The queueing delay at which a transfer is undone at once, if the leader is still on probation.
/// The backlog of the transfer itself causes less, on links that can carry the load.
const PROBATION_DELAY_TIMEOUTS: u64 = 2;
/// The time that a congested leader's queue gets to drain in a transfer. After an abort, the queue
/// would only fill again.
const DRAIN_TIMEOUTS: u64 = 20;
/// The time after a transfer in which the new leader's links count as unproven.
const PROBATION_TIMEOUTS: u64 = 40;

/// The member to which a congested leader gives way: the last one that has given up leadership
/// automatically, although its links worked. Every member remembers it, because the election of a
/// transfer can be won by another member than the target.
#[derive(Clone, Copy, Debug)]
pub(super) struct Predecessor {
    pub(super) id: NodeId,
    /// The member's last term as the leader.
    pub(super) term: Term,
    since: Time,
}

/// A period in which a leader's entries mostly wait for its links.
#[derive(Clone, Copy, Debug)]
pub(super) struct Congestion {
    /// The last entry whose wait does not count, so that one large entry or one burst does not
    /// depose a leader whose links are proven.
    excused_index: Index,
    /// The time in rounds with congestion, less that in rounds without, in microseconds.
    balance_us: u64,
    last_round: Time,
}

/// A period in which the leader lacks the oldest write that a follower has forwarded.
#[derive(Clone, Copy, Debug)]
pub(super) struct MissingForward {
    since: Time,
    /// The time at which any bytes of that follower's writes last arrived.
    received_at: Time,
}

impl Placement {
    /// The time for which this member has waited for entries; `None` if it has a backlog of them.
    pub(super) fn idle_us<M: StateMachine>(&self, shared: &Shared<M>) -> Option<u64> {
        // On a full link, a probe arrives right behind an entry, and so always finds some work.
        let has_backlog = is_busy(&shared.node)
            && shared.now.since_us(self.busy_since) > shared.options.raft.election_timeout_us / 8;
        (!has_backlog).then(|| shared.now.since_us(self.received_at))
    }

    /// Handles the latest transfer, by which `from` has given way without having failed.
    pub(super) fn update_predecessor<M: StateMachine>(
        &mut self,
        shared: &Shared<M>,
        from: NodeId,
        notice: TransferNotice,
    ) {
        let recent = self.recent_predecessor(shared);
        let new = Predecessor { id: from, term: notice.term, since: shared.now };
        // An operator's choice is never undone.
        self.predecessor = notice.reason.map(|_| recent.unwrap_or(new));
    }

    /// Returns the predecessor, if its successors are still on probation.
    fn recent_predecessor<M: StateMachine>(&self, shared: &Shared<M>) -> Option<Predecessor> {
        let probation_us = PROBATION_TIMEOUTS * shared.options.raft.election_timeout_us;
        self.predecessor.filter(|it| shared.now.since_us(it.since) < probation_us)
    }

    /// Records whether this leader lacks the oldest write that `follower` has forwarded, and
    /// returns for how long it has, in microseconds.
    pub(in crate::replica) fn on_forward_report(
        &mut self,
        now: Time,
        follower: NodeId,
        is_missing: bool,
    ) -> u64 {
        if !is_missing {
            self.missing_forwards.remove(&follower);
            return 0;
        }
        self.monitor.speed_up(now);
        let fresh = MissingForward { since: now, received_at: now };
        now.since_us(self.missing_forwards.entry(follower).or_insert(fresh).since)
    }

    /// Records that bytes of the forwarded writes of `follower` have arrived.
    pub(in crate::replica) fn on_forward_bytes(&mut self, now: Time, follower: NodeId) {
        self.missing_forwards.entry(follower).and_modify(|it| it.received_at = now);
    }

    /// As the leader, steps down if replication is stalled, and returns whether it has.
    pub(super) fn step_down_if_stalled<M: StateMachine>(&mut self, shared: &mut Shared<M>) -> bool {
        let timeout_us = shared.options.raft.election_timeout_us;
        if shared.node.commit_delay_us(shared.now) > timeout_us / 2 {
            self.monitor.speed_up(shared.now);
        }
        self.missing_forwards.retain(|&id, _| self.monitor.report_of(id).is_some());
        let Some(successor) = self.successor_if_stalled(shared) else { return false };
        self.record_failure(shared, successor, TransferReason::Stalled);
        // The deadline of a transfer in progress may be much later.
        self.transfer = None;
        self.begin_transfer(shared);
        shared.node.step_down_for(shared.now, successor, CANDIDACY_DELAY_TIMEOUTS * timeout_us);
        true
    }

    /// As the leader, gives way if replication is congested. Returns false if it has, or is about
    /// to: its latencies then show only its own queue.
    pub(super) fn check_congestion<M: StateMachine>(&mut self, shared: &mut Shared<M>) -> bool {
        let timeout_us = shared.options.raft.election_timeout_us;
        let delay_us = shared.node.commit_delay_us(shared.now);
        let next = shared.node.log().commit_index().next();
        let waits =
            |id, idle_us: Option<u64>| idle_us.is_some() && match_index(&shared.node, id) < next;
        let is_congested = delay_us > self.unqueued_latency_us + timeout_us / 2
            && !self.has_quorum_without(&shared.node, waits);
        let Some(congestion) = self.track_congestion(shared, is_congested) else { return true };
        let predecessor = self.predecessor.map(|it| it.id);
        let Some(target) = predecessor.filter(|&id| self.can_take_back(shared, id)) else {
            return true;
        };
        // If nothing arrives, the queue would never drain. That case is a stall.
        let is_receiving =
            self.monitor.report_of(target).is_some_and(|it| it.idle_us < Some(timeout_us));
        let drain_us = DRAIN_TIMEOUTS * timeout_us;
        let is_lasting = congestion.balance_us >= CONGESTION_TIMEOUTS * timeout_us
            && match_index(&shared.node, target) >= congestion.excused_index;
        let fails_probation = is_congested
            && self.recent_predecessor(shared).is_some()
            && delay_us > self.unqueued_latency_us + PROBATION_DELAY_TIMEOUTS * timeout_us;
        if (is_lasting || fails_probation)
            && is_receiving
            && shared.node.transfer_leadership_within(shared.now, target, drain_us).is_ok()
        {
            self.transfer = Some((shared.node.current_term(), shared.now.after(drain_us)));
            self.record_failure(shared, target, TransferReason::Congested);
        }
        false
    }

    /// Whether this leader and the followers that respond are a quorum, without those for which
    /// `is_left_out` is true. It is given a follower and its idle time.
    fn has_quorum_without(
        &self,
        node: &Node,
        is_left_out: impl Fn(NodeId, Option<u64>) -> bool,
    ) -> bool {
        let counts = |id| {
            id == node.id()
                || self.monitor.report_of(id).is_some_and(|it| !is_left_out(id, it.idle_us))
        };
        quorum_value(node.configuration(), Quorum::Commit, counts)
    }

    /// Returns the member that should take over, if every quorum has a stalled link.
    fn successor_if_stalled<M: StateMachine>(&self, shared: &Shared<M>) -> Option<NodeId> {
        let Shared { node, now, .. } = shared;
        let is_untried = |id| !self.policy.has_failed(*now, id);
        let mut successors = shared.other_voters();
        // This leader will refuse its vote to all of them if its log is longer.
        successors.retain(|&id| self.reaches_quorum(node, id, Some(node.id())));
        let best =
            successors.into_iter().max_by_key(|&id| (match_index(node, id), is_untried(id)))?;
        let timeouts = if is_untried(best) { STALL_TIMEOUTS } else { REPEATED_STALL_TIMEOUTS };
        let timeout_us = shared.options.raft.election_timeout_us;
        let limit_us = timeouts * timeout_us;
        let commit_index = node.log().commit_index();
        let is_overdue = node.commit_delay_us(*now) >= limit_us;
        let due_index = if is_overdue { commit_index.next() } else { commit_index };
        let gets_no_entries = |id, idle_us| {
            match_index(node, id) < due_index
                && idle_us >= Some(limit_us)
                // An older report may be from before the entry could have arrived.
                && self.monitor.probed_at(id).is_some_and(|at| now.since_us(at) < limit_us / 2)
        };
        // A few small writes pass a black hole on each new connection.
        let is_blocked = |it: &MissingForward| {
            now.since_us(it.since) >= limit_us && now.since_us(it.received_at) >= timeout_us
        };
        let is_stalled = |id, idle_us| {
            gets_no_entries(id, idle_us) || self.missing_forwards.get(&id).is_some_and(is_blocked)
        };
        // Reports may be missing only because this member has just started.
        let has_symptom = is_overdue || self.missing_forwards.values().any(is_blocked);
        (has_symptom && !self.has_quorum_without(node, is_stalled)).then_some(best)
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
        let excused_index = log.last_index();
        let fresh = Congestion { excused_index, balance_us: 0, last_round: shared.now };
        let mut period = self.congestion.unwrap_or(fresh);
        let round_us = shared.now.since_us(std::mem::replace(&mut period.last_round, shared.now));
        if !is_congested {
            period.balance_us = period.balance_us.saturating_sub(round_us);
        } else if log.commit_index() >= period.excused_index {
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
        self.congestion = None;
        shared.push(Job::AutomaticTransfer(AutomaticTransfer::without_estimates(target, reason)));
        self.announce(shared, target, Some(reason));
    }
}

/// Whether `node` has entries to store or apply, or a snapshot to install.
pub(super) fn is_busy(node: &Node) -> bool {
    let log = node.log();
    let is_applying = log.last_applied() < log.commit_index() && !node.is_apply_paused();
    is_applying || log.persisted_index() < log.last_index() || node.is_installing()
}

fn match_index(node: &Node, follower: NodeId) -> Index {
    node.match_indexes().find(|&(id, _)| id == follower).map_or(Index(0), |(_, index)| index)
}
