//! Clients' requests on keys, as plain Rust types.
//!
//! The fields and their meaning are those of etcd's v3 API. This crate does not know protobuf. The
//! conversion from protobuf keeps malformed parts (`Unset`, `Unknown`) visible, so that
//! [`crate::check()`] can report them in etcd's order.

use bytes::Bytes;

/// Writes one key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PutRequest {
    /// The key; must not be empty.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
    /// The lease to attach the key to; 0 is none.
    pub lease: i64,
    /// Whether the response contains the previous pair.
    pub prev_kv: bool,
    /// Keep the present value; the key must exist.
    pub ignore_value: bool,
    /// Keep the present lease; the key must exist.
    pub ignore_lease: bool,
}

/// Deletes the keys of a range.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeleteRangeRequest {
    /// The key, or the first key of the range; must not be empty.
    pub key: Bytes,
    /// The end of the range; see [`RangeRequest::range_end`].
    pub range_end: Bytes,
    /// Whether the response contains the previous pairs.
    pub prev_kv: bool,
}

/// Reads the keys of a range.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RangeRequest {
    /// The key, or the first key of the range; must not be empty.
    pub key: Bytes,
    /// Empty: exactly `key`. One zero byte: all keys from `key` on. Otherwise the first key after
    /// the range.
    pub range_end: Bytes,
    /// The maximum number of pairs in the response; 0 or less is no limit.
    pub limit: i64,
    /// The revision to read at; 0 or less is the latest.
    pub revision: i64,
    /// The direction of sorting.
    pub sort_order: SortOrder,
    /// What to sort by.
    pub sort_target: SortTarget,
    /// Whether local, possibly stale state is sufficient. Evaluated above the store; kept here
    /// because a transaction with only such reads needs no round of messages.
    pub serializable: bool,
    /// Leave the values empty.
    pub keys_only: bool,
    /// Return only the count.
    pub count_only: bool,
    /// Leave out pairs last modified before this revision; 0 is off. The next three fields work the
    /// same way.
    pub min_mod_revision: i64,
    /// Leave out pairs last modified after this revision.
    pub max_mod_revision: i64,
    /// Leave out pairs created before this revision.
    pub min_create_revision: i64,
    /// Leave out pairs created after this revision.
    pub max_create_revision: i64,
}

/// The direction in which a range is sorted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SortOrder {
    /// As stored, which is ascending by key.
    #[default]
    None,
    /// Smallest first.
    Ascend,
    /// Largest first.
    Descend,
    /// A number that etcd's API does not define; refused by [`crate::check()`].
    Unknown,
}

/// What a range is sorted by.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SortTarget {
    /// The key.
    #[default]
    Key,
    /// The number of changes since creation.
    Version,
    /// The revision of creation.
    Create,
    /// The revision of the last change.
    Mod,
    /// The value.
    Value,
    /// A number that etcd's API does not define; refused by [`crate::check()`].
    Unknown,
}

/// If all comparisons hold, `success` is run, otherwise `failure`; one revision for all of it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TxnRequest {
    /// All comparisons must hold; an empty list holds.
    pub compare: Vec<Compare>,
    /// The operations if the comparisons hold.
    pub success: Vec<RequestOp>,
    /// The operations otherwise.
    pub failure: Vec<RequestOp>,
}

/// One operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestOp {
    /// A read, which sees the transaction's earlier writes.
    Range(RangeRequest),
    /// A put.
    Put(PutRequest),
    /// A delete.
    DeleteRange(DeleteRangeRequest),
    /// A nested transaction; its comparisons see the state before all writes of the outermost one.
    Txn(TxnRequest),
    /// An operation whose union is unset; refused by [`crate::check()`].
    Unset,
}

/// One comparison: it must hold for every key of the range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compare {
    /// The key, or the first key of the range; must not be empty.
    pub key: Bytes,
    /// The end of the range; see [`RangeRequest::range_end`].
    pub range_end: Bytes,
    /// The required relation between the stored value and the given one.
    pub relation: Relation,
    /// The field of the stored pair, and the given value.
    pub operand: Operand,
}

/// The relation of the stored value (left) to the given value (right).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// Both are equal.
    Equal,
    /// The stored value is greater.
    Greater,
    /// The stored value is less.
    Less,
    /// The two differ.
    NotEqual,
    /// A number that etcd's API does not define; it always holds, as in etcd.
    Unknown,
}

/// What is compared, and with what.
///
/// etcd's message names the field and has the given value in a separate union. If the two do not
/// match, the given value is 0 or empty; the conversion of the message does that.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operand {
    /// The number of changes since creation; 0 if the key is missing.
    Version(i64),
    /// The revision of creation; 0 if the key is missing.
    CreateRevision(i64),
    /// The revision of the last change; 0 if the key is missing.
    ModRevision(i64),
    /// The value. A missing key has none, so no comparison with it holds.
    Value(Bytes),
    /// The lease; 0 if there is none.
    Lease(i64),
    /// A field that etcd's API does not define; the two values count as equal, as in etcd.
    Unknown,
}

impl TxnRequest {
    /// Whether both branches only read. Such a transaction need not go through the log. As in etcd,
    /// a nested transaction counts as a write.
    pub fn is_read_only(&self) -> bool {
        self.ops().all(|op| matches!(op, RequestOp::Range(_)))
    }

    /// Whether it may be answered from local state: it has at least one operation, and all are
    /// serializable reads.
    ///
    /// etcd also serves a transaction that has only comparisons from local state, since it has no
    /// operation that requires more; we do not, because the client did not ask for a stale answer.
    pub fn is_serializable(&self) -> bool {
        let mut ops = self.ops().peekable();
        ops.peek().is_some()
            && ops.all(|op| matches!(op, RequestOp::Range(RangeRequest { serializable: true, .. })))
    }

    fn ops(&self) -> impl Iterator<Item = &RequestOp> {
        self.success.iter().chain(&self.failure)
    }
}
