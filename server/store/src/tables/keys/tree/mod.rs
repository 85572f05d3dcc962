//! The newest record of each key, in the order of the keys: a persistent B+ tree.
//!
//! A clone only increments two reference counts. A write copies the nodes on its path if a clone
//! still uses them, and changes them in place otherwise. Each node stores the number of records
//! below it, and the lowest and highest create revision of their keys. So the keys of a range can
//! be counted, and its first or last created key found, without a scan. Contenders for a lock need
//! these queries, and so do reads at an old revision.

mod by_creation;
mod existing;
pub(super) mod generations;
mod node;
mod range;
mod sorted;
mod sum;
mod walk;

pub(crate) use by_creation::{ByCreation, Order};
pub(crate) use existing::Existing;
use node::{Child, Target};
pub(crate) use range::Range;
use sorted::Duplicates;
pub(super) use sorted::{common_bytes, head};
use sum::Sum;
pub(crate) use walk::Walk;

use super::interval::Interval;
use super::record::Record;
use crate::Revision;

/// A persistent B+ tree with at most one MVCC record (a put or a tombstone) per key. Only the
/// tree of [`generations`] has several.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tree {
    root: Child,
}

impl Tree {
    /// Builds a tree bottom-up from `records`, which must be in key order.
    pub(crate) fn from_sorted(records: Vec<Record>) -> Self {
        Self { root: Child::from_sorted(records) }
    }

    pub(crate) fn len(&self) -> usize {
        self.root.sum.records
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&Record> {
        let (records, at) = self.root.search(key);
        at.ok().map(|at| &records[at])
    }

    /// Inserts a record, and returns the record of the same key that it replaces, if any.
    pub(crate) fn insert(&mut self, record: Record) -> Option<Record> {
        self.insert_with(record, Duplicates::Replaced)
    }

    fn insert_with(&mut self, record: Record, duplicates: Duplicates) -> Option<Record> {
        let added = Sum::from_record(&record);
        let (old, split) = self.root.insert(record, added, duplicates);
        if let Some(right) = split {
            self.root.grow(right);
        }
        old.map(|old| old.record)
    }

    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<Record> {
        // Nothing is copied for a key that is not there.
        self.get(key)?;
        self.remove_target(Target::Key(key))
    }

    fn remove_target(&mut self, target: Target<'_>) -> Option<Record> {
        let removed = self.root.remove(target);
        self.root.shrink();
        removed
    }

    /// All records, in the order of their keys.
    pub(crate) fn iter(&self) -> Range<'_> {
        self.range(&Interval::From(b""))
    }

    /// The records of a key range, in the order of their keys.
    pub(crate) fn range(&self, interval: &Interval<'_>) -> Range<'_> {
        match interval {
            Interval::Point(key) => match self.root.search(key) {
                (records, Ok(at)) => Range::one(records, at),
                (_, Err(_)) => Range::default(),
            },
            Interval::Span(..) | Interval::From(_) => {
                Range::new(&self.root, interval.start(), self.ranks(interval).len())
            }
        }
    }

    /// The number of records in a key range.
    pub(crate) fn count(&self, interval: &Interval<'_>) -> usize {
        self.ranks(interval).len()
    }

    /// Returns a cursor over the records of a key range. The cursor does not borrow the tree.
    pub(crate) fn walk(&self, interval: &Interval<'_>) -> Walk {
        Walk::new(&self.root, interval.start(), self.ranks(interval).len())
    }

    /// Returns a lazy iterator over the records of a key range whose create revision is in
    /// `created`, sorted by create revision.
    pub(crate) fn by_creation(
        &self,
        interval: &Interval<'_>,
        order: Order,
        created: std::ops::RangeInclusive<i64>,
    ) -> ByCreation<'_> {
        ByCreation::new(&self.root, self.ranks(interval), order, created)
    }

    /// Returns the records of a key range whose keys existed just before `change`, in key order.
    /// `tie_break` decides that for keys that the same transaction has created or deleted.
    pub(crate) fn existing<F: Fn(&Record) -> bool>(
        &self,
        interval: &Interval<'_>,
        change: Revision,
        tie_break: F,
    ) -> Existing<'_, F> {
        Existing::new(&self.root, self.ranks(interval), change, tie_break)
    }

    /// Returns the records of a key range in descending key order, each by a search from the root.
    pub(crate) fn descending(&self, interval: &Interval<'_>) -> impl Iterator<Item = &Record> {
        self.ranks(interval).rev().map(|rank| self.root.at_rank(rank))
    }

    /// Returns the positions of a key range's records among all records, in key order.
    fn ranks(&self, interval: &Interval<'_>) -> std::ops::Range<usize> {
        let start = self.root.rank(interval.start());
        let end = match interval {
            Interval::Point(key) => start + usize::from(self.get(key).is_some()),
            Interval::Span(_, end) => self.root.rank(end).max(start),
            Interval::From(_) => self.len(),
        };
        start..end
    }

    /// Panics if a node violates an invariant.
    pub(super) fn check_invariants(&self) {
        self.root.check_invariants(Duplicates::Replaced);
    }
}

#[cfg(test)]
mod tests;
