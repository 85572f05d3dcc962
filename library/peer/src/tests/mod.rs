//! Round-trip tests of the codec, and tests with invalid input.

mod strategies;

use bytes::{BufMut, Bytes, BytesMut};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index as Choice;
use prost::Message as _;
use tenure_raft::{
    ClusterTime, Entry, EntryId, Envelope, Index, LogSlice, Message, Payload, Round, Snapshot,
    SnapshotChunk, Term,
};

use self::strategies::{
    any_handshake, any_handshake_reply, any_members, any_message, any_versions,
};
use super::*;
use crate::pb;

fn node(id: u64) -> NodeId {
    NodeId::new(id).expect("not zero")
}

fn envelope(message: Message) -> PeerMessage {
    PeerMessage::Raft(Envelope { from: node(1), to: node(2), term: Term(7), message })
}

fn encoded(message: &PeerMessage) -> BytesMut {
    let mut out = BytesMut::new();
    encode_frame(message, &mut out).expect("it is short");
    out
}

/// Returns the frame in `bytes`, and asserts that there is exactly one.
fn only_frame(bytes: &[u8]) -> Bytes {
    let mut decoder = FrameDecoder::new();
    decoder.accept_messages();
    decoder.push(bytes);
    let frame = decoder.next_frame().expect("it is short").expect("it is whole");
    assert_eq!(decoder.next_frame(), Ok(None));
    frame
}

fn decoded(body: pb::frame::Body) -> Result<Frame, DecodeError> {
    decode_frame(pb::Frame { body: Some(body) }.encode_to_vec().into())
}

fn decoded_raft(message: pb::raft::Message) -> Result<Frame, DecodeError> {
    decoded(pb::frame::Body::Raft(pb::Raft { from: 1, to: 2, term: 3, message: Some(message) }))
}

#[test]
fn a_connection_has_the_highest_common_version() {
    let range = |oldest, newest| Versions { oldest, newest };
    let cases = [
        (range(2, 3), Some(3)),
        (range(4, 9), Some(4)),
        (range(5, 9), None),
        (range(1, 2), None),
        (range(4, 3), None),
    ];
    for (other, common) in cases {
        assert_eq!([range(3, 4).common(other), other.common(range(3, 4))], [common; 2], "{other}");
    }
}

proptest! {
    #[test]
    fn messages_round_trip(message in any_message()) {
        let frame = only_frame(&encoded(&message));
        prop_assert_eq!(decode_frame(frame), Ok(Frame::Message(message)));
    }

    #[test]
    fn member_lists_round_trip(members in any_members(), versions in any_versions()) {
        let mut out = BytesMut::new();
        encode_members(&members, &mut out).expect("it is short");
        prop_assert_eq!(decode_frame(only_frame(&out)), Ok(Frame::Members(members)));
        out.clear();
        let lost_member = NodeId::new(7);
        encode_members_request(versions, true, lost_member, &mut out);
        let request = Frame::MembersRequest { versions, is_read_replica: true, lost_member };
        prop_assert_eq!(decode_frame(only_frame(&out)), Ok(request));
    }

    #[test]
    fn handshakes_round_trip(handshake in any_handshake(), reply in any_handshake_reply()) {
        let mut out = BytesMut::new();
        encode_handshake(&handshake, &mut out);
        encode_handshake_reply(&reply, &mut out);
        // Both frames fit the size limit of a connection that has not been accepted yet.
        let mut decoder = FrameDecoder::new();
        decoder.push(&out);
        let first = decoder.next_frame().expect("short").expect("whole");
        let second = decoder.next_frame().expect("short").expect("whole");
        prop_assert_eq!(decode_frame(first), Ok(Frame::Handshake(handshake)));
        prop_assert_eq!(decode_frame(second), Ok(Frame::HandshakeReply(reply)));
    }

    #[test]
    fn frames_may_arrive_in_any_pieces(
        messages in vec(any_message(), 1..5),
        cuts in vec(any::<Choice>(), 0..10),
    ) {
        let mut out = BytesMut::new();
        for message in &messages {
            encode_frame(message, &mut out).expect("short");
        }
        let mut cuts: Vec<usize> = cuts.iter().map(|cut| cut.index(out.len())).collect();
        cuts.sort_unstable();
        cuts.push(out.len());
        let mut decoder = FrameDecoder::new();
        decoder.accept_messages();
        let mut start = 0;
        let mut received = Vec::new();
        for end in cuts {
            decoder.push(&out[start..end]);
            start = end;
            while let Some(frame) = decoder.next_frame().expect("short") {
                received.push(decode_frame(frame));
            }
        }
        let sent: Vec<_> =
            messages.into_iter().map(|message| Ok(Frame::Message(message))).collect();
        prop_assert_eq!(received, sent);
    }

    #[test]
    fn decoding_arbitrary_bytes_never_panics(bytes in vec(any::<u8>(), 0..300)) {
        // Any result is fine, as long as there is no panic.
        let _ = decode_frame(bytes.clone().into());
        let mut decoder = FrameDecoder::new();
        decoder.push(&bytes);
        while let Ok(Some(frame)) = decoder.next_frame() {
            let _ = decode_frame(frame);
        }
    }

    #[test]
    fn decoding_a_corrupt_message_never_panics(
        message in any_message(),
        damage in vec((any::<Choice>(), any::<u8>()), 1..4),
        cut in any::<Choice>(),
    ) {
        let mut bytes = only_frame(&encoded(&message)).to_vec();
        for (place, byte) in damage {
            let place = place.index(bytes.len());
            bytes[place] = byte;
        }
        bytes.truncate(cut.index(bytes.len()) + 1);
        // A message that can still be decoded can also be encoded again.
        if let Ok(Frame::Message(message)) = decode_frame(bytes.into()) {
            let _ = encoded(&message);
        }
    }
}

