//! A buffer of entries that were read from the leader's disk for a follower, and wait for space in
//! its window.
//!
//! Reads compete with the leader's writes for the same disk. If each read returned only one append
//! per write, a follower whose next entry has been evicted from a busy leader's memory would fall
//! further behind, however fast it is. So a read fetches more than the leader is about to write,
//! and the next read begins while those entries are being sent.
//!
//! Buffered entries stay valid, because a leader never changes its entries (paper §5.3).

use std::collections::VecDeque;

use crate::{Entry, Index};

/// Consecutive entries that were read from disk for a follower but not yet sent. They come from at
/// most two reads.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) struct ReadAhead {
    entries: VecDeque<Entry>,
    /// The number of entries that the last read returned.
    last_read_len: usize,
}

impl ReadAhead {
    /// Buffers entries that were read from disk for the follower. Drops them if no read was due, or
    /// if they do not begin right after the buffered entries (at the follower's `next_index`, if
    /// the buffer is empty).
    pub(crate) fn extend(&mut self, next_index: Index, entries: Vec<Entry>) {
        if entries.first().map(|entry| entry.id.index) == self.next_read(next_index) {
            self.last_read_len = entries.len();
            self.entries.extend(entries);
        }
    }

    /// Returns the index at which the next disk read for the follower must begin. Returns `None` if
    /// no read is due, because the buffer still holds entries from two earlier reads.
    pub(crate) fn next_read(&self, next_index: Index) -> Option<Index> {
        let first = self.entries.back().map_or(next_index, |entry| entry.id.index.next());
        (self.entries.len() <= self.last_read_len).then_some(first)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Removes and returns the entries for an append that begins at `first`, up to `max_bytes`. If
    /// the buffer does not begin at `first`, clears it and returns `None`.
    pub(crate) fn take(&mut self, first: Index, max_bytes: usize) -> Option<Vec<Entry>> {
        let is_next = self.entries.front()?.id.index == first;
        let taken =
            is_next.then(|| self.entries.drain(..fitting(&self.entries, max_bytes)).collect());
        if !is_next || self.is_empty() {
            *self = ReadAhead::default();
        }
        taken
    }
}

/// Returns how many of the leading entries fit into an append of `max_bytes`. The first entry
/// always fits.
pub(crate) fn fitting<'a>(entries: impl IntoIterator<Item = &'a Entry>, max_bytes: usize) -> usize {
    let mut bytes = 0;
    let fits = |(position, entry): &(usize, &Entry)| {
        bytes += entry.size_bytes();
        bytes <= max_bytes || *position == 0
    };
    entries.into_iter().enumerate().take_while(fits).count()
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::{ClusterTime, EntryId, Payload, Term};

    fn entries(indexes: Range<u64>) -> Vec<Entry> {
        let entry = |index| Entry {
            id: EntryId::new(Index(index), Term(1)),
            time: ClusterTime(0),
            payload: Payload::Empty,
        };
        indexes.map(entry).collect()
    }

    #[test]
    fn two_reads_are_buffered_and_split_into_appends() {
        let mut ahead = ReadAhead::default();
        let entry_bytes = entries(1..2)[0].size_bytes();
        for read in [1..4, 9..12, 4..6, 6..9] {
            ahead.extend(Index(1), entries(read));
        }
        assert_eq!(ahead.take(Index(1), 2 * entry_bytes), Some(entries(1..3)));
        assert_eq!(ahead.next_read(Index(3)), None);
        assert_eq!(ahead.take(Index(3), 0), Some(entries(3..4)));
        assert_eq!(ahead.next_read(Index(4)), Some(Index(6)));
        assert_eq!(ahead.take(Index(4), usize::MAX), Some(entries(4..6)));
    }

    #[test]
    fn buffer_is_discarded_when_next_index_moves() {
        for next_index in [Index(2), Index(7)] {
            let mut ahead = ReadAhead::default();
            ahead.extend(Index(5), entries(5..9));
            assert_eq!(ahead.take(next_index, usize::MAX), None);
            assert_eq!(ahead.next_read(next_index), Some(next_index));
        }
    }
}
