//! Stateless validation of requests before they are proposed or read, in the order of etcd's
//! checks.
//!
//! `apply` repeats them without limits, because limits may differ between members. A command in the
//! log may come from a member with a bug. Its effect must still be the same everywhere, and must be
//! valid in a checkpoint.

use crate::tables::keys::txn::overlap;
use crate::{
    DeleteRangeRequest, PutRequest, RangeRequest, Rejection, RequestOp, SortOrder, SortTarget,
    TxnRequest,
};

/// The configurable limits on requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The maximum number of comparisons, or of operations in one branch, of a transaction. A
    /// nested transaction's count is added to the counts of the transactions that enclose it.
    pub max_txn_ops: usize,
}

impl Limits {
    /// Limits that allow every size, so that only the checks that do not depend on settings apply.
    pub const NONE: Limits = Limits { max_txn_ops: usize::MAX };
}

impl Default for Limits {
    /// Returns etcd's default for `--max-txn-ops`, 128.
    fn default() -> Self {
        Self { max_txn_ops: 128 }
    }
}

/// The maximum nesting depth of transactions, where the outermost transaction has depth 1.
///
/// The limit bounds the recursion in validation and decoding. A deeper transaction is rejected like
/// one with too many operations. The limit is above the depth that etcd executes with its default
/// `--max-txn-ops`.
pub const MAX_TXN_DEPTH: usize = 150;

/// Validates a range request.
///
/// # Errors
///
/// Fails if the key is empty, or the sort order or target is unknown.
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

/// Validates a put request.
///
/// # Errors
///
/// Fails if the key is empty, or if a value or a lease is given together with its `ignore_` flag.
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

/// Validates a delete request.
///
/// # Errors
///
/// Fails if the key is empty.
pub fn check_delete_range(request: &DeleteRangeRequest) -> Result<(), Rejection> {
    check_key(&request.key)
}

/// Validates a transaction: its size and every operation of both branches, then that no key is
/// changed twice.
///
/// # Errors
///
/// Returns [`Rejection::TooManyOps`], the rejection of the first invalid operation, or
/// [`Rejection::DuplicateKey`].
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
        // etcd returns this error for an unset operation, and clients know its text.
        RequestOp::Unset => Err(Rejection::KeyNotFound),
    }
}
