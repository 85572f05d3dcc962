//! Samples of the log hash, which reveal that two states come from different logs.
//!
//! A leader that sends a snapshot no longer has the entries with which it could check the
//! follower's log. The state therefore keeps samples: the first and the last entry of each term,
//! and entries in between at doubling distances. Logs fork at the start of a term, which is where
//! the samples are dense.
//!
//! ```text
//! lineage = count:2 (term:8 index:8 hash:8)…        little endian
//! ```

use std::sync::Arc;

use bytes::{Buf, BufMut};
use tenure_raft::{EntryId, Index, Term};

/// The maximum number of sampled log hashes in a `Lineage`. A term of a million entries needs 20
/// samples.
const MAX_SAMPLES: usize = 256;

/// A sample of applied entries, each with the hash of the log up to that entry, oldest first.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Lineage(Arc<Vec<(EntryId, u64)>>);

impl Lineage {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn on_applied(&mut self, id: EntryId, hash_before: u64, hash: u64) {
        if let [.., (before, _), (last, _)] = self.0[..]
            && before.term == id.term
            && id.index.0.abs_diff(last.index.0) / 2 < last.index.0.abs_diff(before.index.0)
        {
            return;
        }
        let samples = Arc::make_mut(&mut self.0);
        if let Some(&(last, _)) = samples.last()
            && last.term != id.term
            && last.index.next() < id.index
        {
            samples.push((EntryId::new(id.index.previous(), last.term), hash_before));
        }
        samples.push((id, hash));
        samples.drain(..samples.len().saturating_sub(MAX_SAMPLES));
    }

    /// Whether these samples of the log hash, which belong to a state at the index `applied`,
    /// cannot come from the same log as the samples in `other`. Within one log, each index has one
    /// hash, and terms never decrease (paper §5.3).
    pub(crate) fn contradicts(&self, applied: Index, other: &Lineage) -> bool {
        let end = self.0.last().map(|(last, _)| (EntryId::new(applied, last.term), None));
        let mut own = self.0.iter().map(|&(id, hash)| (id, Some(hash))).chain(end);
        own.any(|(own, own_hash)| {
            other.0.iter().any(|&(other, other_hash)| {
                own.index <= other.index && own.term > other.term
                    || own.index >= other.index && own.term < other.term
                    || own.index == other.index && own_hash.is_some_and(|hash| hash != other_hash)
            })
        })
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u16_le(self.0.len() as u16);
        for &(id, hash) in self.0.iter() {
            out.extend([id.term.0, id.index.0, hash].into_iter().flat_map(u64::to_le_bytes));
        }
    }

    pub(crate) fn decode(input: &mut &[u8]) -> Option<Lineage> {
        let count =
            input.try_get_u16_le().ok().filter(|&count| usize::from(count) <= MAX_SAMPLES)?;
        let mut samples = Vec::new();
        for _ in 0..count {
            let term = Term(input.try_get_u64_le().ok()?);
            let index = Index(input.try_get_u64_le().ok()?);
            samples.push((EntryId::new(index, term), input.try_get_u64_le().ok()?));
        }
        Some(Lineage(samples.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the lineage and the last index after applying runs of entries. Each run is a term, a
    /// number of entries, and a value that each entry adds to the hash.
    fn apply(runs: &[(u64, u64, u64)]) -> (Lineage, Index) {
        let mut lineage = Lineage::default();
        let mut index = Index(0);
        let mut hash = 0;
        for &(term, count, content) in runs {
            for _ in 0..count {
                index = index.next();
                hash += content;
                lineage.on_applied(EntryId::new(index, Term(term)), hash - content, hash);
            }
        }
        (lineage, index)
    }

    #[test]
    fn a_snapshot_contradicts_a_fork_and_no_prefix_of_its_log() {
        let (snapshot, _) = apply(&[(1, 100, 1), (3, 100_000, 1)]);
        assert!(snapshot.0.len() < 30);
        let contradicts = |runs: &[_]| {
            let (own, applied) = apply(runs);
            own.contradicts(applied, &snapshot)
        };
        for count in 0..=100 {
            assert!(!contradicts(&[(1, count, 1)]) && !contradicts(&[(1, 100, 1), (3, count, 1)]));
        }
        assert!(contradicts(&[(1, 101, 1)]), "the old term went on");
        assert!(contradicts(&[(1, 100, 1), (2, 1, 1)]), "another term followed");
        assert!(contradicts(&[(1, 100, 1), (3, 1, 1), (3, 1, 2)]), "the term had another leader");
        assert!(contradicts(&[(1, 90, 1), (3, 1, 1)]), "the term began earlier");
    }
}
