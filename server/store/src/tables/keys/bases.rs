//! Bases: the puts from before the compact revision whose keys have changed since. Reads at the
//! compact revision still need these puts.
//!
//! Bases arrive one at a time, from ordinary writes, or very many at once, from a compaction or a
//! large delete. Inserting so many into a persistent map would take half the time of such a delete,
//! so they are kept in a sorted array instead.

use std::sync::Arc;

use imbl::OrdMap;

use super::record::Record;
use crate::Revision;

/// A superseded put from before the compact revision that reads still need. Its revision is stored
/// beside it, so that a search does not have to follow pointers.
pub(super) type Base = (Revision, Record);

/// The bases: the puts from before the compact revision whose keys have changed since, which reads
/// at the compact revision still need. They are ordered by revision. A clone only increments a few
/// reference counts.
#[derive(Clone, Debug, Default)]
pub(crate) struct Bases {
    sorted: Arc<Vec<Base>>,
    single: OrdMap<Revision, Record>,
}

impl Bases {
    /// Creates the set from superseded puts, which must be sorted by revision.
    pub(super) fn from_sorted(bases: Vec<Base>) -> Bases {
        Bases { sorted: Arc::new(bases), single: OrdMap::new() }
    }

    pub(crate) fn get(&self, revision: &Revision) -> Option<&Record> {
        match self.sorted.binary_search_by_key(revision, |(revision, _)| *revision) {
            Ok(at) => Some(&self.sorted[at].1),
            Err(_) => self.single.get(revision),
        }
    }

    /// Returns all superseded puts of the set, ascending by revision.
    pub(super) fn values(&self) -> impl Iterator<Item = &Record> {
        let mut sorted = self.sorted.iter().peekable();
        let mut single = self.single.iter().peekable();
        std::iter::from_fn(move || {
            let next_single = single.peek().map(|(revision, _)| **revision);
            let first =
                sorted.next_if(|(revision, _)| next_single.is_none_or(|other| *revision < other));
            first.map(|(_, record)| record).or_else(|| single.next().map(|(_, record)| record))
        })
    }

    pub(super) fn insert(&mut self, (revision, record): Base) {
        self.single.insert(revision, record);
    }

    /// Adds superseded puts, given in any order. The `sorted` array is rebuilt only if their number
    /// is at least a quarter of its length, so that the cost of copying it is amortized; fewer puts
    /// go into the map `single`.
    pub(super) fn insert_all(&mut self, mut bases: Vec<Base>) {
        let is_merged = bases.len() >= self.sorted.len() / 4;
        if is_merged {
            bases.extend(self.sorted.iter().cloned());
        }
        bases.sort_unstable_by_key(|(revision, _)| *revision);
        if is_merged {
            self.sorted = Arc::new(bases);
        } else {
            self.single.extend(bases);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tables::keys::record::Change;

    #[test]
    fn bases_are_sorted_regardless_of_insertion_order() {
        let base = |main| {
            (
                Revision { main, sub: 0 },
                Record::new(Revision { main, sub: 0 }, b"key", Change::Delete, None),
            )
        };
        let mut bases = Bases::from_sorted((0..40).step_by(4).map(base).collect());
        (1..40).step_by(4).for_each(|main| bases.insert(base(main)));
        bases.insert_all((0..10).rev().map(|at| base(4 * at + 2)).collect());
        (3..40).step_by(4).for_each(|main| bases.insert_all(vec![base(main)]));
        assert!(bases.values().map(|record| record.revision().main).eq(0..40));
        assert!((0..41).all(|main| bases.get(&base(main).0).map(Record::revision)
            == (main < 40).then(|| base(main).0)));
    }
}
