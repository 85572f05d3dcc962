//! The rule that a transaction must not change a key twice, checked without the state.
//!
//! Two puts of a key, or a put within a deleted range, are rejected wherever they are if one
//! execution could do both. Puts in the two branches of one transaction may coincide, since only
//! one branch is executed, and deletes may overlap deletes.
//!
//! etcd does not detect two cases (`checkIntervals` of 3.7.3), so we do not either: a put in a
//! nested transaction whose key a later sibling transaction deletes, and a put within a range that
//! is deleted up to the end of all keys. They are executed as written, one change after another,
//! both in one revision.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use crate::tables::keys::interval::Interval;
use crate::{Rejection, RequestOp, TxnRequest};

/// Checks that neither branch of a transaction, including its nested transactions, changes a key
/// twice.
pub(crate) fn check(request: &TxnRequest) -> Result<(), Rejection> {
    for branch in [&request.success, &request.failure] {
        // Most branches have a single operation, which has nothing to overlap with.
        if matches!(branch[..], [RequestOp::Txn(_)] | [_, _, ..]) {
            Footprint::from_branch(branch)?;
        }
    }
    Ok(())
}

/// The keys that a list of operations may put, and those it may delete.
#[derive(Default)]
struct Footprint<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Spans,
}

impl<'a> Footprint<'a> {
    /// Collects the keys that a transaction's branch may put or delete, and fails if the branch
    /// changes a key twice.
    ///
    /// The operations are added in etcd's order: deletes, nested transactions, puts. A put must not
    /// overlap anything that was added before it, while a delete may overlap any put; so the order
    /// determines which cases are not detected.
    fn from_branch(ops: &'a [RequestOp]) -> Result<Self, Rejection> {
        let mut all = Self::default();
        for op in ops {
            if let RequestOp::DeleteRange(request) = op {
                all.deletes.insert(&Interval::parse(&request.key, &request.range_end));
            }
        }
        for op in ops {
            if let RequestOp::Txn(request) = op {
                let success = Self::from_branch(&request.success)?;
                all = all.then(success.or(Self::from_branch(&request.failure)?))?;
            }
        }
        for op in ops {
            if let RequestOp::Put(request) = op
                && (all.deletes.contains(&request.key) || !all.puts.insert(&request.key))
            {
                return Err(Rejection::DuplicateKey);
            }
        }
        Ok(all)
    }

    /// Combines the keys that two operations may put or delete, where both operations are executed.
    /// Fails if `later` puts a key that `self` changes.
    fn then(self, later: Self) -> Result<Self, Rejection> {
        let (many, few) = larger_first(&self.puts, &later.puts, |puts| puts.len());
        if few.iter().any(|key| many.contains(key)) || self.deletes.meets(&later.puts) {
            return Err(Rejection::DuplicateKey);
        }
        Ok(self.or(later))
    }

    /// Combines the keys that two branches may put or delete, where only one branch is executed.
    /// The smaller set is moved into the larger one, so that each key is moved only a logarithmic
    /// number of times, however transactions are nested.
    fn or(self, other: Self) -> Self {
        let (mut puts, fewer_puts) = larger_first(self.puts, other.puts, BTreeSet::len);
        puts.extend(fewer_puts);
        let (mut deletes, fewer_deletes) = larger_first(self.deletes, other.deletes, Spans::len);
        fewer_deletes.0.into_iter().for_each(|(start, end)| deletes.insert_span(start, end));
        Self { puts, deletes }
    }
}

fn larger_first<T>(a: T, b: T, len: impl Fn(&T) -> usize) -> (T, T) {
    if len(&a) < len(&b) { (b, a) } else { (a, b) }
}

/// A set of keys as non-overlapping spans: a map from each span's start (inclusive) to its end
/// (exclusive).
#[derive(Default)]
struct Spans(BTreeMap<Vec<u8>, Vec<u8>>);

impl Spans {
    fn len(&self) -> usize {
        self.0.len()
    }

    fn insert(&mut self, interval: &Interval<'_>) {
        match interval {
            // There is no key between a key and the same key with a zero byte appended.
            Interval::Point(only) => self.insert_span(only.to_vec(), [only, &[0_u8][..]].concat()),
            Interval::Span(start, end) if start < end => {
                self.insert_span(start.to_vec(), end.to_vec());
            }
            // Here etcd treats the zero byte, which means "no end", as an end before all keys.
            Interval::Span(..) | Interval::From(_) => {}
        }
    }

