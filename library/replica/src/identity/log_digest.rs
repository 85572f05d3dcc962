//! Decides whether one log contains another, even after both were compacted.
//!
//! Raft compares logs by index and term (paper §5.3). That fails if members were rolled back to
//! older copies of their data: they can elect a second leader in a term, so the log forks. A digest
//! therefore keeps samples of a running hash of the log. One leader writes all entries of a term,
//! so a fork begins at the start of a term, and that is where the samples are dense.
//!
//! ```text
//! digest = end:sample count:2 sample…
//! sample = term:8 index:8 hash:8             little endian
//! ```

use std::sync::Arc;

use bytes::{Buf, BufMut};
use tenure_raft::{Entry, EntryId, Index, Term};

use super::HistoryId;

/// The maximum number of samples in a digest. A term of a million entries needs 22 samples.
const MAX_SAMPLES: usize = 4096;
/// The number of entries at the start of each term that are all sampled.
const DENSE_ENTRIES: u64 = 4;

/// An entry, and the hash of the log up to and including that entry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogSample {
    /// The index and the term of the entry.
    pub id: EntryId,
    /// The [hash](next_log_hash) of the log.
    pub hash: u64,
}

/// The part of a [`LogDigest`] that suffices to look for its log in another log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogMark {
    /// The last entry of the log.
    pub end: LogSample,
    /// The last entry that the digest has sampled, which has the same term as `end`.
    pub sample: LogSample,
}

/// The result of looking for one log in another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Containment {
    /// The log has all entries of the other log.
    Contained,
    /// The log is shorter than the other log, or has different entries.
    Missing,
    /// The other log ends before the oldest sample.
    Unknown,
}

/// A summary of a log since the start of its history, in at most 100 kB.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogDigest {
    end: LogSample,
    /// The index of the first sample of the last term.
    term_start: Index,
    /// The first entries of each term, and further ones at doubling distances. Never empty.
    samples: Arc<Vec<LogSample>>,
}

impl LogDigest {
    /// Creates the digest of the history `id`, which begins with the entry `first`.
    pub(crate) fn new(id: HistoryId, first: EntryId) -> LogDigest {
        let end = LogSample { id: first, hash: id.0.get() };
        LogDigest { end, term_start: first.index, samples: vec![end].into() }
    }

    /// Adds the next entry of the log.
    pub(crate) fn push(&mut self, entry: &Entry) {
        if entry.id.term != self.end.id.term {
            self.term_start = entry.id.index;
        }
        self.end = LogSample { id: entry.id, hash: next_log_hash(self.end.hash, entry) };
        let offset = entry.id.index.0.abs_diff(self.term_start.0);
        if offset < DENSE_ENTRIES || offset.is_power_of_two() {
            let samples = Arc::make_mut(&mut self.samples);
            if samples.len() == MAX_SAMPLES {
                samples.remove(0);
            }
            samples.push(self.end);
        }
    }

    pub(crate) fn hash(&self) -> u64 {
        self.end.hash
    }

    /// The mark by which another digest can recognize this log.
    pub fn mark(&self) -> LogMark {
        LogMark { end: self.end, sample: *self.samples.last().expect("a digest has a sample") }
    }

    /// Looks for the log with the mark `other` in this log.
    pub fn find(&self, other: LogMark) -> Containment {
        let EntryId { term, index } = other.end.id;
        let is_contained = if index >= self.end.id.index {
            other.end == self.end
        } else if let Some(sample) = self.sample_before(index) {
            sample == other.sample && sample.id.term == term
        } else {
            return Containment::Unknown;
        };
        if is_contained { Containment::Contained } else { Containment::Missing }
    }

    /// The samples of the entries after `index`.
    pub(crate) fn samples_after(&self, index: Index) -> &[LogSample] {
        &self.samples[self.samples.partition_point(|sample| sample.id.index <= index)..]
    }

    /// Whether this log has, or can get, an entry that Raft would mistake for one of another log.
    /// `others` are samples of that log. This log can still grow in `current_term`.
    pub(crate) fn collides_with(&self, others: &[LogSample], current_term: Term) -> bool {
        others.iter().any(|other| {
            let EntryId { term, index } = other.id;
            // Two leaders of one term may have begun at different indexes.
            let later = self.samples_after(index);
            let may_overlap = term == current_term
                || self.term_at(index) == Some(term)
                || later.binary_search_by_key(&term, |sample| sample.id.term).is_ok();
            may_overlap && self.sample_before(index) != Some(*other)
        })
    }

    /// The term of the entry at `index`, if the digest covers that entry.
    pub(crate) fn term_at(&self, index: Index) -> Option<Term> {
        let sample = self.sample_before(index)?;
        (index <= self.end.id.index).then_some(sample.id.term)
    }

    /// The last sample at or before `index`.
    fn sample_before(&self, index: Index) -> Option<LogSample> {
        let count = self.samples.partition_point(|sample| sample.id.index <= index);
        self.samples[..count].last().copied()
    }

