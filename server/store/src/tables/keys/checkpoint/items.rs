//! The items of the table of keys in a checkpoint part: their selection, encoding and approximate
//! size.
//!
//! The records that compaction has retained from before the compact revision come first, then the
//! history, all in revision order.

use std::iter;
use std::vec;

use bytes::Bytes;

use crate::table::Items;
use crate::tables::keys::history::Run;
use crate::tables::keys::record::{Change, RECORD_OVERHEAD_BYTES, Record};
use crate::tables::keys::state::Keys;
use crate::wire::{DecodeError, Reader, put_bytes, put_signed, put_varint};
use crate::{Event, EventKind, KeyValue, Revision, ValueView};

/// The approximate size of an MVCC record in a checkpoint besides its key and value, in bytes.
const RECORD_BYTES: u64 = 17;
/// The size of a reference to a value in a file: its length and checksum.
const REFERENCE_BYTES: u64 = 8;

/// Returns the MVCC records below the compact revision that a checkpoint of the changes after
/// `since` must contain, in revision order. These are the puts that are still visible, and the
/// compacted deletes of keys that an earlier part of the checkpoint may contain.
fn below_compaction(keys: &Keys, since: i64) -> Vec<Record> {
    let deletes = deletes_below_compaction(keys, since)
        .map(|(&place, key)| Record::new(place, key, Change::Delete, None));
    let mut records: Vec<_> =
        keys.records_below_compaction(since).cloned().chain(deletes).collect();
    records.sort_unstable_by_key(Record::revision);
    records
}

/// Returns the compacted deletes that an incremental checkpoint of the changes after `since` must
/// contain. A full checkpoint (`since` is 0) needs none.
fn deletes_below_compaction(keys: &Keys, since: i64) -> impl Iterator<Item = (&Revision, &Bytes)> {
    (since > 0).then(|| keys.compacted_tombstones().after(since)).into_iter().flatten()
}

/// Returns the first revision of the MVCC history to write to a checkpoint of the changes after
/// `since`: `since + 1`, or the compact revision if that is later.
fn history_start(keys: &Keys, since: i64) -> Revision {
    Revision { main: keys.compact_revision().max(since + 1), sub: 0 }
}

/// The approximate size of the MVCC records in a checkpoint of the changes after the revision
/// `since`, in bytes.
pub(crate) fn part_bytes(keys: &Keys, since: i64) -> u64 {
    let history = keys.changes_from(history_start(keys, since).main);
    let records = keys.records_below_compaction(since).chain(history);
    let records =
        records.map(|record| record.resident_bytes() - RECORD_OVERHEAD_BYTES + RECORD_BYTES);
    let deletes =
        deletes_below_compaction(keys, since).map(|(_, key)| key.len() as u64 + RECORD_BYTES);
    records.chain(deletes).sum()
}

/// The approximate size of the keys in a full (not incremental) checkpoint, in bytes; an
/// overestimate rather than an underestimate.
pub(crate) fn checkpoint_bytes(keys: &Keys) -> u64 {
    let reference_bytes = if keys.stored_value_bytes() > 0 { REFERENCE_BYTES } else { 0 };
    let needless_bytes = RECORD_OVERHEAD_BYTES - RECORD_BYTES - reference_bytes;
    keys.size_bytes() - keys.stored_value_bytes() - needless_bytes * keys.record_count()
}

/// An encoder of the key table's items for a checkpoint part. It holds a sorted list of the MVCC
/// records below the compact revision, and a clone of the table for the history.
pub(crate) struct KeyItems {
    keys: Keys,
    since: i64,
    stage: Stage,
}

enum Stage {
    /// The remaining MVCC records below the compact revision, in revision order. They are collected
    /// once, without copying their data.
    BelowCompaction(vec::IntoIter<Record>),
    /// The changes that remain to be encoded from the current block of the MVCC history, which is
    /// stored in blocks.
    History(Run),
    Done,
}

impl KeyItems {
    pub(crate) fn new(keys: Keys, since: i64) -> Self {
        let stage = Stage::BelowCompaction(below_compaction(&keys, since).into_iter());
        Self { keys, since, stage }
    }

