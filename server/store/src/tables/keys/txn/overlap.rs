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

use std::ops::Range;

use crate::tables::keys::interval::Interval;
use crate::{Rejection, RequestOp, TxnRequest};

/// Checks that neither branch of a transaction, including its nested transactions, changes a key
/// twice.
pub(crate) fn check(request: &TxnRequest) -> Result<(), Rejection> {
    for branch in [&request.success, &request.failure] {
        // Most branches have a single operation, which has nothing to overlap with.
        if matches!(branch[..], [RequestOp::Txn(_)] | [_, _, ..]) {
            check_branch(branch)?;
        }
    }
    Ok(())
}

/// Checks one branch. A request can have 100,000 operations, and every member checks it before it
/// applies any other entry. So keys are compared only to find their ranks among the keys of puts.
fn check_branch(ops: &[RequestOp]) -> Result<(), Rejection> {
    let mut flat = Flat::default();
    flat.add_branch(ops);
    let Flat { mut steps, mut puts, deletes } = flat;
    if puts.is_empty() {
        return Ok(());
    }
    puts.sort_unstable_by_key(|&(key, _)| key);
    let mut keys = Vec::with_capacity(puts.len());
    for (key, at) in puts {
        if keys.last() != Some(&key) {
            keys.push(key);
        }
        steps[at] = Step::Put(keys.len() - 1);
    }
    let rank = |key: &[u8]| keys.partition_point(|it| *it < key);
    for (interval, at) in deletes {
        let ranks = match interval {
            Interval::Point(key) => keys.binary_search(&key).map_or(0..0, |at| at..at + 1),
            Interval::Span(start, end) if start < end => rank(start)..rank(end),
            // Here etcd treats the zero byte, which means "no end", as an end before all keys.
            Interval::Span(..) | Interval::From(_) => 0..0,
        };
        steps[at] = Step::Delete(ranks);
    }
    Changes::new(keys.len()).check(&steps)
}

/// An operation, with each key replaced by its rank.
enum Step {
    Put(usize),
    Delete(Range<usize>),
    /// A transaction. The steps of its two branches follow, and these are their numbers.
    Txn {
        success: usize,
        failure: usize,
    },
}

