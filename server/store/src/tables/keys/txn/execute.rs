//! Transactions: first all comparisons, then all checks, then the writes.
//!
//! The comparisons of a nested transaction also see the state before any write. So the whole path
//! is known before the first operation, and everything on it that can fail is checked. After the
//! first write nothing can fail: a transaction is applied completely or not at all, in the same way
//! on every member (etcd#18799, etcd#18667).

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::tables::keys::interval::Interval;
use crate::tables::keys::read::range;
use crate::tables::keys::record::{Change, Record};
use crate::tables::keys::state::Keys;
use crate::tables::keys::write::{Writer, check_put, copied_bytes};
use crate::tables::leases::Leases;
use crate::{
    Compare, DeleteRangeRequest, LARGE_VALUE_BYTES, Operand, PutRequest, RangeRequest, Rejection,
    Relation, RequestOp, ResponseOp, TxnRequest, TxnResponse, Value, ValueError, ValueRef,
    ValueView, Work,
};

/// Maximum total size of the values that a transaction keeps for its later comparisons.
const MAX_CACHED_BYTES: usize = 64 << 20;

/// The state of all comparisons of one transaction, including the nested ones.
pub(crate) struct Comparisons {
    /// The number of keys that may still be examined; exceeding it fails with `TooManyOps`.
    left: usize,
    /// The values that were read from files, so that each is read once.
    cache: BTreeMap<ValueRef, Bytes>,
    cached_bytes: usize,
    /// The work of the comparisons so far.
    pub(crate) work: Work,
}

impl Comparisons {
    pub(crate) fn new(max_keys: usize) -> Comparisons {
        let (cache, cached_bytes, work) = Default::default();
        Comparisons { left: max_keys, cache, cached_bytes, work }
    }

    fn read(&mut self, keys: &Keys, record: &Record) -> Result<Bytes, ValueError> {
        let value = record.find_value(&keys.values);
        let Value::Stored(stored) = &value else { return keys.values.read(&value) };
        if let Some(bytes) = self.cache.get(&stored.reference) {
            return Ok(bytes.clone());
        }
        let bytes = keys.values.read(&value)?;
        self.work.compared_bytes += stored.reference.read_bytes();
        if self.cached_bytes < MAX_CACHED_BYTES {
            self.cached_bytes += bytes.len();
            self.cache.insert(stored.reference, bytes.clone());
        }
        Ok(bytes)
    }

    fn compare(&mut self, value: &[u8], operand: &[u8]) -> std::cmp::Ordering {
        self.work.compared_bytes += value.len().min(operand.len()) as u64;
        value.cmp(operand)
    }
}

/// The execution plan of a transaction: the operations of the branch that it takes, with the plans
/// of its nested transactions.
pub(crate) struct Plan<'a> {
    succeeded: bool,
    steps: Vec<Step<'a>>,
}

