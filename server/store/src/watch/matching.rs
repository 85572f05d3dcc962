//! Finds the watches that a revision concerns, with a bounded amount of work.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::sync::{Arc, Weak};

use super::intervals::Intervals;
use super::large::LargeRevision;
use super::{Changes, WatchBounds};
use crate::tables::keys::record::Record;

/// The changes of one revision that concern any watch.
pub(super) struct Matches<'a, T> {
    pub(super) records: Vec<&'a Record>,
    /// The matches as (watch, index of the change in `records`), in the order of the changes.
    pub(super) pairs: Vec<(T, usize)>,
}

impl<'a, T: Copy + Ord> Matches<'a, T> {
    pub(super) fn new() -> Self {
        Matches { records: Vec::new(), pairs: Vec::new() }
    }

    /// Consumes the changes of `revision`, which come next in `history`, and finds the watches for
    /// each. Returns the number of changes; or stops early and returns `None` if the revision is
    /// too large to be matched change by change.
    pub(super) fn find(
        &mut self,
        revision: i64,
        history: &mut Peekable<impl Iterator<Item = &'a Record>>,
        interested: &Intervals<T>,
        bounds: &WatchBounds,
    ) -> Option<usize> {
        self.records.clear();
        self.pairs.clear();
        let mut count = 0;
        while let Some(record) = history.next_if(|record| record.revision().main == revision) {
            if count >= bounds.revision_changes || self.pairs.len() >= bounds.revision_pairs {
                return None;
            }
            let before = self.pairs.len();
            let position = self.records.len();
            interested.for_each_at(record.key(), &mut |watch| self.pairs.push((watch, position)));
            if self.pairs.len() > before {
                self.records.push(record);
            }
            count += 1;
        }
        Some(count)
    }
}

/// A cache of large revisions (those with many changes), each held only as long as a watch response
/// refers to it. A watch that reaches such a revision later then shares the same copy of its
/// changes.
#[derive(Clone, Debug, Default)]
pub(super) struct LargeRevisions(BTreeMap<i64, Weak<LargeRevision>>);

impl LargeRevisions {
    pub(super) fn get(
        &mut self,
        changes: &Changes,
        revision: i64,
        with_previous: bool,
    ) -> Arc<LargeRevision> {
        let known = self.0.get(&revision).and_then(Weak::upgrade);
        known.filter(|known| known.has_previous() || !with_previous).unwrap_or_else(|| {
            let large = Arc::new(LargeRevision::new(changes, revision, with_previous));
            self.0.retain(|_, known| known.strong_count() > 0);
            self.0.insert(revision, Arc::downgrade(&large));
            large
        })
    }
}
