//! Finds the values in files that a command may need when it is applied.
//!
//! A committed command cannot fail for lack of a value, since another member may have the value:
//! apply waits for a repair instead. So a member reads these values before it proposes the command.
//! Other commands may be applied in between, so both branches of a transaction count, and every
//! comparison.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::interval::Interval;
use super::read::range;
use super::record::Record;
use super::state::Keys;
use super::txn::execute::needs_bytes;
use super::write::IMMEDIATE_READ_BUDGET;
use crate::{
    Compare, DeleteRangeRequest, KeyCommand, LARGE_VALUE_BYTES, MAX_COMPARED_KEYS,
    MOVABLE_VALUE_BYTES, Operand, PutRequest, RangeRequest, Relation, RequestOp, SortTarget,
    StoredValue, TxnRequest, Value, ValueRef,
};

/// One way in which a command uses values of the state.
#[derive(Clone, Copy)]
pub(crate) enum Use<'a> {
    /// A comparison compares the values of its range with this operand.
    Compare(&'a Compare, &'a Bytes),
    /// A put with `ignore_value` copies the current value of this key.
    Copy(&'a [u8]),
    /// The response contains the previous values of the range with this key and range end.
    Previous(&'a [u8], &'a [u8]),
    /// The response contains the values of this read.
    Range(&'a RangeRequest),
}

impl Use<'_> {
    /// Whether the values are needed only for the command's response. Applying a command loads such
    /// values only for an exactly-once write, whose response is kept for retries.
    pub(crate) fn is_of_response(self) -> bool {
        matches!(self, Use::Previous(..) | Use::Range(_))
    }

    /// Whether this operation may have to read a stored value from a file. An equality comparison
    /// with a short operand never does: all values in files are longer, so the lengths already
    /// differ.
    pub(crate) fn may_read_file(self) -> bool {
        let Use::Compare(compare, operand) = self else { return true };
        !matches!(compare.relation, Relation::Equal | Relation::NotEqual)
            || operand.len() >= MOVABLE_VALUE_BYTES
    }
}

impl KeyCommand {
    pub(crate) fn for_each_use<'a>(&'a self, visit: &mut dyn FnMut(Use<'a>)) {
        match self {
            KeyCommand::Put(request) => uses_of_put(request, visit),
            KeyCommand::DeleteRange(request) => uses_of_delete(request, visit),
            KeyCommand::Txn(request) => uses_of_txn(request, visit),
            KeyCommand::Compact { .. } => {}
        }
    }
}

fn uses_of_put<'a>(request: &'a PutRequest, visit: &mut dyn FnMut(Use<'a>)) {
    if request.ignore_value {
        visit(Use::Copy(&request.key));
    } else if request.prev_kv {
        visit(Use::Previous(&request.key, b""));
    }
}

fn uses_of_delete<'a>(request: &'a DeleteRangeRequest, visit: &mut dyn FnMut(Use<'a>)) {
    if request.prev_kv {
        visit(Use::Previous(&request.key, &request.range_end));
    }
}

fn uses_of_txn<'a>(request: &'a TxnRequest, visit: &mut dyn FnMut(Use<'a>)) {
    for compare in &request.compare {
        if let Operand::Value(operand) = &compare.operand {
            visit(Use::Compare(compare, operand));
        }
    }
    for op in request.success.iter().chain(&request.failure) {
        match op {
            // A sort by value is deferred until after apply.
            RequestOp::Range(request) if request.sort_target != SortTarget::Value => {
                visit(Use::Range(request));
            }
            RequestOp::Put(request) => uses_of_put(request, visit),
            RequestOp::DeleteRange(request) => uses_of_delete(request, visit),
            RequestOp::Txn(request) => uses_of_txn(request, visit),
            RequestOp::Range(_) | RequestOp::Unset => {}
        }
    }
}

/// A collector of the on-disk values that applying one command may have to read.
pub(crate) struct Needs<'a> {
    keys: &'a Keys,
    /// The maximum total size of the values that applying a command loads for its response, in
    /// bytes.
    response_bytes: usize,
    /// The number of keys that may still be examined. It starts at `MAX_COMPARED_KEYS`, beyond
    /// which a transaction is rejected anyway.
    left: usize,
    values: BTreeMap<ValueRef, StoredValue>,
}

impl<'a> Needs<'a> {
    pub(crate) fn new(keys: &'a Keys, response_bytes: usize) -> Needs<'a> {
        Needs { keys, response_bytes, left: MAX_COMPARED_KEYS, values: BTreeMap::new() }
    }

    pub(crate) fn add(&mut self, used: Use<'_>) {
        let keys = self.keys;
        let find = |record: &Record| record.find_value(&keys.values);
        match used {
            Use::Compare(compare, operand) => {
                for record in keys.iter_latest(&Interval::parse(&compare.key, &compare.range_end)) {
                    if !self.takes(1 + record.value().len() / LARGE_VALUE_BYTES) {
                        break;
                    }
                    if record
                        .reference()
                        .is_some_and(|it| needs_bytes(it, compare.relation, operand))
                    {
                        self.add_value(find(record));
                    }
                }
            }
            Use::Copy(key) => {
                keys.latest(key).into_iter().for_each(|record| self.add_value(find(record)));
            }
            Use::Previous(key, range_end) => {
                self.add_response(keys.iter_latest(&Interval::parse(key, range_end)).map(find));
            }
            Use::Range(request) if self.left > 0 => {
                // This state may be behind the requested revision. The values that it lacks will
                // arrive with the log.
                let request = RangeRequest {
                    revision: request.revision.min(keys.revision()),
                    ..request.clone()
                };
                if let Ok(Some(selection)) =
                    range::select(keys, keys.revision(), &request, IMMEDIATE_READ_BUDGET)
                {
                    self.add_response(
                        selection.into_response().kvs.into_iter().map(|pair| pair.value),
                    );
                } else {
                    self.takes(IMMEDIATE_READ_BUDGET.keys);
                }
            }
            Use::Range(_) => {}
        }
    }

    /// Returns the collected values, in revision order.
    pub(crate) fn into_values(self) -> Vec<StoredValue> {
        self.values.into_values().collect()
    }

    fn takes(&mut self, keys: usize) -> bool {
        let is_enough = keys <= self.left;
        self.left = self.left.saturating_sub(keys);
        is_enough
    }

    fn add_response(&mut self, values: impl Iterator<Item = Value>) {
        let mut bytes = 0;
        for value in values {
            bytes += value.len();
            if bytes > self.response_bytes || !self.takes(1) {
                break;
            }
            self.add_value(value);
        }
    }

    fn add_value(&mut self, value: Value) {
        if let Value::Stored(stored) = value {
            self.values.insert(stored.reference, stored);
        }
    }
}
