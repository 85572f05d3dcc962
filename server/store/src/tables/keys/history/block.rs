//! Blocks and segments of the history. Their summaries spare a compaction the cache misses of
//! visiting millions of records.

use std::sync::Arc;

use super::released::Released;
use crate::Revision;
use crate::tables::keys::record::Record;

/// The number of MVCC records in a full block. It is small because a write after a snapshot copies
/// the last block's pointers.
pub(super) const BLOCK_RECORDS: usize = 64;
/// The number of blocks in a full segment. Tests use few, to have many segments.
pub(super) const SEGMENT_BLOCKS: usize = if cfg!(test) { 3 } else { 64 };

/// The facts about consecutive MVCC records that a compaction needs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Summary {
    /// The lowest main revision that any of the records links back to, or `i64::MAX`.
    pub(super) oldest_previous: i64,
    pub(super) has_tombstones: bool,
    pub(super) released: Released,
}

impl Default for Summary {
    fn default() -> Summary {
        Summary { oldest_previous: i64::MAX, has_tombstones: false, released: Released::default() }
    }
}

impl Summary {
    fn add(&mut self, other: &Summary) {
        self.oldest_previous = self.oldest_previous.min(other.oldest_previous);
        self.has_tombstones |= other.has_tombstones;
        self.released.add(other.released);
    }
}

/// Consecutive MVCC records.
#[derive(Debug, Clone)]
pub(super) struct Block {
    pub(super) records: Vec<Record>,
    /// A bitmap of the positions after the first at which a revision begins.
    starts: u64,
    /// The number of bits in the distance from each record back to its key's previous change.
    link_bits: [u8; BLOCK_RECORDS],
    pub(super) summary: Summary,
}

impl Default for Block {
    fn default() -> Block {
        let (records, starts, summary) = Default::default();
        Block { records, starts, link_bits: [0; BLOCK_RECORDS], summary }
    }
}

impl Block {
    pub(super) fn append(&mut self, record: Record, revision: Revision) {
        let position = self.records.len();
        let previous = record.previous_main();
        let distance = previous.map_or(0, |previous| revision.main - previous);
        self.starts |= u64::from(revision.sub == 0 && position > 0) << position;
        self.link_bits[position] = (i64::BITS - distance.leading_zeros()) as u8;
        self.summary.add(&Summary {
            oldest_previous: previous.unwrap_or(i64::MAX),
            has_tombstones: record.is_tombstone(),
            released: Released::with_predecessor(&record),
        });
        self.records.reserve_exact(BLOCK_RECORDS - position);
        self.records.push(record);
    }

    /// Returns the position of the record at `revision`, given the revision of the `first` record.
    pub(super) fn position(&self, first: Revision, revision: Revision) -> Option<usize> {
        let position = match (revision.main - first.main).min(BLOCK_RECORDS as i64) {
            0 => (revision.sub - first.sub) as usize,
            distance => {
                // Each step clears the lowest bit.
                let starts = (1..distance).fold(self.starts, |bits, _| bits & bits.wrapping_sub(1));
                starts.trailing_zeros() as usize + revision.sub as usize
            }
        };
        // The position is wrong only if the revisions have gaps.
        if self.records.get(position).is_some_and(|record| record.revision() == revision) {
            return Some(position);
        }
        self.records.binary_search_by_key(&revision, Record::revision).ok()
    }

    /// The number of records before `start`.
    pub(super) fn rank(&self, start: Revision) -> usize {
        self.records.partition_point(|record| record.revision() < start)
    }

    /// Returns at least those records that link back by more than `distance` revisions.
    pub(super) fn linking_further_than(&self, distance: i64) -> impl Iterator<Item = &Record> {
        let min_bits = (i64::BITS - distance.max(1).leading_zeros()) as u8;
        let records = self.records.iter().zip(&self.link_bits);
        records.filter(move |&(_, &bits)| bits >= min_bits).map(|(record, _)| record)
    }
}

/// A full block, with its revisions beside the pointer, so that a search does not follow pointers.
#[derive(Debug, Clone)]
pub(super) struct Sealed {
    pub(super) first: Revision,
    pub(super) last: Revision,
    pub(super) block: Arc<Block>,
}

/// Consecutive full blocks.
#[derive(Debug, Clone, Default)]
pub(super) struct Segment {
    pub(super) blocks: Vec<Sealed>,
    pub(super) summary: Summary,
}

impl Segment {
    pub(super) fn append(&mut self, sealed: Sealed) {
        self.summary.add(&sealed.block.summary);
        self.blocks.push(sealed);
    }

    /// The blocks that have records at or after `start`.
    pub(super) fn blocks_from(&self, start: Revision) -> &[Sealed] {
        &self.blocks[self.blocks.partition_point(|sealed| sealed.last < start)..]
    }

    /// Returns a segment of the blocks that have records at or after `start`.
    pub(super) fn without_blocks_below(&self, start: Revision) -> Segment {
        let mut rest = Segment::default();
        self.blocks_from(start).iter().for_each(|sealed| rest.append(sealed.clone()));
        rest
    }
}
