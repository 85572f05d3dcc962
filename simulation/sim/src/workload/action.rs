//! The operations of a simulated client, and their requests to the store. Their responses are in
//! [`super::outcome`].
//!
//! Every write is unique, so that a command in the log identifies its operation: values contain the
//! operation's number, and so does the end of a deleted range.

use bytes::Bytes;
use tenure_store::{Command, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};

use super::expected::Expected;
use super::keys::{FIRST_KEY, KEYS_END, OperationId, end_of, end_of_delete, name_of, value_of};
use super::selection::Selection;

/// A key-value request of a simulated client. Keys are identified by their numbers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// Writes a key.
    Put {
        /// The key to write.
        key: u8,
    },
    /// Writes two different keys in one transaction.
    PutTwo {
        /// The first key to write.
        first: u8,
        /// The second key to write.
        second: u8,
    },
    /// Writes a key if it meets a condition, and reads it in either case.
    CompareAndSwap {
        /// The key to compare and write.
        key: u8,
        /// The condition on the key.
        expected: Expected,
    },
    /// Writes two different keys, the second in a nested transaction, if both meet their
    /// conditions; otherwise reads them.
    CompareTwo {
        /// The keys to compare and write.
        keys: [u8; 2],
        /// The condition on each key.
        expected: [Expected; 2],
    },
    /// Writes `key` if the key `other` meets a condition; otherwise reads `key`.
    PutIf {
        /// The key to write or read.
        key: u8,
        /// The key to compare.
        other: u8,
        /// The condition on `other`.
        expected: Expected,
    },
    /// Writes and reads the first key of a range if all existing keys of the range meet a
    /// condition; otherwise reads the whole range.
    CompareSome {
        /// The first key of the range.
        first: u8,
        /// The last key of the range, inclusive.
        last: u8,
        /// The condition on each key of the range.
        expected: Expected,
    },
    /// Writes `other`, rewrites `key` with its current value in a nested transaction, and then
    /// reads `key`. Fails if `key` does not exist.
    Touch {
        /// The key that keeps its value.
        key: u8,
        /// The key that gets a new value.
        other: u8,
    },
    /// Deletes a key.
    Delete {
        /// The key to delete.
        key: u8,
    },
    /// Deletes a range of keys.
    DeleteSome {
        /// The first key of the range.
        first: u8,
        /// The last key of the range, inclusive.
        last: u8,
    },
    /// Reads a key linearizably.
    Get {
        /// The key to read.
        key: u8,
    },
    /// Reads all keys.
    GetAll,
    /// Reads a selection of the keys, and the total number of keys.
    GetSome {
        /// The filter, limit and sort order of the read.
        selection: Selection,
    },
    /// Reads all keys as they were at a given revision.
    GetOld {
        /// The revision to read at.
        revision: i64,
    },
    /// Reads a key from the member's local state, which may be stale (a serializable read).
    GetStale {
        /// The key to read.
        key: u8,
    },
    /// Compacts the MVCC history before a revision.
    Compact {
        /// The compact revision.
        revision: i64,
    },
}

impl Action {
    /// Whether the request is a write, and so is replicated through the log.
    pub(crate) fn is_write(self) -> bool {
        match self {
            Action::Put { .. }
            | Action::PutTwo { .. }
            | Action::CompareAndSwap { .. }
            | Action::CompareTwo { .. }
            | Action::PutIf { .. }
            | Action::CompareSome { .. }
            | Action::Touch { .. }
            | Action::Delete { .. }
            | Action::DeleteSome { .. }
            | Action::Compact { .. } => true,
            Action::Get { .. }
            | Action::GetAll
            | Action::GetSome { .. }
            | Action::GetOld { .. }
            | Action::GetStale { .. } => false,
        }
    }

    /// Whether the request is a write whose command contains its operation's id, so that a log
    /// entry can be traced to the operation. This holds for all writes except compactions.
    pub(crate) fn is_unique(self) -> bool {
        self.is_write() && !matches!(self, Action::Compact { .. })
    }

    /// Whether the request is linearizable. This holds for all requests except `GetStale`.
    pub(crate) fn is_linearizable(self) -> bool {
        !matches!(self, Action::GetStale { .. })
    }

    /// The key whose state the client learns from the response, if there is one such key.
    pub(crate) fn key(self) -> Option<u8> {
        match self {
            Action::Put { key }
            | Action::CompareAndSwap { key, .. }
            | Action::CompareSome { first: key, .. }
            | Action::Touch { key, .. }
            | Action::Get { key } => Some(key),
            Action::PutTwo { .. }
            | Action::CompareTwo { .. }
            | Action::PutIf { .. }
            | Action::Delete { .. }
            | Action::DeleteSome { .. }
            | Action::GetAll
            | Action::GetSome { .. }
            | Action::GetOld { .. }
            | Action::GetStale { .. }
            | Action::Compact { .. } => None,
        }
    }

