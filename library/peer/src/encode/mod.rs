//! Encodes messages into frames. Entries, commands and chunks are copied once, into the frame.

mod handshake;
mod log_match;
mod members;
mod placement;
mod relay;

use bytes::{BufMut, BytesMut};
use prost::Message as _;
use tenure_raft::{
    AppendReply, Entry, EntryId, Envelope, Index, LogSlice, Message, NodeId, Snapshot,
    SnapshotChunk, SnapshotReply,
};
use tenure_replica::takeover::{Digest, StateQuery, StateReport, TakeoverMessage};
use tenure_replica::{
    Acknowledged, Forward, ForwardMissing, ForwardProbe, ForwardRefusal, ForwardRefused,
    PeerMessage, Repair, record,
};

pub use self::handshake::{
    encode_handshake, encode_handshake_reply, encode_keepalive, encode_request, encode_response,
};
use self::members::{change_members, members, members_changed};
pub use self::relay::encode_relay_frame;
use crate::frame::LENGTH_BYTES;
use crate::{FrameTooLarge, MAX_FRAME_BYTES, MAX_HANDSHAKE_BYTES, MAX_ITEMS, Members, pb};

/// Appends `message` to `out` as one frame.
///
/// # Errors
///
/// [`FrameTooLarge`] if the frame would exceed [`MAX_FRAME_BYTES`]. Nothing is appended then.
pub fn encode_frame(message: &PeerMessage, out: &mut BytesMut) -> Result<(), FrameTooLarge> {
    let body = match message {
        PeerMessage::Raft(envelope) => pb::frame::Body::Raft(raft(envelope)),
        PeerMessage::Forward(message) => pb::frame::Body::Forward(forward(message)),
        PeerMessage::ForwardRefused(message) => {
            pb::frame::Body::ForwardRefused(forward_refused(message))
        }
        PeerMessage::ForwardProbe(message) => pb::frame::Body::ForwardProbe(forward_probe(message)),
        PeerMessage::ForwardMissing(message) => {
            pb::frame::Body::ForwardMissing(forward_missing(message))
        }
        PeerMessage::ChangeMembers(asked) => pb::frame::Body::ChangeMembers(change_members(asked)),
        PeerMessage::MembersChanged(changed) => {
            pb::frame::Body::MembersChanged(members_changed(changed))
        }
        PeerMessage::DiskSpace { is_short } => {
            pb::frame::Body::DiskSpace(pb::DiskSpace { is_short: *is_short })
        }
        PeerMessage::Acknowledged(message) => pb::frame::Body::Acknowledged(acknowledged(message)),
        PeerMessage::LogMatch(message) => pb::frame::Body::LogMatch(log_match::log_match(message)),
        PeerMessage::StateHash { index, hash } => {
            pb::frame::Body::StateHash(pb::StateHash { index: *index, hash: *hash })
        }
        PeerMessage::Takeover(message) => takeover(*message),
        PeerMessage::Placement(message) => placement::placement(message),
        PeerMessage::Repair(message) => pb::frame::Body::Repair(repair(message)),
        PeerMessage::ExtendTimers(message) => pb::frame::Body::ExtendTimers(pb::ExtendTimers {
            incarnation: message.incarnation,
            number: message.number.0,
            command: message.command.clone(),
        }),
        PeerMessage::ExtendTimersReply(reply) => {
            pb::frame::Body::ExtendTimersReply(pb::ExtendTimersReply {
                incarnation: reply.incarnation,
                number: reply.number.0,
                voted_term: reply.voted_term.0,
                led_term: reply.led_term.0,
                applied_time_us: reply.applied_time.0,
                voters_hash: reply.voters_hash,
                promise: reply.promise.clone(),
                voters: reply.voters.as_ref().map(|it| record::encode_configuration(it).into()),
            })
        }
    };
    put_frame(body, MAX_FRAME_BYTES, out)
}

fn takeover(message: TakeoverMessage) -> pb::frame::Body {
    match message {
        TakeoverMessage::StateReport(None) => {
            pb::frame::Body::StateReport(pb::StateReport::default())
        }
        TakeoverMessage::StateReport(Some(StateReport { origin, digest })) => {
            let origin = origin.as_u64();
            let Digest { hash, data_hash, rank } = digest;
            pb::frame::Body::StateReport(pb::StateReport { origin, hash, data_hash, rank })
        }
        TakeoverMessage::StateQuery(StateQuery { term, last, data_hash }) => {
            pb::frame::Body::StateQuery(pb::StateQuery {
                term: term.0,
                last_term: last.term.0,
                last_index: last.index.0,
                data_hash,
            })
        }
    }
}

fn repair(message: &Repair) -> pb::Repair {
    let body = match message {
        Repair::Request(data) => pb::repair::Body::Request(data.clone()),
        Repair::Response(data) => pb::repair::Body::Response(data.clone()),
        Repair::NeedsSnapshot(index) => pb::repair::Body::NeedsSnapshot(index.0),
        Repair::NeedsEntry(index) => pb::repair::Body::NeedsEntry(index.0),
        &Repair::Refusal { entry, is_skipped } => pb::repair::Body::Refusal(pb::EntryRefusal {
            index: entry.index.0,
            hash: entry.hash,
            is_skipped,
        }),
    };
    pb::Repair { body: Some(body) }
}

