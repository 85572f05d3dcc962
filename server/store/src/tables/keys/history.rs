//! All changes since the compaction, in the order of their revisions, in blocks.
//!
//! A clone only increments two reference counts; a compaction drops whole blocks; a reader can
//! continue from any revision.

use std::cmp::Ordering;
use std::sync::Arc;

use imbl::OrdMap;

use super::record::Record;
use crate::Revision;

/// The number of MVCC records in a full block. It is small because a write after a snapshot copies
/// the last block's pointers, but large enough that the map of blocks takes only a hundredth of the
/// records' memory.
const BLOCK_RECORDS: usize = 64;

/// Consecutive MVCC records, with summaries that spare readers the cache misses of visiting them.
#[derive(Debug, Clone, Default)]
struct Block {
    records: Vec<Record>,
    /// A bitmap of the positions after the first at which a revision begins.
    starts: u64,
    /// The lowest main revision that any of the records links back to.
    oldest_previous: Option<i64>,
}

impl Block {
    fn append(&mut self, record: Record, sub: u32) {
        let position = self.records.len();
        self.starts |= u64::from(sub == 0 && position > 0) << position;
        self.oldest_previous = self.oldest_previous.into_iter().chain(record.previous_main()).min();
        self.records.reserve_exact(BLOCK_RECORDS - position);
        self.records.push(record);
    }

    /// Returns the record at `revision`, given the revision of the `first` record.
    fn lookup(&self, first: Revision, revision: Revision) -> Option<&Record> {
        let position = match (revision.main - first.main).min(BLOCK_RECORDS as i64) {
            0 => (revision.sub - first.sub) as usize,
            distance => {
                // Each step clears the lowest bit.
                let starts = (1..distance).fold(self.starts, |bits, _| bits & bits.wrapping_sub(1));
                starts.trailing_zeros() as usize + revision.sub as usize
            }
        };
        // The position is wrong only if the revisions have gaps.
        self.records.get(position).filter(|record| record.revision() == revision).or_else(|| {
            self.records.get(self.records.binary_search_by_key(&revision, Record::revision).ok()?)
        })
    }

    /// The number of records before `start`.
    fn rank(&self, start: Revision) -> usize {
        self.records.partition_point(|record| record.revision() < start)
    }
}

/// The first and last revision of a block. Overlapping spans are equal, which is an order because
/// blocks never overlap. So an ordinary lookup finds the block of a revision, which is several
/// times faster than a search for the preceding key.
#[derive(Debug, Clone, Copy, Eq)]
struct Span(Revision, Revision);

impl Ord for Span {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.0 > other.1).cmp(&(other.0 > self.1))
    }
}

impl PartialOrd for Span {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Span {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

/// An append-only sequence of MVCC records, ascending by revision, whose beginning can be dropped.
#[derive(Debug, Clone, Default)]
pub(crate) struct History {
    /// Full blocks, by the revisions of their MVCC records.
    sealed: OrdMap<Span, Arc<Block>>,
    /// The newest block of MVCC records, to which records are appended; never full.
    tail: Arc<Block>,
}

impl History {
    pub(crate) fn push(&mut self, record: Record) {
        let revision = record.revision();
        if let Some(last) = self.last() {
            assert!(last.revision() < revision, "history ascends by revision");
        }
        Arc::make_mut(&mut self.tail).append(record, revision.sub);
        if self.tail.records.len() == BLOCK_RECORDS {
            let full = std::mem::take(&mut self.tail);
            self.sealed.insert(Span(full.records[0].revision(), revision), full);
        }
    }

    fn last(&self) -> Option<&Record> {
        self.tail.records.last().or_else(|| self.sealed.get_max()?.1.records.last())
    }

    pub(crate) fn get(&self, revision: Revision) -> Option<&Record> {
        if let Some((Span(first, _), block)) = self.sealed.get_key_value(&Span(revision, revision))
        {
            return block.lookup(*first, revision);
        }
        let first = self.tail.records.first().map(Record::revision).filter(|&it| it <= revision)?;
        self.tail.lookup(first, revision)
    }

    /// Returns the blocks that may have records at or after `start`.
    fn blocks_from(&self, start: Revision) -> impl Iterator<Item = &Arc<Block>> {
        self.sealed.range(Span(start, start)..).map(|(_, block)| block).chain([&self.tail])
    }

    /// Returns the MVCC records whose main revision is at least `main`, in order.
    pub(crate) fn iter_from(&self, main: i64) -> impl Iterator<Item = &Record> {
        let start = Revision { main, sub: 0 };
        let mut blocks = self.blocks_from(start);
        let first = blocks.find_map(|block| {
            let rest = &block.records[block.rank(start)..];
            (!rest.is_empty()).then_some(rest)
        });
        first.unwrap_or_default().iter().chain(blocks.flat_map(|block| &block.records))
    }

