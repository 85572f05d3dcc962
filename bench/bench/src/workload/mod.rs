//! Generates the requests of a load, and checks that their responses are plausible.

mod keys;
mod values;

use bytes::Bytes;
use prost::Message;
use tenure_api::pb::etcdserverpb::{self as pb, compare, request_op};

pub(crate) use self::keys::{Distribution, Keys, key, scattered};
pub(crate) use self::values::{Sizes, Values};
use super::connection::{Rpc, Skimmed, frame};
use fastrand::Rng;

/// The kind of request that a load sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Put,
    Get {
        serializable: bool,
    },
    /// A read of `keys` consecutive keys.
    Range {
        keys: u32,
        serializable: bool,
    },
    /// A mix of linearizable gets and puts. `puts` is the percentage of puts.
    Mixed {
        puts: u32,
    },
    /// A transaction that puts a key if the key exists.
    Txn,
}

impl Operation {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Operation::Put => "put",
            Operation::Get { serializable: false } => "linearizable get",
            Operation::Get { serializable: true } => "serializable get",
            Operation::Range { serializable: false, .. } => "linearizable range",
            Operation::Range { serializable: true, .. } => "serializable range",
            Operation::Mixed { .. } => "get or put",
            Operation::Txn => "txn",
        }
    }
}

/// An encoded request, with the condition that its response must meet.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) rpc: Rpc,
    pub(crate) frame: Bytes,
    expected: Expected,
}

/// The condition that a correct response meets.
#[derive(Clone, Copy, Debug)]
enum Expected {
    Anything,
    /// The response has at least this many bytes, which is the minimum total size of the requested
    /// values.
    Values(usize),
    /// The transaction's comparison succeeded.
    Success,
}

impl Request {
    /// Checks the response to this request. Returns the error message if it is incorrect.
    pub(crate) fn response_error(&self, reply: &Skimmed) -> Option<&'static str> {
        match self.expected {
            Expected::Values(bytes) if reply.bytes < bytes => {
                Some("keys were not found, or their values are too short")
            }
            Expected::Anything | Expected::Values(_) => None,
            Expected::Success => match pb::TxnResponse::decode(reply.start.clone()) {
                Ok(response) if response.succeeded => None,
                Ok(_) => Some("a key that exists was not found by a transaction"),
                Err(_) => Some("cannot decode a transaction response"),
            },
        }
    }
}

/// An endless sequence of requests. The same seed gives the same sequence.
pub(crate) struct Requests {
    operation: Operation,
    keys: Keys,
    values: Values,
    random: Rng,
}

impl Requests {
    pub(crate) fn new(operation: Operation, keys: Keys, values: Values, seed: u64) -> Requests {
        Requests { operation, keys, values, random: Rng::with_seed(seed) }
    }

    /// Returns the next request of the sequence.
    pub(crate) fn next(&mut self) -> Request {
        let number = self.keys.next(&mut self.random);
        match self.operation {
            Operation::Put => self.put(number),
            Operation::Get { serializable } => self.range(number, 1, serializable),
            Operation::Range { keys, serializable } => {
                let keys = keys.min(self.keys.space);
                self.range(number.min(self.keys.space - keys), keys, serializable)
            }
            Operation::Mixed { puts } if self.random.u32(..100) < puts => self.put(number),
            Operation::Mixed { .. } => self.range(number, 1, false),
            Operation::Txn => self.txn(number),
        }
    }

    /// Returns a request that puts the key with the given number.
    pub(crate) fn put(&mut self, number: u32) -> Request {
        let put = self.put_request(number);
        Request { rpc: Rpc::Put, frame: frame(&put), expected: Expected::Anything }
    }

    fn put_request(&mut self, number: u32) -> pb::PutRequest {
        pb::PutRequest {
            key: key(number),
            value: self.values.next(&mut self.random),
            ..pb::PutRequest::default()
        }
    }

    fn range(&self, number: u32, keys: u32, serializable: bool) -> Request {
        let range_end = if keys == 1 { Bytes::new() } else { after(&key(number + keys - 1)) };
        let range = pb::RangeRequest {
            key: key(number),
            range_end,
            serializable,
            ..pb::RangeRequest::default()
        };
        let expected = Expected::Values(keys as usize * self.values.sizes.min);
        Request { rpc: Rpc::Range, frame: frame(&range), expected }
    }