/// Appends a request for the member list to `out`, as one frame.
pub fn encode_members_request(
    versions: crate::Versions,
    is_read_replica: bool,
    lost_member: Option<NodeId>,
    out: &mut BytesMut,
) {
    let request = pb::MembersRequest {
        oldest_version: versions.oldest,
        newest_version: versions.newest,
        is_read_replica,
        lost_member: lost_member.map_or(0, NodeId::as_u64),
    };
    let result = put_frame(pb::frame::Body::MembersRequest(request), MAX_HANDSHAKE_BYTES, out);
    assert!(result.is_ok(), "three numbers and a flag are short");
}

/// Appends the response to a request for the member list to `out`, as one frame. Fails if the frame
/// would exceed [`MAX_FRAME_BYTES`].
pub fn encode_members(response: &Members, out: &mut BytesMut) -> Result<(), FrameTooLarge> {
    put_frame(pb::frame::Body::Members(members(response)), MAX_FRAME_BYTES, out)
}

fn put_frame(
    body: pb::frame::Body,
    limit_bytes: usize,
    out: &mut BytesMut,
) -> Result<(), FrameTooLarge> {
    let frame = pb::Frame { body: Some(body) };
    let found_bytes = frame.encoded_len();
    if found_bytes > limit_bytes {
        return Err(FrameTooLarge { found_bytes, limit_bytes });
    }
    out.reserve(LENGTH_BYTES + found_bytes);
    out.put_u32(found_bytes as u32);
    frame.encode(out).expect("the space was reserved");
    Ok(())
}

fn raft(envelope: &Envelope) -> pb::Raft {
    pb::Raft {
        from: envelope.from.as_u64(),
        to: envelope.to.as_u64(),
        term: envelope.term.0,
        message: Some(message(&envelope.message)),
    }
}

fn message(message: &Message) -> pb::raft::Message {
    use pb::raft::Message as Pb;
    match message {
        Message::PreVote { proposed_term, last } => {
            Pb::PreVote(pb::PreVote { proposed_term: proposed_term.0, last: entry_id(*last) })
        }
        Message::PreVoteReply { proposed_term, granted } => {
            Pb::PreVoteReply(pb::PreVoteReply { proposed_term: proposed_term.0, granted: *granted })
        }
        Message::RequestVote { last, leadership_transfer } => Pb::RequestVote(pb::RequestVote {
            last: entry_id(*last),
            leadership_transfer: *leadership_transfer,
        }),
        Message::RequestVoteReply { granted } => {
            Pb::RequestVoteReply(pb::RequestVoteReply { granted: *granted })
        }
        Message::AppendEntries { slice, leader_commit } => {
            Pb::AppendEntries(append_entries(slice, leader_commit.0))
        }
        Message::AppendEntriesReply(reply) => Pb::AppendEntriesReply(append_entries_reply(*reply)),
        Message::Heartbeat { commit_index, round, time } => Pb::Heartbeat(pb::Heartbeat {
            commit_index: commit_index.0,
            round: round.0,
            time: time.0,
        }),
        Message::HeartbeatReply { round, durable_index } => {
            let durable_index = durable_index.map(|index| index.0);
            Pb::HeartbeatReply(pb::HeartbeatReply { round: round.0, durable_index })
        }
        Message::CommitNotice { commit_index } => {
            Pb::CommitNotice(pb::CommitNotice { commit_index: commit_index.0 })
        }
        Message::InstallSnapshot { snapshot, chunk } => {
            let Snapshot { last_included, time, configuration } = &**snapshot;
            let SnapshotChunk { above, offset, data, done } = chunk;
            Pb::InstallSnapshot(pb::InstallSnapshot {
                last_included: entry_id(*last_included),
                configuration: record::encode_configuration(configuration).into(),
                offset: *offset,
                data: data.clone(),
                done: *done,
                above: above.0,
                time: time.0,
            })
        }
        Message::InstallSnapshotReply { last_included, reply } => {
            Pb::InstallSnapshotReply(install_snapshot_reply(*last_included, *reply))
        }
        Message::NewerTerm => Pb::NewerTerm(pb::NewerTerm {}),
        Message::TimeoutNow => Pb::TimeoutNow(pb::TimeoutNow {}),
        Message::ReadIndex { read } => Pb::ReadIndex(pb::ReadIndex { read: read.0 }),
        Message::ReadIndexReply { read, index } => Pb::ReadIndexReply(pb::ReadIndexReply {
            read: read.0,
            index: index.map(|index| index.0),
        }),
        Message::DurableNotice { index } => Pb::DurableNotice(pb::DurableNotice { index: index.0 }),
        Message::ProvisionalReadIndex { read, index } => {
            Pb::ProvisionalReadIndex(pb::ProvisionalReadIndex { read: read.0, index: index.0 })
        }
        Message::TermCheck { read } => Pb::TermCheck(pb::TermCheck { read: read.0 }),
        Message::TermCheckReply { read } => Pb::TermCheckReply(pb::TermCheckReply { read: read.0 }),
    }
}