    /// Appends the digest to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        self.end.encode(out);
        out.put_u16_le(self.samples.len() as u16);
        for sample in self.samples.iter() {
            sample.encode(out);
        }
    }

    /// Reads a digest from the front of `input`. Returns `None` if the input is malformed.
    pub fn decode(input: &mut &[u8]) -> Option<LogDigest> {
        let end = LogSample::decode(input)?;
        let count = input.try_get_u16_le().ok().filter(|&it| usize::from(it) <= MAX_SAMPLES)?;
        let samples: Vec<_> =
            (0..count).map(|_| LogSample::decode(input)).collect::<Option<_>>()?;
        let term_start = samples.iter().find(|sample| sample.id.term == end.id.term)?.id.index;
        Some(LogDigest { end, term_start, samples: samples.into() })
    }
}

impl LogSample {
    fn encode(self, out: &mut Vec<u8>) {
        let numbers = [self.id.term.0, self.id.index.0, self.hash];
        out.extend(numbers.into_iter().flat_map(u64::to_le_bytes));
    }

    fn decode(input: &mut &[u8]) -> Option<LogSample> {
        let term = Term(input.try_get_u64_le().ok()?);
        let index = Index(input.try_get_u64_le().ok()?);
        Some(LogSample { id: EntryId::new(index, term), hash: input.try_get_u64_le().ok()? })
    }
}

/// Returns the [hash of the log](crate::Position::log_hash) after `entry`, given the hash before
/// it.
///
/// The hash covers the entry's term, timestamp and size. Hashing the payload would slow down every
/// write, and is not needed, because two leaders do not stamp their entries with the same
/// microseconds.
pub fn next_log_hash(hash: u64, entry: &Entry) -> u64 {
    // Each step is a bijection, so hashes that differ stay different.
    let mix = |hash: u64, number: u64| {
        (hash ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29)
    };
    [entry.id.term.0, entry.time.0, entry.size_bytes() as u64].into_iter().fold(hash, mix)
}

#[cfg(test)]
mod tests {
    use tenure_raft::{ClusterTime, Payload};

    use super::*;

    /// Returns the digest of runs of entries. Each run is a term, a number of entries, and their
    /// timestamp. The digest is stored and loaded after each run, as in a restart.
    fn digest(runs: &[(u64, u64, u64)]) -> LogDigest {
        let mut digest = LogDigest::new(HistoryId::new(1).unwrap(), EntryId::ZERO);
        for &(term, count, time) in runs {
            extend(&mut digest, term, count, time);
            let mut bytes = Vec::new();
            digest.encode(&mut bytes);
            assert_eq!(LogDigest::decode(&mut &bytes[..]).as_ref(), Some(&digest));
        }
        digest
    }

    fn extend(digest: &mut LogDigest, term: u64, count: u64, time: u64) {
        for _ in 0..count {
            let id = EntryId::new(digest.end.id.index.next(), Term(term));
            digest.push(&Entry { id, time: ClusterTime(time), payload: Payload::Empty });
        }
    }

    #[test]
    fn a_log_contains_its_prefixes_and_no_fork() {
        let log = digest(&[(1, 100, 1), (3, 100, 1)]);
        let find = |runs: &[_]| log.find(digest(runs).mark());
        for count in 0..=100 {
            assert_eq!(find(&[(1, count, 1)]), Containment::Contained);
            assert_eq!(find(&[(1, 100, 1), (3, count, 1)]), Containment::Contained);
        }
        for (fork, why) in [
            (&[(1, 101, 1)][..], "the old term went on"),
            (&[(1, 100, 1), (2, 1, 1)], "another term followed"),
            (&[(1, 100, 1), (3, 1, 1), (3, 50, 2)], "the term had another leader"),
            (&[(1, 90, 1), (3, 1, 1)], "the term began earlier"),
            (&[(1, 100, 1), (3, 101, 1)], "the log is longer"),
            (&[(1, 100, 1), (3, 99, 1), (3, 1, 2)], "the last entry differs"),
        ] {
            assert_eq!(find(fork), Containment::Missing, "{why}");
        }
    }

    #[test]
    fn an_uncommitted_tail_collides_only_with_another_leader_of_its_term() {
        let log = digest(&[(1, 100, 1), (3, 2, 1), (5, 2, 1)]);
        let collides =
            |runs: &[_]| log.collides_with(digest(runs).samples_after(Index(50)), Term(5));
        assert!(!collides(&[(1, 200, 1), (2, 9, 1), (4, 9, 1)]));
        assert!(!collides(&[(1, 100, 1), (3, 50, 1)]));
        assert!(!collides(&[(1, 100, 1), (3, 2, 1), (5, 2, 1)]));
        assert!(collides(&[(1, 100, 1), (3, 1, 1), (3, 1, 2)]));
        assert!(collides(&[(1, 90, 1), (3, 12, 1)]), "no sample is among the common indexes");
        assert!(collides(&[(1, 100, 1), (3, 2, 1), (5, 3, 1)]), "the next entry would collide");
    }

    #[test]
    fn a_log_is_unknown_only_after_hundreds_of_terms() {
        let mut log = digest(&[(1, 10, 1)]);
        let old = log.mark();
        (2..600).for_each(|term| extend(&mut log, term, 10, 1));
        assert_eq!(log.find(old), Containment::Contained);
        (600..700).for_each(|term| extend(&mut log, term, 10, 1));
        assert_eq!(log.find(old), Containment::Unknown);
    }
}
