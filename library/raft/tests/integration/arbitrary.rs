//! Proptest strategies for messages of every kind, both plausible and malicious.

use bytes::Bytes;
use proptest::prelude::*;
use tenure_raft::{
    AppendReply, ClusterTime, Configuration, Entry, EntryId, Index, Learner, LogSlice, Message,
    NodeId, Payload, ReadId, Round, Snapshot, SnapshotChunk, SnapshotReply, Term, Voters,
};

fn n(id: u64) -> NodeId {
    NodeId::new(id).expect("not zero")
}

/// Generates mostly small numbers, so that values often coincide, and some extreme ones, which
/// provoke overflows.
fn number() -> impl Strategy<Value = u64> {
    prop_oneof![
        16 => 0_u64..8,
        2 => 8_u64..300,
        1 => prop_oneof![
            Just(u64::MAX),
            Just(u64::MAX - 1),
            Just(1 << 62),
            Just((1 << 62) + 1),
            any::<u64>(),
        ],
    ]
}

fn index() -> impl Strategy<Value = Index> {
    number().prop_map(Index)
}

pub(crate) fn term() -> impl Strategy<Value = Term> {
    number().prop_map(Term)
}

fn entry_id() -> impl Strategy<Value = EntryId> {
    (index(), term()).prop_map(|(index, term)| EntryId::new(index, term))
}

fn configuration() -> BoxedStrategy<Configuration> {
    let voters = || proptest::collection::vec((1_u64..6, 0_u32..4), 0..5);
    let learner =
        prop_oneof![Just(Learner::Waits), (1_u32..4).prop_map(|votes| Learner::Joins { votes })];
    let learners = proptest::collection::btree_map((1_u64..6).prop_map(n), learner, 0..3);
    let bytes = (0_usize..9).prop_map(|len| Bytes::from(vec![b'c'; len]));
    let context = proptest::collection::btree_map((1_u64..6).prop_map(n), bytes, 0..3);
    (voters(), proptest::option::of(voters()), learners, context)
        .prop_map(|(voters, old, learners, context)| {
            let weighted = |votes: Vec<(u64, u32)>| {
                Voters::weighted(votes.into_iter().map(|(id, v)| (n(id), v)))
            };
            Configuration {
                voters: weighted(voters),
                old_voters: old.map(weighted),
                learners,
                context,
            }
        })
        .boxed()
}

fn payload() -> BoxedStrategy<Payload> {
    prop_oneof![
        1 => Just(Payload::Empty),
        4 => (0_usize..40).prop_map(|len| Payload::Command(Bytes::from(vec![b'x'; len]))),
        1 => configuration().prop_map(|it| Payload::Configuration(Box::new(it))),
    ]
    .boxed()
}

/// Generates valid and out-of-range cluster times.
fn cluster_time() -> BoxedStrategy<ClusterTime> {
    prop_oneof![8 => 0_u64..2_000, 1 => any::<u64>()].prop_map(ClusterTime).boxed()
}

/// Generates slices that `LogSlice::parse` accepts: consecutive entries whose terms and times never
/// decrease.
fn slice() -> BoxedStrategy<LogSlice> {
    let steps = proptest::collection::vec((0_u64..2, 0_u64..50, payload()), 0..6);
    (entry_id(), cluster_time(), steps)
        .prop_filter_map("no entry stands behind the last index", |(prev, mut time, steps)| {
            let mut before = prev;
            let mut entries = Vec::new();
            for (step, later_us, payload) in steps {
                let index = Index(before.index.0.checked_add(1)?);
                before = EntryId::new(index, Term(before.term.0.saturating_add(step)));
                time = time.after(later_us);
                entries.push(Entry { id: before, time, payload });
            }
            LogSlice::parse(prev, entries).ok()
        })
        .boxed()
}

fn snapshot() -> impl Strategy<Value = Snapshot> {
    (entry_id(), cluster_time(), configuration()).prop_map(
        |(last_included, time, configuration)| Snapshot { last_included, time, configuration },
    )
}

/// Generates a message of any kind.
pub(crate) fn message() -> impl Strategy<Value = Message> {
    prop_oneof![request(), reply()]
}

fn request() -> BoxedStrategy<Message> {
    prop_oneof![
        1 => (term(), entry_id())
            .prop_map(|(proposed_term, last)| Message::PreVote { proposed_term, last }),
        1 => (entry_id(), any::<bool>()).prop_map(|(last, leadership_transfer)| {
            Message::RequestVote { last, leadership_transfer }
        }),
        6 => (slice(), index())
            .prop_map(|(slice, leader_commit)| Message::AppendEntries { slice, leader_commit }),
        2 => (index(), number(), cluster_time()).prop_map(|(commit_index, round, time)| {
            Message::Heartbeat { commit_index, round: Round(round), time }
        }),
        2 => (snapshot(), prop_oneof![Just(0), number()], any::<bool>()).prop_map(
            |(snapshot, offset, done)| {
                let data = Bytes::from_static(b"abc");
                let chunk = SnapshotChunk { above: Index(0), offset, data, done };
                Message::InstallSnapshot { snapshot: Box::new(snapshot), chunk }
            }
        ),
        1 => (snapshot(), number(), index()).prop_map(|(snapshot, offset, above)| {
            let chunk = SnapshotChunk { above, offset, ..SnapshotChunk::default() };
            Message::InstallSnapshot { snapshot: Box::new(snapshot), chunk }
        }),
        1 => index().prop_map(|commit_index| Message::CommitNotice { commit_index }),
        1 => Just(Message::NewerTerm),
        1 => Just(Message::TimeoutNow),
        1 => number().prop_map(|read| Message::ReadIndex { read: ReadId(read) }),
    ]
    .boxed()
}

fn reply() -> BoxedStrategy<Message> {
    prop_oneof![
        2 => (term(), any::<bool>())
            .prop_map(|(proposed_term, granted)| Message::PreVoteReply { proposed_term, granted }),
        2 => any::<bool>().prop_map(|granted| Message::RequestVoteReply { granted }),
        4 => index().prop_map(|match_index| {
            Message::AppendEntriesReply(AppendReply::Accepted { match_index })
        }),
        4 => (entry_id(), entry_id()).prop_map(|(prev, hint)| {
            Message::AppendEntriesReply(AppendReply::Rejected { prev, hint })
        }),
        2 => (number(), proptest::option::of(index())).prop_map(|(round, durable_index)| {
            Message::HeartbeatReply { round: Round(round), durable_index }
        }),
        2 => (entry_id(), number(), index(), any::<bool>()).prop_map(
            |(last_included, next_offset, above, lacks)| {
                let reply = if lacks {
                    SnapshotReply::Missing { next_offset, above }
                } else {
                    SnapshotReply::Received { next_offset, above }
                };
                Message::InstallSnapshotReply { last_included, reply }
            }
        ),
        1 => (entry_id(), index()).prop_map(|(last_included, match_index)| {
            let reply = SnapshotReply::Installed { match_index };
            Message::InstallSnapshotReply { last_included, reply }
        }),
        1 => (number(), proptest::option::of(index()))
            .prop_map(|(read, index)| Message::ReadIndexReply { read: ReadId(read), index }),
        2 => index().prop_map(|index| Message::DurableNotice { index }),
        1 => (number(), index())
            .prop_map(|(read, index)| Message::ProvisionalReadIndex { read: ReadId(read), index }),
        1 => number().prop_map(|read| Message::TermCheck { read: ReadId(read) }),
        1 => number().prop_map(|read| Message::TermCheckReply { read: ReadId(read) }),
    ]
    .boxed()
}