    /// Returns the MVCC records from the revision `main` on whose previous changes are below it.
    pub(super) fn linking_across(&self, main: i64) -> impl Iterator<Item = &Record> {
        let is_below = move |previous: Option<i64>| previous.is_some_and(|it| it < main);
        self.blocks_from(Revision { main, sub: 0 })
            .filter(move |block| is_below(block.oldest_previous))
            .flat_map(|block| &block.records)
            .filter(move |record| {
                is_below(record.previous_main()) && record.revision().main >= main
            })
    }

    /// Returns the first MVCC record at or after `start`, together with the rest of its block;
    /// `None` if there is no such record.
    pub(crate) fn run_from(&self, start: Revision) -> Option<Run> {
        self.blocks_from(start).find_map(|block| {
            let next = block.rank(start);
            (next < block.records.len()).then(|| Run { block: Arc::clone(block), next })
        })
    }

    /// Drops the blocks whose changes are all below the revision `main`. Up to one block of changes
    /// below that revision may stay.
    pub(crate) fn drop_blocks_below(&mut self, main: i64) {
        while let Some(&(span, _)) = self.sealed.get_min() {
            if span.1.main >= main {
                return;
            }
            self.sealed.remove(&span);
        }
        if self.tail.records.last().is_some_and(|last| last.revision().main < main) {
            self.tail = Arc::default();
        }
    }
}

/// An iterator over consecutive changes of keys within one block of the MVCC history. It stays
/// valid even if a compaction drops the block.
#[derive(Debug)]
pub(crate) struct Run {
    /// The block of the MVCC history whose records are iterated over; never empty.
    block: Arc<Block>,
    next: usize,
}

impl Run {
    /// The revision just after this iterator's last change. Passing it to `History::run_from`
    /// continues with the next block of the history.
    pub(crate) fn end(&self) -> Revision {
        let last = self.block.records.last().expect("it was found in the block").revision();
        Revision { sub: last.sub + 1, ..last }
    }
}

impl Iterator for Run {
    type Item = Record;

    fn next(&mut self) -> Option<Record> {
        let record = self.block.records.get(self.next).cloned();
        self.next += 1;
        record
    }
}

#[cfg(test)]
mod tests {

    use proptest::prelude::*;

    use super::*;
    use crate::tables::keys::record::Change;

    /// Generates up to 400 ascending revisions of one to three changes each, with some gaps.
    fn revisions() -> impl Strategy<Value = Vec<Revision>> {
        proptest::collection::vec((1..3_i64, 1..4_u32), 0..400).prop_map(|steps| {
            let mut main = 1;
            let mut revisions = Vec::new();
            for (step, changes) in steps {
                main += step;
                revisions.extend((0..changes).map(|sub| Revision { main, sub }));
            }
            revisions
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn history_matches_a_sorted_list_under_front_truncation(
            revisions in revisions(),
            cuts in proptest::collection::vec(0..700_i64, 1..4),
        ) {
            let mut history = History::default();
            for &revision in &revisions {
                history.push(Record::new(revision, b"k", Change::Delete, None));
            }
            for &revision in &revisions {
                prop_assert_eq!(history.get(revision).map(Record::revision), Some(revision));
            }
            let mut kept_from = 0;
            for cut in cuts {
                history.drop_blocks_below(cut);
                kept_from = kept_from.max(cut);
                let left: Vec<Revision> = history.iter_from(0).map(Record::revision).collect();
                prop_assert!(revisions.ends_with(&left), "only the front goes");
                let below = left.iter().take_while(|revision| revision.main < kept_from).count();
                prop_assert!(below < BLOCK_RECORDS, "less than a block stays that could go");
            }
            for main in kept_from..900 {
                let start = Revision { main, sub: 0 };
                let at = revisions.partition_point(|&revision| revision < start);
                let from: Vec<Revision> = history.iter_from(main).map(Record::revision).collect();
                prop_assert_eq!(&from, &revisions[at..]);
                let records = history.run_from(start).into_iter().flatten();
                let run: Vec<Revision> = records.map(|record| record.revision()).collect();
                let end = history.run_from(start).map_or(start, |run| run.end());
                prop_assert!(from.starts_with(&run));
                prop_assert_eq!(run.len(), from.partition_point(|&revision| revision < end));
                prop_assert_eq!(run.is_empty(), from.is_empty());
                let found = history.get(start).map(Record::revision);
                prop_assert_eq!(found, from.first().copied().filter(|&first| first == start));
            }
        }
    }
}
