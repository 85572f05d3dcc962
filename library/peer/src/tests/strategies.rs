//! Proptest strategies that generate arbitrary valid messages.

use bytes::Bytes;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use tenure_raft::{
    AppendReply, ClusterTime, Configuration, Entry, EntryId, Envelope, Index, Learner, LogSlice,
    Message, Payload, ReadId, Round, Snapshot, SnapshotChunk, SnapshotReply, Term, Time, Voters,
};
use tenure_replica::identity::{
    Containment, History, HistoryId, Incarnation, InitialState, LogMark, LogSample, Pin,
};
use tenure_replica::takeover::{Digest, StateQuery, StateReport, TakeoverMessage};
use tenure_replica::{
    Acknowledged, ChangeMembers, ChangeRefusal, ChangeResponse, ExtendTimers, ExtendTimersReply,
    Forward, ForwardRefusal, ForwardRefused, LatencyReport, LogMatch, MemberChange, MemberInfo,
    MembersChanged, PlacementMessage, ProbeId, Repair, RequestId, TransferNotice, TransferReason,
};

use super::node;
use crate::*;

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
    let learner = prop_oneof![
        Just(Learner::Waits),
        Just(Learner::Stays),
        (1_u32..4).prop_map(|votes| Learner::Joins { votes })
    ];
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
        (any::<u64>(), proptest::option::of(any_index())).prop_map(|(round, durable_index)| {
            Message::HeartbeatReply { round: Round(round), durable_index }
        }),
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
        any_index().prop_map(|index| Message::DurableNotice { index }),
        (any::<u64>(), any_index())
            .prop_map(|(read, index)| Message::ProvisionalReadIndex { read: ReadId(read), index }),
        any::<u64>().prop_map(|read| Message::TermCheck { read: ReadId(read) }),
        any::<u64>().prop_map(|read| Message::TermCheckReply { read: ReadId(read) }),
    ]
}

