//! The checks that need no state, made before a request is proposed or read, in etcd's order.
//!
//! `apply` repeats them without limits, because limits may differ between members. A command in the
//! log may come from a member with a bug. Its effect must still be the same everywhere, and must be
//! valid in a checkpoint.

use crate::tables::keys::txn::overlap;
use crate::{
    DeleteRangeRequest, PutRequest, RangeRequest, Rejection, RequestOp, SortOrder, SortTarget,
    TxnRequest,
};

/// The limits that an operator may set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of comparisons, or of operations in one branch, of a transaction. Those
    /// of a nested transaction are added to those of the outer ones.
    pub max_txn_ops: usize,
}

impl Limits {
    /// No limits: only the checks that do not depend on settings.
    pub const NONE: Limits = Limits { max_txn_ops: usize::MAX };
}

impl Default for Limits {
    /// etcd's `--max-txn-ops`.
    fn default() -> Self {
        Self { max_txn_ops: 128 }
    }
}

/// The maximum nesting depth of transactions, the outermost being 1. Bounds the recursion here and
/// when an entry is decoded; a deeper one is rejected like one with too many operations. It is more
/// than etcd executes with its default `--max-txn-ops`.
pub const MAX_TXN_DEPTH: usize = 150;

/// Checks a read before it is done.
pub fn check_range(request: &RangeRequest) -> Result<(), Rejection> {
    check_key(&request.key)?;
    match request.sort_order {
        SortOrder::None | SortOrder::Ascend | SortOrder::Descend => {}
        SortOrder::Unknown => return Err(Rejection::InvalidSortOption),
    }
    match request.sort_target {
        SortTarget::Key
        | SortTarget::Version
        | SortTarget::Create
        | SortTarget::Mod
        | SortTarget::Value => Ok(()),
        SortTarget::Unknown => Err(Rejection::InvalidSortOption),
    }
}

/// Checks a put.
pub fn check_put(request: &PutRequest) -> Result<(), Rejection> {
    check_key(&request.key)?;
    if request.ignore_value && !request.value.is_empty() {
        return Err(Rejection::ValueProvided);
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(Rejection::LeaseProvided);
    }
    Ok(())
}

/// Checks a delete.
pub fn check_delete_range(request: &DeleteRangeRequest) -> Result<(), Rejection> {
    check_key(&request.key)
}

/// Checks a transaction: its size and every operation of both branches, then that no key is changed
/// twice.
pub fn check_txn(request: &TxnRequest, limits: &Limits) -> Result<(), Rejection> {
    check_txn_ops(request, limits.max_txn_ops, MAX_TXN_DEPTH)?;
    overlap::check(request)
}

fn check_key(key: &[u8]) -> Result<(), Rejection> {
    if key.is_empty() { Err(Rejection::EmptyKey) } else { Ok(()) }
}

fn check_txn_ops(request: &TxnRequest, max_ops: usize, max_depth: usize) -> Result<(), Rejection> {
    let ops = request.compare.len().max(request.success.len()).max(request.failure.len());
    if ops > max_ops || max_depth == 0 {
        return Err(Rejection::TooManyOps);
    }
    request.compare.iter().try_for_each(|compare| check_key(&compare.key))?;
    let mut both = request.success.iter().chain(&request.failure);
    both.try_for_each(|op| check_op(op, max_ops - ops, max_depth - 1))
}

fn check_op(op: &RequestOp, max_ops: usize, max_depth: usize) -> Result<(), Rejection> {
    match op {
        RequestOp::Range(request) => check_range(request),
        RequestOp::Put(request) => check_put(request),
        RequestOp::DeleteRange(request) => check_delete_range(request),
        RequestOp::Txn(request) => check_txn_ops(request, max_ops, max_depth),
        // etcd's response, whose text clients know.
        RequestOp::Unset => Err(Rejection::KeyNotFound),
    }
}
