//! Encodes the messages of leader placement.

use tenure_replica::{PlacementMessage, TransferNotice, TransferReason};

use crate::pb;
use crate::pb::latency_reply::BandwidthTest;
use crate::pb::transfer_notice::Reason;

pub(crate) fn placement(message: &PlacementMessage) -> pb::frame::Body {
    match message {
        PlacementMessage::Probe { id, transfer, longest_wait_us, applied_index, test_bytes } => {
            pb::frame::Body::LatencyProbe(pb::LatencyProbe {
                incarnation: id.incarnation,
                sent_at_us: id.sent_at.0,
                transfer: transfer.map(notice),
                longest_wait_us: *longest_wait_us,
                applied_index: applied_index.0,
                test_bytes: *test_bytes,
                padding: bytes::Bytes::new(),
            })
        }
        PlacementMessage::BulkProbe { id, bytes } => {
            pb::frame::Body::LatencyProbe(pb::LatencyProbe {
                incarnation: id.incarnation,
                sent_at_us: id.sent_at.0,
                padding: vec![0; *bytes as usize].into(),
                ..pb::LatencyProbe::default()
            })
        }
        PlacementMessage::Reply { id, report, oldest_forward } => {
            pb::frame::Body::LatencyReply(pb::LatencyReply {
                incarnation: id.incarnation,
                sent_at_us: id.sent_at.0,
                peers: report.round_trips_us.iter().map(|(peer, _)| peer.as_u64()).collect(),
                round_trips_us: report.round_trips_us.iter().map(|&(_, us)| us).collect(),
                disk_us: report.disk_us,
                scheduling_us: report.scheduling_us,
                high_scheduling_us: report.high_scheduling_us,
                can_lead: report.can_lead,
                idle_us: report.idle_us,
                write_us: report.write_us,
                bandwidth_test: i32::from(match report.carries_load {
                    None => BandwidthTest::Open,
                    Some(true) => BandwidthTest::Passed,
                    Some(false) => BandwidthTest::Failed,
                }),
                oldest_forward: *oldest_forward,
            })
        }
    }
}

fn notice(notice: TransferNotice) -> pb::TransferNotice {
    let reason = match notice.reason {
        None => Reason::Requested,
        Some(TransferReason::SlowNetwork) => Reason::SlowNetwork,
        Some(TransferReason::SlowDisk) => Reason::SlowDisk,
        Some(TransferReason::SchedulingDelay) => Reason::SchedulingDelay,
        Some(TransferReason::Priority) => Reason::Priority,
        Some(TransferReason::Connectivity) => Reason::Connectivity,
        Some(TransferReason::Impeded) => Reason::Impeded,
        Some(TransferReason::Stalled) => Reason::Stalled,
        Some(TransferReason::Congested) => Reason::Congested,
    };
    pb::TransferNotice {
        term: notice.term.0,
        target: notice.target.as_u64(),
        reason: reason.into(),
        attempts: notice.attempts,
        queueing_us: notice.queueing_us,
    }
}
