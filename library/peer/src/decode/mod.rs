//! Decodes frames into messages. Every field is validated, so that no malformed message reaches the
//! Raft core. Whether the content of a well-formed message is true is not checked.

mod handshake;
mod log_match;
mod members;
mod placement;
mod relay;

use bytes::Bytes;
use prost::Message as _;
use tenure_raft::{
    AppendReply, ClusterTime, Entry, EntryId, Envelope, Index, LogSlice, Message, NodeId, ReadId,
    Round, SliceError, Snapshot, SnapshotChunk, SnapshotReply, Term,
};
use tenure_replica::record::{self, RecordError};
use tenure_replica::skip::EntryName;
use tenure_replica::takeover::{Digest, StateQuery, StateReport, TakeoverMessage};
use tenure_replica::{
    Acknowledged, BackupProgress, ExtendTimers, ExtendTimersReply, Forward, ForwardMissing,
    ForwardProbe, ForwardRefusal, ForwardRefused, PeerMessage, Repair, RequestId,
};

use self::handshake::{parse_handshake, parse_handshake_reply, parse_request, parse_response};
use self::members::{parse_change_members, parse_members, parse_members_changed};
use self::placement::{parse_latency_probe, parse_latency_reply};
use self::relay::{parse_link_state, parse_packet};
use crate::{Frame, MAX_ITEMS, Versions, pb};

/// The largest log index or snapshot offset that is accepted, so that arithmetic cannot overflow.
const MAX_POSITION: u64 = 1 << 62;

/// The repeated fields that can be small on the wire but large in memory. Each has a name for error
/// messages, and the path of field numbers that leads to it from `Frame` (`proto/peer.proto`).
const LISTS: [(&str, &[usize]); 8] = [
    ("entries", &[3, 8, 2]),
    ("commands", &[4, 4]),
    ("addresses", &[1, 7]),
    ("members", &[7, 2]),
    ("addresses", &[7, 2, 3]),
    ("addresses", &[8, 4, 2]),
    ("addresses", &[8, 6, 2]),
    ("samples", &[20, 5]),
];

