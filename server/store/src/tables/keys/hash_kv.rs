//! etcd's HashKV, bit for bit, so that equal histories in etcd and here have equal hashes.
//!
//! It is a CRC-32C over what etcd's backend file would contain: the name of the bucket, then for
//! every record in order of revision its 17-byte key (18 for a tombstone) and its pair as protobuf.
//! The result is that of etcd after it has finished all its compactions. There is one difference: a
//! pair that was deleted and put again in the compact revision itself is included here, while etcd
//! loses it.
//!
//! No value is read from a file: its record has its checksum.
//!
//! While running, etcd also computes a hash at each compaction, before it removes anything. For the
//! exact revisions of the last ten compactions it returns that hash: see [`at_compaction`]. Such a
//! hash is not part of the state; this module does not store it.

use std::collections::BTreeSet;

use super::interval::Interval;
use super::record::{Change, Record};
use super::state::Keys;
use crate::crc::concatenate;
use crate::{Rejection, Revision, ValueView};

/// The response to a HashKV request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashKv {
    /// CRC-32C of all MVCC records up to `hash_revision`.
    pub hash: u32,
    /// The oldest readable revision at the time of the computation; -1 before the first compaction.
    /// Two hashes can be compared only if their compact revisions are equal.
    pub compact_revision: i64,
    /// The revision up to which the hash was computed.
    pub hash_revision: i64,
}

/// The name of the bucket in etcd's file that holds the keys.
const KEY_BUCKET: &[u8] = b"key";

pub(crate) fn hash_kv(keys: &Keys, revision: i64) -> Result<HashKv, Rejection> {
    let compact_revision = keys.compact_revision();
    if revision > 0 && revision < compact_revision {
        return Err(Rejection::Compacted);
    }
    if revision > keys.revision() {
        return Err(Rejection::FutureRevision);
    }
    let hash_revision = if revision == 0 { keys.revision() } else { revision };
    let finds_one = finds_a_pair(keys, hash_revision);
    let hash = hash_records(keys, hash_revision, finds_one);
    Ok(HashKv { hash, compact_revision, hash_revision })
}

/// Returns the hash that etcd computes during a compaction at `revision`, given the state `before`
/// that compaction.
pub(crate) fn at_compaction(before: &Keys, revision: i64) -> HashKv {
    // A compaction keeps the deletes at its own revision; a request for a hash does not include
    // them.
    let has_tombstone = || {
        before
            .changes_from(revision)
            .take_while(|record| record.revision().main == revision)
            .any(Record::is_tombstone)
    };
    let finds_one = finds_a_pair(before, revision) || has_tombstone();
    let hash = hash_records(before, revision, finds_one);
    HashKv { hash, compact_revision: before.compact_revision(), hash_revision: revision }
}

fn hash_records(keys: &Keys, revision: i64, finds_one: bool) -> u32 {
    let compact_revision = keys.compact_revision();
    let superseded = superseded_at(keys, revision, finds_one);
    let mut below: Vec<_> = keys.records_below_compaction(0).collect();
    below.sort_unstable_by_key(|record| record.revision());
    let records = below.into_iter().chain(keys.changes_from(compact_revision));
    let mut crc = crc32c::crc32c(KEY_BUCKET);
    let mut buffer = Vec::new();
    for record in records.take_while(|record| record.revision().main <= revision) {
        // etcd leaves out a tombstone at the compact revision, because its older versions remove
        // that tombstone.
        if record.revision().main == compact_revision && record.is_tombstone() {
            continue;
        }
        // It also leaves out records up to the compact revision that were superseded since.
        if record.revision().main <= compact_revision && superseded.contains(&record.revision()) {
            continue;
        }
        crc = append_record(crc, record, &mut buffer);
    }
    crc
}