enum Step<'a> {
    Range(&'a RangeRequest),
    Put(&'a PutRequest),
    DeleteRange(&'a DeleteRangeRequest),
    Txn(Plan<'a>),
}

impl<'a> Plan<'a> {
    /// Evaluates the comparisons, chooses the branch, and checks its operations against the state.
    pub(crate) fn new(
        keys: &Keys,
        leases: &Leases,
        request: &'a TxnRequest,
        comparisons: &mut Comparisons,
    ) -> Result<Self, Rejection> {
        let plan = Self::choose(keys, request, comparisons)?;
        plan.check(keys, leases)?;
        Ok(plan)
    }

    fn choose(
        keys: &Keys,
        request: &'a TxnRequest,
        comparisons: &mut Comparisons,
    ) -> Result<Self, Rejection> {
        let mut succeeded = true;
        for compare in &request.compare {
            succeeded = holds(keys, compare, comparisons)?;
            if !succeeded {
                break;
            }
        }
        let ops = if succeeded { &request.success } else { &request.failure };
        let steps =
            ops.iter().map(|op| Step::choose(keys, op, comparisons)).collect::<Result<_, _>>()?;
        Ok(Self { succeeded, steps })
    }

    fn check(&self, keys: &Keys, leases: &Leases) -> Result<(), Rejection> {
        self.steps.iter().try_for_each(|step| match step {
            Step::Range(request) => range::check_revision(keys, request),
            Step::Put(request) => check_put(keys, leases, request),
            Step::DeleteRange(_) => Ok(()),
            Step::Txn(plan) => plan.check(keys, leases),
        })
    }

    /// Returns the number of bytes that the plan's puts with `ignore_value` copy from the state
    /// (see [`copied_bytes`]); `None` if the plan has no puts at all.
    pub(crate) fn copied_bytes(&self, keys: &Keys) -> Option<u64> {
        let of_step = |step: &Step<'_>| match step {
            Step::Put(request) => Some(copied_bytes(keys, request)),
            Step::Txn(plan) => plan.copied_bytes(keys),
            Step::Range(_) | Step::DeleteRange(_) => None,
        };
        self.steps.iter().filter_map(of_step).reduce(u64::saturating_add)
    }

    /// Executes the planned operations through `writer`, and returns the transaction's response.
    pub(crate) fn execute(&self, writer: &mut Writer<'_>) -> Result<TxnResponse, ValueError> {
        let responses = self.run_steps(writer)?;
        writer.release_reads();
        Ok(TxnResponse { revision: writer.revision(), succeeded: self.succeeded, responses })
    }

    fn run_steps(&self, writer: &mut Writer<'_>) -> Result<Vec<ResponseOp>, ValueError> {
        self.steps.iter().map(|step| step.run(writer)).collect()
    }
}

impl<'a> Step<'a> {
    fn choose(
        keys: &Keys,
        op: &'a RequestOp,
        comparisons: &mut Comparisons,
    ) -> Result<Self, Rejection> {
        Ok(match op {
            RequestOp::Range(request) => Step::Range(request),
            RequestOp::Put(request) => Step::Put(request),
            RequestOp::DeleteRange(request) => Step::DeleteRange(request),
            RequestOp::Txn(request) => Step::Txn(Plan::choose(keys, request, comparisons)?),
            RequestOp::Unset => return Err(Rejection::KeyNotFound),
        })
    }

    fn run(&self, writer: &mut Writer<'_>) -> Result<ResponseOp, ValueError> {
        Ok(match self {
            Step::Range(request) => writer.range(request)?,
            Step::Put(request) => ResponseOp::Put(writer.put(request)?),
            Step::DeleteRange(request) => ResponseOp::DeleteRange(writer.delete_range(request)),
            Step::Txn(plan) => {
                let responses = plan.run_steps(writer)?;
                ResponseOp::Txn(TxnResponse { revision: 0, succeeded: plan.succeeded, responses })
            }
        })
    }
}

/// Whether a comparison holds for every key of its range. A range without keys is treated as one
/// missing key, for which a comparison of values never holds.
fn holds(keys: &Keys, compare: &Compare, comparisons: &mut Comparisons) -> Result<bool, Rejection> {
    let interval = Interval::parse(&compare.key, &compare.range_end);
    let mut records = keys.iter_latest(&interval).peekable();
    if records.peek().is_none() {
        return Ok(holds_for_missing(compare));
    }
    let is_of_values = matches!(compare.operand, Operand::Value(_));
    for record in records {
        let more = if is_of_values { record.value().len() / LARGE_VALUE_BYTES } else { 0 };
        comparisons.left = comparisons.left.checked_sub(1 + more).ok_or(Rejection::TooManyOps)?;
        comparisons.work.scanned_keys += 1;
        if !holds_for(keys, record, compare, comparisons)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn holds_for(
    keys: &Keys,
    record: &Record,
    compare: &Compare,
    comparisons: &mut Comparisons,
) -> Result<bool, ValueError> {
    let Change::Put { create_revision, version, lease, value } = record.change() else {
        unreachable!("a present key's newest record is a put");
    };
    let ordering = match &compare.operand {
        Operand::Version(given) => version.cmp(given),
        Operand::CreateRevision(given) => create_revision.cmp(given),
        Operand::ModRevision(given) => record.revision().main.cmp(given),
        Operand::Value(given) => match value {
            // The values differ, and the relation only tests equality, so any unequal ordering will
            // do.
            ValueView::Stored { .. }
                if !needs_bytes(value.reference(record.revision()), compare.relation, given) =>
            {
                std::cmp::Ordering::Less
            }
            ValueView::Loaded(value) => comparisons.compare(value, given),
            ValueView::Stored { .. } => {
                let value = comparisons.read(keys, record)?;
                comparisons.compare(&value, given)
            }
        },
        Operand::Lease(given) => lease.cmp(given),
        Operand::Unknown => std::cmp::Ordering::Equal,
    };
    Ok(relates(ordering, compare.relation))
}

/// Whether a comparison has to read a value from its file. An equality test need not read a value
/// whose length or checksum differs from the operand's.
pub(crate) fn needs_bytes(value: ValueRef, relation: Relation, operand: &[u8]) -> bool {
    !matches!(relation, Relation::Equal | Relation::NotEqual) || value.matches(operand)
}

fn holds_for_missing(compare: &Compare) -> bool {
    let ordering = match &compare.operand {
        Operand::Version(given)
        | Operand::CreateRevision(given)
        | Operand::ModRevision(given)
        | Operand::Lease(given) => 0.cmp(given),
        Operand::Value(_) => return false,
        Operand::Unknown => std::cmp::Ordering::Equal,
    };
    relates(ordering, compare.relation)
}

fn relates(ordering: std::cmp::Ordering, relation: Relation) -> bool {
    match relation {
        Relation::Equal => ordering.is_eq(),
        Relation::Greater => ordering.is_gt(),
        Relation::Less => ordering.is_lt(),
        Relation::NotEqual => ordering.is_ne(),
        Relation::Unknown => true,
    }
}
