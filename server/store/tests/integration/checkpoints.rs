//! Tests that a checkpoint is restored completely or not at all.

use bytes::Bytes;
use proptest::prelude::*;
use tenure_store::checkpoint::{CheckpointError, MAX_PAYLOAD_BYTES, Reader, Writer};
use tenure_store::{Command, DecodeError, PutRequest, Store};

use crate::common::{assert_notices_every_flipped_bit, checkpoint, restore};

fn put(key: &str, value: Vec<u8>) -> Command {
    Command::put(PutRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        value: value.into(),
        ..PutRequest::default()
    })
}

/// Returns a store with a little of everything: a quota, history, old puts retained by a
/// compaction, and a tombstone at the compact revision.
fn small_store() -> Store {
    let commands = [
        "put k=a v=1",
        "put k=b v=1",
        "put k=c v=1",
        "put k=a v=2",
        "del k=c",
        "put k=a v=3",
        "del k=b",
    ];
    let mut store = Store::new();
    for line in commands.iter().chain(&["compact rev=6", "quota gib=2", "put k=d v=long-value"]) {
        let crate::common::Operation::Command(command) = crate::common::parse::operation(line)
        else {
            panic!("{line}")
        };
        assert!(store.apply(store.applied_index() + 1, &command).result.is_ok());
    }
    store
}

/// Returns a store with many key-value pairs, and with some values that each fill several blocks.
fn large_store() -> Store {
    let mut store = Store::new();
    for at in 0..3000_u64 {
        let length = if at % 1000 == 0 { 200_000 } else { at as usize % 90 };
        let command = put(&format!("key-{}", at % 1700), vec![at as u8; length]);
        assert!(store.apply(at + 1, &command).result.is_ok());
    }
    let compact = Command::compact(1500);
    assert!(store.apply(3001, &compact).result.is_ok());
    store
}

#[test]
fn every_flipped_bit_is_noticed() {
    assert_notices_every_flipped_bit(checkpoint(&small_store()));
}

#[test]
fn every_truncation_is_detected() {
    let bytes = checkpoint(&small_store());
    for length in 0..bytes.len() {
        assert_eq!(
            restore(&bytes[..length]).err(),
            Some(CheckpointError::Truncated),
            "{length} bytes"
        );
    }
}

#[test]
fn bytes_after_the_end_are_refused() {
    let mut bytes = checkpoint(&small_store());
    bytes.push(0);
    assert_eq!(restore(&bytes).err(), Some(CheckpointError::Truncated));
    bytes.extend([0; 20]);
    let why = "unknown kind";
    assert_eq!(restore(&bytes).err(), Some(CheckpointError::Damaged { block: 0, why }));
}

#[test]
fn a_large_store_is_restored_from_blocks_of_bounded_size() {
    let store = large_store();
    let blocks: Vec<Bytes> = Writer::new(store.snapshot()).collect();
    assert!(blocks.len() > 8, "large values are cut into blocks");
    assert!(
        blocks.iter().all(|block| block.len() <= 64 * 1024 && block.len() <= MAX_PAYLOAD_BYTES + 9)
    );
    let mut reader = Reader::new();
    for block in &blocks {
        reader.push(block).expect("a block as it was written");
    }
    let restored = reader.finish().expect("all blocks have come");
    restored.check_invariants();
    assert_eq!(restored.state_hash(), store.state_hash());
    assert_eq!(checkpoint(&restored), checkpoint(&store));
}

#[test]
fn a_missing_doubled_or_exchanged_block_is_noticed() {
    let blocks: Vec<Bytes> = Writer::new(large_store().snapshot()).collect();
    let read = |blocks: &[Bytes]| restore(&blocks.concat());
    for at in 0..blocks.len() {
        let mut missing = blocks.clone();
        missing.remove(at);
        assert!(read(&missing).is_err(), "without block {at}");
        let mut doubled = blocks.clone();
        doubled.insert(at, blocks[at].clone());
        assert!(read(&doubled).is_err(), "with block {at} twice");
        if at > 0 {
            let mut exchanged = blocks.clone();
            exchanged.swap(at - 1, at);
            assert!(read(&exchanged).is_err(), "with blocks {} and {at} exchanged", at - 1);
        }
    }
}