    /// Adds a span, and merges it with those that it overlaps. A span that stays is extended in
    /// place, because its keys may be far longer than those of the new span.
    fn insert_span(&mut self, start: Vec<u8>, mut end: Vec<u8>) {
        while let Some(later) = self.first_that_begins_between(&start, &end) {
            end = end.max(self.0.remove(&later).expect("it was just found"));
        }
        let up_to_start = (Bound::Unbounded, Bound::Included(&start[..]));
        match self.0.range_mut::<[u8], _>(up_to_start).next_back() {
            Some((_, earlier_end)) if *earlier_end > start => {
                if *earlier_end < end {
                    *earlier_end = end;
                }
            }
            _ => drop(self.0.insert(start, end)),
        }
    }

    fn first_that_begins_between(&self, start: &[u8], end: &[u8]) -> Option<Vec<u8>> {
        let after = (Bound::Excluded(start), Bound::Unbounded);
        let (first, _) = self.0.range::<[u8], _>(after).next()?;
        (first[..] < *end).then(|| first.clone())
    }

    fn contains(&self, key: &[u8]) -> bool {
        let span = self.0.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back();
        span.is_some_and(|(_, end)| key < end.as_slice())
    }

    /// Whether one of the keys is in one of the spans; looks up the smaller set in the larger one.
    fn meets(&self, keys: &BTreeSet<&[u8]>) -> bool {
        if keys.len() < self.len() {
            return keys.iter().any(|key| self.contains(key));
        }
        self.0.iter().any(|(start, end)| {
            let span = (Bound::Included(start.as_slice()), Bound::Excluded(end.as_slice()));
            keys.range::<[u8], _>(span).next().is_some()
        })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{DeleteRangeRequest, PutRequest};

    fn put(key: &'static str) -> RequestOp {
        RequestOp::Put(PutRequest { key: key.into(), ..PutRequest::default() })
    }

    fn inner(success: Vec<RequestOp>, failure: Vec<RequestOp>) -> RequestOp {
        RequestOp::Txn(TxnRequest { compare: Vec::new(), success, failure })
    }

    fn check_ops(success: Vec<RequestOp>) -> Result<(), Rejection> {
        check(&TxnRequest { success, ..TxnRequest::default() })
    }

    const REFUSED: Result<(), Rejection> = Err(Rejection::DuplicateKey);

    #[test]
    fn overlapping_spans_are_merged() {
        let mut spans = Spans::default();
        for (key, end) in
            [("d", "f"), ("a", "c"), ("h", ""), ("b", "e"), ("x", "w"), ("q", "\0"), ("r", "s")]
        {
            spans.insert(&Interval::parse(key.as_bytes(), end.as_bytes()));
        }
        let expected: [(&[u8], &[u8]); 3] = [(b"a", b"f"), (b"h", b"h\0"), (b"r", b"s")];
        let spans: Vec<_> =
            spans.0.iter().map(|(start, end)| (start.as_slice(), end.as_slice())).collect();
        assert_eq!(spans, expected);
    }

    /// Checks that the overlap check is not quadratic: comparing each put with each deleted range
    /// would take a hundred million comparisons.
    #[test]
    fn ten_thousand_puts_and_ranges_are_compared_in_no_time() {
        let key = |n: usize| Bytes::from(format!("{n:08}"));
        let puts = (0..10_000).map(|n| {
            let request = PutRequest { key: key(2 * n), ..PutRequest::default() };
            inner(vec![RequestOp::Put(request)], vec![])
        });
        let deletes = (0..10_000).map(|n| {
            let request = DeleteRangeRequest {
                key: key(2 * n + 1),
                range_end: key(2 * n + 2),
                prev_kv: false,
            };
            inner(vec![], vec![RequestOp::DeleteRange(request)])
        });
        let mut ops: Vec<RequestOp> = puts.chain(deletes).collect();
        assert_eq!(check_ops(ops.clone()), Ok(()));
        ops.push(put("00000400"));
        assert_eq!(check_ops(ops), REFUSED);
    }
}
