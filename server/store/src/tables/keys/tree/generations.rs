//! The earlier generations of keys that were deleted and then created again.
//!
//! A generation, as in etcd, lasts from the creation of a key to its deletion. The latest one of
//! each key is in the tree of present or of deleted keys. With the earlier ones in a third tree,
//! the keys that existed at an old revision are found without reading any of their versions.

use super::{Duplicates, Existing, Target, Tree};
use crate::Revision;
use crate::tables::keys::interval::Interval;
use crate::tables::keys::record::Record;

/// The tombstones that are not the newest record of their key, ordered by key and revision. They
/// are shared with the history, because the memory budget counts each record once.
#[derive(Debug, Clone, Default)]
pub(crate) struct EarlierGenerations(pub(crate) Tree);

impl EarlierGenerations {
    /// Adds a tombstone, which must be newer than the others of its key.
    pub(crate) fn insert(&mut self, tombstone: &Record) {
        self.0.insert_with(tombstone.clone(), Duplicates::Kept);
    }

    /// Removes a tombstone, which must be the oldest one of its key.
    pub(crate) fn remove(&mut self, tombstone: &Record) {
        let rank = self.0.root.rank(tombstone.key());
        let removed = self.0.remove_target(Target::Rank(rank));
        assert!(
            removed.is_some_and(|it| it.revision() == tombstone.revision()),
            "the generations of a key are compacted in order"
        );
    }

    /// Like [`Tree::existing`].
    pub(crate) fn existing<F: Fn(&Record) -> bool>(
        &self,
        interval: &Interval<'_>,
        change: Revision,
        tie_break: F,
    ) -> Existing<'_, F> {
        without_point(interval, |interval| self.0.existing(interval, change, tie_break))
    }

    /// The number of tombstones of the keys in `interval`.
    pub(crate) fn count(&self, interval: &Interval<'_>) -> usize {
        without_point(interval, |interval| self.0.count(interval))
    }

    /// Panics if a node violates an invariant.
    pub(crate) fn check_invariants(&self) {
        self.0.root.check_invariants(Duplicates::Kept);
    }
}

/// Calls `read` with `interval`, but with a span in place of a point, for which a tree would find
/// only one record.
fn without_point<T>(interval: &Interval<'_>, read: impl FnOnce(&Interval<'_>) -> T) -> T {
    match interval {
        Interval::Point(key) => read(&Interval::Span(key, &[key, &[0][..]].concat())),
        Interval::Span(..) | Interval::From(_) => read(interval),
    }
}
