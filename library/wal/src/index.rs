//! The in-memory index from log entries to their locations in the segments: a list of spans, one
//! for each run of entries that share a record and a term.
//!
//! The index also defines the effect of an append, a truncation, a compaction and a reset. The open
//! log and recovery both use it, so these rules exist only once.

use std::collections::VecDeque;

use crate::types::{Position, Record};

/// The location of a record on the disk: its segment, byte offset and length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Location {
    pub(crate) segment: u64,
    pub(crate) offset: u64,
    pub(crate) length: u32,
}

/// Consecutive log entries that have the same term and were written in the same WAL record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) first_index: u64,
    pub(crate) last_index: u64,
    pub(crate) term: u64,
    pub(crate) location: Location,
}

/// The term and disk location of every entry in the log, stored as spans of consecutive entries
/// that share a record and a term. The spans follow `start` without gaps.
#[derive(Clone, Debug)]
pub(crate) struct LogIndex {
    start: Position,
    spans: VecDeque<Span>,
}

impl LogIndex {
    pub(crate) fn new(start: Position) -> Self {
        Self { start, spans: VecDeque::new() }
    }

    pub(crate) fn start(&self) -> Position {
        self.start
    }

    pub(crate) fn last(&self) -> Position {
        self.spans
            .back()
            .map_or(self.start, |span| Position { index: span.last_index, term: span.term })
    }

    /// The term of the entry at `index`; `None` if `index` is before `start` or after the last
    /// entry.
    pub(crate) fn term_at(&self, index: u64) -> Option<u64> {
        if index == self.start.index {
            return Some(self.start.term);
        }
        // Every append looks up the last entry, so try that before the binary search.
        let last = self.spans.back().filter(|span| span.last_index == index);
        last.or_else(|| self.spans_from(index).next())
            .filter(|span| span.first_index <= index)
            .map(|span| span.term)
    }

    /// Iterates over the spans (runs of entries that share a record and a term), from the one that
    /// contains `index` on.
    pub(crate) fn spans_from(&self, index: u64) -> impl Iterator<Item = &Span> {
        let skipped = self.spans.partition_point(|span| span.last_index < index);
        self.spans.range(skipped..)
    }

    /// The sequence number of the oldest segment that holds an entry; `None` if the log is empty.
    pub(crate) fn oldest_segment(&self) -> Option<u64> {
        self.spans.front().map(|span| span.location.segment)
    }

    /// Removes all entries after `previous`, and appends `entries`, which are in the record at
    /// `location`.
    pub(crate) fn append(&mut self, previous: Position, entries: &[Record], location: Location) {
        assert_eq!(
            self.term_at(previous.index),
            Some(previous.term),
            "entries follow an entry of the log"
        );
        self.truncate_after(previous.index);
        for (entry, expected_index) in entries.iter().zip(previous.index + 1..) {
            assert_eq!(entry.index, expected_index, "the log has no holes");
            match self.spans.back_mut() {
                Some(span) if span.location == location && span.term == entry.term => {
                    span.last_index = entry.index;
                }
                Some(_) | None => self.spans.push_back(Span {
                    first_index: entry.index,
                    last_index: entry.index,
                    term: entry.term,
                    location,
                }),
            }
        }
    }

    fn truncate_after(&mut self, index: u64) {
        while self.spans.back().is_some_and(|span| span.first_index > index) {
            self.spans.pop_back();
        }
        if let Some(span) = self.spans.back_mut() {
            span.last_index = span.last_index.min(index);
        }
    }

    /// Removes the entries up to and including `through`, which must be an entry of the log.
    pub(crate) fn compact(&mut self, through: Position) {
        assert_eq!(
            self.term_at(through.index),
            Some(through.term),
            "the log is compacted through one of its entries"
        );
        while self.spans.front().is_some_and(|span| span.last_index <= through.index) {
            self.spans.pop_front();
        }
        if let Some(span) = self.spans.front_mut() {
            span.first_index = span.first_index.max(through.index + 1);
        }
        self.start = through;
    }

    /// Removes all entries, and continues after `start`.
    pub(crate) fn reset(&mut self, start: Position) {
        *self = Self::new(start);
    }
}
