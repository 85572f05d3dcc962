//! A leader's knowledge of all members at one moment, and the estimates that follow from it.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tenure_raft::quorum::quorum_value;
use tenure_raft::{Configuration, Index, NodeId, Quorum};

use super::report::LatencyReport;

/// The scheduling delay, in microseconds, that is normal on a busy machine.
const TIME_SLICE_US: u64 = 5_000;

/// The health of the cluster, as its leader sees it.
#[derive(Clone, Debug)]
pub(crate) struct View<'a> {
    pub(crate) configuration: &'a Configuration,
    pub(crate) leader: NodeId,
    /// The medians of the leader's measurements.
    pub(crate) typical: LatencyReport,
    /// The leader's measurements without noise, and without the effects of its own load.
    pub(crate) optimistic: LatencyReport,
    /// The upper quartiles of the leader's measurements.
    pub(crate) pessimistic: LatencyReport,
    /// The time for which the oldest uncommitted entry has waited, in microseconds.
    pub(crate) commit_delay_us: u64,
    /// The time for which the leader's log write in flight has been running, in microseconds.
    pub(crate) running_write_us: u64,
    /// The size of the bandwidth test that a follower must pass to be preferred to the leader.
    pub(crate) comparison_bytes: u64,
    /// The other voters.
    pub(crate) followers: BTreeMap<NodeId, Follower<'a>>,
}

/// The leader's knowledge of another voter.
#[derive(Clone, Debug)]
pub(crate) struct Follower<'a> {
    /// The follower's latest report, unless it has stopped responding to probes.
    pub(crate) report: Option<&'a LatencyReport>,
    /// Whether the report is recent enough to show a stall, or to rule one out.
    pub(crate) is_fresh: bool,
    pub(crate) match_index: Index,
    pub(crate) is_caught_up: bool,
    /// The time for which the follower has waited for an entry without receiving any bytes, in
    /// microseconds.
    pub(crate) starved_us: u64,
    /// The same for the leader and the follower's forwarded writes.
    pub(crate) blocked_us: u64,
}

/// The largest part of a write's latency.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Part {
    Network,
    Disk,
    Scheduling,
}

impl View<'_> {
    pub(crate) fn report_of(&self, voter: NodeId) -> Option<&LatencyReport> {
        if voter == self.leader { Some(&self.typical) } else { self.followers.get(&voter)?.report }
    }

    /// Estimates from the parts the time in which `leader`, with the measurements `own`, would
    /// respond to a write. Returns `None` if it reaches no quorum.
    pub(crate) fn predicted_us(&self, leader: NodeId, own: &LatencyReport) -> Option<u64> {
        let acknowledged_us = |voter| {
            if voter == leader {
                return Some(own.disk_us.into());
            }
            let report = self.report_of(voter)?;
            let parts = [own.round_trip_us(voter)?, report.disk_us, report.scheduling_us];
            Some(parts.into_iter().map(u64::from).sum::<u64>())
        };
        let fastest = |voter| acknowledged_us(voter).map(Reverse);
        let Reverse(commit_us) = quorum_value(self.configuration, Quorum::Commit, fastest)?;
        // The followers alone can commit an entry, but the leader applies only what it has stored.
        Some(commit_us.max(own.disk_us.into()) + waiting_us(own))
    }

    /// The time that clients' writes really take: the median over the members that have writes. So
    /// one member with a problem of its own does not count against the leader.
    pub(crate) fn measured_us(&self) -> Option<u64> {
        let reports = self.followers.values().filter_map(|it| it.report).chain([&self.typical]);
        let mut times_us: Vec<u32> = reports.filter_map(|it| it.write_us).collect();
        times_us.sort_unstable();
        times_us.get(times_us.len().checked_sub(1)? / 2).copied().map(u64::from)
    }

    /// The time for which every quorum has had a link that carries no entries, or no forwarded
    /// writes, in microseconds.
    ///
    /// Heartbeats and probes are small, and pass where entries do not. Commits are no measure
    /// either, because one large entry can take many seconds.
    pub(crate) fn stalled_us(&self) -> u64 {
        let link_us = |voter| match self.followers.get(&voter) {
            Some(it) => it.report.map(|_| Reverse(it.starved_us.max(it.blocked_us))),
            None => Some(Reverse(0)),
        };
        let quorum_us = quorum_value(self.configuration, Quorum::Commit, link_us);
        // Reports may be missing only because the leader has just started.
        let waits_us = self.followers.values().map(|it| it.blocked_us);
        let symptom_us = waits_us.fold(self.commit_delay_us, u64::max);
        quorum_us.map_or(symptom_us, |Reverse(us)| us.min(symptom_us))
    }

    /// Whether `voter` reaches enough voters other than `excluded` to be elected and to commit.
    pub(crate) fn reaches_quorum(&self, voter: NodeId, excluded: Option<NodeId>) -> bool {
        let Some(report) = self.report_of(voter) else { return false };
        // A member that has just stopped is still in the other members' reports, like in this one.
        let has_fallen_silent =
            |id| self.followers.get(&id).is_some_and(|it| it.report.is_some() && !it.is_fresh);
        let is_reached = |id| {
            id == voter
                || Some(id) != excluded
                    && report.round_trip_us(id).is_some()
                    && !has_fallen_silent(id)
        };
        [Quorum::Election, Quorum::Commit]
            .into_iter()
            .all(|quorum| quorum_value(self.configuration, quorum, is_reached))
    }

    /// Returns a follower that could take over at once. One whose state machine is as slow as the
    /// leader's reports that it cannot lead.
    pub(crate) fn ready_successor(&self) -> Option<NodeId> {
        let is_ready = |&(&id, it): &(&NodeId, &Follower<'_>)| {
            let can_lead = it.report.is_some_and(|report| report.can_lead);
            can_lead && it.is_fresh && it.is_caught_up && self.reaches_quorum(id, None)
        };
        self.followers.iter().filter(is_ready).max_by_key(|(_, it)| it.match_index).map(|it| *it.0)
    }

    /// Whether some followers that respond to the leader do not reach each other.
    pub(crate) fn has_separated_followers(&self) -> bool {
        let reached = || self.followers.iter().filter_map(|(&id, it)| Some((id, it.report?)));
        reached().any(|(from, report)| {
            reached().any(|(to, _)| to != from && report.round_trip_us(to).is_none())
        })
    }
}

/// Returns the largest part of `latency_us`, the prediction for a leader with the measurements
/// `own`.
pub(crate) fn largest_part(own: &LatencyReport, latency_us: u64) -> Part {
    let commit_us = latency_us - waiting_us(own);
    if waiting_us(own) > commit_us {
        Part::Scheduling
    } else if u64::from(own.disk_us) >= commit_us {
        Part::Disk
    } else {
        Part::Network
    }
}

/// The time for which a leader waits for a CPU in a write: once to append, and once to commit.
/// Each wait lasts for a whole pause, of which a random sample sees half.
fn waiting_us(own: &LatencyReport) -> u64 {
    4 * u64::from(own.scheduling_us).saturating_sub(TIME_SLICE_US)
}
