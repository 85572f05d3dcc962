//! Entries that were read from the leader's disk for a follower, and wait for space in its window.
//!
//! A read waits for the same disk as the leader's writes. If it brought only one append for each of
//! them, a follower whose next entry has left a busy leader's memory would fall further behind,
//! however fast it is. So a read takes more than the leader is about to write, and the next one
//! begins while it is being sent.
//!
//! What was read stays valid: a leader never changes its entries (paper §5.3).

use std::collections::VecDeque;

use crate::{Entry, Index};

/// The rest of at most two reads, without a gap.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) struct ReadAhead {
    entries: VecDeque<Entry>,
    /// How many entries the last read brought.
    last_read_len: usize,
}

impl ReadAhead {
    /// Keeps what was read, if the stream needs it next. The stream has sent everything before
    /// `next_index`.
    pub(crate) fn extend(&mut self, next_index: Index, entries: Vec<Entry>) {
        if entries.first().map(|entry| entry.id.index) == self.next_read(next_index) {
            self.last_read_len = entries.len();
            self.entries.extend(entries);
        }
    }

    /// Where the next read begins. None while something is left of the read before the last.
    pub(crate) fn next_read(&self, next_index: Index) -> Option<Index> {
        let first = self.entries.back().map_or(next_index, |entry| entry.id.index.next());
        (self.entries.len() <= self.last_read_len).then_some(first)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The entries of an append that begins at `first`. If the stream has gone elsewhere, there are
    /// none, and all is forgotten.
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

/// How many of the entries fit into an append of `max_bytes`. The first one always does.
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
