//! Lost values, which no member can read: finding their keys, and removing them from the state.

use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;

use super::record::Record;
use super::state::Keys;
use super::write::Writer;
use crate::table::{Applying, Responses};
use crate::{DeleteRangeRequest, Revision};

/// A put whose value is lost: no member can read it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LostValue {
    /// The key of the put.
    pub key: Bytes,
    /// The revision of the put.
    pub revision: Revision,
    /// Whether this is the key's current value, rather than a value in its history.
    pub is_current: bool,
}

impl fmt::Display for LostValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        /// The length at which a displayed key is truncated, since a key may be as long as a
        /// request.
        const MAX_SHOWN_BYTES: usize = 1024;
        let (shown, rest) = self.key.split_at(self.key.len().min(MAX_SHOWN_BYTES));
        let more = if rest.is_empty() { "" } else { "..." };
        write!(f, "key \"{}{more}\" at revision {}", shown.escape_ascii(), self.revision.main)
    }
}

impl Keys {
    pub(crate) fn lost_values(&self, revisions: &BTreeSet<Revision>) -> Vec<LostValue> {
        let records = self.records_below_compaction(0).chain(self.changes_from(0));
        let describe = |record: &Record| LostValue {
            key: Bytes::copy_from_slice(record.key()),
            revision: record.revision(),
            is_current: self
                .latest(record.key())
                .is_some_and(|it| it.revision() == record.revision()),
        };
        let mut lost: Vec<_> =
            records.filter(|it| revisions.contains(&it.revision())).map(describe).collect();
        lost.sort_unstable_by_key(|it| it.revision);
        lost
    }

    /// Removes the `lost` values, which no member can read: deletes the keys whose current value is
    /// lost, and compacts just far enough to drop all lost values. Simply omitting those puts would
    /// make reads at old revisions return older values.
    pub(crate) fn drop_values(&mut self, lost: &[LostValue]) {
        let mut writer = Writer::new(self, Responses::None);
        for LostValue { key, .. } in lost.iter().filter(|it| it.is_current) {
            writer.delete_range(&DeleteRangeRequest {
                key: key.clone(),
                ..DeleteRangeRequest::default()
            });
        }
        writer.finish(&mut Applying::new(Responses::None, 0));
        let revisions: BTreeSet<_> = lost.iter().map(|it| it.revision).collect();
        // A compaction keeps all changes of its own revision, and a nested transaction may change a
        // key twice.
        let dropped_at = |record: &Record| {
            let replaced =
                record.previous().map(|it| it.revision).filter(|it| revisions.contains(it))?;
            Some(record.revision().main.max(replaced.main + 1))
        };
        let Some(revision) = self.changes_from(0).filter_map(dropped_at).max() else { return };
        if revision > self.revision() {
            self.advance_revision();
        }
        self.compact(revision)
            .expect("a value that is kept was replaced after the last compaction");
    }
}
