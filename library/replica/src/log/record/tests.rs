//! Tests that entries and configurations round-trip, and that other bytes never cause a panic.

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

use super::*;

fn ids() -> impl Strategy<Value = NodeId> {
    (1..=u64::MAX).prop_map(|id| NodeId::new(id).unwrap())
}

fn voters() -> impl Strategy<Value = Voters> {
    (btree_map(ids(), 1..=u32::MAX, 0..6), any::<bool>()).prop_map(|(votes, has_quorums)| {
        let voters = Voters::weighted(votes);
        let all_votes = voters.total_votes();
        let quorums = Quorums { election_votes: all_votes, commit_votes: 1 };
        voters.with_quorums((has_quorums && all_votes > 0).then_some(quorums))
    })
}

fn learners() -> impl Strategy<Value = Learner> {
    prop_oneof![
        Just(Learner::Waits),
        Just(Learner::Stays),
        (1..=u32::MAX).prop_map(|votes| Learner::Joins { votes })
    ]
}

fn configurations() -> impl Strategy<Value = Configuration> {
    let context = btree_map(ids(), vec(any::<u8>(), 0..9).prop_map(Bytes::from), 0..4);
    (voters(), proptest::option::of(voters()), btree_map(ids(), learners(), 0..4), context)
        .prop_map(|(voters, old_voters, learners, context)| Configuration {
            voters,
            old_voters,
            learners,
            context,
        })
}

fn payloads() -> impl Strategy<Value = Payload> {
    prop_oneof![
        Just(Payload::Empty),
        vec(any::<u8>(), 0..100).prop_map(|bytes| Payload::Command(bytes.into())),
        configurations().prop_map(|it| Payload::Configuration(Box::new(it))),
    ]
}

proptest! {
    #[test]
    fn encoding_round_trips(
        index in 1..u64::MAX,
        term in 1..=Term::LIMIT.0,
        time in 0..=ClusterTime::LIMIT.0,
        payload in payloads(),
    ) {
        let id = EntryId::new(Index(index), Term(term));
        let entry = Entry { id, time: ClusterTime(time), payload };
        prop_assert_eq!(from_record(to_record(&entry)), Ok(entry));
    }

    #[test]
    fn decoding_arbitrary_bytes_does_not_panic(
        index in any::<u64>(),
        term in any::<u64>(),
        time in any::<u64>(),
        kind in 0..5_u8,
        data in vec(any::<u8>(), 0..200),
    ) {
        if let Ok(entry) = from_parts(index, term, time, kind, data.clone().into()) {
            prop_assert_eq!(entry.id, EntryId::new(Index(index), Term(term)));
        }
    }

    #[test]
    fn decoding_a_corrupt_configuration_does_not_panic(
        configuration in configurations(),
        at in any::<prop::sample::Index>(),
        byte in any::<u8>(),
        cut in any::<prop::sample::Index>(),
    ) {
        let mut bytes = encode_configuration(&configuration);
        prop_assert_eq!(decode_configuration(&bytes), Ok(configuration));
        let cut_off = &bytes[..cut.index(bytes.len())];
        prop_assert_eq!(decode_configuration(cut_off), Err(RecordError::Configuration));
        let at = at.index(bytes.len());
        bytes[at] = byte;
        // Corruption need not be detected here, because checksums protect these bytes. But decoding
        // must terminate, and allocate little.
        let _ = decode_configuration(&bytes);
    }
}

#[test]
fn oversized_list_length_is_rejected_before_reading() {
    for claimed in [MAX_MEMBERS as u32 + 1, u32::MAX] {
        assert_eq!(decode_configuration(&claimed.to_le_bytes()), Err(RecordError::Configuration));
    }
}

#[test]
fn invalid_index_term_time_or_kind_is_rejected() {
    for (index, term) in [(0, 1), (1, 0), (u64::MAX, 1), (1, Term::LIMIT.0 + 1)] {
        assert_eq!(
            from_parts(index, term, 0, KIND_EMPTY, Bytes::new()),
            Err(RecordError::InvalidId)
        );
    }
    let late = ClusterTime::LIMIT.0 + 1;
    assert_eq!(from_parts(1, 1, late, KIND_EMPTY, Bytes::new()), Err(RecordError::Time));
    assert_eq!(from_parts(1, 1, 0, 3, Bytes::new()), Err(RecordError::UnknownKind(3)));
}