/// An error from decoding a frame.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are not a protobuf message of this protocol.
    #[error("invalid protobuf message: {0}")]
    Protobuf(prost::DecodeError),
    /// The bytes are not a well-formed sequence of protobuf fields.
    #[error("malformed message: truncated field or unsupported wire type")]
    Malformed,
    /// A required field is missing, or has a value that this release does not know.
    #[error("{0} is missing or unknown")]
    Missing(&'static str),
    /// A member id is zero.
    #[error("a member id is zero")]
    ZeroId,
    /// A number, such as a term or an index, is outside its valid range.
    #[error("{0} is out of range")]
    OutOfRange(&'static str),
    /// A list has more than [`MAX_ITEMS`] items.
    #[error("more than {MAX_ITEMS} {0}")]
    TooMany(&'static str),
    /// An entry cannot be decoded.
    #[error(transparent)]
    Entry(#[from] RecordError),
    /// The entries are not a valid slice of a log.
    #[error(transparent)]
    Slice(#[from] SliceError),
}

impl From<prost::DecodeError> for DecodeError {
    fn from(error: prost::DecodeError) -> DecodeError {
        DecodeError::Protobuf(error)
    }
}

/// Decodes a frame, given without its length prefix. Commands, entry data and snapshot chunks in
/// the result are slices of `frame`, not copies.
///
/// # Errors
///
/// A [`DecodeError`] if the frame is not a valid message.
pub fn decode_frame(frame: Bytes) -> Result<Frame, DecodeError> {
    // This must come first, because decoding allocates memory for every item of a list.
    check_lists(&frame)?;
    let body = pb::Frame::decode(frame)?.body.ok_or(DecodeError::Missing("the body"))?;
    Ok(match body {
        pb::frame::Body::Handshake(handshake) => Frame::Handshake(parse_handshake(handshake)?),
        pb::frame::Body::HandshakeReply(reply) => {
            Frame::HandshakeReply(parse_handshake_reply(reply)?)
        }
        pb::frame::Body::Keepalive(_) => Frame::Keepalive,
        pb::frame::Body::Request(request) => Frame::Request(parse_request(request)?),
        pb::frame::Body::Response(response) => Frame::Response(parse_response(response)?),
        pb::frame::Body::LinkState(state) => Frame::Relay(parse_link_state(state)?),
        pb::frame::Body::Packet(packet) => Frame::Relay(parse_packet(packet)?),
        pb::frame::Body::Raft(raft) => Frame::Message(PeerMessage::Raft(parse_raft(raft)?)),
        pb::frame::Body::Forward(forward) => {
            Frame::Message(PeerMessage::Forward(parse_forward(forward)?))
        }
        pb::frame::Body::ForwardRefused(refused) => {
            Frame::Message(PeerMessage::ForwardRefused(parse_forward_refused(refused)?))
        }
        pb::frame::Body::ForwardProbe(probe) => {
            Frame::Message(PeerMessage::ForwardProbe(parse_forward_probe(probe)?))
        }
        pb::frame::Body::ForwardMissing(missing) => {
            Frame::Message(PeerMessage::ForwardMissing(parse_forward_missing(missing)?))
        }
        pb::frame::Body::MembersRequest(request) => Frame::MembersRequest {
            versions: Versions { oldest: request.oldest_version, newest: request.newest_version },
            is_read_replica: request.is_read_replica,
            lost_member: NodeId::new(request.lost_member),
        },
        pb::frame::Body::Members(members) => Frame::Members(parse_members(members)?),
        pb::frame::Body::ChangeMembers(asked) => {
            Frame::Message(PeerMessage::ChangeMembers(parse_change_members(asked)?))
        }
        pb::frame::Body::MembersChanged(changed) => {
            Frame::Message(PeerMessage::MembersChanged(parse_members_changed(changed)?))
        }
        pb::frame::Body::DiskSpace(pb::DiskSpace { is_short }) => {
            Frame::Message(PeerMessage::DiskSpace { is_short })
        }
        pb::frame::Body::Acknowledged(acknowledged) => {
            Frame::Message(PeerMessage::Acknowledged(parse_acknowledged(acknowledged)?))
        }
        pb::frame::Body::LogMatch(message) => {
            Frame::Message(PeerMessage::LogMatch(log_match::parse_log_match(message)?))
        }
        pb::frame::Body::StateHash(pb::StateHash { index, hash }) => {
            Frame::Message(PeerMessage::StateHash { index, hash })
        }
        pb::frame::Body::StateReport(pb::StateReport { origin, hash, data_hash, rank }) => {
            let digest = Digest { hash, data_hash, rank };
            // No member has the id 0, so that origin encodes the absence of a report.
            let report = NodeId::new(origin).map(|origin| StateReport { origin, digest });
            Frame::Message(PeerMessage::Takeover(TakeoverMessage::StateReport(report)))
        }
        pb::frame::Body::StateQuery(pb::StateQuery {
            term: own,
            last_term,
            last_index,
            data_hash,
        }) => {
            let last = EntryId::new(index(last_index)?, term(last_term)?);
            let query = StateQuery { term: term(own)?, last, data_hash };
            Frame::Message(PeerMessage::Takeover(TakeoverMessage::StateQuery(query)))
        }
        pb::frame::Body::LatencyProbe(probe) => Frame::Message(parse_latency_probe(&probe)?),
        pb::frame::Body::LatencyReply(reply) => Frame::Message(parse_latency_reply(reply)?),
        pb::frame::Body::Repair(repair) => {
            Frame::Message(PeerMessage::Repair(parse_repair(repair)?))
        }
        pb::frame::Body::ExtendTimers(pb::ExtendTimers { incarnation, number, command }) => {
            Frame::Message(PeerMessage::ExtendTimers(ExtendTimers {
                incarnation,
                number: RequestId(number),
                command,
            }))
        }
        pb::frame::Body::ExtendTimersReply(reply) => {
            let voters = reply.voters.as_deref().map(record::decode_configuration).transpose()?;
            Frame::Message(PeerMessage::ExtendTimersReply(ExtendTimersReply {
                incarnation: reply.incarnation,
                number: RequestId(reply.number),
                voted_term: Term(reply.voted_term),
                led_term: Term(reply.led_term),
                applied_time: ClusterTime(reply.applied_time_us),
                voters_hash: reply.voters_hash,
                promise: reply.promise,
                voters: voters.map(Box::new),
            }))
        }
    })
}

fn parse_repair(repair: pb::Repair) -> Result<Repair, DecodeError> {
    Ok(match repair.body.ok_or(DecodeError::Missing("the body of a repair"))? {
        pb::repair::Body::Request(data) => Repair::Request(data),
        pb::repair::Body::Response(data) => Repair::Response(data),
        pb::repair::Body::NeedsSnapshot(index) => Repair::NeedsSnapshot(Index(index)),
        pb::repair::Body::NeedsEntry(index) => Repair::NeedsEntry(Index(index)),
        pb::repair::Body::Refusal(pb::EntryRefusal { index, hash, is_skipped }) => {
            Repair::Refusal { entry: EntryName { index: Index(index), hash }, is_skipped }
        }
    })
}

fn parse_raft(raft: pb::Raft) -> Result<Envelope, DecodeError> {
    Ok(Envelope {
        from: node_id(raft.from)?,
        to: node_id(raft.to)?,
        term: term(raft.term)?,
        message: parse_message(raft.message.ok_or(DecodeError::Missing("a Raft message"))?)?,
    })
}

fn parse_message(message: pb::raft::Message) -> Result<Message, DecodeError> {
    use pb::raft::Message as Pb;
    Ok(match message {
        Pb::PreVote(message) => Message::PreVote {
            proposed_term: term(message.proposed_term)?,
            last: entry_id(message.last)?,
        },
        Pb::PreVoteReply(message) => Message::PreVoteReply {
            proposed_term: term(message.proposed_term)?,
            granted: message.granted,
        },
        Pb::RequestVote(message) => Message::RequestVote {
            last: entry_id(message.last)?,
            leadership_transfer: message.leadership_transfer,
        },
        Pb::RequestVoteReply(message) => Message::RequestVoteReply { granted: message.granted },
        Pb::AppendEntries(message) => parse_append_entries(message)?,
        Pb::AppendEntriesReply(message) => {
            Message::AppendEntriesReply(parse_append_entries_reply(message)?)
        }
        Pb::Heartbeat(message) => Message::Heartbeat {
            commit_index: index(message.commit_index)?,
            round: Round(message.round),
            time: cluster_time(message.time)?,
        },
        Pb::HeartbeatReply(message) => Message::HeartbeatReply {
            round: Round(message.round),
            durable_index: message.durable_index.map(index).transpose()?,
        },
        Pb::CommitNotice(message) => {
            Message::CommitNotice { commit_index: index(message.commit_index)? }
        }
        Pb::InstallSnapshot(message) => parse_install_snapshot(message)?,
        Pb::InstallSnapshotReply(message) => parse_install_snapshot_reply(message)?,
        Pb::NewerTerm(pb::NewerTerm {}) => Message::NewerTerm,
        Pb::TimeoutNow(pb::TimeoutNow {}) => Message::TimeoutNow,
        Pb::ReadIndex(message) => Message::ReadIndex { read: ReadId(message.read) },
        Pb::ReadIndexReply(message) => Message::ReadIndexReply {
            read: ReadId(message.read),
            index: message.index.map(index).transpose()?,
        },
        Pb::DurableNotice(message) => Message::DurableNotice { index: index(message.index)? },
        Pb::ProvisionalReadIndex(message) => Message::ProvisionalReadIndex {
            read: ReadId(message.read),
            index: index(message.index)?,
        },
        Pb::TermCheck(message) => Message::TermCheck { read: ReadId(message.read) },
        Pb::TermCheckReply(message) => Message::TermCheckReply { read: ReadId(message.read) },
    })
}

fn parse_append_entries(message: pb::AppendEntries) -> Result<Message, DecodeError> {
    let prev = entry_id(message.prev)?;
    // `prev` is below the limit, and the list is short: this cannot overflow.
    let indexes = prev.index.0 + 1..;
    let entries = indexes.zip(message.entries).map(|(index, entry)| parse_entry(index, entry));
    let slice = LogSlice::parse(prev, entries.collect::<Result<_, _>>()?)?;
    Ok(Message::AppendEntries { slice, leader_commit: index(message.leader_commit)? })
}

fn parse_entry(index: u64, entry: pb::Entry) -> Result<Entry, DecodeError> {
    let kind =
        u8::try_from(entry.kind).map_err(|_| DecodeError::OutOfRange("the kind of an entry"))?;
    Ok(record::from_parts(index, entry.term, entry.time, kind, entry.data)?)
}

fn parse_append_entries_reply(message: pb::AppendEntriesReply) -> Result<AppendReply, DecodeError> {
    use pb::append_entries_reply::Outcome;
    match message.outcome.ok_or(DecodeError::Missing("the outcome of an append"))? {
        Outcome::Accepted(accepted) => {
            Ok(AppendReply::Accepted { match_index: index(accepted.match_index)? })
        }
        Outcome::Rejected(rejected) => Ok(AppendReply::Rejected {
            prev: entry_id(rejected.prev)?,
            hint: entry_id(rejected.hint)?,
        }),
    }
}

fn parse_install_snapshot(message: pb::InstallSnapshot) -> Result<Message, DecodeError> {
    let configuration = record::decode_configuration(&message.configuration)?;
    let last_included = entry_id(message.last_included)?;
    let snapshot = Snapshot { last_included, time: cluster_time(message.time)?, configuration };
    let above = index(message.above)?;
    let offset = offset(message.offset)?;
    let chunk = SnapshotChunk { above, offset, data: message.data, done: message.done };
    Ok(Message::InstallSnapshot { snapshot: Box::new(snapshot), chunk })
}

fn parse_install_snapshot_reply(message: pb::InstallSnapshotReply) -> Result<Message, DecodeError> {
    use pb::install_snapshot_reply::Outcome;
    let reply =
        match message.outcome.ok_or(DecodeError::Missing("the outcome of a snapshot's chunk"))? {
            Outcome::Received(received) => {
                let next_offset = offset(received.next_offset)?;
                let above = index(received.above)?;
                SnapshotReply::Received { next_offset, above }
            }
            Outcome::Missing(missing) => {
                let next_offset = offset(missing.next_offset)?;
                let above = index(missing.above)?;
                SnapshotReply::Missing { next_offset, above }
            }
            Outcome::Installed(installed) => {
                SnapshotReply::Installed { match_index: index(installed.match_index)? }
            }
        };
    Ok(Message::InstallSnapshotReply { last_included: entry_id(message.last_included)?, reply })
}

fn parse_acknowledged(acknowledged: pb::Acknowledged) -> Result<Acknowledged, DecodeError> {
    let pb::Acknowledged {
        term: number,
        members,
        archived_index,
        archived_object,
        uploaded_us,
        verified_us,
        replayed_us,
    } = acknowledged;
    let archived = Box::new(BackupProgress {
        index: index(archived_index)?,
        object: archived_object,
        uploaded_us,
        verified_us,
        replayed_us,
    });
    let members = members.into_iter().map(|member| Ok((node_id(member.id)?, index(member.index)?)));
    Ok(Acknowledged {
        term: term(number)?,
        members: members.collect::<Result<_, DecodeError>>()?,
        archived,
    })
}

fn parse_forward(forward: pb::Forward) -> Result<Forward, DecodeError> {
    let pb::Forward { term: number, incarnation, oldest_attempt, commands } = forward;
    Ok(Forward { term: term(number)?, incarnation, oldest_attempt, commands })
}

fn parse_forward_refused(refused: pb::ForwardRefused) -> Result<ForwardRefused, DecodeError> {
    let why = match refused.reason() {
        pb::forward_refused::Reason::NotLeader => ForwardRefusal::NotLeader,
        pb::forward_refused::Reason::Overloaded if refused.is_too_large => ForwardRefusal::TooLarge,
        pb::forward_refused::Reason::Overloaded => ForwardRefusal::Overloaded,
        pb::forward_refused::Reason::NoSpace => ForwardRefusal::NoSpace,
        pb::forward_refused::Reason::Unsupported => ForwardRefusal::Unsupported,
        pb::forward_refused::Reason::Unspecified => {
            return Err(DecodeError::Missing("the reason of a refusal"));
        }
    };
    let pb::ForwardRefused { term: number, incarnation, attempts, reason: _, is_too_large: _ } =
        refused;
    Ok(ForwardRefused {
        term: term(number)?,
        incarnation,
        attempts: parse_attempts(attempts)?,
        why,
    })
}

fn parse_forward_probe(probe: pb::ForwardProbe) -> Result<ForwardProbe, DecodeError> {
    let pb::ForwardProbe { term: number, incarnation, oldest_attempt, attempts } = probe;
    Ok(ForwardProbe {
        term: term(number)?,
        incarnation,
        oldest_attempt,
        attempts: parse_attempts(attempts)?,
    })
}

fn parse_forward_missing(missing: pb::ForwardMissing) -> Result<ForwardMissing, DecodeError> {
    let pb::ForwardMissing { term: number, incarnation, attempts } = missing;
    Ok(ForwardMissing { term: term(number)?, incarnation, attempts: parse_attempts(attempts)? })
}

fn parse_attempts(attempts: Vec<u64>) -> Result<Vec<u64>, DecodeError> {
    if attempts.len() > MAX_ITEMS { Err(DecodeError::TooMany("attempts")) } else { Ok(attempts) }
}

pub(crate) fn node_id(id: u64) -> Result<NodeId, DecodeError> {
    NodeId::new(id).ok_or(DecodeError::ZeroId)
}

pub(crate) fn term(term: u64) -> Result<Term, DecodeError> {
    let term = Term(term);
    if term > Term::LIMIT { Err(DecodeError::OutOfRange("a term")) } else { Ok(term) }
}

pub(crate) fn index(index: u64) -> Result<Index, DecodeError> {
    if index > MAX_POSITION { Err(DecodeError::OutOfRange("an index")) } else { Ok(Index(index)) }
}

fn cluster_time(time: u64) -> Result<ClusterTime, DecodeError> {
    let time = ClusterTime(time);
    if time > ClusterTime::LIMIT { Err(DecodeError::OutOfRange("a time")) } else { Ok(time) }
}

fn offset(offset: u64) -> Result<u64, DecodeError> {
    if offset > MAX_POSITION { Err(DecodeError::OutOfRange("an offset")) } else { Ok(offset) }
}

/// Parses the id of an entry. An absent id stands for the position before the first entry.
fn entry_id(id: Option<pb::EntryId>) -> Result<EntryId, DecodeError> {
    let Some(id) = id else { return Ok(EntryId::ZERO) };
    if id.term == 0 || id.index == 0 {
        return Err(DecodeError::OutOfRange("an entry id"));
    }
    Ok(EntryId::new(index(id.index)?, term(id.term)?))
}

/// Rejects a frame whose lists are too long, before anything is decoded. An empty entry takes two
/// bytes on the wire, but about fifty in memory.
fn check_lists(frame: &[u8]) -> Result<(), DecodeError> {
    for (what, path) in LISTS {
        if count(frame, path)? > MAX_ITEMS {
            return Err(DecodeError::TooMany(what));
        }
    }
    Ok(())
}

/// Counts the occurrences of the field at the end of `path`, a list of nested field numbers.
/// Protobuf merges repeated occurrences of an enclosing message, so the items of all of them are
/// counted.
fn count(mut message: &[u8], path: &[usize]) -> Result<usize, DecodeError> {
    let Some((&field, rest)) = path.split_first() else { return Ok(1) };
    let mut total = 0;
    while !message.is_empty() {
        // A key is a varint, like a length: the field number, and the wire type in the low three
        // bits.
        let key = prost::decode_length_delimiter(&mut message)?;
        let skipped = match key & 7 {
            VARINT => {
                prost::decode_length_delimiter(&mut message)?;
                0
            }
            FIXED_64 => 8,
            FIXED_32 => 4,
            LENGTH_DELIMITED => {
                let length = prost::decode_length_delimiter(&mut message)?;
                if key >> 3 == field
                    && let Some(inside) = message.get(..length)
                {
                    total += count(inside, rest)?;
                }
                length
            }
            // Groups, which this protocol does not use, and invalid wire types.
            _ => return Err(DecodeError::Malformed),
        };
        message = message.get(skipped..).ok_or(DecodeError::Malformed)?;
    }
    Ok(total)
}

const VARINT: usize = 0;
const FIXED_64: usize = 1;
const LENGTH_DELIMITED: usize = 2;
const FIXED_32: usize = 5;