/// Returns the revisions of the key versions that HashKV at `revision` leaves out: each is at or
/// below the compact revision, and was superseded at or before `revision`.
///
/// `finds_one` says whether etcd finds any key that exists at `revision`. If it finds none, it
/// treats the store as "never compacted", and leaves out only what the compaction has removed:
/// records superseded by another change in the compact revision itself.
fn superseded_at(keys: &Keys, revision: i64, finds_one: bool) -> BTreeSet<Revision> {
    let compact_revision = keys.compact_revision();
    if revision < compact_revision {
        return BTreeSet::new();
    }
    let until = if finds_one { revision } else { compact_revision };
    keys.changes_from(compact_revision)
        .take_while(|record| record.revision().main <= until)
        .filter_map(Record::previous)
        .map(|previous| previous.revision)
        .filter(|superseded| superseded.main <= compact_revision)
        .collect()
}

/// Whether etcd, when it computes HashKV at `revision`, finds any key-value pair that a compaction
/// at that revision would keep. If it finds none, it hashes the history as if it had never been
/// compacted.
fn finds_a_pair(keys: &Keys, revision: i64) -> bool {
    // A negative revision is hashed as a time before all revisions.
    revision >= keys.compact_revision()
        && keys.iter_at(&Interval::From(b""), revision).any(|record| is_found(record, revision))
}

/// Whether etcd's HashKV finds `record` when it searches for the pairs that a compaction at
/// `revision` would keep. `record` is the newest record of its key at `revision`. The search misses
/// a key that was deleted and put again in that same revision, because it stops at the delete.
fn is_found(record: &Record, revision: i64) -> bool {
    let follows_a_delete_in =
        |main| record.previous().is_some_and(|previous| previous.revision.main == main);
    record.revision().main < revision || !follows_a_delete_in(revision)
}

/// Extends `crc` with the bytes that etcd stores for an MVCC record: the revision as the key, and
/// the pair as the value. `out` is a scratch buffer.
fn append_record(mut crc: u32, record: &Record, out: &mut Vec<u8>) -> u32 {
    out.clear();
    out.extend_from_slice(&record.revision().main.to_be_bytes());
    out.push(b'_');
    out.extend_from_slice(&u64::from(record.revision().sub).to_be_bytes());
    // `mvccpb.KeyValue` in protobuf: fields in the order of their numbers, zero values left out.
    match record.change() {
        // The marker of a bumped revision has no pair.
        Change::Put { .. } if record.key().is_empty() => {}
        Change::Put { create_revision, version, lease, value } => {
            encode_bytes_field(1, record.key(), out);
            encode_int_field(2, create_revision, out);
            encode_int_field(3, record.revision().main, out);
            encode_int_field(4, version, out);
            match value {
                ValueView::Loaded(bytes) => encode_bytes_field(5, bytes, out),
                ValueView::Stored { len, crc: of_value } => {
                    encode_length(5, len as usize, out);
                    crc = concatenate(crc32c::crc32c_append(crc, out), of_value, len);
                    out.clear();
                }
            }
            encode_int_field(6, lease, out);
        }
        Change::Delete => {
            out.push(b't');
            encode_bytes_field(1, record.key(), out);
        }
    }
    crc32c::crc32c_append(crc, out)
}

const WIRE_VARINT: u8 = 0;
const WIRE_LENGTH_DELIMITED: u8 = 2;

fn encode_int_field(number: u8, value: i64, out: &mut Vec<u8>) {
    if value != 0 {
        out.push(number << 3 | WIRE_VARINT);
        crate::wire::put_varint(value as u64, out);
    }
}

fn encode_bytes_field(number: u8, value: &[u8], out: &mut Vec<u8>) {
    encode_length(number, value.len(), out);
    out.extend_from_slice(value);
}

fn encode_length(number: u8, len: usize, out: &mut Vec<u8>) {
    if len > 0 {
        out.push(number << 3 | WIRE_LENGTH_DELIMITED);
        crate::wire::put_varint(len as u64, out);
    }
}
