//! Tracks the cumulative size of the log by index, so that compaction can keep a bounded number of
//! bytes.
//!
//! The size is sampled at *marks*, which are at least a fixed number of bytes apart. The kept part
//! of the log is rounded down to a mark, so it is never larger than requested.

use std::collections::VecDeque;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Mark {
    index: u64,
    /// The cumulative size of the log up to `index`, in bytes, counted from an arbitrary start.
    bytes: u64,
}

/// The cumulative size of the applied part of the log, sampled at log indexes (marks) that are at
/// least `mark_bytes` apart.
#[derive(Clone, Debug)]
pub(crate) struct LogSize {
    marks: VecDeque<Mark>,
    /// The index of the last entry that was counted, and the cumulative size up to that entry.
    last: Mark,
    mark_bytes: u64,
}

impl LogSize {
    /// Creates the tracker for an empty log that begins after the index `start`. The log's size is
    /// sampled about every `mark_bytes`.
    pub(crate) fn new(start: u64, mark_bytes: u64) -> LogSize {
        let last = Mark { index: start, bytes: 0 };
        LogSize { marks: VecDeque::from([last]), last, mark_bytes }
    }

    /// The index of the last entry that was counted.
    pub(crate) fn last_index(&self) -> u64 {
        self.last.index
    }

    /// Records that the log has grown by `bytes`, and now ends at `index`.
    pub(crate) fn add(&mut self, index: u64, bytes: u64) {
        self.last = Mark { index, bytes: self.last.bytes + bytes };
        let marked_bytes = self.marks.back().map_or(0, |mark| mark.bytes);
        if self.last.bytes - marked_bytes >= self.mark_bytes {
            self.marks.push_back(self.last);
        }
    }

    /// Returns the lowest sampled index such that the entries after it, up to the index `covered`,
    /// certainly fit into `max_bytes`. Returns `covered` if there is no such sample.
    pub(crate) fn start_of(&self, covered: u64, max_bytes: u64) -> u64 {
        let above = self.marks.partition_point(|mark| mark.index <= covered);
        let Some(below) = above.checked_sub(1).map(|at| self.marks[at]) else { return covered };
        let max_gap_bytes = if below.index == covered { 0 } else { self.mark_bytes };
        let end_bytes = below.bytes + max_gap_bytes;
        let light =
            self.marks.partition_point(|mark| mark.bytes.saturating_add(max_bytes) < end_bytes);
        self.marks.get(light).map_or(covered, |mark| mark.index.min(covered))
    }

    /// Estimates the size of the entries after `index`, in bytes. All entries between two sampled
    /// indexes are assumed to have the same size.
    pub(crate) fn bytes_after(&self, index: u64) -> u64 {
        let at = self.marks.partition_point(|mark| mark.index <= index);
        let above = self.marks.get(at).unwrap_or(&self.last);
        let below = &self.marks[at.saturating_sub(1)];
        let entry_bytes = (above.bytes - below.bytes) / (above.index - below.index).max(1);
        self.last.bytes - above.bytes + above.index.saturating_sub(index) * entry_bytes
    }

    /// Drops the size samples that are no longer needed after the log is compacted through the
    /// index `start`.
    pub(crate) fn forget_through(&mut self, start: u64) {
        while self.marks.len() > 1 && self.marks[1].index <= start {
            self.marks.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the sizes of a log in which every hundredth entry has 1,000 bytes, and all others
    /// have one byte.
    fn log(entries: u64) -> LogSize {
        let mut weight = LogSize::new(0, 10);
        (1..=entries).for_each(|index| weight.add(index, bytes_of(index)));
        weight
    }

    fn bytes_of(index: u64) -> u64 {
        if index.is_multiple_of(100) { 1_000 } else { 1 }
    }

    #[test]
    fn retained_entries_stay_just_below_the_limit() {
        let weight = log(1_000);
        for covered in [1, 99, 100, 101, 555, 1_000] {
            for max_bytes in [0, 1, 50, 999, 1_500, 4_000, 1_000_000] {
                let start = weight.start_of(covered, max_bytes);
                assert!(start <= covered);
                let kept: u64 = (start + 1..=covered).map(bytes_of).sum();
                assert!(
                    kept <= max_bytes,
                    "{kept} of {max_bytes} bytes behind {start}, up to {covered}"
                );
                let more: u64 = (start.saturating_sub(21) + 1..=covered).map(bytes_of).sum();
                assert!(
                    start == 0 || more + 20 > max_bytes,
                    "{kept} of {max_bytes} bytes behind {start}"
                );
            }
        }
    }

    #[test]
    fn forgotten_entries_are_not_counted_as_retained() {
        let mut weight = log(1_000);
        weight.forget_through(700);
        assert!((690..=700).contains(&weight.start_of(1_000, u64::MAX)));
        assert_eq!(weight.start_of(1_000, 0), 1_000);
        assert!(weight.marks.len() < 40);
    }

    #[test]
    fn empty_log_starts_at_its_last_index() {
        let weight = LogSize::new(7, 10);
        assert_eq!(weight.start_of(7, u64::MAX), 7);
        assert_eq!(weight.start_of(7, 0), 7);
    }
}
