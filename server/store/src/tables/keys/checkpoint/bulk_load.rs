//! Bulk loading of a checkpoint part's records into the table of keys.
//!
//! Each record must be checked against the previous record of its key. Records arrive in revision
//! order, so each search in the key index would touch a different place in memory. Instead the
//! records are gathered, and sorted by key. If there are many, no search is needed: they are merged
//! with the records of the index, and a new tree is built from the leaves up.

use crate::Revision;
use crate::checkpoint::error::{CheckpointError, require};
use crate::checkpoint::part::MAX_COUNT;
use crate::tables::keys::checkpoint::validate::check_change;
use crate::tables::keys::read::sorting::by_key;
use crate::tables::keys::record::{Change, Record, read_ahead};
use crate::tables::keys::state::Keys;

/// The divisor that decides how a checkpoint's MVCC records are loaded: fewer than
/// `key_count / REBUILD_DIVISOR` records are inserted one by one; otherwise the trees of keys are
/// rebuilt.
const REBUILD_DIVISOR: usize = 8;
/// The number of MVCC records that are prefetched together; they fit into the L1 cache.
const PREFETCH_RECORDS: usize = 64;

/// Creates the MVCC record for a checkpoint item. [`add`] later links it to the previous record of
/// its key.
pub(crate) fn record(
    revision: Revision,
    key: &[u8],
    change: Change<'_>,
) -> Result<Record, CheckpointError> {
    if let Change::Put { version, .. } = change {
        require((1..=MAX_COUNT).contains(&version), "invalid create revision or version")?;
    }
    Ok(Record::unlinked(revision, key, change))
}

/// Adds the MVCC `records` of a checkpoint, which must be in revision order, to the table of keys.
/// Unless the table is empty, all of them must be above the compact revision.
pub(crate) fn add(keys: &mut Keys, mut records: Vec<Record>) -> Result<(), CheckpointError> {
    if records.len() < keys.key_count() / REBUILD_DIVISOR {
        insert(keys, &mut records)?;
    } else {
        merge(keys, &mut records)?;
    }
    for record in records {
        keys.remember(record);
    }
    Ok(())
}

/// Inserts a few MVCC records into the table of keys one by one, in key order, so that consecutive
/// searches touch nearby tree nodes.
fn insert(keys: &mut Keys, records: &mut [Record]) -> Result<(), CheckpointError> {
    for place in by_key(records) {
        let record = &mut records[place];
        check(keys, record, keys.latest(record.key()))?;
        if let Some(before) = keys.newest(record.key()) {
            record.follow(before);
        }
        keys.place(record);
    }
    Ok(())
}

/// Rebuilds the trees of present and of deleted keys by merging their MVCC records with `records`,
/// in key order.
fn merge(keys: &mut Keys, records: &mut [Record]) -> Result<(), CheckpointError> {
    let old = keys.take_newest();
    let old: Vec<&Record> = old.iter().collect();
    let old = old
        .chunks(PREFETCH_RECORDS)
        .inspect(|some| read_ahead(some.iter().copied()))
        .flatten()
        .copied();
    let mut old = old.peekable();
    let mut newest = Newest::default();
    let mut last: Option<Record> = None;
    let places: Vec<usize> = by_key(records).collect();
    for (at, &place) in places.iter().enumerate() {
        if at.is_multiple_of(PREFETCH_RECORDS) {
            read_ahead(places[at..].iter().take(PREFETCH_RECORDS).map(|&place| &records[place]));
        }
        let record = &mut records[place];
        let mut before = last.take_if(|last| last.key() == record.key());
        if before.is_none() {
            newest.extend(last.take());
            while let Some(other) = old.next_if(|other| other.key() < record.key()) {
                newest.extend([other.clone()]);
            }
            before = old.next_if(|other| other.key() == record.key()).cloned();
        }
        check(keys, record, before.as_ref().filter(|before| !before.is_tombstone()))?;
        if let Some(before) = &before {
            record.follow(before);
        }
        keys.account_for(record, before.as_ref());
        last = Some(record.clone());
    }
    newest.extend(last.into_iter().chain(old.cloned()));
    keys.set_newest(newest.live, newest.dead);
    Ok(())
}

fn check(keys: &Keys, record: &Record, present: Option<&Record>) -> Result<(), CheckpointError> {
    check_change(keys.compact_revision(), 0, record.revision(), record.change(), present)
}

/// The newest MVCC record of each key, in the order of the keys.
#[derive(Default)]
struct Newest {
    live: Vec<Record>,
    dead: Vec<Record>,
}

impl Extend<Record> for Newest {
    fn extend<I: IntoIterator<Item = Record>>(&mut self, records: I) {
        for record in records {
            if record.is_tombstone() { &mut self.dead } else { &mut self.live }.push(record);
        }
    }
}
