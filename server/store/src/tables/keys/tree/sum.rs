//! The summary that the tree keeps for each subtree.

use crate::Revision;
use crate::tables::keys::record::Record;

/// The summary of a subtree: its number of records, and the lowest and highest revisions at which
/// their keys were created and deleted. A present key counts as deleted at `i64::MAX`. An empty
/// subtree has 0 records and empty ranges of revisions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sum {
    pub(super) records: usize,
    pub(super) first_created: i64,
    pub(super) last_created: i64,
    first_deleted: i64,
    last_deleted: i64,
}

impl Default for Sum {
    fn default() -> Self {
        Self {
            records: 0,
            first_created: i64::MAX,
            last_created: i64::MIN,
            first_deleted: i64::MAX,
            last_deleted: i64::MIN,
        }
    }
}

impl Sum {
    #[inline]
    pub(super) fn from_record(record: &Record) -> Self {
        let (created, deleted) = record.generation();
        let deleted = deleted.unwrap_or(i64::MAX);
        Self {
            records: 1,
            first_created: created,
            last_created: created,
            first_deleted: deleted,
            last_deleted: deleted,
        }
    }

    pub(super) fn add(&mut self, other: Sum) {
        self.records += other.records;
        self.first_created = self.first_created.min(other.first_created);
        self.last_created = self.last_created.max(other.last_created);
        self.first_deleted = self.first_deleted.min(other.first_deleted);
        self.last_deleted = self.last_deleted.max(other.last_deleted);
    }

    /// Returns the summary without `record`; `None` if that record may be the only one with a
    /// lowest or highest revision, so that the summary must be recomputed.
    pub(super) fn without(self, record: &Record) -> Option<Self> {
        let own = Self::from_record(record);
        let stays = |first, own, last| first == last || first < own && own < last;
        let is_unchanged = self.records > 1
            && stays(self.first_created, own.first_created, self.last_created)
            && stays(self.first_deleted, own.first_deleted, self.last_deleted);
        is_unchanged.then(|| Self { records: self.records - 1, ..self })
    }

    /// Whether all of the keys, or none, existed just before `change`; `None` if the summary cannot
    /// tell. For one record, that happens only in the middle of a transaction.
    pub(super) fn existed_before(&self, change: Revision) -> Option<bool> {
        let next_whole_revision = change.main + i64::from(change.sub > 0);
        if self.first_created >= next_whole_revision || self.last_deleted < change.main {
            return Some(false);
        }
        (self.last_created < change.main && self.first_deleted >= next_whole_revision)
            .then_some(true)
    }
}

impl FromIterator<Sum> for Sum {
    fn from_iter<I: IntoIterator<Item = Sum>>(sums: I) -> Self {
        let mut all = Self::default();
        sums.into_iter().for_each(|sum| all.add(sum));
        all
    }
}
