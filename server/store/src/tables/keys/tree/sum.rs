//! What a node of the tree says of the records below it.

use crate::tables::keys::record::Record;

/// The number of records, and the create revisions of the first and the last key that was created.
/// Of no records: 0 and an empty range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sum {
    pub(super) records: usize,
    pub(super) first_created: i64,
    pub(super) last_created: i64,
}

impl Default for Sum {
    fn default() -> Self {
        Self { records: 0, first_created: i64::MAX, last_created: i64::MIN }
    }
}

impl Sum {
    pub(super) fn of_record(record: &Record) -> Self {
        let created = record.create_revision();
        Self { records: 1, first_created: created, last_created: created }
    }

    pub(super) fn add(&mut self, other: Sum) {
        self.records += other.records;
        self.first_created = self.first_created.min(other.first_created);
        self.last_created = self.last_created.max(other.last_created);
    }

    /// The sum without one of its records; none if that can only be said by the other records.
    pub(super) fn without(self, record: &Record) -> Option<Self> {
        let created = record.create_revision();
        let is_inside = self.first_created < created && created < self.last_created;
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
