//! Validation of the records in a checkpoint part: their order, and their consistency with earlier
//! records of the same key.

use crate::Revision;
use crate::checkpoint::error::{CheckpointError, require};
use crate::checkpoint::part::{MAX_COUNT, Progress};
use crate::tables::keys::record::{Change, Record};
use crate::tables::keys::state::Keys;

/// Checks an MVCC record of a checkpoint: its revision must be above the previous record's and not
/// above the table's latest revision, and its key must be valid.
pub(crate) fn check_place(
    keys: &Keys,
    progress: &Progress,
    revision: Revision,
    key: &[u8],
) -> Result<(), CheckpointError> {
    require(progress.last_revision < revision, "records are out of order")?;
    require(revision.sub < u32::MAX, "too many changes in one revision")?;
    require(revision.main <= keys.revision(), "a record is newer than the latest revision")?;
    // etcd's restore marks a bumped revision with the empty key, and compacts there.
    require(!key.is_empty() || revision.main <= keys.compact_revision(), "a key is empty")
}

/// Checks that `change`, read from a checkpoint, is a valid successor of `old`, the current put of
/// its key.
///
/// If `change` is at or below the compact revision, the compaction should have dropped `old`. Then
/// `old` is accepted only if it was restored from an earlier part of the checkpoint (up to the
/// revision `since`), or was written in the compact revision itself.
pub(crate) fn check_change(
    compact_revision: i64,
    since: i64,
    revision: Revision,
    change: Change<'_>,
    old: Option<&Record>,
) -> Result<(), CheckpointError> {
    if let Some(old) = old
        && revision.main <= compact_revision
    {
        // Only in the compact revision itself may a key have two records.
        let is_possible = old.revision().main == compact_revision || old.revision().main <= since;
        require(is_possible, "a superseded record should have been compacted")?;
    }
    match change {
        Change::Delete if revision.main < compact_revision => {
            require(since > 0, "a tombstone should have been compacted")
        }
        Change::Delete if revision.main == compact_revision => Ok(()),
        Change::Put { create_revision, version, .. } if revision.main <= compact_revision => {
            let is_possible = (2..=revision.main).contains(&create_revision)
                && (1..=MAX_COUNT).contains(&version);
            require(is_possible, "invalid create revision or version")
        }
        Change::Delete | Change::Put { .. } => {
            let follows = change.follows(revision, old);
            require(follows, "a record is inconsistent with the previous record of its key")
        }
    }
}
