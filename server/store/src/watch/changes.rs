//! The history of changes, and its latest revision: the part of the state that watches need.

use crate::Values;
use crate::garbage::Garbage;
use crate::tables::keys::bases::Bases;
use crate::tables::keys::history::History;
use crate::tables::keys::record::Record;

/// An immutable view of the store's history of changes, for watches.
///
/// A clone only increments a few reference counts. The view keeps alive records that are compacted
/// later. It does not make writes more expensive, because it does not share the tree of present
/// keys.
#[derive(Clone, Debug, Default)]
pub struct Changes {
    history: History,
    /// The superseded puts from before the compact revision, for the `prev_kv` of events.
    bases: Bases,
    pub(super) values: Values,
    revision: i64,
    compact_revision: i64,
}

impl Changes {
    pub(crate) fn new(
        history: History,
        bases: Bases,
        values: Values,
        revision: i64,
        compact_revision: i64,
    ) -> Changes {
        Changes { history, bases, values, revision, compact_revision }
    }

    /// Converts the view to `Garbage`, which the caller can drop in the background to free the
    /// memory.
    pub fn into_garbage(self) -> Garbage {
        Garbage::new(vec![Box::new(self)])
    }

    /// Whether `self` and `other` read values from the same set of files.
    pub fn has_same_files(&self, other: &Changes) -> bool {
        self.values.has_same_files(&other.values)
    }

    /// Mutable access to the storage from which events get their values.
    pub fn values_mut(&mut self) -> &mut Values {
        &mut self.values
    }

    /// The latest revision.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The oldest revision whose changes are available; -1 before the first compaction.
    pub fn compact_revision(&self) -> i64 {
        self.compact_revision
    }

    /// Returns every change from the revision `main` on, in order. Compacted changes are not
    /// included.
    pub(super) fn from(&self, main: i64) -> impl Iterator<Item = &Record> {
        self.history.iter_from(main.max(self.compact_revision))
    }

    /// Returns the changes of the revisions from `first` to `last`, both included.
    pub(super) fn between(&self, first: i64, last: i64) -> impl Iterator<Item = &Record> {
        self.from(first).take_while(move |record| record.revision().main <= last)
    }

    /// Returns the put that `record` superseded; `None` if the key did not exist, or if that put
    /// has been compacted.
    pub(super) fn previous(&self, record: &Record) -> Option<Record> {
        let revision = record.previous()?.revision;
        let found = if revision.main >= self.compact_revision {
            self.history.get(revision)
        } else {
            self.bases.get(&revision)
        };
        found.filter(|record| !record.is_tombstone()).cloned()
    }
}