#[test]
fn a_block_of_another_checkpoint_is_noticed() {
    let mut store = large_store();
    let ours: Vec<Bytes> = Writer::new(store.snapshot()).collect();
    assert!(store.apply(3002, &put("key-1699", b"changed".to_vec())).result.is_ok());
    let theirs: Vec<Bytes> = Writer::new(store.snapshot()).collect();
    for at in 0..ours.len().min(theirs.len()) {
        if ours[at] != theirs[at] {
            let mut mixed = ours.clone();
            mixed[at] = theirs[at].clone();
            assert!(restore(&mixed.concat()).is_err(), "with block {at} of another");
        }
    }
}

/// Checks that the reader detects a header taken from a checkpoint of the same state at another
/// applied index. The state hash is the same, so only the footer's checksum over all blocks reveals
/// it.
#[test]
fn a_header_with_another_applied_index_is_noticed() {
    let mut store = small_store();
    let ours: Vec<Bytes> = Writer::new(store.snapshot()).collect();
    store.apply_nothing(store.applied_index() + 1);
    let theirs: Vec<Bytes> = Writer::new(store.snapshot()).collect();
    assert_eq!(ours[1], theirs[1]);
    let mixed = [&theirs[..1], &ours[1..]].concat().concat();
    let why = "part checksum mismatch";
    assert_eq!(restore(&mixed).err(), Some(CheckpointError::Invalid { why }));
}

#[test]
fn an_empty_store_has_a_checkpoint_too() {
    let restored = restore(&checkpoint(&Store::new())).expect("a checkpoint can be read");
    assert_eq!(restored.revision(), 1);
    assert_eq!(restored.compact_revision(), -1);
    assert_eq!(restored.applied_index(), 0);
    assert_eq!(restored.state_hash(), Store::new().state_hash());
}

#[test]
fn a_length_beyond_the_bound_is_refused_at_once() {
    let mut reader = Reader::new();
    let lie = [1_u8, 0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0];
    assert!(matches!(reader.push(&lie), Err(CheckpointError::Damaged { block: 0, .. })));
    assert!(reader.push(b"more").is_err(), "an error is final");
    assert!(reader.finish().is_err());
}

/// Encodes a block with a correct checksum.
fn block(kind: u8, number: u64, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_le_bytes();
    let covered = [&number.to_le_bytes()[..], &[kind], &length, payload].concat();
    [&[kind][..], &length, &crc32c::crc32c(&covered).to_le_bytes(), payload].concat()
}

#[test]
fn an_unknown_format_version_is_reported() {
    for version in [6, 10] {
        let header = block(1, 0, &[b"TENURECP", &[version][..]].concat());
        assert_eq!(restore(&header).err(), Some(CheckpointError::UnknownVersion(version)));
    }
}

#[test]
fn counters_that_would_overflow_are_rejected() {
    // As varints: 2^64 - 1 (which is -2^63 as a signed number), and 2^63 - 1 as a signed number.
    let max = [0xff; 9];
    let max_signed = [[0xfe].as_slice(), &[0xff; 8]].concat();
    let max = [&max[..], &[1]].concat();
    let max_signed = [&max_signed[..], &[1]].concat();
    let header = |index: &[u8], revision: &[u8], compact_revision: &[u8]| {
        block(1, 0, &[b"TENURECP\x08\x00", index, revision, compact_revision].concat())
    };
    let refusal = |header: Vec<u8>, put: &[u8]| {
        let mut reader = Reader::new();
        let body = block(2, 1, &[b"\x02\x01", put].concat());
        reader.push(&header).and_then(|()| reader.push(&body)).expect_err("a number is too large")
    };
    // Revision 2 as a signed number is 4. A put (kind 1 in table 2): main, sub, key, create
    // revision, version, lease, value.
    let put = |sub: &[u8], version: &[u8]| [&[4], sub, b"\x01k", &[4], version, &[0, 0]].concat();
    let sound = put(&[0], &[2]);
    for (header, put, why) in [
        (header(&max, &[4], &[4]), &sound, "invalid applied index in the header"),
        (header(&[9], &max_signed, &[4]), &sound, "invalid revisions in the header"),
        (header(&[9], &max_signed, &max_signed), &sound, "invalid revisions in the header"),
        (
            header(&[9], &[4], &[4]),
            &put(&[0xff, 0xff, 0xff, 0xff, 0x0f], &[2]),
            "too many changes in one revision",
        ),
        (header(&[9], &[4], &[4]), &put(&[0], &max_signed), "invalid create revision or version"),
    ] {
        assert_eq!(refusal(header, put), CheckpointError::Invalid { why });
    }
    let mut reader = Reader::new();
    reader.push(&header(&[9], &[4], &[4])).expect("a header as it should be");
    reader.push(&block(2, 1, &[b"\x02\x01", &sound[..]].concat())).expect("a put as it should be");
}

