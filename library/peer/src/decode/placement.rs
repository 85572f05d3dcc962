//! Decodes the messages of leader placement.

use tenure_raft::Time;
use tenure_replica::{
    LatencyReport, PeerMessage, PlacementMessage, ProbeId, TransferNotice, TransferReason,
};

use super::{DecodeError, index, node_id, term};
use crate::pb::latency_reply::BandwidthTest;
use crate::pb::transfer_notice::Reason;
use crate::{MAX_ITEMS, pb};

pub(crate) fn parse_latency_probe(probe: &pb::LatencyProbe) -> Result<PeerMessage, DecodeError> {
    let id = ProbeId { incarnation: probe.incarnation, sent_at: Time(probe.sent_at_us) };
    if !probe.padding.is_empty() {
        let bytes = u32::try_from(probe.padding.len()).unwrap_or(u32::MAX);
        return Ok(PeerMessage::Placement(PlacementMessage::BulkProbe { id, bytes }));
    }
    Ok(PeerMessage::Placement(PlacementMessage::Probe {
        id,
        test_bytes: probe.test_bytes,
        transfer: probe.transfer.map(parse_notice).transpose()?,
        longest_wait_us: probe.longest_wait_us,
        applied_index: index(probe.applied_index)?,
    }))
}

fn parse_notice(notice: pb::TransferNotice) -> Result<TransferNotice, DecodeError> {
    let reason = match Reason::try_from(notice.reason) {
        Ok(Reason::Requested) => None,
        Ok(Reason::SlowNetwork) => Some(TransferReason::SlowNetwork),
        Ok(Reason::SlowDisk) => Some(TransferReason::SlowDisk),
        Ok(Reason::SchedulingDelay) => Some(TransferReason::SchedulingDelay),
        Ok(Reason::Priority) => Some(TransferReason::Priority),
        Ok(Reason::Connectivity) => Some(TransferReason::Connectivity),
        Ok(Reason::Impeded) => Some(TransferReason::Impeded),
        Ok(Reason::Stalled) => Some(TransferReason::Stalled),
        Ok(Reason::Congested) => Some(TransferReason::Congested),
        Err(_) => return Err(DecodeError::Missing("the reason for a transfer")),
    };
    Ok(TransferNotice {
        term: term(notice.term)?,
        target: node_id(notice.target)?,
        reason,
        attempts: notice.attempts,
        queueing_us: notice.queueing_us,
    })
}

pub(crate) fn parse_latency_reply(reply: pb::LatencyReply) -> Result<PeerMessage, DecodeError> {
    if reply.peers.len() > MAX_ITEMS {
        return Err(DecodeError::TooMany("round trips"));
    }
    if reply.peers.len() != reply.round_trips_us.len() {
        return Err(DecodeError::Missing("a round trip"));
    }
    let carries_load = match reply.bandwidth_test() {
        BandwidthTest::Passed => Some(true),
        BandwidthTest::Failed => Some(false),
        BandwidthTest::Unspecified | BandwidthTest::Open => None,
    };
    let pairs = reply.peers.into_iter().zip(reply.round_trips_us);
    let round_trips = pairs.map(|(peer, us)| node_id(peer).map(|peer| (peer, us)));
    Ok(PeerMessage::Placement(PlacementMessage::Reply {
        id: ProbeId { incarnation: reply.incarnation, sent_at: Time(reply.sent_at_us) },
        oldest_forward: reply.oldest_forward,
        report: LatencyReport {
            round_trips_us: round_trips.collect::<Result<_, _>>()?,
            disk_us: reply.disk_us,
            scheduling_us: reply.scheduling_us,
            high_scheduling_us: reply.high_scheduling_us,
            can_lead: reply.can_lead,
            idle_us: reply.idle_us,
            write_us: reply.write_us,
            carries_load,
        },
    }))
}
