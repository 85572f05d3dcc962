//! The history of changes, and its latest revision: the part of the state that watches need.

use crate::Values;
use crate::garbage::Garbage;
use crate::tables::keys::bases::Bases;
use crate::tables::keys::history::History;
use crate::tables::keys::record::Record;

/// The changes of keys in a state. A clone only costs a few counters. It keeps records that are
/// compacted later, but does not make writes more expensive: the map of the present keys is not
/// part of it.
#[derive(Clone, Debug, Default)]
pub struct Changes {
    history: History,
    /// The records before the oldest change of each key.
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

    /// Discards it; the garbage can be dropped in the background.
    pub fn into_garbage(self) -> Garbage {
        Garbage::new(vec![Box::new(self)])
    }

    /// Whether both read values from the same files.
    pub fn has_same_files(&self, other: &Changes) -> bool {
        self.values.has_same_files(&other.values)
    }

    /// Where its events find their values.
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

    /// Every change from `main` on, in order. Compacted changes are not included.
    pub(super) fn from(&self, main: i64) -> impl Iterator<Item = &Record> {
        self.history.iter_from(main.max(self.compact_revision))
    }

    /// The pair that a change has replaced; none if there was none, or if it has been compacted.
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
