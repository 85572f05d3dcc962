//! The comparison of the leader with each voter that could take over.

use tenure_raft::NodeId;

use super::types::TransferReason;
use crate::health::bandwidth::MAX_COMPARISON_BYTES;
use crate::health::report::LatencyReport;
use crate::health::view::{Part, View, largest_part};

/// The leader's estimates in one round. Latencies are those of a write, in microseconds.
#[derive(Clone, Debug)]
pub(crate) struct Standings {
    pub(crate) priority: u32,
    /// The leader's predicted latency without noise and without the effects of its own load.
    pub(crate) optimistic_us: u64,
    pub(crate) typical_us: u64,
    pub(crate) pessimistic_us: u64,
    /// The largest part of `optimistic_us`.
    pub(crate) cause: TransferReason,
    /// The latency that clients see, if there are any writes.
    pub(crate) measured_us: Option<u64>,
    /// Whether a bandwidth test can be large enough to show that a follower would send more.
    pub(crate) is_load_testable: bool,
    pub(crate) candidates: Vec<Candidate>,
}

/// A voter that accepts leadership, and reaches all voters that the leader reaches.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) id: NodeId,
    pub(crate) priority: u32,
    /// The predicted latency with this member as the leader.
    pub(crate) latency_us: u64,
    /// The same with the upper quartile of its scheduling delay. A sample hits a pause at a random
    /// moment, so the medians of equally throttled members can differ widely for seconds.
    pub(crate) pessimistic_us: u64,
    /// The number of voters that the candidate reaches, and the leader does not.
    pub(crate) additional_voters: usize,
    /// Whether the candidate could take over at once.
    pub(crate) is_caught_up: bool,
    /// The result of the candidate's bandwidth test, once there is one.
    pub(crate) carries_load: Option<bool>,
    /// Whether the candidate is receiving entries, and stores and applies them as fast as they
    /// arrive. If its clients wait nonetheless, they wait for the leader.
    pub(crate) waits_for_leader: bool,
}

impl Standings {
    /// Returns the standings. There are none while the voters change, or while a working voter has
    /// not reported yet: it may be what makes this leader fast.
    pub(crate) fn new(
        view: &View<'_>,
        election_timeout_us: u64,
        priority: impl Fn(NodeId) -> u32,
    ) -> Option<Standings> {
        let View { configuration, leader, followers, .. } = view;
        let is_unreported = followers.values().any(|it| it.is_caught_up && it.report.is_none());
        if configuration.is_joint() || !configuration.is_voter(*leader) || is_unreported {
            return None;
        }
        let candidate = |&id| candidate(view, id, priority(id), election_timeout_us);
        let optimistic_us = view.predicted_us(*leader, &view.optimistic)?;
        Some(Standings {
            priority: priority(*leader),
            optimistic_us,
            typical_us: view.predicted_us(*leader, &view.typical)?,
            pessimistic_us: view.predicted_us(*leader, &view.pessimistic)?,
            cause: match largest_part(&view.optimistic, optimistic_us) {
                Part::Network => TransferReason::SlowNetwork,
                Part::Disk => TransferReason::SlowDisk,
                Part::Scheduling => TransferReason::SchedulingDelay,
            },
            measured_us: view.measured_us(),
            is_load_testable: view.comparison_bytes <= MAX_COMPARISON_BYTES.into(),
            candidates: followers.keys().filter_map(candidate).collect(),
        })
    }

    /// The time by which writes take longer than the parts explain, in microseconds.
    pub(crate) fn queueing_us(&self) -> u64 {
        self.measured_us.unwrap_or(0).saturating_sub(at_follower_us(self.typical_us))
    }
}

/// Returns the latency of a write at a follower, given that at the leader. The way to the leader
/// and back takes about as long again.
pub(crate) fn at_follower_us(at_leader_us: u64) -> u64 {
    2 * at_leader_us
}

fn candidate(view: &View<'_>, id: NodeId, priority: u32, timeout_us: u64) -> Option<Candidate> {
    let follower = &view.followers[&id];
    let report = follower.report.filter(|report| report.can_lead)?;
    let mut additional_voters = 0;
    for (&other, it) in view.followers.iter().filter(|&(&other, _)| other != id) {
        let round_trip_us = report.round_trip_us(other);
        if it.report.is_some() {
            round_trip_us?;
        } else if round_trip_us.is_some_and(|us| u64::from(us) < timeout_us) {
            // A voter that is very slow for everybody comes and goes in the reports.
            additional_voters += 1;
        }
    }
    let scheduling_us = report.scheduling_us.max(report.high_scheduling_us);
    Some(Candidate {
        id,
        priority,
        latency_us: view.predicted_us(id, report)?,
        pessimistic_us: view
            .predicted_us(id, &LatencyReport { scheduling_us, ..report.clone() })?,
        additional_voters,
        is_caught_up: follower.is_caught_up,
        carries_load: report.carries_load,
        waits_for_leader: report.idle_us.is_some_and(|idle_us| idle_us < timeout_us),
    })
}