pub(super) fn any_message() -> impl Strategy<Value = PeerMessage> {
    let raft = (any_node(), any_node(), any_term(), any_raft_message()).prop_map(
        |(from, to, term, message)| PeerMessage::Raft(Envelope { from, to, term, message }),
    );
    let space = any::<bool>().prop_map(|is_short| PeerMessage::DiskSpace { is_short });
    let acknowledged =
        (any_term(), vec((any_node(), any_index()), 0..5), any_index(), any::<[u64; 3]>())
            .prop_map(|(term, members, index, [uploaded_us, verified_us, replayed_us])| {
                PeerMessage::Acknowledged(Acknowledged {
                    term,
                    members,
                    archived: Box::new(tenure_replica::BackupProgress {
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
    let state_hash = prop_oneof![state_hash, any_log_match()];
    let state_report =
        (any_node(), any::<[u64; 3]>()).prop_map(|(origin, [hash, data_hash, rank])| {
            PeerMessage::Takeover(TakeoverMessage::StateReport(Some(StateReport {
                origin,
                digest: Digest { hash, data_hash, rank },
            })))
        });
    let state_query =
        (any_term(), any_index(), any::<u64>()).prop_map(|(term, index, data_hash)| {
            PeerMessage::Takeover(TakeoverMessage::StateQuery(StateQuery {
                term,
                last: EntryId::new(index, Term(1)),
                data_hash,
            }))
        });
    let state_report = prop_oneof![
        state_report,
        state_query,
        Just(PeerMessage::Takeover(TakeoverMessage::StateReport(None)))
    ];
    let members = prop_oneof![any_change_members(), any_members_changed()];
    let repair = prop_oneof![
        vec(any::<u8>(), 0..9).prop_map(|data| Repair::Request(data.into())),
        vec(any::<u8>(), 0..9).prop_map(|data| Repair::Response(data.into())),
        any_index().prop_map(Repair::NeedsSnapshot),
        any_index().prop_map(Repair::NeedsEntry),
        (any_index(), any::<(u64, bool)>()).prop_map(|(index, (hash, is_skipped))| {
            Repair::Refusal { entry: tenure_replica::skip::EntryName { index, hash }, is_skipped }
        }),
    ];
    let extend = any::<(u64, u64, [u8; 3])>().prop_map(|(incarnation, number, command)| {
        PeerMessage::ExtendTimers(ExtendTimers {
            incarnation,
            number: RequestId(number),
            command: command.to_vec().into(),
        })
    });
    let extended = (any::<[u64; 5]>(), proptest::option::of(any_configuration()));
    let extended = extended.prop_map(|([incarnation, number, voted, led, time], voters)| {
        let number = RequestId(number);
        let voted_term = Term(voted);
        let led_term = Term(led);
        PeerMessage::ExtendTimersReply(ExtendTimersReply {
            incarnation,
            number,
            voted_term,
            led_term,
            applied_time: ClusterTime(time),
            voters_hash: (incarnation ^ time) as u32,
            promise: (time % 2 == 0).then(|| vec![7; led as usize % 3].into()),
            voters: voters.map(Box::new),
        })
    });
    let said = prop_oneof![
        extend,
        extended,
        any_placement(),
        space,
        acknowledged,
        state_hash,
        state_report,
        repair.prop_map(PeerMessage::Repair)
    ];
    prop_oneof![6 => raft, 2 => any_forwarding(), 3 => said, 2 => members]
}

/// A forwarded write, or a response to one.
fn any_forwarding() -> impl Strategy<Value = PeerMessage> {
    let forward = (any_term(), any::<u64>(), any::<u64>(), vec(any_bytes(100), 0..5)).prop_map(
        |(term, incarnation, oldest_attempt, commands)| {
            PeerMessage::Forward(Forward { term, incarnation, oldest_attempt, commands })
        },
    );
    let why = prop_oneof![
        Just(ForwardRefusal::NotLeader),
        Just(ForwardRefusal::Overloaded),
        Just(ForwardRefusal::TooLarge),
        Just(ForwardRefusal::NoSpace),
        Just(ForwardRefusal::Unsupported)
    ];
    let refused = (any_term(), any::<u64>(), vec(any::<u64>(), 0..5), why).prop_map(
        |(term, incarnation, attempts, why)| {
            PeerMessage::ForwardRefused(ForwardRefused { term, incarnation, attempts, why })
        },
    );
    prop_oneof![2 => forward, 1 => refused]
}

fn any_placement() -> impl Strategy<Value = PeerMessage> {
    let id = || {
        any::<[u64; 2]>().prop_map(|[incarnation, at]| ProbeId { incarnation, sent_at: Time(at) })
    };
    let reason = proptest::option::of(proptest::sample::select(&TransferReason::ALL[..]));
    let notice = (any_term(), any_node(), reason, any::<[u32; 2]>()).prop_map(
        |(term, target, reason, [attempts, queueing_us])| TransferNotice {
            term,
            target,
            reason,
            attempts,
            queueing_us,
        },
    );
    let probe = (id(), proptest::option::of(notice), any::<u64>(), any_index()).prop_map(
        |(id, transfer, longest_wait_us, applied_index)| PlacementMessage::Probe {
            id,
            transfer,
            longest_wait_us,
            applied_index,
            test_bytes: longest_wait_us as u32,
        },
    );
    let reply =
        (id(), vec((any_node(), any::<u32>()), 0..4), any::<(u32, u32, bool, [Option<u64>; 2])>())
            .prop_map(
                |(
                    id,
                    round_trips_us,
                    (disk_us, scheduling_us, can_lead, [idle_us, oldest_forward]),
                )| {
                    let write_us = oldest_forward.map(|it| it as u32);
                    let carries_load = idle_us.map(|it| it % 2 == 0);
                    let report = LatencyReport {
                        round_trips_us,
                        disk_us,
                        scheduling_us,
                        high_scheduling_us: scheduling_us ^ disk_us,
                        can_lead,
                        idle_us,
                        write_us,
                        carries_load,
                    };
                    PlacementMessage::Reply { id, report, oldest_forward }
                },
            );
    let bulk = (id(), 1..100_u32).prop_map(|(id, bytes)| PlacementMessage::BulkProbe { id, bytes });
    prop_oneof![probe, bulk, reply].prop_map(PeerMessage::Placement)
}

fn any_urls() -> impl Strategy<Value = Vec<String>> {
    vec(".{0,20}", 0..4)
}

fn any_change_members() -> impl Strategy<Value = PeerMessage> {
    let learner = prop_oneof![
        Just(Learner::Waits),
        Just(Learner::Stays),
        (1_u32..4).prop_map(|votes| Learner::Joins { votes })
    ];
    let votes = proptest::option::of(1_u32..9);
    let change = prop_oneof![
        (any_node(), any_urls(), learner).prop_map(|(id, peer_urls, learner)| MemberChange::Add {
            id,
            peer_urls,
            learner
        }),
        any_node().prop_map(|id| MemberChange::Remove { id }),
        (any_node(), any::<u32>())
            .prop_map(|(id, priority)| MemberChange::SetPriority { id, priority }),
        (any_node(), any_urls()).prop_map(|(id, client_urls)| {
            let info = MemberInfo { client_urls, directory_id: Some(7), ..MemberInfo::default() };
            MemberChange::Publish { id, info }
        }),
        (any_node(), any_urls()).prop_map(|(id, peer_urls)| MemberChange::Update { id, peer_urls }),
        (any_node(), votes, proptest::option::of(any_node()))
            .prop_map(|(id, votes, replaces)| MemberChange::Promote { id, votes, replaces }),
    ];
    (any_term(), any::<(u64, u64, bool)>(), change).prop_map(
        |(term, (incarnation, number, force), change)| {
            let user = Bytes::from_static(b"ann");
            let caller = (number % 2 == 0).then_some(user);
            PeerMessage::ChangeMembers(ChangeMembers {
                term,
                incarnation,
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
        Just(ChangeRefusal::TooManyReadReplicas),
        Just(ChangeRefusal::ReadReplica),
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
    (any_term(), any::<(u64, u64)>(), response).prop_map(
        |(term, (incarnation, number), response)| {
            PeerMessage::MembersChanged(MembersChanged {
                term,
                incarnation,
                number: RequestId(number),
                response,
            })
        },
    )
}

pub(super) fn any_members() -> impl Strategy<Value = Members> {
    let member = (any_node(), ".{0,9}", any_urls())
        .prop_map(|(id, name, peer_urls)| MemberAddress { id, name, peer_urls });
    (any::<u64>(), vec(member, 0..5)).prop_map(|(cluster_id, members)| Members {
        cluster_id,
        members,

        has_leader: cluster_id % 2 == 0,
        history: history(1, cluster_id),
    })
}

fn any_log_match() -> impl Strategy<Value = PeerMessage> {
    (any_term(), any::<u64>()).prop_map(|(term, hash)| {
        let end = LogSample { id: EntryId::new(Index(7), Term(2)), hash };
        let committed = LogMark { end, sample: LogSample { hash: !hash, ..end } };
        let results = [Containment::Contained, Containment::Missing, Containment::Unknown];
        PeerMessage::LogMatch(match results.get(hash as usize % 4) {
            Some(&result) => LogMatch::Response { term, result },
            None => LogMatch::Request { term, committed, uncommitted: [end].into() },
        })
    })
}

fn history(kind: u8, random: u64) -> History {
    History {
        id: HistoryId::new(random % 3),
        initial_state: InitialState::from_parts(kind, !random).expect("a kind"),
        forced_by: NodeId::new(random % 7),
        replaced: (0..random % 5).filter_map(HistoryId::new).collect(),
        recovery: random / 2,
    }
}

fn any_hello() -> impl Strategy<Value = Hello> {
    let incarnation = || any::<(u64, u64)>().prop_map(|(number, id)| Incarnation { number, id });
    let pin = (any::<u64>(), proptest::option::of(incarnation()), any_term(), any_index())
        .prop_map(|(directory_id, incarnation, term, index)| Pin {
            directory_id,
            incarnation,
            acknowledged: EntryId { term, index },
            committed: EntryId { term, index: Index(index.0 / 2) },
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
                history: history(kind, directory_id),
                is_read_replica: cluster_id % 2 == 0,
                to,
                pin,
                is_removed,
            },
        )
}

pub(super) fn any_versions() -> impl Strategy<Value = Versions> {
    any::<[u32; 2]>().prop_map(|[oldest, newest]| Versions { oldest, newest })
}

pub(super) fn any_handshake() -> impl Strategy<Value = Handshake> {
    let lane = prop_oneof![Just(Lane::Urgent), Just(Lane::Bulk)];
    (any_versions(), any_hello(), lane, any_urls(), any::<bool>()).prop_map(
        |(versions, hello, lane, peer_urls, is_request)| Handshake {
            versions,
            hello,
            lane,
            peer_urls,
            is_request,
        },
    )
}

pub(super) fn any_handshake_reply() -> impl Strategy<Value = HandshakeReply> {
    (any_versions(), proptest::option::of(any_hello()), proptest::option::of(".{0,100}"))
        .prop_map(|(versions, hello, refusal)| HandshakeReply { versions, hello, refusal })
}