fn append_entries(slice: &LogSlice, leader_commit: u64) -> pb::AppendEntries {
    let entries = slice.entries();
    assert!(entries.len() <= MAX_ITEMS, "the window of the leader is smaller than a message");
    pb::AppendEntries {
        prev: entry_id(slice.prev()),
        entries: entries.iter().map(entry).collect(),
        leader_commit,
    }
}

fn entry(entry: &Entry) -> pb::Entry {
    let (kind, data) = record::to_parts(&entry.payload);
    pb::Entry { term: entry.id.term.0, kind: kind.into(), data, time: entry.time.0 }
}

fn append_entries_reply(reply: AppendReply) -> pb::AppendEntriesReply {
    let outcome = match reply {
        AppendReply::Accepted { match_index } => {
            pb::append_entries_reply::Outcome::Accepted(pb::AppendAccepted {
                match_index: match_index.0,
            })
        }
        AppendReply::Rejected { prev, hint } => {
            let rejected = pb::AppendRejected { prev: entry_id(prev), hint: entry_id(hint) };
            pb::append_entries_reply::Outcome::Rejected(rejected)
        }
    };
    pb::AppendEntriesReply { outcome: Some(outcome) }
}

fn install_snapshot_reply(
    last_included: EntryId,
    reply: SnapshotReply,
) -> pb::InstallSnapshotReply {
    let outcome = match reply {
        SnapshotReply::Received { next_offset, above: Index(above) } => {
            pb::install_snapshot_reply::Outcome::Received(pb::SnapshotReceived {
                next_offset,
                above,
            })
        }
        SnapshotReply::Missing { next_offset, above: Index(above) } => {
            pb::install_snapshot_reply::Outcome::Missing(pb::SnapshotMissing { next_offset, above })
        }
        SnapshotReply::Installed { match_index } => {
            let installed = pb::SnapshotInstalled { match_index: match_index.0 };
            pb::install_snapshot_reply::Outcome::Installed(installed)
        }
    };
    pb::InstallSnapshotReply { last_included: entry_id(last_included), outcome: Some(outcome) }
}

/// Encodes the id of an entry. The position before the first entry is encoded as `None`.
fn entry_id(id: EntryId) -> Option<pb::EntryId> {
    (id != EntryId::ZERO).then_some(pb::EntryId { term: id.term.0, index: id.index.0 })
}

fn forward(forward: &Forward) -> pb::Forward {
    assert!(
        forward.commands.len() <= MAX_ITEMS,
        "a member forwards less at a time than a message holds"
    );
    pb::Forward {
        term: forward.term.0,
        incarnation: forward.incarnation,
        oldest_attempt: forward.oldest_attempt,
        commands: forward.commands.clone(),
    }
}

fn acknowledged(message: &Acknowledged) -> pb::Acknowledged {
    let member = |&(id, index): &(NodeId, Index)| pb::acknowledged::Member {
        id: id.as_u64(),
        index: index.0,
    };
    pb::Acknowledged {
        term: message.term.0,
        members: message.members.iter().map(member).collect(),
        archived_index: message.archived.index.0,
        archived_object: message.archived.object.clone(),
        uploaded_us: message.archived.uploaded_us,
        verified_us: message.archived.verified_us,
        replayed_us: message.archived.replayed_us,
    }
}

fn forward_refused(refused: &ForwardRefused) -> pb::ForwardRefused {
    let reason = match refused.why {
        ForwardRefusal::NotLeader => pb::forward_refused::Reason::NotLeader,
        ForwardRefusal::Overloaded | ForwardRefusal::TooLarge => {
            pb::forward_refused::Reason::Overloaded
        }
        ForwardRefusal::NoSpace => pb::forward_refused::Reason::NoSpace,
        ForwardRefusal::Unsupported => pb::forward_refused::Reason::Unsupported,
    };
    pb::ForwardRefused {
        term: refused.term.0,
        incarnation: refused.incarnation,
        attempts: refused.attempts.clone(),
        reason: reason.into(),
        is_too_large: refused.why == ForwardRefusal::TooLarge,
    }
}

fn forward_probe(probe: &ForwardProbe) -> pb::ForwardProbe {
    assert!(
        probe.attempts.len() <= MAX_ITEMS,
        "a member asks after less at a time than a message holds"
    );
    pb::ForwardProbe {
        term: probe.term.0,
        incarnation: probe.incarnation,
        oldest_attempt: probe.oldest_attempt,
        attempts: probe.attempts.clone(),
    }
}

fn forward_missing(missing: &ForwardMissing) -> pb::ForwardMissing {
    pb::ForwardMissing {
        term: missing.term.0,
        incarnation: missing.incarnation,
        attempts: missing.attempts.clone(),
    }
}
