//! Tests that a record's fields survive its compact encoding.

use proptest::prelude::*;

use super::*;

const FIRST: Revision = Revision { main: 2, sub: 0 };

fn put(revision: Revision, version: i64, previous: Option<&Record>) -> Record {
    let change =
        Change::Put { create_revision: 2, version, lease: 7, value: ValueView::Loaded(b"value") };
    Record::new(revision, b"key", change, previous)
}

#[test]
fn a_record_whose_bytes_have_changed_is_not_intact() {
    let record = put(FIRST, 1, None);
    assert!(record.is_intact());
    for at in [1 + Number::Lease as usize, 2 + Number::Lease as usize] {
        let mut bytes = record.0.slice.to_vec();
        bytes[at] ^= 1;
        let damaged = Record(ThinArc::from_header_and_slice(record.head().clone(), &bytes));
        assert!(!damaged.is_intact());
    }
}

#[test]
fn record_fields_round_trip() {
    let first = put(FIRST, 1, None);
    assert_eq!(first.previous(), None);
    let second = put(Revision { main: 3, sub: 1 }, 2, Some(&first));
    assert_eq!(second.previous(), Some(first.as_previous()));
    assert_eq!(second.predecessor_bytes(), (first.size_bytes(), first.value_bytes()));
    let pair = second.key_value(&Values::default()).expect("a put has a pair");
    assert_eq!((&pair.key[..], &pair.value.clone().into_bytes()[..]), (&b"key"[..], &b"value"[..]));
    assert_eq!((pair.create_revision, pair.mod_revision, pair.version, pair.lease), (2, 3, 2, 7));
    let tombstone =
        Record::new(Revision { main: 4, sub: 0 }, b"key", Change::Delete, Some(&second));
    assert_eq!(
        (tombstone.change(), tombstone.key_value(&Values::default())),
        (Change::Delete, None)
    );
    assert_eq!(tombstone.generation(), (2, Some(4)));
    assert_eq!(tombstone.as_previous().data_bytes, 0);
}

/// Generates non-negative numbers of every bit length.
fn number() -> impl Strategy<Value = i64> {
    (0..i64::MAX / 2, 0..64).prop_map(|(number, shift)| number >> shift)
}

proptest! {
    #[test]
    fn numbers_of_any_size_round_trip(
        [first, step, create_revision, version, lease, sub] in proptest::array::uniform6(number()),
        sign in -1..=1_i64,
        key_bytes in 1..300_usize,
        stored in any::<Option<(u32, u32)>>(),
    ) {
        let key = vec![b'k'; key_bytes];
        let sub = sub as u32;
        let before =
            Record::new(Revision { main: first, sub: sub / 2 }, &key, Change::Delete, None);
        let revision = Revision { main: first + step, sub };
        let change = Change::Put {
            create_revision,
            version: version + 1,
            lease: sign * lease,
            value: stored.map_or(ValueView::Loaded(b"v"), |(len, crc)| ValueView::Stored {
                len: len / 2,
                crc,
            }),
        };
        let mut restored = Record::unlinked(revision, &key, change);
        prop_assert_eq!(restored.previous(), None);
        restored.follow(&before);
        for record in [restored, Record::new(revision, &key, change, Some(&before))] {
            prop_assert_eq!(
                (record.revision(), record.key(), record.change()),
                (revision, &key[..], change)
            );
            prop_assert_eq!(record.previous(), Some(before.as_previous()));
        }
    }
}

#[test]
fn first_put_is_compact_and_can_be_linked_to_a_previous_record() {
    let before = Record::new(Revision { main: 1, sub: u32::MAX }, b"key", Change::Delete, None);
    for (lease, bytes) in [(0, 19), (7, 23)] {
        let change = Change::Put {
            create_revision: 2,
            version: 1,
            lease,
            value: ValueView::Loaded(b"value"),
        };
        let mut record = Record::new(FIRST, b"key", change, None);
        assert_eq!(size_of::<Head>() + record.0.slice.len() - record.data().len(), bytes);
        assert_eq!((record.change(), record.previous()), (change, None));
        record.follow(&before);
        assert_eq!((record.change(), record.previous()), (change, Some(before.as_previous())));
    }
}

#[test]
fn later_versions_with_stored_values_share_a_long_key() {
    let key = b"/registry/leases/kube-node-lease/node-0000001";
    let value = ValueView::Stored { len: 500, crc: 7 };
    let mut records: Vec<Record> = Vec::new();
    for version in 1..=30 {
        let revision = Revision { main: 100_000 * version, sub: 0 };
        let change = Change::Put { create_revision: 100_000, version, lease: 0, value };
        let record = Record::new(revision, key, change, records.last());
        assert_eq!((record.key(), record.change()), (&key[..], change));
        assert_eq!(record.key_value(&Values::default()).expect("it is a put").key, key[..]);
        records.push(record);
    }
    let [first, second, .., last] = &records[..] else { unreachable!() };
    assert!(std::ptr::eq(second.key(), last.key()));
    assert_eq!(last.predecessor_bytes(), (first.size_bytes(), first.value_bytes()));
    assert_eq!(last.resident_bytes(), first.resident_bytes());
    let counters_bytes = 2 * size_of::<usize>();
    assert!(counters_bytes + size_of::<Head>() + last.0.slice.len() <= 64);
}
