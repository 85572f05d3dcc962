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

/// One request to the cluster. Keys are numbers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// Write a key.
    Put {
        /// Which.
        key: u8,
    },
    /// Write two different keys in one transaction.
    PutTwo {
        /// One.
        first: u8,
        /// The other.
        second: u8,
    },
    /// Write a key if it is as expected. Read it in any case.
    CompareAndSwap {
        /// Which.
        key: u8,
        /// What is compared.
        expected: Expected,
    },
    /// Write two different keys, one of them in a nested transaction, if both are as expected;
    /// otherwise read them.
    CompareTwo {
        /// Which.
        keys: [u8; 2],
        /// What is compared.
        expected: [Expected; 2],
    },
    /// Write a key if another one is as expected; otherwise read it.
    PutIf {
        /// Which.
        key: u8,
        /// The other.
        other: u8,
        /// What is compared.
        expected: Expected,
    },
    /// Write the first key of a range if all its existing keys are as expected, and read it;
    /// otherwise read them.
    CompareSome {
        /// From this one…
        first: u8,
        /// …to this one.
        last: u8,
        /// The expected state of each.
        expected: Expected,
    },
    /// Write a key and, in a nested transaction, another one with its current value, which must
    /// exist. Then read it.
    Touch {
        /// The one that keeps its value.
        key: u8,
        /// The other.
        other: u8,
    },
    /// Delete a key.
    Delete {
        /// Which.
        key: u8,
    },
    /// Delete a range of keys.
    DeleteSome {
        /// From this one…
        first: u8,
        /// …to this one.
        last: u8,
    },
    /// Read a key.
    Get {
        /// Which.
        key: u8,
    },
    /// Read all keys.
    GetAll,
    /// Read a selection of the keys, and their total number.
    GetSome {
        /// Which keys, how many at most, and in which order.
        selection: Selection,
    },
    /// Read all keys as they were at a revision.
    GetOld {
        /// Which.
        revision: i64,
    },
    /// Read a key from the member's current state.
    GetStale {
        /// Which.
        key: u8,
    },
    /// Compact the history before a revision.
    Compact {
        /// Which.
        revision: i64,
    },
}

impl Action {
    /// Whether it goes through the log.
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

    /// Whether each such command is unique.
    pub(crate) fn is_unique(self) -> bool {
        self.is_write() && !matches!(self, Action::Compact { .. })
    }

    /// Whether the read is linearizable.
    pub(crate) fn is_linearizable(self) -> bool {
        !matches!(self, Action::GetStale { .. })
    }

    /// The key that a client knows after this operation.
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

    /// The command of a write.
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
                    expected[0].of([first; 2], value_bytes),
                    expected[1].of([second; 2], value_bytes),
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
                compare: vec![expected.of([other; 2], value_bytes)],
                success: vec![RequestOp::Put(put(key, false))],
                failure: vec![RequestOp::Range(range_of(key))],
            }),
            Action::CompareAndSwap { key, expected } => Command::txn(TxnRequest {
                compare: vec![expected.of([key; 2], value_bytes)],
                success: vec![RequestOp::Put(put(key, false)), RequestOp::Range(range_of(key))],
                failure: vec![RequestOp::Range(range_of(key))],
            }),
            Action::CompareSome { first, last, expected } => Command::txn(TxnRequest {
                compare: vec![expected.of([first, last], value_bytes)],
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

    /// The request of a read.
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
            Action::GetSome { selection } => Some(selection.of(all(0))),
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
