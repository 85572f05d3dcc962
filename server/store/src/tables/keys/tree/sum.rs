//! The summary that the tree keeps for each subtree.

use crate::tables::keys::record::Record;

/// The summary of a subtree: its number of records, and their lowest and highest create revision.
/// For tombstones, `last_created` is the highest revision of a delete instead, as in an interval
/// tree. An empty subtree has 0 records and an empty range of revisions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Sum {
    pub(super) records: usize,
    pub(crate) first_created: i64,
    pub(crate) last_created: i64,
}

impl Default for Sum {
    fn default() -> Self {
        Self { records: 0, first_created: i64::MAX, last_created: i64::MIN }
    }
}

impl Sum {
    pub(super) fn from_record(record: &Record) -> Self {
        let (created, deleted) = record.generation();
        Self { records: 1, first_created: created, last_created: deleted.unwrap_or(created) }
    }

    pub(super) fn add(&mut self, other: Sum) {
        self.records += other.records;
        self.first_created = self.first_created.min(other.first_created);
        self.last_created = self.last_created.max(other.last_created);
    }

    /// Returns the summary without `record`; `None` if that record has the lowest or highest create
    /// revision, so that the summary must be recomputed.
    pub(super) fn without(self, record: &Record) -> Option<Self> {
        let own = Self::from_record(record);
        let is_inside =
            self.first_created < own.first_created && own.last_created < self.last_created;
        is_inside.then(|| Self { records: self.records - 1, ..self })
    }
}

impl FromIterator<Sum> for Sum {
    fn from_iter<I: IntoIterator<Item = Sum>>(sums: I) -> Self {
        let mut all = Self::default();
        sums.into_iter().for_each(|sum| all.add(sum));
        all
    }
}