#[test]
fn oversized_frame_is_rejected_before_allocation() {
    let mut decoder = FrameDecoder::new();
    decoder.accept_messages();
    decoder.push(&u32::MAX.to_be_bytes());
    let refused = FrameTooLarge { found_bytes: u32::MAX as usize, limit_bytes: MAX_FRAME_BYTES };
    assert_eq!(decoder.next_frame(), Err(refused));
    assert!(decoder.buffer().capacity() < 4096);
}

#[test]
fn an_unknown_peer_may_send_a_handshake_but_nothing_longer() {
    let mut decoder = FrameDecoder::new();
    decoder.push(&(MAX_HANDSHAKE_BYTES as u32).to_be_bytes());
    assert_eq!(decoder.next_frame(), Ok(None));
    for unknown_peer in
        [&b"GET / HTTP/1.1\r\n"[..], b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc", b"PRI * HTTP/2.0\r\n"]
    {
        let mut decoder = FrameDecoder::new();
        decoder.push(unknown_peer);
        assert!(decoder.next_frame().is_err(), "{unknown_peer:?}");
    }
}

#[test]
fn commands_arrive_as_slices_of_the_frame() {
    let id = EntryId::new(Index(1), Term(1));
    let entry = Entry { id, time: ClusterTime(0), payload: Payload::Command(vec![7; 1000].into()) };
    let slice = LogSlice::parse(EntryId::ZERO, vec![entry]).expect("a slice");
    let frame =
        only_frame(&encoded(&envelope(Message::AppendEntries { slice, leader_commit: Index(0) })));
    let within = frame.as_ptr_range();
    let Ok(Frame::Message(PeerMessage::Raft(Envelope { message, .. }))) = decode_frame(frame)
    else {
        panic!("not what was sent");
    };
    let Message::AppendEntries { slice, .. } = message else { panic!("not what was sent") };
    let Payload::Command(command) = &slice.entries()[0].payload else {
        panic!("not what was sent")
    };
    assert_eq!(command.len(), 1000);
    assert!(within.contains(&command.as_ptr()));
}

#[test]
fn a_message_that_is_too_long_is_not_sent() {
    let data = Bytes::from(vec![0; MAX_FRAME_BYTES]);
    let snapshot = Snapshot::default();
    let chunk = SnapshotChunk { data, done: true, ..SnapshotChunk::default() };
    let message = envelope(Message::InstallSnapshot { snapshot: Box::new(snapshot), chunk });
    let mut out = BytesMut::new();
    let refused = encode_frame(&message, &mut out).expect_err("too long");
    assert!(refused.found_bytes > MAX_FRAME_BYTES);
    assert!(out.is_empty());
}

proptest! {
    #[test]
    fn oversized_handshake_fields_are_truncated(handshake in any_handshake()) {
        let short = "http://h:1".to_owned();
        let long = "é".repeat(MAX_HANDSHAKE_BYTES);
        let mut out = BytesMut::new();
        let peer_urls = vec![short.clone(), long.clone(), short.clone()];
        encode_handshake(&Handshake { peer_urls, ..handshake.clone() }, &mut out);
        let hello = Some(handshake.hello.clone());
        let reply = HandshakeReply { versions: VERSIONS, hello, refusal: Some(long) };
        encode_handshake_reply(&reply, &mut out);
        let mut decoder = FrameDecoder::new();
        decoder.push(&out);
        let mut next = || decode_frame(decoder.next_frame().expect("short").expect("whole"));
        let truncated = Handshake { peer_urls: vec![short], ..handshake };
        prop_assert_eq!(next(), Ok(Frame::Handshake(truncated)));
        prop_assert!(next().is_ok());
    }
}

#[test]
fn promotion_with_zero_votes_is_rejected() {
    let promote = pb::PromoteMember { id: 1, votes: Some(0), replaces: None };
    let change = Some(pb::change_members::Change::Promote(promote));
    let asked = pb::ChangeMembers {
        term: 1,
        incarnation: 1,
        number: 1,
        force: false,
        change,
        caller: Bytes::new(),
    };
    let refused = decoded(pb::frame::Body::ChangeMembers(asked));
    assert_eq!(refused, Err(DecodeError::OutOfRange("a number of votes")));
}

#[test]
fn lists_are_counted_before_they_are_decoded() {
    // Encodes nested fields with the numbers in `path`. The innermost is a list of empty items.
    fn nested(path: &[u8], items: usize) -> Vec<u8> {
        let (field, rest) = path.split_first().expect("a path");
        let key = field << 3 | 2;
        if rest.is_empty() {
            return [key, 0].repeat(items);
        }
        let inside = nested(rest, items);
        let mut message = vec![key];
        prost::encode_length_delimiter(inside.len(), &mut message).expect("within the limit");
        message.extend_from_slice(&inside);
        message
    }
    for (what, path) in [
        ("entries", &[3, 8, 2][..]),
        ("commands", &[4, 4]),
        ("addresses", &[1, 7]),
        ("members", &[7, 2]),
        ("addresses", &[7, 2, 3]),
        ("addresses", &[8, 4, 2]),
        ("addresses", &[8, 6, 2]),
    ] {
        let long = nested(path, MAX_ITEMS + 1);
        assert_eq!(decode_frame(long.into()), Err(DecodeError::TooMany(what)));
        // Protobuf merges repeated occurrences of a message field, so their items are counted
        // together.
        let half = nested(path, MAX_ITEMS / 2 + 1);
        assert_eq!(
            decode_frame([half.clone(), half].concat().into()),
            Err(DecodeError::TooMany(what))
        );
        let short = nested(path, MAX_ITEMS);
        assert_ne!(decode_frame(short.into()), Err(DecodeError::TooMany(what)));
    }
    let attempts = vec![0; MAX_ITEMS + 1];
    let refused = pb::ForwardRefused { attempts, reason: 1, ..Default::default() };
    let body = pb::frame::Body::ForwardRefused(refused);
    assert_eq!(decoded(body), Err(DecodeError::TooMany("attempts")));
}

#[test]
fn messages_that_could_break_the_core_are_refused() {
    use pb::raft::Message as Pb;

    let missing = |what| Err(DecodeError::Missing(what));
    assert_eq!(decode_frame(Bytes::new()), missing("the body"));
    let nameless =
        pb::Raft { from: 0, to: 2, term: 3, message: Some(Pb::TimeoutNow(pb::TimeoutNow {})) };
    assert_eq!(decoded(pb::frame::Body::Raft(nameless.clone())), Err(DecodeError::ZeroId));
    let late = pb::Raft { from: 1, term: Term::LIMIT.0 + 1, ..nameless.clone() };
    assert_eq!(decoded(pb::frame::Body::Raft(late)), Err(DecodeError::OutOfRange("a term")));
    let empty = pb::Raft { from: 1, message: None, ..nameless };
    assert_eq!(decoded(pb::frame::Body::Raft(empty)), missing("a Raft message"));

    let far = Pb::Heartbeat(pb::Heartbeat { commit_index: u64::MAX, round: 0, time: 0 });
    assert_eq!(decoded_raft(far), Err(DecodeError::OutOfRange("an index")));
    let far = Pb::Heartbeat(pb::Heartbeat { commit_index: 0, round: 0, time: u64::MAX });
    assert_eq!(decoded_raft(far), Err(DecodeError::OutOfRange("a time")));
    let far = Pb::CommitNotice(pb::CommitNotice { commit_index: u64::MAX });
    assert_eq!(decoded_raft(far), Err(DecodeError::OutOfRange("an index")));
    let no_place = Some(pb::EntryId { term: 3, index: 0 });
    let vote = Pb::RequestVote(pb::RequestVote { last: no_place, leadership_transfer: false });
    assert_eq!(decoded_raft(vote), Err(DecodeError::OutOfRange("an entry id")));
    let reply = Pb::AppendEntriesReply(pb::AppendEntriesReply { outcome: None });
    assert_eq!(decoded_raft(reply), missing("the outcome of an append"));
    let beyond = Pb::ReadIndexReply(pb::ReadIndexReply { read: 1, index: Some(u64::MAX) });
    assert_eq!(decoded_raft(beyond), Err(DecodeError::OutOfRange("an index")));
}

#[test]
fn invalid_log_slices_are_rejected() {
    let append_at = |prev, entries: &[(u64, u64, u32)]| {
        let entry = |&(term, time, kind)| pb::Entry { term, time, kind, data: Bytes::new() };
        let entries = entries.iter().map(entry).collect();
        decoded_raft(pb::raft::Message::AppendEntries(pb::AppendEntries {
            prev,
            entries,
            leader_commit: 0,
        }))
    };
    let append = |prev, entries: &[(u64, u32)]| {
        let entries: Vec<_> = entries.iter().map(|&(term, kind)| (term, 0, kind)).collect();
        append_at(prev, &entries)
    };
    let prev = Some(pb::EntryId { term: 5, index: 9 });
    assert!(append(prev, &[(5, 0), (6, 1)]).is_ok());
    assert!(append_at(prev, &[(5, 7, 0), (6, 7, 1)]).is_ok());
    assert!(append_at(prev, &[(5, 7, 0), (6, 6, 1)]).is_err(), "times never decrease");
    assert!(matches!(append(prev, &[(4, 0)]), Err(DecodeError::Slice(_))));
    assert!(matches!(append(None, &[(2, 0), (1, 0)]), Err(DecodeError::Slice(_))));
    assert!(matches!(append(None, &[(0, 0)]), Err(DecodeError::Entry(_))));
    assert!(matches!(append(prev, &[(5, 77)]), Err(DecodeError::Entry(_))));
    assert_eq!(append(prev, &[(5, 256)]), Err(DecodeError::OutOfRange("the kind of an entry")));
    let last = Some(pb::EntryId { term: 5, index: u64::MAX });
    assert_eq!(append(last, &[(5, 0)]), Err(DecodeError::OutOfRange("an index")));
}

#[test]
fn protobuf_groups_are_rejected() {
    // A group (wire types 3 and 4), which this protocol does not use.
    let mut bytes = BytesMut::new();
    bytes.put_slice(&[15 << 3 | 3, 15 << 3 | 4]);
    assert_eq!(decode_frame(bytes.freeze()), Err(DecodeError::Malformed));
}

#[test]
fn a_heartbeat_is_small() {
    let message = Message::Heartbeat {
        commit_index: Index(1 << 30),
        round: Round(1 << 20),
        time: ClusterTime(0),
    };
    assert!(encoded(&envelope(message)).len() <= 48);
}

#[test]
fn requests_and_responses_round_trip() {
    for request in [Request::Inquire, Request::Claim, Request::Reverse] {
        let mut out = BytesMut::new();
        encode_request(request, &mut out);
        assert_eq!(decode_frame(only_frame(&out)), Ok(Frame::Request(request)));
    }
    let voters = (1..4).filter_map(NodeId::new).collect();
    let witness = Witness { term: Term(7), last: EntryId::new(Index(9), Term(5)), voters };
    for response in [Ok(witness), Err("no".to_owned())] {
        let mut out = BytesMut::new();
        encode_response(&response, &mut out);
        assert_eq!(decode_frame(only_frame(&out)), Ok(Frame::Response(response)));
    }
}

#[test]
fn relay_frames_round_trip_unless_they_are_too_large() {
    let [from, to] = [1, 2].map(|number| NodeId::new(number).unwrap());
    let packet = |body| RelayFrame::Packet(Packet { from, to, tunnel: 7, body });
    let data = |size| packet(PacketBody::Data { offset: 5, bytes: vec![1; size].into() });
    let links = |count| {
        let linked = (1..).filter_map(NodeId::new).take(count).collect();
        RelayFrame::LinkState(LinkState { hears_receiver: true, linked })
    };
    for (frame, is_valid) in [
        (packet(PacketBody::Open), true),
        (packet(PacketBody::Consumed(0)), true),
        (packet(PacketBody::Close), true),
        (data(MAX_PACKET_BYTES), true),
        (data(MAX_PACKET_BYTES + 1), false),
        (links(MAX_LINKS), true),
        (links(MAX_LINKS + 1), false),
    ] {
        let mut out = BytesMut::new();
        encode_relay_frame(frame.clone(), &mut out);
        assert_eq!(decode_frame(only_frame(&out)).ok(), is_valid.then_some(Frame::Relay(frame)));
    }
}

/// A member tells what its peer understands by the version alone, so even a new field needs one.
#[test]
fn the_messages_change_only_with_the_version_of_the_protocol() {
    let lines = include_str!("../../proto/peer.proto").lines();
    let code = lines.map(|line| line.split_once("//").map_or(line, |(code, _)| code).trim());
    let code = code.filter(|line| !line.is_empty());
    tenure_format_samples::assert_unchanged("peer-protocol", VERSIONS.newest, code);
}
