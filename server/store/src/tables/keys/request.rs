//! Clients' requests on keys, as plain Rust types.
//!
//! The fields and their meaning are those of etcd's v3 API. This crate does not know protobuf. The
//! conversion from protobuf keeps malformed parts (`Unset`, `Unknown`) visible, so that
//! [`crate::check()`] can report them in etcd's order.

use bytes::Bytes;

/// A request to write one key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PutRequest {
    /// The key; must not be empty.
    pub key: Bytes,
    /// The new value.
    pub value: Bytes,
    /// The lease to attach the key to; 0 is none.
    pub lease: i64,
    /// Whether the response contains the previous key-value pair.
    pub prev_kv: bool,
    /// Whether to keep the key's current value; the key must then exist.
    pub ignore_value: bool,
    /// Whether to keep the key's current lease; the key must then exist.
    pub ignore_lease: bool,
}

/// A request to delete the keys of a range.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeleteRangeRequest {
    /// The key, or the first key of the range; must not be empty.
    pub key: Bytes,
    /// The end of the range; see [`RangeRequest::range_end`].
    pub range_end: Bytes,
    /// Whether the response contains the previous key-value pairs.
    pub prev_kv: bool,
}

/// A request to read the keys of a range.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RangeRequest {
    /// The key, or the first key of the range; must not be empty.
    pub key: Bytes,
    /// The end of the range, exclusive. If it is empty, the range is `key` alone. If it is one zero
    /// byte, the range has all keys from `key` on.
    pub range_end: Bytes,
    /// The maximum number of key-value pairs in the response; 0 or less is no limit.
    pub limit: i64,
    /// The revision to read at; 0 or less is the latest.
    pub revision: i64,
    /// The direction of sorting.
    pub sort_order: SortOrder,
    /// The field to sort by.
    pub sort_target: SortTarget,
    /// Whether the member's local, possibly stale state is sufficient. The server acts on this
    /// flag, not the store; it is part of the request because a transaction with only such reads
    /// needs no read index.
    pub serializable: bool,
    /// Whether to leave the values empty.
    pub keys_only: bool,
    /// Whether to return only the count.
    pub count_only: bool,
    /// The lowest modification revision of the returned pairs; 0 disables this filter.
    pub min_mod_revision: i64,
    /// The highest modification revision of the returned pairs; 0 disables this filter.
    pub max_mod_revision: i64,
    /// The lowest create revision of the returned pairs; 0 disables this filter.
    pub min_create_revision: i64,
    /// The highest create revision of the returned pairs; 0 disables this filter.
    pub max_create_revision: i64,
}

/// The direction in which a range is sorted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SortOrder {
    /// No explicit order. As in etcd, the pairs then ascend by the sort target, which is the key by
    /// default.
    #[default]
    None,
    /// Ascending order.
    Ascend,
    /// Descending order.
    Descend,
    /// A sort order that etcd's API does not define; rejected by [`crate::check()`].
    Unknown,
}

/// The field by which a range is sorted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SortTarget {
    /// The key's bytes.
    #[default]
    Key,
    /// The version: the number of puts since the key was created.
    Version,
    /// The revision in which the key was created.
    Create,
    /// The revision of the key's last change.
    Mod,
    /// The value's bytes.
    Value,
    /// A sort target that etcd's API does not define; rejected by [`crate::check()`].
    Unknown,
}

/// A transaction: if all comparisons hold, `success` is executed, otherwise `failure`. All its
/// changes share one revision.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TxnRequest {
    /// The comparisons that choose between `success` and `failure`: `success` is executed if all of
    /// them hold, or if there are none.
    pub compare: Vec<Compare>,
    /// The operations to execute if all comparisons hold.
    pub success: Vec<RequestOp>,
    /// The operations to execute if a comparison does not hold.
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
    /// An operation whose protobuf `oneof` is unset; rejected by [`crate::check()`].
    Unset,
}

/// A comparison of a transaction, which holds if it holds for every key of its range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compare {
    /// The key, or the first key of the range; must not be empty.
    pub key: Bytes,
    /// The end of the range; see [`RangeRequest::range_end`].
    pub range_end: Bytes,
    /// The required relation between the stored value and the given one.
    pub relation: Relation,
    /// The field of the stored key-value pair to compare, with the given value.
    pub operand: Operand,
}

/// The relation of the stored value (left) to the given value (right).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// The stored value equals the given value.
    Equal,
    /// The stored value is greater than the given value.
    Greater,
    /// The stored value is less than the given value.
    Less,
    /// The stored value differs from the given value.
    NotEqual,
    /// A relation that etcd's API does not define; it always holds, as in etcd.
    Unknown,
}

/// The field of a key-value pair that a comparison tests, with the value to compare it to.
///
/// etcd's message names the field, and has the value in a separate `oneof`. If the two do not
/// match, the conversion from protobuf uses 0 or the empty value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operand {
    /// The key's version; 0 if the key is missing.
    Version(i64),
    /// The revision in which the key was created; 0 if the key is missing.
    CreateRevision(i64),
    /// The revision of the key's last change; 0 if the key is missing.
    ModRevision(i64),
    /// The key's value. If the key is missing, the comparison never holds.
    Value(Bytes),
    /// The id of the key's lease; 0 if the key has no lease or is missing.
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

    /// Whether the transaction may be served from local state: it has at least one operation, and
    /// all its operations are serializable reads.
    ///
    /// etcd also serves a transaction that has only comparisons from local state, since it has no
    /// operation that requires more. Tenure does not, because the client did not ask for a stale
    /// response.
    pub fn is_serializable(&self) -> bool {
        let mut ops = self.ops().peekable();
        ops.peek().is_some()
            && ops.all(|op| matches!(op, RequestOp::Range(RangeRequest { serializable: true, .. })))
    }

    fn ops(&self) -> impl Iterator<Item = &RequestOp> {
        self.success.iter().chain(&self.failure)
    }
}
