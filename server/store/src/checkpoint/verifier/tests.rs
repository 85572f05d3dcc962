//! Tests that the verifier detects an invalid checkpoint while it is written.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::*;
use crate::checkpoint::{Reader, Writer};
use crate::state::State;
use crate::tables::keys::record::{Change, Record};
use crate::{Command, DeleteRangeRequest, PutRequest, Revision, Store};

fn put(key: &'static str) -> Command {
    Command::put(PutRequest { key: key.into(), value: "value".into(), ..PutRequest::default() })
}

fn verify(
    snapshot: &Snapshot,
    since: i64,
    blocks: impl Iterator<Item = Bytes>,
) -> Result<(), CheckpointError> {
    let mut verifier = Verifier::new(snapshot.clone(), since);
    blocks.into_iter().try_for_each(|block| verifier.push(&block))?;
    verifier.finish()
}

/// Returns a snapshot with a single put. The put is written directly to the table of keys, without
/// request validation, so that tests can build the invalid states that a bug could cause.
fn state_of(
    revision: Revision,
    key: &'static [u8],
    create_revision: i64,
    version: i64,
) -> Snapshot {
    let mut state = State::default();
    let change = Change::Put {
        create_revision,
        version,
        lease: 0,
        value: crate::ValueView::Loaded(b"value"),
    };
    state.tables.keys.append(Record::new(revision, key, change, None));
    state.tables.keys.advance_revision();
    state.advance_applied_index(1);
    Snapshot::new(state, 0)
}

const FIRST: Revision = Revision { main: 2, sub: 0 };

#[test]
fn verifier_rejects_what_the_reader_rejects() {
    let later = Revision { main: 3, ..FIRST };
    for (state, why) in [
        (state_of(FIRST, b"", 2, 1), "a key is empty"),
        (state_of(later, b"key", 3, 1), "a record is newer than the latest revision"),
    ] {
        let refusal = Err(CheckpointError::Invalid { why });
        assert_eq!(verify(&state, 0, Writer::new(state.clone())), refusal);
        let mut reader = Reader::new();
        let read = Writer::new(state).try_for_each(|block| reader.push(&block));
        assert_eq!(read, refusal, "the reader says the same");
    }
    let sound = state_of(FIRST, b"key", 2, 1);
    assert_eq!(verify(&sound, 0, Writer::new(sound.clone())), Ok(()));
}

#[test]
#[should_panic(expected = "a record follows from the one before it")]
fn appending_an_update_of_a_missing_key_panics() {
    let _ = state_of(FIRST, b"key", 1, 1);
}

#[test]
#[should_panic(expected = "a record follows from the one before it")]
fn appending_a_skipped_version_panics() {
    let _ = state_of(FIRST, b"key", 2, 2);
}

#[test]
#[should_panic(expected = "a record follows from the one before it")]
fn appending_a_delete_of_a_missing_key_panics() {
    let mut state = State::default();
    state.tables.keys.append(Record::new(FIRST, b"key", Change::Delete, None));
}

#[test]
fn verifier_rejects_a_mismatched_or_corrupt_part() {
    let mut store = Store::new();
    let mut apply =
        |command| assert!(store.apply(store.applied_index() + 1, &command).result.is_ok());
    for command in [put("a"), put("b"), put("a")] {
        apply(command);
    }
    let key = Bytes::from_static(b"b");
    apply(Command::delete_range(DeleteRangeRequest { key, ..DeleteRangeRequest::default() }));
    apply(Command::compact(4));
    let earlier = store.snapshot();
    assert!(store.apply(store.applied_index() + 1, &put("c")).result.is_ok());
    let state = store.snapshot();
    assert_eq!(verify(&state, 0, Writer::new(state.clone())), Ok(()));
    assert_eq!(verify(&state, 5, Writer::part(state.clone(), 5)), Ok(()));
    assert!(verify(&state, 0, Writer::part(state.clone(), 5)).is_err());
    assert!(verify(&state, 0, Writer::new(earlier)).is_err());
    let blocks: Vec<Bytes> = Writer::new(state.clone()).collect();
    for number in 0..blocks.len() {
        let mut fewer = blocks.clone();
        fewer.remove(number);
        assert!(verify(&state, 0, fewer.into_iter()).is_err(), "block {number} is missing");
        for bit in 0..8 * blocks[number].len() {
            let mut flipped = blocks.clone();
            let mut block = flipped[number].to_vec();
            block[bit / 8] ^= 1 << (bit % 8);
            flipped[number] = block.into();
            assert!(verify(&state, 0, flipped.into_iter()).is_err(), "bit {bit} of block {number}");
        }
    }
}

#[test]
fn a_value_of_many_blocks_is_not_moved_for_each_of_them() {
    let mut store = Store::new();
    let value = vec![b'v'; 8 << 20].into();
    let command = Command::put(PutRequest { key: "key".into(), value, ..PutRequest::default() });
    assert!(store.apply(1, &command).result.is_ok());
    let snapshot = store.snapshot();
    let mut writer = Writer::new(snapshot.clone());
    let mut verifier = Verifier::new(snapshot, 0);
    let mut written = BTreeSet::new();
    let mut grown = BTreeSet::new();
    let mut blocks = 0;
    while let Some(block) = writer.next() {
        written.insert(writer.pending_place());
        verifier.push(&block).expect("a sound state");
        grown.insert(verifier.rest.capacity());
        blocks += 1;
    }
    verifier.finish().expect("an end");
    assert!(blocks > 100);
    assert!(written.len() < 10, "it is encoded once, and lies where it is: {written:?}");
    assert!(grown.len() < 20, "what is put together grows by much at a time: {grown:?}");
}

#[test]
fn a_write_copies_no_node_for_a_part_of_the_history() {
    let mut store = Store::new();
    let _ = store.apply(1, &put("a"));
    let writer = Writer::new(store.snapshot());
    let mut verifier = Verifier::new(store.snapshot(), 0);
    let place =
        |store: &Store| store.snapshot().state().keys().latest(b"a").map(std::ptr::from_ref);
    let before = place(&store);
    let _ = store.apply(2, &put("a"));
    assert_eq!(place(&store), before, "the leaf was changed where it is");
    writer.for_each(|block| verifier.push(&block).expect("the state before the write"));
    assert_eq!(verifier.finish(), Ok(()));
}
