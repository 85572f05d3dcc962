//! All changes since the compaction, in the order of their revisions, in segments of blocks.
//!
//! A clone only increments three reference counts; a compaction drops whole segments and blocks; a
//! reader can continue from any revision.

mod block;
mod released;

use std::ops::Range;
use std::sync::Arc;

use self::block::{BLOCK_RECORDS, Block, SEGMENT_BLOCKS, Sealed, Segment, Summary};
pub(super) use self::released::Released;
use super::record::Record;
use crate::Revision;

/// An append-only sequence of MVCC records, ascending by revision, whose beginning can be dropped.
#[derive(Debug, Clone, Default)]
pub(crate) struct History {
    /// The segments that no longer grow, each with its last revision. None of them is empty.
    closed: Arc<Vec<(Revision, Arc<Segment>)>>,
    /// The segment to which full blocks are appended; never full.
    open: Arc<Segment>,
    /// The newest block of MVCC records, to which records are appended; never full.
    tail: Arc<Block>,
}

fn start_of(main: i64) -> Revision {
    Revision { main, sub: 0 }
}

impl History {
    pub(crate) fn push(&mut self, record: Record) {
        let revision = record.revision();
        assert!(self.last_revision() < Some(revision), "history ascends by revision");
        Arc::make_mut(&mut self.tail).append(record, revision);
        if self.tail.records.len() < BLOCK_RECORDS {
            return;
        }
        let block = std::mem::take(&mut self.tail);
        let sealed = Sealed { first: block.records[0].revision(), last: revision, block };
        Arc::make_mut(&mut self.open).append(sealed);
        if self.open.blocks.len() == SEGMENT_BLOCKS {
            Arc::make_mut(&mut self.closed).push((revision, std::mem::take(&mut self.open)));
        }
    }

    fn last_revision(&self) -> Option<Revision> {
        let of_tail = self.tail.records.last().map(Record::revision);
        let of_open = || Some(self.open.blocks.last()?.last);
        of_tail.or_else(of_open).or_else(|| Some(self.closed.last()?.0))
    }

    pub(crate) fn get(&self, revision: Revision) -> Option<&Record> {
        self.rest_of_block(revision)?.first()
    }

    /// Returns the record at `revision` and the later ones in its block; `None` if there is no
    /// record at that revision.
    pub(super) fn rest_of_block(&self, revision: Revision) -> Option<&[Record]> {
        let segment = self.segments_from(revision).next()?;
        let (first, block) = match segment.blocks_from(revision).first() {
            Some(sealed) => (sealed.first, &sealed.block),
            None => (self.tail.records.first()?.revision(), &self.tail),
        };
        let position = if first <= revision { block.position(first, revision) } else { None };
        Some(&block.records[position?..])
    }

    /// The number of closed segments whose records are all below `start`.
    fn segments_below(&self, start: Revision) -> usize {
        self.closed.partition_point(|(last, _)| *last < start)
    }

    /// Returns the segments that may have records at or after `start`.
    fn segments_from(&self, start: Revision) -> impl Iterator<Item = &Segment> {
        let closed = self.closed[self.segments_below(start)..].iter();
        closed.map(|(_, segment)| &**segment).chain([&*self.open])
    }

    /// Returns the blocks that may have records at or after `start`.
    fn blocks_from(&self, start: Revision) -> impl Iterator<Item = &Arc<Block>> {
        let sealed = self.segments_from(start).flat_map(move |segment| segment.blocks_from(start));
        sealed.map(|sealed| &sealed.block).chain([&self.tail])
    }

    /// Like [`Self::blocks_from`], but skips the segments and blocks whose summaries are not
    /// `wanted`. Also returns a lower bound on each block's main revisions.
    fn blocks_where(
        &self,
        start: Revision,
        wanted: impl Fn(&Summary) -> bool + Copy,
    ) -> impl Iterator<Item = (i64, &Block)> {
        let tail = self.tail.records.first().map(|first| (first.revision().main, &*self.tail));
        self.segments_from(start)
            .filter(move |segment| wanted(&segment.summary))
            .flat_map(move |segment| segment.blocks_from(start))
            .map(|sealed| (sealed.first.main, &*sealed.block))
            .chain(tail)
            .filter(move |(_, block)| wanted(&block.summary))
    }

    /// Returns the MVCC records whose main revision is at least `main`, in order.
    pub(crate) fn iter_from(&self, main: i64) -> impl Iterator<Item = &Record> {
        let start = start_of(main);
        let mut blocks = self.blocks_from(start);
        let first = blocks.find_map(|block| {
            let rest = &block.records[block.rank(start)..];
            (!rest.is_empty()).then_some(rest)
        });
        first.unwrap_or_default().iter().chain(blocks.flat_map(|block| &block.records))
    }