    fn next_record(&mut self) -> Option<Record> {
        loop {
            let start = match &mut self.stage {
                Stage::BelowCompaction(records) => match records.next() {
                    Some(record) => return Some(record),
                    None => history_start(&self.keys, self.since),
                },
                Stage::History(run) => match run.next() {
                    Some(record) => return Some(record),
                    None => run.end(),
                },
                Stage::Done => return None,
            };
            self.stage = self.keys.run_from(start).map_or(Stage::Done, Stage::History);
        }
    }
}

/// Returns all MVCC records that clients can read, current and historical, in revision order.
pub(crate) fn records(keys: Keys) -> impl Iterator<Item = Record> {
    let mut items = KeyItems::new(keys, 0);
    iter::from_fn(move || items.next_record())
}

impl Items for KeyItems {
    fn put_next(&mut self, out: &mut Vec<u8>) -> bool {
        let record = self.next_record();
        if let Some(record) = &record {
            encode_record(record, out);
        }
        record.is_some()
    }
}

const PUT: u8 = 1;
const DELETE: u8 = 2;
const PUT_BY_REFERENCE: u8 = 3;

fn encode_record(record: &Record, out: &mut Vec<u8>) {
    put_item(record.revision(), record.key(), record.change(), out);
}

fn put_item(revision: Revision, key: &[u8], change: Change<'_>, out: &mut Vec<u8>) {
    out.push(match change {
        Change::Put { value: ValueView::Loaded(_), .. } => PUT,
        Change::Put { value: ValueView::Stored { .. }, .. } => PUT_BY_REFERENCE,
        Change::Delete => DELETE,
    });
    put_signed(revision.main, out);
    put_varint(u64::from(revision.sub), out);
    put_bytes(key, out);
    match change {
        Change::Put { create_revision, version, lease, value } => {
            put_signed(create_revision, out);
            put_signed(version, out);
            put_signed(lease, out);
            match value {
                ValueView::Loaded(bytes) => put_bytes(bytes, out),
                ValueView::Stored { len, crc } => {
                    out.extend([len, crc].into_iter().flat_map(u32::to_le_bytes));
                }
            }
        }
        Change::Delete => {}
    }
}

/// Appends the checkpoint item for the change `event` at `revision` to `out`.
pub(crate) fn put_record(revision: Revision, event: &Event, out: &mut Vec<u8>) {
    let KeyValue { ref key, create_revision, version, lease, ref value, .. } = event.kv;
    let change = match event.kind {
        EventKind::Put => Change::Put { create_revision, version, lease, value: value.view() },
        EventKind::Delete => Change::Delete,
    };
    put_item(revision, key, change, out);
}

/// One change of a key (a put or a delete), as stored in a checkpoint.
pub(crate) struct Item<'a> {
    pub(crate) revision: Revision,
    pub(crate) key: &'a [u8],
    pub(crate) change: Change<'a>,
}

pub(crate) fn take_item<'a>(reader: &mut Reader<'a>) -> Result<Item<'a>, DecodeError> {
    let kind = reader.byte("key item")?;
    if ![PUT, DELETE, PUT_BY_REFERENCE].contains(&kind) {
        return Err(DecodeError::UnknownTag("key item", kind));
    }
    let revision = take_revision(reader)?;
    let key = reader.slice()?;
    if kind == DELETE {
        return Ok(Item { revision, key, change: Change::Delete });
    }
    let create_revision = reader.signed()?;
    let version = reader.signed()?;
    let lease = reader.signed()?;
    let value = if kind == PUT {
        ValueView::Loaded(reader.slice()?)
    } else {
        let len = u32::from_le_bytes(reader.array("length")?);
        let crc = u32::from_le_bytes(reader.array("checksum")?);
        u32::try_from(key.len() as u64 + u64::from(len))
            .map_err(|_| DecodeError::NumberTooLarge)?;
        ValueView::Stored { len, crc }
    };
    Ok(Item { revision, key, change: Change::Put { create_revision, version, lease, value } })
}

fn take_revision(reader: &mut Reader<'_>) -> Result<Revision, DecodeError> {
    let main = reader.signed()?;
    let sub = u32::try_from(reader.varint()?).map_err(|_| DecodeError::NumberTooLarge)?;
    Ok(Revision { main, sub })
}