    /// Builds the store command of a write; `None` for a read.
    pub(crate) fn to_command(self, id: OperationId, value_bytes: usize) -> Option<Command> {
        let put = |key: u8, prev_kv: bool| PutRequest {
            key: name_of(key),
            value: value_of(id, value_bytes),
            prev_kv,
            ..PutRequest::default()
        };
        let command = match self {
            Action::Put { key } => Command::put(put(key, true)),
            Action::PutTwo { first, second } => Command::txn(TxnRequest {
                success: vec![
                    RequestOp::Put(put(first, false)),
                    RequestOp::Put(put(second, false)),
                ],
                ..TxnRequest::default()
            }),
            Action::CompareTwo { keys: [first, second], expected } => {
                let compare = [
                    expected[0].to_compare([first; 2], value_bytes),
                    expected[1].to_compare([second; 2], value_bytes),
                ];
                // Nested or not, comparisons see the state before the transaction.
                let inner = TxnRequest {
                    compare: compare.to_vec(),
                    success: vec![RequestOp::Put(put(second, false))],
                    ..TxnRequest::default()
                };
                Command::txn(TxnRequest {
                    compare: compare.into(),
                    success: vec![RequestOp::Put(put(first, false)), RequestOp::Txn(inner)],
                    failure: vec![
                        RequestOp::Range(range_of(first)),
                        RequestOp::Range(range_of(second)),
                    ],
                })
            }
            Action::PutIf { key, other, expected } => Command::txn(TxnRequest {
                compare: vec![expected.to_compare([other; 2], value_bytes)],
                success: vec![RequestOp::Put(put(key, false))],
                failure: vec![RequestOp::Range(range_of(key))],
            }),
            Action::CompareAndSwap { key, expected } => Command::txn(TxnRequest {
                compare: vec![expected.to_compare([key; 2], value_bytes)],
                success: vec![RequestOp::Put(put(key, false)), RequestOp::Range(range_of(key))],
                failure: vec![RequestOp::Range(range_of(key))],
            }),
            Action::CompareSome { first, last, expected } => Command::txn(TxnRequest {
                compare: vec![expected.to_compare([first, last], value_bytes)],
                success: vec![RequestOp::Put(put(first, false)), RequestOp::Range(range_of(first))],
                failure: vec![RequestOp::Range(RangeRequest {
                    range_end: end_of(last),
                    ..range_of(first)
                })],
            }),
            Action::Touch { key, other } => {
                // A missing key must be detected before anything is written.
                let keep = PutRequest {
                    key: name_of(key),
                    ignore_value: true,
                    prev_kv: true,
                    ..PutRequest::default()
                };
                let inner =
                    TxnRequest { success: vec![RequestOp::Put(keep)], ..TxnRequest::default() };
                Command::txn(TxnRequest {
                    success: vec![
                        RequestOp::Put(put(other, false)),
                        RequestOp::Txn(inner),
                        RequestOp::Range(range_of(key)),
                    ],
                    ..TxnRequest::default()
                })
            }
            Action::Delete { key } => Command::delete_range(delete_of(key, key, id)),
            Action::DeleteSome { first, last } => Command::delete_range(delete_of(first, last, id)),
            Action::Compact { revision } => Command::compact(revision),
            Action::Get { .. }
            | Action::GetAll
            | Action::GetSome { .. }
            | Action::GetOld { .. }
            | Action::GetStale { .. } => return None,
        };
        Some(command)
    }

    /// Builds the range request of a read; `None` for a write.
    pub(crate) fn to_range(self) -> Option<RangeRequest> {
        let all = |revision| RangeRequest {
            key: Bytes::from_static(FIRST_KEY.as_bytes()),
            range_end: Bytes::from_static(KEYS_END.as_bytes()),
            revision,
            ..RangeRequest::default()
        };
        match self {
            Action::Get { key } | Action::GetStale { key } => Some(range_of(key)),
            Action::GetAll => Some(all(0)),
            Action::GetSome { selection } => Some(selection.to_range(all(0))),
            Action::GetOld { revision } => Some(all(revision)),
            Action::Put { .. }
            | Action::PutTwo { .. }
            | Action::CompareAndSwap { .. }
            | Action::CompareTwo { .. }
            | Action::PutIf { .. }
            | Action::CompareSome { .. }
            | Action::Touch { .. }
            | Action::Delete { .. }
            | Action::DeleteSome { .. }
            | Action::Compact { .. } => None,
        }
    }
}

fn delete_of(first: u8, last: u8, id: OperationId) -> DeleteRangeRequest {
    DeleteRangeRequest { key: name_of(first), range_end: end_of_delete(last, id), prev_kv: true }
}

fn range_of(key: u8) -> RangeRequest {
    RangeRequest { key: name_of(key), ..RangeRequest::default() }
}