    /// Returns the MVCC records of the revision `main`, in order.
    pub(super) fn iter_at(&self, main: i64) -> impl Iterator<Item = &Record> {
        self.iter_from(main).take_while(move |record| record.revision().main == main)
    }

    /// Returns the revisions below `main` to which the MVCC records after `main` link back.
    pub(super) fn links_across(&self, main: i64) -> impl Iterator<Item = Revision> {
        self.blocks_where(start_of(main + 1), move |summary| summary.oldest_previous < main)
            .flat_map(move |(first, block)| block.linking_further_than(first - main))
            .filter_map(Record::link)
            .filter(move |&(own_main, previous)| previous.main < main && main < own_main)
            .map(|(_, previous)| previous)
    }

    /// Returns the tombstones whose main revisions are in `mains`, in order.
    pub(super) fn tombstones(&self, mains: Range<i64>) -> impl Iterator<Item = &Record> {
        self.blocks_where(start_of(mains.start), |summary| summary.has_tombstones)
            .take_while(move |&(first, _)| first < mains.end)
            .flat_map(|(_, block)| &block.records)
            .filter(move |record| record.is_tombstone() && mains.contains(&record.revision().main))
    }

    /// Returns the sum of [`Released::with_predecessor`] for the records below the revision `main`.
    pub(super) fn released_below(&self, main: i64) -> Released {
        let end = start_of(main);
        let mut sum = Released::default();
        for (_, segment) in &self.closed[..self.segments_below(end)] {
            sum.add(segment.summary.released);
        }
        let blocks = self.segments_from(end).take(1).flat_map(|segment| &segment.blocks);
        for sealed in blocks.take_while(|sealed| sealed.last < end) {
            sum.add(sealed.block.summary.released);
        }
        for block in self.blocks_from(end).take(1) {
            for record in &block.records[..block.rank(end)] {
                sum.add(Released::with_predecessor(record));
            }
        }
        sum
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
        let start = start_of(main);
        let mut closed = self.closed[self.segments_below(start)..].to_vec();
        let first = closed.first_mut().map_or(&mut self.open, |(_, segment)| segment);
        *first = Arc::new(first.without_blocks_below(start));
        self.closed = Arc::new(closed);
        if self.tail.records.last().is_some_and(|last| last.revision() < start) {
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
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::ValueView;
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

    /// Returns changes of keys with very different frequencies, which link to each other.
    fn linked_records(revisions: &[Revision], keys: &[u8]) -> Vec<Record> {
        let mut newest = BTreeMap::<u8, Record>::new();
        let mut records = Vec::new();
        for (&revision, &draw) in revisions.iter().zip(keys.iter().cycle()) {
            let key = draw.leading_zeros() as u8;
            let value = ValueView::Loaded(&[0; 300][..usize::from(draw)]);
            let put = Change::Put { create_revision: 1, version: 1, lease: 0, value };
            let change = if draw % 50 == 1 { Change::Delete } else { put };
            let record = Record::new(revision, &[key], change, newest.get(&key));
            newest.insert(key, record.clone());
            records.push(record);
        }
        records
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn summaries_give_the_results_of_visiting_every_record(
            revisions in revisions(),
            keys in proptest::collection::vec(any::<u8>(), 1..1000),
            cut in 0..400_i64,
            steps in proptest::collection::vec(1..400_i64, 8),
        ) {
            let records = linked_records(&revisions, &keys);
            let mut history = History::default();
            for record in &records { history.push(record.clone()); }
            history.drop_blocks_below(cut);
            let select = |wanted: &dyn Fn(&Record, i64) -> bool| -> Vec<Revision> {
                let selected = records.iter().filter(|it| wanted(it, it.revision().main));
                selected.map(Record::revision).collect()
            };
            for main in steps.into_iter().map(|step| cut + step) {
                let later = records.iter().filter(|it| it.revision().main > main);
                let links = later.filter_map(Record::previous).map(|it| it.revision);
                prop_assert!(history.links_across(main).eq(links.filter(|it| it.main < main)));

                let mains = cut..main;
                let found = history.tombstones(mains.clone()).map(Record::revision);
                let expected = select(&|it, at| mains.contains(&at) && it.is_tombstone());
                prop_assert_eq!(found.collect::<Vec<_>>(), expected);

                let mut sum = history.released_below(cut);
                for record in records.iter().filter(|it| mains.contains(&it.revision().main)) {
                    sum.add(Released::with_predecessor(record));
                }
                prop_assert_eq!(history.released_below(main), sum);
            }
        }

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