    fn txn(&mut self, number: u32) -> Request {
        let exists = pb::Compare {
            result: compare::CompareResult::Greater.into(),
            target: compare::CompareTarget::Version.into(),
            key: key(number),
            target_union: Some(compare::TargetUnion::Version(0)),
            ..pb::Compare::default()
        };
        let put = pb::RequestOp {
            request: Some(request_op::Request::RequestPut(self.put_request(number))),
        };
        let txn = pb::TxnRequest { compare: vec![exists], success: vec![put], failure: Vec::new() };
        Request { rpc: Rpc::Txn, frame: frame(&txn), expected: Expected::Success }
    }
}

/// Returns the smallest key that is greater than `key`.
fn after(key: &Bytes) -> Bytes {
    [&key[..], b"\0"].concat().into()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn requests(operation: Operation, space: u32) -> Requests {
        Requests::new(
            operation,
            Keys::new(space, Distribution::Uniform, 0, 1),
            Values::new(256.into()),
            3,
        )
    }

    fn read<M: Message + Default>(request: &Request) -> M {
        M::decode(&request.frame[5..]).expect("the message of this method")
    }

    fn respond(bytes: usize) -> Skimmed {
        Skimmed { start: Bytes::new(), bytes }
    }

    #[test]
    fn puts_stay_in_the_key_space_and_cover_it() {
        let mut requests = requests(Operation::Put, 8);
        let keys: BTreeSet<Bytes> =
            (0..200).map(|_| read::<pb::PutRequest>(&requests.next()).key).collect();
        let expected = (0..8).map(|number| Bytes::from(format!("bench/{number:08}"))).collect();
        assert_eq!(keys, expected);
    }

    #[test]
    fn frame_is_a_length_prefixed_message() {
        let request = requests(Operation::Put, 1).next();
        let (prefix, message) = request.frame.split_at(5);
        assert_eq!(prefix[0], 0, "not compressed");
        assert_eq!(
            u32::from_be_bytes(prefix[1..].try_into().expect("four bytes")) as usize,
            message.len()
        );
        assert_eq!(read::<pb::PutRequest>(&request).value.len(), 256);
    }

    #[test]
    fn get_of_a_missing_key_is_an_error() {
        let get = requests(Operation::Get { serializable: false }, 1).next();
        assert!(get.response_error(&respond(20)).is_some());
        assert!(get.response_error(&respond(300)).is_none());
    }

    #[test]
    fn range_requests_cover_the_configured_number_of_keys() {
        let mut requests = requests(Operation::Range { keys: 10, serializable: true }, 12);
        let mut firsts = BTreeSet::new();
        for _ in 0..100 {
            let request = requests.next();
            let range: pb::RangeRequest = read(&request);
            let keys =
                (0..12).map(key).filter(|key| range.key <= key && *key < range.range_end).count();
            assert!(keys == 10 && range.serializable);
            assert!(
                request.response_error(&respond(2559)).is_some()
                    && request.response_error(&respond(2560)).is_none()
            );
            firsts.insert(range.key);
        }
        assert_eq!(firsts.len(), 3);
    }

    #[test]
    fn mixed_workload_has_the_configured_share_of_puts() {
        let mut requests = requests(Operation::Mixed { puts: 20 }, 8);
        let puts = (0..10_000).filter(|_| requests.next().rpc == Rpc::Put).count();
        assert!((1800..2200).contains(&puts), "{puts}");
    }

    #[test]
    fn failed_txn_comparison_is_an_error() {
        let request = requests(Operation::Txn, 8).next();
        let txn: pb::TxnRequest = read(&request);
        assert_eq!((txn.compare.len(), txn.success.len(), txn.failure.len()), (1, 1, 0));
        for succeeded in [true, false] {
            let start = pb::TxnResponse { succeeded, ..pb::TxnResponse::default() }.encode_to_vec();
            let response = Skimmed { bytes: start.len(), start: start.into() };
            assert_eq!(request.response_error(&response).is_none(), succeeded);
        }
    }
}
