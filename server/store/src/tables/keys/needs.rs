//! Which values in files a command may need when it is applied.
//!
//! A committed command cannot fail for lack of a value, since another member may have it: apply
//! waits for a repair instead. So a member reads these values before it proposes the command. Other
//! commands may be applied in between, so both branches of a transaction count, and every
//! comparison.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::interval::Interval;
use super::read::range::{self, Extent};
use super::record::Record;
use super::state::Keys;
use super::txn::execute::needs_bytes;
use super::write::SMALL;
use crate::{
    Compare, DeleteRangeRequest, KeyCommand, LARGE_VALUE_BYTES, MAX_COMPARED_KEYS,
    MOVABLE_VALUE_BYTES, Operand, PutRequest, RangeRequest, Relation, RequestOp, SortTarget,
    StoredValue, TxnRequest, Value, ValueRef,
};

/// How a command uses values of the state.
#[derive(Clone, Copy)]
pub(crate) enum Use<'a> {
    /// It compares them with this operand.
    Compare(&'a Compare, &'a Bytes),
    /// A put keeps the value of this key.
    Copy(&'a [u8]),
    /// The response has the previous values of this key or range.
    Previous(&'a [u8], &'a [u8]),
    /// The response has the result of this read.
    Range(&'a RangeRequest),
}

impl Use<'_> {
    /// Whether it is part of the response, which apply loads only for a session.
    pub(crate) fn is_of_response(self) -> bool {
        matches!(self, Use::Previous(..) | Use::Range(_))
    }

    /// Whether a value may have to be read from a file for it.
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

/// Collects the values for the uses of one command.
pub(crate) struct Needs<'a> {
    keys: &'a Keys,
    /// Apply loads this many bytes of the values in a response.
    response_bytes: usize,
    /// How many more keys are looked at. Apply refuses a transaction that compares more.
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
                keys.latest(key).into_iter().for_each(|record| self.add_value(find(record)))
            }
            Use::Previous(key, range_end) => {
                self.add_response(keys.iter_latest(&Interval::parse(key, range_end)).map(find));
            }
            Use::Range(request) if self.left > 0 => {
                // The state may be behind the revision. What it lacks will come with the log.
                let request = RangeRequest {
                    revision: request.revision.min(keys.revision()),
                    ..request.clone()
                };
                if let Ok(Some(selection)) =
                    range::select(keys, keys.revision(), &request, Extent::Whole, SMALL)
                {
                    self.add_response(
                        selection.into_response().kvs.into_iter().map(|pair| pair.value),
                    );
                } else {
                    self.takes(SMALL.keys);
                }
            }
            Use::Range(_) => {}
        }
    }

    /// The values, in the order of their revisions.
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
