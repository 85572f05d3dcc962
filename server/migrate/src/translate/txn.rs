//! Decodes the transactions in etcd's log, and recognises those that only etcd can authorize.

use bytes::Bytes;
use prost::Message;
use tenure_api::pb::etcdserverpb as pb;
use tenure_etcd::IntoStore;
use tenure_store::{
    CallerCommand, Command, KeyCommand, MAX_TXN_DEPTH, RequestOp, TxnRequest, Users,
};

/// One nesting level of etcd's `TxnRequest`. Nested transactions stay encoded.
#[derive(Clone, PartialEq, Message)]
struct Level {
    #[prost(message, repeated, tag = "1")]
    compare: Vec<pb::Compare>,
    #[prost(message, repeated, tag = "2")]
    success: Vec<Operation>,
    #[prost(message, repeated, tag = "3")]
    failure: Vec<Operation>,
}

/// etcd's `RequestOp`, with a nested transaction left as bytes. One field is set.
#[derive(Clone, PartialEq, Message)]
struct Operation {
    #[prost(message, optional, tag = "1")]
    range: Option<pb::RangeRequest>,
    #[prost(message, optional, tag = "2")]
    put: Option<pb::PutRequest>,
    #[prost(message, optional, tag = "3")]
    delete_range: Option<pb::DeleteRangeRequest>,
    #[prost(bytes = "bytes", optional, tag = "4")]
    txn: Option<Bytes>,
}

/// Decodes a transaction. Returns `None` if it is malformed, or nested deeper than the store
/// allows.
///
/// The levels are decoded one at a time, because prost rejects more than 50 levels, while etcd
/// executes as many as `--max-txn-ops` allows.
pub(super) fn decode(bytes: Bytes) -> Option<TxnRequest> {
    decode_level(bytes, MAX_TXN_DEPTH)
}

fn decode_level(bytes: Bytes, max_depth: usize) -> Option<TxnRequest> {
    let Level { compare, success, failure } = Level::decode(bytes).ok()?;
    let max_depth = max_depth.checked_sub(1)?;
    let compare = compare.into_iter().map(IntoStore::into_store).collect();
    let mut request = TxnRequest { compare, success: Vec::new(), failure: Vec::new() };
    // Plain loops, because iterator adapters would use several stack frames for each level.
    for (operations, branch) in [(success, &mut request.success), (failure, &mut request.failure)] {
        for mut operation in operations {
            branch.push(match operation.txn.take() {
                Some(txn) => RequestOp::Txn(decode_level(txn, max_depth)?),
                None => operation.into_flat(),
            });
        }
    }
    Some(request)
}

impl Operation {
    fn into_flat(self) -> RequestOp {
        match self {
            Operation { range: Some(range), .. } => RequestOp::Range(range.into_store()),
            Operation { put: Some(put), .. } => RequestOp::Put(put.into_store()),
            Operation { delete_range: Some(delete), .. } => {
                RequestOp::DeleteRange(delete.into_store())
            }
            Operation { .. } => RequestOp::Unset,
        }
    }
}

/// Whether only etcd can decide if a command is permitted. That is so for a transaction with a
/// range that ends before it begins, from a user who lacks root's access.
///
/// etcd's decision then depends on the shape of the tree in which it keeps the user's permissions.
pub(super) fn is_undecidable(command: &Command, users: &Users) -> bool {
    let Command::AsUser(CallerCommand { caller, command }) = command else { return false };
    matches!(&**command, Command::Keys(KeyCommand::Txn(txn)) if has_inverted_range(txn))
        && users.permit(Some(caller), true).is_err()
}

pub(super) fn has_inverted_range(txn: &TxnRequest) -> bool {
    let is_inverted = |key: &Bytes, end: &Bytes| !end.is_empty() && end != "\0" && key > end;
    txn.compare.iter().any(|compare| is_inverted(&compare.key, &compare.range_end))
        || txn.success.iter().chain(&txn.failure).any(|operation| match operation {
            RequestOp::Range(range) => is_inverted(&range.key, &range.range_end),
            RequestOp::DeleteRange(delete) => is_inverted(&delete.key, &delete.range_end),
            RequestOp::Txn(txn) => has_inverted_range(txn),
            RequestOp::Put(_) | RequestOp::Unset => false,
        })
}