/// The steps of a branch before their ranks are known, and the keys of each step by its position.
#[derive(Default)]
struct Flat<'a> {
    steps: Vec<Step>,
    puts: Vec<(&'a [u8], usize)>,
    deletes: Vec<(Interval<'a>, usize)>,
}

impl<'a> Flat<'a> {
    /// Appends the steps of a branch in etcd's order: deletes, nested transactions, puts.
    ///
    /// A put must not overlap an earlier step, while a delete may overlap any put. So the order
    /// determines which cases are not detected.
    fn add_branch(&mut self, ops: &'a [RequestOp]) {
        for op in ops {
            if let RequestOp::DeleteRange(request) = op {
                let interval = Interval::parse(&request.key, &request.range_end);
                self.deletes.push((interval, self.steps.len()));
                self.steps.push(Step::Delete(0..0));
            }
        }
        for op in ops {
            if let RequestOp::Txn(request) = op {
                let at = self.steps.len();
                self.steps.push(Step::Txn { success: 0, failure: 0 });
                self.add_branch(&request.success);
                let middle = self.steps.len();
                self.add_branch(&request.failure);
                let failure = self.steps.len() - middle;
                self.steps[at] = Step::Txn { success: middle - at - 1, failure };
            }
        }
        for op in ops {
            if let RequestOp::Put(request) = op {
                self.puts.push((&request.key, self.steps.len()));
                self.steps.push(Step::Put(0));
            }
        }
    }
}

/// The number of earlier steps that may change each key: a Fenwick tree of the differences between
/// neighbouring ranks.
struct Changes(Vec<i32>);

impl Changes {
    fn new(keys: usize) -> Changes {
        Changes(vec![0; keys])
    }

    /// Adds the changes of `steps`, and fails if one of them puts a key that is already changed.
    fn check(&mut self, mut steps: &[Step]) -> Result<(), Rejection> {
        while let Some(step) = steps.split_off_first() {
            match *step {
                Step::Put(rank) if self.count(rank) > 0 => return Err(Rejection::DuplicateKey),
                Step::Put(_) | Step::Delete(_) => self.add(step, 1),
                Step::Txn { success, failure } => {
                    let (both, rest) = steps.split_at(success + failure);
                    let (success, failure) = both.split_at(success);
                    self.check_either(success, failure)?;
                    steps = rest;
                }
            }
        }
        Ok(())
    }

    /// Checks two branches of which only one is executed. The shorter one is removed while the
    /// other is checked, so a step is removed only a logarithmic number of times at any depth.
    fn check_either(&mut self, one: &[Step], other: &[Step]) -> Result<(), Rejection> {
        let (shorter, longer) = if one.len() < other.len() { (one, other) } else { (other, one) };
        self.check(shorter)?;
        for step in shorter {
            self.add(step, -1);
        }
        self.check(longer)?;
        for step in shorter {
            self.add(step, 1);
        }
        Ok(())
    }

    fn add(&mut self, step: &Step, amount: i32) {
        let (start, end) = match step {
            Step::Put(rank) => (*rank, rank + 1),
            Step::Delete(ranks) if !ranks.is_empty() => (ranks.start, ranks.end),
            Step::Delete(_) | Step::Txn { .. } => return,
        };
        self.add_from(start, amount);
        self.add_from(end, -amount);
    }

    fn add_from(&mut self, mut rank: usize, amount: i32) {
        while let Some(sum) = self.0.get_mut(rank) {
            *sum += amount;
            rank |= rank + 1;
        }
    }

    fn count(&self, rank: usize) -> i32 {
        let mut count = 0;
        let mut end = rank + 1;
        while end > 0 {
            count += self.0[end - 1];
            end &= end - 1;
        }
        count
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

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

    /// Returns all puts and deletes of a branch, or `None` if the branch is invalid. This compares
    /// each put with each earlier change, as etcd does.
    fn changes_of(ops: &[RequestOp]) -> Option<Vec<&RequestOp>> {
        let overlaps = |earlier: &RequestOp, later: &RequestOp| match (earlier, later) {
            (RequestOp::Put(earlier), RequestOp::Put(put)) => earlier.key == put.key,
            (RequestOp::DeleteRange(delete), RequestOp::Put(put)) => match &delete.range_end[..] {
                [] => delete.key == put.key,
                end => delete.key <= put.key && put.key[..] < *end,
            },
            _ => false,
        };
        let mut ordered: Vec<_> = ops.iter().collect();
        ordered.sort_by_key(|op| match op {
            RequestOp::DeleteRange(_) => 0,
            RequestOp::Txn(_) => 1,
            _ => 2,
        });
        let mut all: Vec<&RequestOp> = Vec::new();
        for op in ordered {
            let later = match op {
                RequestOp::Txn(it) => [changes_of(&it.success)?, changes_of(&it.failure)?].concat(),
                op => vec![op],
            };
            if all.iter().any(|earlier| later.iter().any(|later| overlaps(earlier, later))) {
                return None;
            }
            all.extend(later);
        }
        Some(all)
    }

    fn operations() -> impl Strategy<Value = RequestOp> {
        const KEYS: [&str; 10] = ["a", "a\0", "aa", "b", "c", "d", "e", "f", "g", "h"];
        let ends = select(vec!["", "", "\0", "a\0", "b", "d", "f", "z"]);
        let deletes = (select(&KEYS[..]), ends).prop_map(|(key, end)| {
            let request =
                DeleteRangeRequest { key: key.into(), range_end: end.into(), prev_kv: false };
            RequestOp::DeleteRange(request)
        });
        prop_oneof![select(&KEYS[..]).prop_map(put), deletes].prop_recursive(4, 24, 2, |op| {
            let branches = (vec(op.clone(), 0..3), vec(op, 0..3));
            branches.prop_map(|(success, failure)| inner(success, failure))
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(4096))]

        #[test]
        fn the_check_agrees_with_a_comparison_of_all_pairs(ops in vec(operations(), 0..4)) {
            let is_valid = changes_of(&ops).is_some();
            prop_assert_eq!(check_ops(ops).is_ok(), is_valid);
        }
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
