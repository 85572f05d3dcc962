//! Round-trip tests of the codec, and tests with invalid input.

use bytes::{BufMut, Bytes, BytesMut};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::Index as Choice;
use prost::Message as _;
use tenure_raft::{
    AppendReply, ClusterTime, Configuration, Entry, EntryId, Envelope, Index, Learner, LogSlice,
    Message, Payload, ReadId, Round, Snapshot, SnapshotChunk, SnapshotReply, Term, Voters,
};
use tenure_replica::identity::{Incarnation, Pin};
use tenure_replica::{
    Acknowledged, ChangeMembers, ChangeRefusal, ChangeResponse, Digest, ExtendTimers,
    ExtendTimersReply, Forward, ForwardRefusal, ForwardRefused, LogHash, MemberChange, MemberInfo,
    MembersChanged, Repair, RequestId, StateQuery, StateReport,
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

// ---- strategies for arbitrary messages

fn any_node() -> impl Strategy<Value = NodeId> {
    (1..=u64::MAX).prop_map(node)
}

fn any_term() -> impl Strategy<Value = Term> {
    (0..=Term::LIMIT.0).prop_map(Term)
}

fn any_index() -> impl Strategy<Value = Index> {
    (0_u64..1 << 62).prop_map(Index)
}

fn any_cluster_time() -> impl Strategy<Value = ClusterTime> {
    (0..=ClusterTime::LIMIT.0).prop_map(ClusterTime)
}

fn any_entry_id() -> impl Strategy<Value = EntryId> {
    let place = (1_u64..1 << 40, 1_u64..1 << 40);
    prop_oneof![
        Just(EntryId::ZERO),
        place.prop_map(|(term, index)| EntryId::new(Index(index), Term(term)))
    ]
}

fn any_bytes(max: usize) -> impl Strategy<Value = Bytes> {
    vec(any::<u8>(), 0..max).prop_map(Bytes::from)
}

fn any_voters() -> impl Strategy<Value = Voters> {
    vec((any_node(), 1_u32..5), 0..6).prop_map(Voters::weighted)
}

fn any_configuration() -> impl Strategy<Value = Configuration> {
    let learner =
        prop_oneof![Just(Learner::Waits), (1_u32..4).prop_map(|votes| Learner::Joins { votes })];
    let learners = btree_map(any_node(), learner, 0..3);
    let context = btree_map(any_node(), any_bytes(20), 0..3);
    (any_voters(), proptest::option::of(any_voters()), learners, context).prop_map(
        |(voters, old_voters, learners, context)| Configuration {
            voters,
            old_voters,
            learners,
            context,
        },
    )
}

fn any_payload() -> impl Strategy<Value = Payload> {
    prop_oneof![
        Just(Payload::Empty),
        any_bytes(200).prop_map(Payload::Command),
        any_configuration().prop_map(|it| Payload::Configuration(Box::new(it))),
    ]
}

fn any_slice() -> impl Strategy<Value = LogSlice> {
    (any_entry_id(), vec((0_u64..3, 0_u64..1_000_000, any_payload()), 0..8)).prop_map(
        |(prev, steps)| {
            let mut time = ClusterTime(0);
            let mut last = EntryId::new(prev.index, prev.term.max(Term(1)));
            let entries = steps.into_iter().map(|(later, later_us, payload)| {
                time = time.after(later_us);
                last = EntryId::new(last.index.next(), Term(last.term.0 + later));
                Entry { id: last, time, payload }
            });
            LogSlice::parse(prev, entries.collect()).expect("contiguous by construction")
        },
    )
}

fn any_raft_message() -> impl Strategy<Value = Message> {
    let snapshot = (any_entry_id(), any_cluster_time(), any_configuration()).prop_map(
        |(last_included, time, configuration)| Snapshot { last_included, time, configuration },
    );
    prop_oneof![
        (any_term(), any_entry_id())
            .prop_map(|(proposed_term, last)| Message::PreVote { proposed_term, last }),
        (any_term(), any::<bool>())
            .prop_map(|(proposed_term, granted)| Message::PreVoteReply { proposed_term, granted }),
        (any_entry_id(), any::<bool>()).prop_map(|(last, leadership_transfer)| {
            Message::RequestVote { last, leadership_transfer }
        }),
        any::<bool>().prop_map(|granted| Message::RequestVoteReply { granted }),
        (any_slice(), any_index())
            .prop_map(|(slice, leader_commit)| Message::AppendEntries { slice, leader_commit }),
        any_index().prop_map(|match_index| Message::AppendEntriesReply(AppendReply::Accepted {
            match_index
        })),
        (any_entry_id(), any_entry_id()).prop_map(|(prev, hint)| Message::AppendEntriesReply(
            AppendReply::Rejected { prev, hint }
        )),
        (any_index(), any::<u64>(), any_cluster_time()).prop_map(|(commit_index, round, time)| {
            Message::Heartbeat { commit_index, round: Round(round), time }
        }),
        any::<u64>().prop_map(|round| Message::HeartbeatReply { round: Round(round) }),
        any_index().prop_map(|commit_index| Message::CommitNotice { commit_index }),
        (snapshot, any_index(), 0_u64..1 << 50, any_bytes(300), any::<bool>()).prop_map(
            |(snapshot, above, offset, data, done)| {
                let chunk = SnapshotChunk { above, offset, data, done };
                Message::InstallSnapshot { snapshot: Box::new(snapshot), chunk }
            }
        ),
        (any_entry_id(), 0_u64..1 << 50, any_index()).prop_map(
            |(last_included, next_offset, above)| {
                let reply = SnapshotReply::Received { next_offset, above };
                Message::InstallSnapshotReply { last_included, reply }
            }
        ),
        (any_entry_id(), 0_u64..1 << 50, any_index()).prop_map(
            |(last_included, next_offset, above)| {
                let reply = SnapshotReply::Missing { next_offset, above };
                Message::InstallSnapshotReply { last_included, reply }
            }
        ),
        (any_entry_id(), any_index()).prop_map(|(last_included, match_index)| {
            Message::InstallSnapshotReply {
                last_included,
                reply: SnapshotReply::Installed { match_index },
            }
        }),
        Just(Message::NewerTerm),
        Just(Message::TimeoutNow),
        any::<u64>().prop_map(|read| Message::ReadIndex { read: ReadId(read) }),
        (any::<u64>(), proptest::option::of(any_index()))
            .prop_map(|(read, index)| Message::ReadIndexReply { read: ReadId(read), index }),
    ]
}

fn any_message() -> impl Strategy<Value = PeerMessage> {
    let raft = (any_node(), any_node(), any_term(), any_raft_message()).prop_map(
        |(from, to, term, message)| PeerMessage::Raft(Envelope { from, to, term, message }),
    );
    let forward = (any_term(), any::<u64>(), any::<u64>(), vec(any_bytes(100), 0..5)).prop_map(
        |(term, boot, oldest_attempt, commands)| {
            PeerMessage::Forward(Forward { term, boot, oldest_attempt, commands })
        },
    );
    let why = prop_oneof![
        Just(ForwardRefusal::NotLeader),
        Just(ForwardRefusal::Overloaded),
        Just(ForwardRefusal::NoSpace),
        Just(ForwardRefusal::Unsupported)
    ];
    let refused = (any_term(), any::<u64>(), vec(any::<u64>(), 0..5), why).prop_map(
        |(term, boot, attempts, why)| {
            PeerMessage::ForwardRefused(ForwardRefused { term, boot, attempts, why })
        },
    );
    let space = any::<bool>().prop_map(|is_short| PeerMessage::DiskSpace { is_short });
    let acknowledged =
        (any_term(), vec((any_node(), any_index()), 0..5), any_index(), any::<[u64; 3]>())
            .prop_map(|(term, members, index, [uploaded_us, verified_us, replayed_us])| {
                PeerMessage::Acknowledged(Acknowledged {
                    term,
                    members,
                    archived: Box::new(tenure_replica::Archived {
                        index,
                        object: index.to_string(),
                        uploaded_us,
                        verified_us,
                        replayed_us,
                    }),
                })
            });
    let state_hash = (any::<u64>(), any::<u64>())
        .prop_map(|(index, hash)| PeerMessage::StateHash { index, hash });
    let log_hash = (any_term(), any::<u64>()).prop_map(|(term, hash)| {
        PeerMessage::LogHash(LogHash { term, applied: EntryId::new(Index(7), Term(2)), hash })
    });
    let state_hash = prop_oneof![state_hash, log_hash];
    let state_report =
        (any_node(), any::<[u64; 3]>()).prop_map(|(origin, [hash, data_hash, rank])| {
            PeerMessage::StateReport(Some(StateReport {
                origin,
                digest: Digest { hash, data_hash, rank },
            }))
        });
    let state_query =
        (any_term(), any_index(), any::<u64>()).prop_map(|(term, index, data_hash)| {
            PeerMessage::StateQuery(StateQuery {
                term,
                last: EntryId::new(index, Term(1)),
                data_hash,
            })
        });
    let state_report = prop_oneof![state_report, state_query, Just(PeerMessage::StateReport(None))];
    let members = prop_oneof![any_change_members(), any_members_changed()];
    let repair = prop_oneof![
        vec(any::<u8>(), 0..9).prop_map(|data| Repair::Request(data.into())),
        vec(any::<u8>(), 0..9).prop_map(|data| Repair::Response(data.into())),
        any_index().prop_map(Repair::NeedsSnapshot),
        any_index().prop_map(Repair::NeedsEntry),
    ];
    let extend = any::<(u64, u64, [u8; 3])>().prop_map(|(boot, number, command)| {
        PeerMessage::ExtendTimers(ExtendTimers {
            boot,
            number: RequestId(number),
            command: command.to_vec().into(),
        })
    });
    let extended = any::<[u64; 5]>().prop_map(|[boot, number, voted, led, time]| {
        let number = RequestId(number);
        let voted_term = Term(voted);
        let led_term = Term(led);
        PeerMessage::ExtendTimersReply(ExtendTimersReply {
            boot,
            number,
            voted_term,
            led_term,
            applied_time: ClusterTime(time),
            voters_hash: (boot ^ time) as u32,
        })
    });
    let said = prop_oneof![
        extend,
        extended,
        space,
        acknowledged,
        state_hash,
        state_report,
        repair.prop_map(PeerMessage::Repair)
    ];
    prop_oneof![6 => raft, 1 => forward, 1 => refused, 3 => said, 2 => members]
}

fn any_urls() -> impl Strategy<Value = Vec<String>> {
    vec(".{0,20}", 0..4)
}

fn any_change_members() -> impl Strategy<Value = PeerMessage> {
    let learner =
        prop_oneof![Just(Learner::Waits), (1_u32..4).prop_map(|votes| Learner::Joins { votes })];
    let votes = proptest::option::of(1_u32..9);
    let change = prop_oneof![
        (any_node(), any_urls(), learner).prop_map(|(id, peer_urls, learner)| MemberChange::Add {
            id,
            peer_urls,
            learner
        }),
        any_node().prop_map(|id| MemberChange::Remove { id }),
        (any_node(), any_urls()).prop_map(|(id, client_urls)| {
            let info = MemberInfo { client_urls, directory_id: Some(7), ..MemberInfo::default() };
            MemberChange::Publish { id, info }
        }),
        (any_node(), any_urls()).prop_map(|(id, peer_urls)| MemberChange::Update { id, peer_urls }),
        (any_node(), votes, proptest::option::of(any_node()))
            .prop_map(|(id, votes, replaces)| MemberChange::Promote { id, votes, replaces }),
    ];
    (any_term(), any::<(u64, u64, bool)>(), change).prop_map(
        |(term, (boot, number, force), change)| {
            let user = Bytes::from_static(b"ann");
            let caller = (number % 2 == 0).then_some(user);
            PeerMessage::ChangeMembers(ChangeMembers {
                term,
                boot,
                number: RequestId(number),
                change,
                force,
                caller,
            })
        },
    )
}

fn any_members_changed() -> impl Strategy<Value = PeerMessage> {
    let numbers = any::<(u64, u64, u64)>();
    let refusal = prop_oneof![
        Just(ChangeRefusal::MemberNotFound),
        Just(ChangeRefusal::PeerUrlExists),
        Just(ChangeRefusal::NotALearner),
        Just(ChangeRefusal::NotCaughtUp),
        Just(ChangeRefusal::TooManyLearners),
        Just(ChangeRefusal::NoVoters),
        Just(ChangeRefusal::PermissionDenied),
        numbers.prop_map(|(needed, of, reachable)| ChangeRefusal::WouldLoseQuorum {
            needed,
            of,
            reachable
        }),
        ".{0,30}".prop_map(|why| ChangeRefusal::Unsafe { why }),
    ];
    let response = prop_oneof![
        any_index().prop_map(ChangeResponse::Done),
        refusal.prop_map(ChangeResponse::Refused)
    ];
    (any_term(), any::<(u64, u64)>(), response).prop_map(|(term, (boot, number), response)| {
        PeerMessage::MembersChanged(MembersChanged {
            term,
            boot,
            number: RequestId(number),
            response,
        })
    })
}

fn any_members() -> impl Strategy<Value = Members> {
    let member = (any_node(), ".{0,9}", any_urls())
        .prop_map(|(id, name, peer_urls)| MemberAddress { id, name, peer_urls });
    (any::<u64>(), vec(member, 0..5)).prop_map(|(cluster_id, members)| Members {
        cluster_id,
        members,
        initial_state: InitialState::Restored(!cluster_id),
        history_id: HistoryId::new(cluster_id % 3),
    })
}

fn any_hello() -> impl Strategy<Value = Hello> {
    let incarnation = || any::<(u64, u64)>().prop_map(|(boot, id)| Incarnation { boot, id });
    let pin = (any::<u64>(), proptest::option::of(incarnation()), any_term(), any_index())
        .prop_map(|(directory_id, incarnation, term, index)| Pin {
            directory_id,
            incarnation,
            acknowledged: EntryId { term, index },
        });
    (
        any::<(u64, u64, bool)>(),
        any_node(),
        any_node(),
        incarnation(),
        0..3_u8,
        proptest::option::of(pin),
    )
        .prop_map(
            |((cluster_id, directory_id, is_removed), from, to, incarnation, kind, pin)| Hello {
                cluster_id,
                from,
                directory_id,
                incarnation,
                state_machine: "tenure-kv".into(),
                initial_state: InitialState::from_parts(kind, !cluster_id).expect("a kind"),
                history_id: HistoryId::new(directory_id % 3),
                to,
                pin,
                is_removed,
            },
        )
}

fn any_versions() -> impl Strategy<Value = Versions> {
    any::<[u32; 2]>().prop_map(|[oldest, newest]| Versions { oldest, newest })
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

fn any_handshake() -> impl Strategy<Value = Handshake> {
    let lane = prop_oneof![Just(Lane::Urgent), Just(Lane::Bulk)];
    (any_versions(), any_hello(), lane, any_urls()).prop_map(
        |(versions, hello, lane, peer_urls)| Handshake { versions, hello, lane, peer_urls },
    )
}

fn any_handshake_reply() -> impl Strategy<Value = HandshakeReply> {
    (any_versions(), proptest::option::of(any_hello()), proptest::option::of(".{0,100}"))
        .prop_map(|(versions, hello, refusal)| HandshakeReply { versions, hello, refusal })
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
        encode_members_request(versions, &mut out);
        prop_assert_eq!(decode_frame(only_frame(&out)), Ok(Frame::MembersRequest { versions }));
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
        boot: 1,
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