/// Checks that the first part of a checkpoint, which has the full state, may contain neither
/// superseded records nor deletes below the compact revision. A later, incremental part may
/// supersede records of an earlier part, and must contain deletes.
#[test]
fn what_a_compaction_drops_is_not_in_the_first_part() {
    // Index 9, revision 5, compacted there; as a signed, revision 2 is 4. A put: table, kind, main,
    // sub, key, create revision, version, lease, value.
    let header = block(1, 0, &[&b"TENURECP\x08\x00"[..], &[9, 10, 10]].concat());
    let put = |main: u8| [2, 1, main, 0, 1, b'k', 4, 2, 0, 0];
    let delete = [2, 2, 6, 0, 1, b'k'];
    for (count, items, why) in [
        (2, [&put(4)[..], &put(6)].concat(), "a superseded record should have been compacted"),
        (2, [&put(4)[..], &delete].concat(), "a superseded record should have been compacted"),
        (1, delete.to_vec(), "a tombstone should have been compacted"),
    ] {
        let blocks = [header.clone(), block(2, 1, &items)].concat();
        // One table, its number, how many items it has, a hash that is not looked at any more, and
        // the checksum.
        let footer = [&[1, 2, count][..], &[0; 8], &crc32c::crc32c(&blocks).to_le_bytes()].concat();
        let bytes = [blocks, block(3, 2, &footer)].concat();
        assert_eq!(restore(&bytes).err(), Some(CheckpointError::Invalid { why }));
    }
}

/// Checks that the reader rejects the items of unknown or misordered tables before any table sees
/// them.
#[test]
fn items_of_tables_out_of_order_or_unknown_are_refused() {
    let header = block(1, 0, &[&b"TENURECP\x08\x00"[..], &[9, 4, 1]].concat());
    // A put at revision 2, a quota of 7, an item of an unknown table.
    let put = &[2, 1, 4, 0, 1, b'k', 4, 2, 0, 0][..];
    let quota = &[1, 5, 7][..];
    let unknown = &[9, 1][..];
    let outcome = |items: &[&[u8]]| {
        let mut reader = Reader::new();
        reader.push(&header).and_then(|()| reader.push(&block(2, 1, &items.concat())))
    };
    assert_eq!(outcome(&[quota, put]), Ok(()));
    let why = "tables are out of order";
    assert_eq!(outcome(&[put, quota]), Err(CheckpointError::Invalid { why }));
    assert_eq!(
        outcome(&[put, unknown]),
        Err(CheckpointError::Item(DecodeError::UnknownTag("table", 9)))
    );
    // The footer: two tables with one item each, and hashes that are checked only after the counts.
    let end = |counts: &[u8]| {
        let footer = block(3, 2, &[counts, &[0; 12]].concat());
        let body = block(2, 1, &[quota, put].concat());
        restore(&[&header[..], &body, &footer].concat()).err()
    };
    let invalid = |why| Some(CheckpointError::Invalid { why });
    assert_eq!(end(&[2, 1, 1, 2, 1]), invalid("part checksum mismatch"));
    assert_eq!(end(&[2, 1, 1, 2, 2]), invalid("items are missing"));
    assert_eq!(end(&[1, 2, 1]), invalid("items are missing"));
    assert_eq!(end(&[2, 2, 1, 1, 1]), invalid("tables in the footer are out of order"));
}

proptest! {
    #[test]
    fn chunks_may_have_any_size(sizes in proptest::collection::vec(1..200_usize, 1..50)) {
        let store = small_store();
        let bytes = checkpoint(&store);
        let mut reader = Reader::new();
        let mut rest = bytes.as_slice();
        for size in sizes.iter().cycle() {
            let (chunk, after) = rest.split_at((*size).min(rest.len()));
            reader.push(chunk).expect("a chunk of a checkpoint");
            rest = after;
            if rest.is_empty() {
                break;
            }
        }
        prop_assert_eq!(reader.finish().expect("all has come").state_hash(), store.state_hash());
    }

    #[test]
    fn reader_never_panics_on_arbitrary_bytes(
        bytes in proptest::collection::vec(any::<u8>(), 0..200),
    ) {
        prop_assert!(restore(&bytes).is_err());
    }
}

#[test]
fn the_quota_is_restored() {
    let store = small_store();
    let restored = restore(&checkpoint(&store)).expect("a checkpoint can be read");
    assert_eq!(restored.quota_bytes(), Some(2 << 30));
}
