//! Estimates the latency of a write for each possible leader, and compares such latencies.

use std::cmp::Reverse;

use tenure_raft::quorum::quorum_value;
use tenure_raft::{Configuration, NodeId, Quorum};

use super::types::{LatencyReport, TransferReason};

/// The difference in latency, in microseconds, that is never worth a transfer. Busy machines and
/// the zones of one region differ by less.
pub(crate) const MARGIN_US: u64 = 15_000;
/// The scheduling delay, in microseconds, that is normal on a busy machine.
const TIME_SLICE_US: u64 = 5_000;

/// Whether a leader with `latency_us` should give way to one with `other_us`.
pub(crate) fn is_clearly_slower(latency_us: u64, other_us: u64) -> bool {
    latency_us > 2 * other_us + MARGIN_US
}

/// Whether `latency_us` is about as good as `best_us`. The gap to [`is_clearly_slower`] keeps a
/// member near one threshold from gaining and losing leadership in turn.
pub(crate) fn is_comparable(latency_us: u64, best_us: u64) -> bool {
    latency_us <= best_us + best_us / 2 + MARGIN_US / 2
}

/// Estimates the time in which `leader`, with the measurements `own`, would respond to a write.
/// Returns `None` if it reaches no quorum.
pub(crate) fn write_latency_us<'a>(
    configuration: &Configuration,
    leader: NodeId,
    own: &LatencyReport,
    report_of: impl Fn(NodeId) -> Option<&'a LatencyReport>,
) -> Option<u64> {
    let acknowledged_us = |voter| {
        if voter == leader {
            return Some(own.disk_us.into());
        }
        let report = report_of(voter)?;
        let parts = [own.round_trip_us(voter)?, report.disk_us, report.scheduling_us];
        Some(parts.into_iter().map(u64::from).sum::<u64>())
    };
    let Reverse(commit_us) =
        quorum_value(configuration, Quorum::Commit, |voter| acknowledged_us(voter).map(Reverse))?;
    // The followers alone can commit an entry, but the leader applies only what it has stored.
    Some(commit_us.max(own.disk_us.into()) + waiting_us(own))
}

/// Returns the largest part of the latency of a leader with the measurements `own`.
pub(crate) fn main_cause(own: &LatencyReport, latency_us: u64) -> TransferReason {
    let commit_us = latency_us - waiting_us(own);
    if waiting_us(own) > commit_us {
        TransferReason::SchedulingDelay
    } else if u64::from(own.disk_us) >= commit_us {
        TransferReason::SlowDisk
    } else {
        TransferReason::SlowNetwork
    }
}

/// The time for which a leader waits for a CPU in a write: once to append, and once to commit.
/// Each wait lasts for a whole pause, of which a random sample sees half.
fn waiting_us(own: &LatencyReport) -> u64 {
    4 * u64::from(own.scheduling_us).saturating_sub(TIME_SLICE_US)
}
