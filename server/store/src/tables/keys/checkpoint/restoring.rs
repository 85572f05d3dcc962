//! Restoring keys from a checkpoint: how a part is applied to the table, and the checks of each
//! record.
//!
//! First the records that the part's compaction drops are removed; then its records are added, in
//! the order of their revisions. A put below the compact revision replaces the key's pair, and a
//! delete removes it, whatever changes came between. A record above the compact revision must
//! follow the key's previous one, as when it was written.
//!
//! Most records are gathered until the end of the part, and then [bulk-loaded](super::bulk_load).

use crate::Revision;
use crate::checkpoint::error::{CheckpointError, require};
use crate::checkpoint::part::{Header, Progress};
use crate::tables::keys::checkpoint::bulk_load;
use crate::tables::keys::checkpoint::items::{Item, take_item};
use crate::tables::keys::checkpoint::validate::{check_change, check_place};
use crate::tables::keys::record::{Change, Record};
use crate::tables::keys::state::Keys;
use crate::wire::Reader;

/// Prepares the table for the next part of a checkpoint. A part with the full state resets the
/// table. For an incremental part, advances the revision to that in `header`, and compacts up to
/// the header's compact revision.
pub(crate) fn begin_part(keys: &mut Keys, header: &Header) {
    if header.since == 0 {
        *keys = Keys::restoring(header.revision, header.compact_revision);
        return;
    }
    assert!(header.revision >= keys.revision(), "parts follow each other");
    keys.revision = header.revision;
    if header.compact_revision > keys.compact_revision() {
        let compacted = keys.compact(header.compact_revision);
        compacted.expect("a compaction below the revision and above the one before");
    }
}

/// Validates the next MVCC record of a checkpoint, and adds it to the table or gathers it for bulk
/// loading. A record that the table already has is skipped.
pub(crate) fn restore(
    keys: &mut Keys,
    item: &mut Reader<'_>,
    progress: &mut Progress,
) -> Result<(), CheckpointError> {
    let Item { revision, key, change } = take_item(item)?;
    if progress.is_known || revision.main <= progress.since {
        require(progress.last_revision < revision, "records are out of order")?;
    } else if progress.is_first() || revision.main > keys.compact_revision() {
        check_place(keys, progress, revision, key)?;
        progress.gathered.push(bulk_load::record(revision, key, change)?);
    } else {
        check_place(keys, progress, revision, key)?;
        let old = keys.latest(key);
        check_change(keys.compact_revision(), progress.since, revision, change, old)?;
        put_in_place(keys, revision, key, change);
    }
    progress.last_revision = revision;
    Ok(())
}

/// Finishes restoring a part of a checkpoint: bulk-loads the MVCC records gathered in `progress`
/// into the table.
pub(crate) fn end_part(keys: &mut Keys, progress: &mut Progress) -> Result<(), CheckpointError> {
    bulk_load::add(keys, std::mem::take(&mut progress.gathered))?;
    keys.hash_oldest_tombstones();
    Ok(())
}

fn put_in_place(keys: &mut Keys, revision: Revision, key: &[u8], change: Change<'_>) {
    let compact_revision = keys.compact_revision();
    let is_before = |old: &Record| old.revision().main < compact_revision;
    if revision.main <= compact_revision && keys.latest(key).is_some_and(is_before) {
        keys.drop_compacted(key);
    }
    if change == Change::Delete && revision.main < compact_revision {
        keys.compacted_tombstones_mut().insert(revision, key);
    } else {
        keys.append(Record::new(revision, key, change, keys.newest(key)));
    }
}

/// Compares the next MVCC record of a checkpoint that is being written with `keys`, the table that
/// it was written from. Also makes the checks of [`restore`], except the checks that the table made
/// when it added the record.
pub(crate) fn verify(
    keys: &Keys,
    item: &mut Reader<'_>,
    progress: &mut Progress,
) -> Result<(), CheckpointError> {
    let Item { revision, key, change } = take_item(item)?;
    check_place(keys, progress, revision, key)?;
    if change == Change::Delete && revision.main < keys.compact_revision() {
        // For a delete below the compact revision, only the position is still known.
        check_change(keys.compact_revision(), progress.since, revision, change, None)?;
    } else if revision.main <= keys.compact_revision() {
        let record = same(keys.find(revision).or_else(|| keys.latest(key)), revision, key, change)?;
        check_change(
            keys.compact_revision(),
            progress.since,
            revision,
            change,
            predecessor(keys, record),
        )?;
    } else {
        // Above the compact revision, the table checked the predecessor when it appended the
        // record.
        let next = progress.expected.as_mut().and_then(Iterator::next).or_else(|| {
            progress.expected = keys.run_from(revision);
            progress.expected.as_mut()?.next()
        });
        same(next.as_ref(), revision, key, change)?;
    }
    progress.last_revision = revision;
    Ok(())
}

/// Checks that `record`, from the in-memory state, has the revision, key and change that were read
/// back from the checkpoint, and returns it. Fails if it differs or is `None`.
fn same<'a>(
    record: Option<&'a Record>,
    revision: Revision,
    key: &[u8],
    change: Change<'_>,
) -> Result<&'a Record, CheckpointError> {
    let is_this = |record: &&Record| {
        record.revision() == revision && record.key() == key && record.change() == change
    };
    record
        .filter(is_this)
        .ok_or(CheckpointError::Invalid { why: "a record does not match the state" })
}

/// Returns the put that `record` superseded, if the table still has it.
fn predecessor<'a>(keys: &'a Keys, record: &Record) -> Option<&'a Record> {
    let previous = keys.find(record.previous()?.revision)?;
    Some(previous).filter(|previous| !previous.is_tombstone())
}
