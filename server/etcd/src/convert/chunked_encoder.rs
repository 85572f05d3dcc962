//! Encodes a large response in chunks, without ever holding the whole protobuf message in memory.
//!
//! gRPC sends the length of a message first. So the length is computed in advance, and the
//! key-value pairs are then encoded chunk by chunk, as fast as the client reads them. A large value
//! is passed on from the store without a copy.

use std::collections::VecDeque;
use std::vec;

use bytes::{Bytes, BytesMut};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};
use tenure_api::pb::etcdserverpb as pb;
use tenure_api::pb::mvccpb;
use tenure_service::Error;
use tenure_store::{self as store, HasValues, StoredValue, ValueError};

use crate::convert::key_value;
use crate::convert::response::Responder;

/// Maximum size of a response message, as in etcd. A request with a longer response fails.
pub(crate) const MAX_MESSAGE_BYTES: usize = i32::MAX as usize;
/// Minimum size of a value that is sent without being copied into a chunk.
const LONG_VALUE_BYTES: usize = 16 << 10;
/// Maximum number of key-value pairs that are buffered for one range read in a transaction. The
/// read runs once to compute the response's length; if it yields more pairs than this, they are
/// discarded, and it runs again when the response is sent.
const MAX_RETAINED_PAIRS: usize = 256;

// Protobuf field numbers.
const RANGE_KVS: u32 = 2;
const PUT_PREV_KV: u32 = 2;
const DELETE_PREV_KVS: u32 = 3;
const TXN_RESPONSES: u32 = 3;
const OP_RANGE: u32 = 1;
const OP_PUT: u32 = 2;
const OP_DELETE_RANGE: u32 = 3;
const OP_TXN: u32 = 4;

/// An error from encoding a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum EncodeError {
    /// The response is longer than `MAX_MESSAGE_BYTES`, the most that gRPC clients accept.
    #[error("trying to send message larger than max ({found} vs. {MAX_MESSAGE_BYTES})")]
    TooLong {
        /// A lower bound on the response's length, in bytes.
        found: usize,
    },
    /// A range is sorted by value, and one of the values cannot be read.
    #[error("{0}")]
    Unreadable(ValueError),
}

/// A function that reads a value from its file. It may block.
pub(crate) type ReadValue = Box<dyn Fn(&StoredValue) -> Result<Bytes, Error> + Send + Sync>;

type Read<'a> = &'a dyn Fn(&StoredValue) -> Result<Bytes, Error>;

/// The unsent remainder of a response message, which is encoded chunk by chunk.
#[derive(Debug, Default)]
pub(crate) struct Chunks {
    segments: VecDeque<Segment>,
    len: usize,
}

#[derive(Debug)]
enum Segment {
    Encoded(Bytes),
    /// Key-value pairs, each to be encoded as an element of the repeated field `field`.
    Pairs {
        field: u32,
        pairs: store::Pairs,
    },
    /// A range response that is produced when it is sent. The range was run once before, to compute
    /// `len`.
    Deferred {
        deferred: store::DeferredRange,
        len: usize,
    },
}

/// Prepares the response to a transaction. To compute its length, it runs the reads that the store
/// has postponed, and can pause after each.
pub(crate) struct TxnEncoder {
    /// The transaction and the nested ones that have begun, each with its remaining operations.
    open: Vec<(Chunks, vec::IntoIter<store::ResponseOp>)>,
}

impl TxnEncoder {
    pub(crate) fn new(responder: Responder, response: store::TxnResponse) -> TxnEncoder {
        let mut encoder = TxnEncoder { open: Vec::new() };
        encoder.begin(responder.header(response.revision), response);
        encoder
    }

    /// Returns the response, or `None` if `is_turn_over` after a read.
    pub(crate) fn advance(
        &mut self,
        is_turn_over: &dyn Fn() -> bool,
    ) -> Result<Option<Chunks>, EncodeError> {
        let header = |revision| pb::ResponseHeader { revision, ..Default::default() };
        loop {
            let operation = self.open.last_mut().expect("it has not ended").1.next();
            let is_read = matches!(operation, Some(store::ResponseOp::Deferred(_)));
            let done = match operation {
                Some(store::ResponseOp::Range(response)) => {
                    Chunks::from_range(header(response.revision), response).within(OP_RANGE)
                }
                Some(store::ResponseOp::Deferred(deferred)) => {
                    Chunks::from_deferred_or_few(deferred)
                        .map_err(EncodeError::Unreadable)?
                        .within(OP_RANGE)
                }
                Some(store::ResponseOp::Put(response)) => {
                    Chunks::from_put(header(response.revision), response).within(OP_PUT)
                }
                Some(store::ResponseOp::DeleteRange(response)) => {
                    Chunks::from_delete(header(response.revision), response).within(OP_DELETE_RANGE)
                }
                Some(store::ResponseOp::Txn(response)) => {
                    self.begin(header(response.revision), response);
                    continue;
                }
                None => match self.open.pop().expect("it has not ended") {
                    (chunks, _) if self.open.is_empty() => return Ok(Some(chunks)),
                    (chunks, _) => chunks.within(OP_TXN),
                },
            };
            let (chunks, _) = self.open.last_mut().expect("an operation is in a transaction");
            chunks.append(done.within(TXN_RESPONSES));
            // Stop as soon as the response is too long, without running the remaining reads.
            *chunks = std::mem::take(chunks).bounded()?;
            if is_read && is_turn_over() {
                return Ok(None);
            }
        }
    }

    /// The approximate memory of the prepared parts and the remaining operations, in bytes.
    pub(crate) fn held_bytes(&self) -> usize {
        self.open.iter().map(|(done, left)| done.held_bytes() + size_of_val(left.as_slice())).sum()
    }

    fn begin(&mut self, header: pb::ResponseHeader, response: store::TxnResponse) {
        let store::TxnResponse { revision: _, succeeded, responses } = response;
        let mut chunks = Chunks::default();
        chunks.push(&pb::TxnResponse { header: Some(header), succeeded, responses: Vec::new() });
        self.open.push((chunks, responses.into_iter()));
    }
}

impl Chunks {
    /// Prepares the response to a Range request.
    pub(crate) fn range(
        responder: Responder,
        selection: store::Selection,
    ) -> Result<Chunks, EncodeError> {
        Chunks::from_selection(responder.header(selection.revision), selection).bounded()
    }

    /// Encodes a Range response without its header. Returns `None` if the result would be longer
    /// than `max_bytes`, or if a value cannot be read.
    pub(crate) fn encode_range(
        selection: store::Selection,
        max_bytes: usize,
        read: Read<'_>,
    ) -> Option<Bytes> {
        let mut chunks = Chunks::from_selection(pb::ResponseHeader::default(), selection);
        let Some(Segment::Encoded(header)) = chunks.segments.pop_front() else {
            unreachable!("a header comes first")
        };
        chunks.len -= header.len();
        let mut body = (chunks.len <= max_bytes).then(|| Vec::with_capacity(chunks.len))?;
        while let Some(chunk) = chunks.next_chunk(4 * LONG_VALUE_BYTES, read).ok()? {
            body.extend_from_slice(&chunk);
        }
        Some(body.into())
    }

    /// Prepares the response to a Range request from a `body` that [`Self::encode_range`] has
    /// returned.
    pub(crate) fn encoded_range(responder: Responder, revision: i64, body: Bytes) -> Chunks {
        let mut chunks = Chunks::default();
        chunks.push(&pb::RangeResponse {
            header: Some(responder.header(revision)),
            ..Default::default()
        });
        chunks.len += body.len();
        chunks.segments.push_back(Segment::Encoded(body));
        chunks
    }

    /// Whether the rest of the message is already encoded.
    pub(crate) fn is_encoded(&self) -> bool {
        self.segments.iter().all(|segment| matches!(segment, Segment::Encoded(_)))
    }

    /// Prepares the response to a `DeleteRange` request.
    pub(crate) fn delete_range(
        responder: Responder,
        response: store::DeleteRangeResponse,
    ) -> Result<Chunks, EncodeError> {
        Chunks::from_delete(responder.header(response.revision), response).bounded()
    }

    /// Encodes an arbitrary message at once.
    pub(crate) fn whole(message: &impl Message) -> Result<Chunks, EncodeError> {
        let mut chunks = Chunks::default();
        chunks.push(message);
        chunks.bounded()
    }

    /// The number of bytes that `next_chunk` has yet to return.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The approximate memory of the parts that are prepared already, in bytes.
    pub(crate) fn held_bytes(&self) -> usize {
        let held_bytes = |segment: &Segment| match segment {
            Segment::Encoded(bytes) => bytes.len(),
            Segment::Pairs { pairs, .. } => pairs.list_bytes(),
            Segment::Deferred { .. } => 0,
        };
        self.segments.iter().map(|segment| size_of::<Segment>() + held_bytes(segment)).sum()
    }

    /// Returns the next chunk, or `None` at the end of the message. A chunk has at most `at_most`
    /// bytes, except that its last key-value pair may exceed the limit.
    pub(crate) fn next_chunk(
        &mut self,
        at_most: usize,
        read: Read<'_>,
    ) -> Result<Option<Bytes>, Error> {
        let mut chunk = Vec::new();
        let capacity = at_most.saturating_add(LONG_VALUE_BYTES).min(self.len);
        while chunk.len() < at_most
            && let Some(segment) = self.segments.front_mut()
        {
            match segment {
                Segment::Encoded(bytes) if bytes.len() >= LONG_VALUE_BYTES && !chunk.is_empty() => {
                    break;
                }
                Segment::Encoded(bytes) if bytes.len() >= LONG_VALUE_BYTES => {
                    let bytes = bytes.split_to(bytes.len().min(at_most));
                    self.drop_empty();
                    self.len -= bytes.len();
                    return Ok(Some(bytes));
                }
                Segment::Encoded(bytes) => {
                    chunk.extend_from_slice(bytes);
                    self.segments.pop_front();
                }
                Segment::Pairs { field, pairs } => {
                    let field = *field;
                    chunk.reserve_exact(capacity.saturating_sub(chunk.len()));
                    encode_short(field, pairs, at_most, &mut chunk);
                    match pairs.peek() {
                        None => drop(self.segments.pop_front()),
                        Some(next) if is_short(next) => break,
                        Some(_) => {
                            let mut pair = pairs.next().expect("it is there");
                            pair.load_with(read)?;
                            if pair.value.len() < LONG_VALUE_BYTES {
                                key_value::encode(field, (&pair).into(), &mut chunk);
                            } else {
                                self.push_long(field, pair);
                            }
                        }
                    }
                }
                Segment::Deferred { deferred, len } => {
                    let range = Chunks::from_deferred(deferred).map_err(store::Rejection::from)?;
                    assert_eq!(range.len, *len, "a state that is kept shows the same again");
                    self.segments.pop_front();
                    range
                        .segments
                        .into_iter()
                        .rev()
                        .for_each(|segment| self.segments.push_front(segment));
                }
            }
        }
        self.len -= chunk.len();
        // A long value may have ended the chunk early, and left most of its capacity unused.
        chunk.shrink_to_fit();
        Ok((!chunk.is_empty()).then(|| chunk.into()))
    }

    fn drop_empty(&mut self) {
        if matches!(self.segments.front(), Some(Segment::Encoded(bytes)) if bytes.is_empty()) {
            self.segments.pop_front();
        }
    }

    /// Puts a key-value pair at the front of the unsent data, with its value as a separate segment
    /// so that the value is not copied.
    fn push_long(&mut self, field: u32, pair: store::KeyValue) {
        let [front, value, back] = with_long_value(field, pair);
        for part in [back, value, front] {
            self.segments.push_front(Segment::Encoded(part));
            self.drop_empty();
        }
    }

    fn from_deferred(deferred: &store::DeferredRange) -> Result<Chunks, ValueError> {
        let selection = deferred.select()?;
        let header = pb::ResponseHeader { revision: selection.revision, ..Default::default() };
        Ok(Chunks::from_selection(header, selection))
    }

    /// Runs a transaction's range read, which the store has postponed, to compute the length of its
    /// response. Keeps the resulting key-value pairs if there are at most `MAX_RETAINED_PAIRS`;
    /// otherwise the read is run again when the response is sent.
    fn from_deferred_or_few(deferred: store::DeferredRange) -> Result<Chunks, ValueError> {
        let chunks = Chunks::from_deferred(&deferred)?;
        let is_many = |segment: &Segment| match segment {
            Segment::Pairs { pairs, .. } => pairs.len() > MAX_RETAINED_PAIRS,
            Segment::Encoded(_) | Segment::Deferred { .. } => false,
        };
        if !chunks.segments.iter().any(is_many) {
            return Ok(chunks);
        }
        let len = chunks.len;
        Ok(Chunks { segments: VecDeque::from([Segment::Deferred { deferred, len }]), len })
    }

    fn from_selection(header: pb::ResponseHeader, selection: store::Selection) -> Chunks {
        let store::Selection { revision: _, more, count, pairs } = selection;
        let mut chunks = Chunks::default();
        chunks.push(&pb::RangeResponse { header: Some(header), ..Default::default() });
        chunks.push_pairs(RANGE_KVS, pairs);
        chunks.push(&pb::RangeResponse { more, count, ..Default::default() });
        chunks
    }

    fn from_range(header: pb::ResponseHeader, response: store::RangeResponse) -> Chunks {
        let store::RangeResponse { revision: _, kvs, more, count } = response;
        let mut chunks = Chunks::default();
        chunks.push(&pb::RangeResponse { header: Some(header), ..Default::default() });
        chunks.push_pairs(RANGE_KVS, kvs.into());
        chunks.push(&pb::RangeResponse { more, count, ..Default::default() });
        chunks
    }

    fn from_delete(header: pb::ResponseHeader, response: store::DeleteRangeResponse) -> Chunks {
        let store::DeleteRangeResponse { revision: _, deleted, prev_kvs } = response;
        let mut chunks = Chunks::default();
        chunks.push(&pb::DeleteRangeResponse {
            header: Some(header),
            deleted,
            prev_kvs: Vec::new(),
        });
        chunks.push_pairs(DELETE_PREV_KVS, prev_kvs.into());
        chunks
    }

    fn from_put(header: pb::ResponseHeader, response: store::PutResponse) -> Chunks {
        let mut chunks = Chunks::default();
        chunks.push(&pb::PutResponse { header: Some(header), prev_kv: None });
        chunks.push_pairs(PUT_PREV_KV, Vec::from_iter(response.prev_kv).into());
        chunks
    }

    fn push(&mut self, message: &impl Message) {
        let bytes = Bytes::from(message.encode_to_vec());
        self.len += bytes.len();
        if !bytes.is_empty() {
            self.segments.push_back(Segment::Encoded(bytes));
        }
    }

    fn push_pairs(&mut self, field: u32, pairs: store::Pairs) {
        pairs.visit(|pair| self.len += key_value::encoded_len(field, pair));
        self.segments.push_back(Segment::Pairs { field, pairs });
    }

    fn append(&mut self, mut other: Chunks) {
        self.len += other.len;
        self.segments.append(&mut other.segments);
    }

    /// Wraps the message as field number `field` of an enclosing message.
    fn within(mut self, field: u32) -> Chunks {
        let mut front = BytesMut::with_capacity(16);
        encode_key(field, WireType::LengthDelimited, &mut front);
        encode_varint(self.len as u64, &mut front);
        self.len += front.len();
        self.segments.push_front(Segment::Encoded(front.freeze()));
        self
    }

    fn bounded(self) -> Result<Chunks, EncodeError> {
        if self.len > MAX_MESSAGE_BYTES {
            Err(EncodeError::TooLong { found: self.len })
        } else {
            Ok(self)
        }
    }
}

/// Whether the pair's value is in memory, and short enough to be copied into a chunk.
fn is_short(pair: store::KeyValueRef<'_>) -> bool {
    pair.value.bytes().is_some_and(|value| value.len() < LONG_VALUE_BYTES)
}

/// Encodes key-value pairs into `chunk` until it is full, or the next value is on disk or too long
/// to be copied.
fn encode_short(field: u32, pairs: &mut store::Pairs, at_most: usize, chunk: &mut Vec<u8>) {
    while let Some(pair) = pairs.peek()
        && is_short(pair)
        && (chunk.is_empty() || chunk.len() + key_value::encoded_len(field, pair) <= at_most)
    {
        key_value::encode(field, pair, chunk);
        pairs.pass();
    }
}

/// Encodes a key-value pair as three buffers, to avoid copying its value: the bytes before the
/// value, the value itself, and the bytes after it.
fn with_long_value(field: u32, pair: store::KeyValue) -> [Bytes; 3] {
    const VALUE: u32 = 5;
    let mut pair = key_value(pair);
    let value = std::mem::take(&mut pair.value);
    let back = mvccpb::KeyValue { lease: std::mem::take(&mut pair.lease), ..Default::default() };
    let value_len = key_len(VALUE) + encoded_len_varint(value.len() as u64) + value.len();
    let len = pair.encoded_len() + value_len + back.encoded_len();
    let mut front = BytesMut::with_capacity(pair.key.len() + 64);
    encode_key(field, WireType::LengthDelimited, &mut front);
    encode_varint(len as u64, &mut front);
    pair.encode(&mut front).expect("a buffer grows");
    encode_key(VALUE, WireType::LengthDelimited, &mut front);
    encode_varint(value.len() as u64, &mut front);
    [front.freeze(), value, back.encode_to_vec().into()]
}

#[cfg(test)]
mod tests {
    use store::{Command, PutRequest, RangeRequest, RequestOp, Store, TxnRequest};

    use super::*;

    const RESPONDER: Responder = Responder { cluster_id: 1, member_id: 2, raft_term: 3 };

    fn put(key: String, value_bytes: usize) -> PutRequest {
        PutRequest { key: key.into(), value: vec![7; value_bytes].into(), ..PutRequest::default() }
    }

    fn apply(store: &mut Store, command: &Command) -> store::Response {
        store.apply_lazily(store.applied_index() + 1, command).result.expect("it is applied")
    }

    /// Creates a store with values of many lengths, including long ones and ones that are stored by
    /// reference.
    fn store() -> Store {
        let mut store = Store::new();
        store.values_mut().set_threshold(200);
        for number in 0..1_000 {
            let value_bytes =
                if number % 97 == 0 { LONG_VALUE_BYTES + number } else { number % 300 };
            apply(&mut store, &Command::put(put(format!("{number:04}"), value_bytes)));
        }
        store
    }

    fn all() -> RangeRequest {
        RangeRequest { key: "0".into(), range_end: "1".into(), ..RangeRequest::default() }
    }

    fn put_together(mut chunks: Chunks, at_most: usize) -> Vec<u8> {
        let len = chunks.len();
        let mut whole = Vec::new();
        let read: ReadValue = Box::new(|_| unreachable!("all values are in memory"));
        while let Some(chunk) = chunks.next_chunk(at_most, &read).expect("nothing is read") {
            assert!(chunk.len() <= at_most + LONG_VALUE_BYTES + 64, "{} of {at_most}", chunk.len());
            whole.extend_from_slice(&chunk);
            assert_eq!(whole.len() + chunks.len(), len);
        }
        assert_eq!(whole.len(), len);
        whole
    }

    #[test]
    fn the_chunks_of_a_range_put_together_are_the_message() {
        let state = store().snapshot();
        for request in [
            all(),
            RangeRequest { keys_only: true, ..all() },
            RangeRequest { limit: 7, ..all() },
            RangeRequest { count_only: true, ..all() },
            RangeRequest { key: "nothing".into(), ..RangeRequest::default() },
        ] {
            let selection = state.select(&request).expect("it is there");
            let whole =
                RESPONDER.range(state.range(&request).expect("it is there")).encode_to_vec();
            for at_most in [1, 1_000, 100_000, 1 << 30] {
                let chunks =
                    Chunks::range(RESPONDER, selection.clone()).expect("it is short enough");
                assert!(
                    put_together(chunks, at_most) == whole,
                    "{request:?} in chunks of {at_most}"
                );
            }
        }
    }

    #[test]
    fn the_chunks_of_a_transaction_put_together_are_the_message() {
        let mut store = store();
        let inner = TxnRequest {
            success: vec![RequestOp::Range(all()), RequestOp::Put(put("0000".to_owned(), 3))],
            ..TxnRequest::default()
        };
        let delete =
            store::DeleteRangeRequest { key: "1".into(), range_end: "2".into(), prev_kv: true };
        apply(&mut store, &Command::put(put("1".to_owned(), LONG_VALUE_BYTES)));
        let point = RangeRequest { key: "0001".into(), ..RangeRequest::default() };
        let success = vec![
            RequestOp::Put(PutRequest { prev_kv: true, ..put("0097".to_owned(), 1) }),
            RequestOp::Range(all()),
            RequestOp::Txn(inner),
            RequestOp::DeleteRange(delete),
            RequestOp::Range(point),
        ];
        let command = Command::txn(TxnRequest { success, ..TxnRequest::default() });
        let store::Response::Keys(store::KeyResponse::Txn(response)) = apply(&mut store, &command)
        else {
            panic!("of a transaction")
        };
        assert!(matches!(response.responses[1], store::ResponseOp::Deferred(_)));
        let whole =
            RESPONDER.txn(response.clone().settled().expect("nothing is read")).encode_to_vec();
        for pauses in [false, true] {
            let mut encoder = TxnEncoder::new(RESPONDER, response.clone());
            let turns =
                std::iter::repeat_with(|| encoder.advance(&|| pauses).expect("it is short"));
            let (turn, chunks) =
                turns.enumerate().find_map(|(turn, it)| Some((turn, it?))).expect("it ends");
            assert_eq!(turn > 0, pauses);
            assert!(put_together(chunks, 5_000) == whole);
        }
    }

    #[test]
    fn the_chunks_of_a_delete_put_together_are_the_message() {
        let mut store = store();
        let delete =
            store::DeleteRangeRequest { key: "0".into(), range_end: "1".into(), prev_kv: true };
        let store::Response::Keys(store::KeyResponse::DeleteRange(response)) =
            apply(&mut store, &Command::delete_range(delete))
        else {
            panic!("of a delete")
        };
        let whole = RESPONDER.delete_range(response.clone()).encode_to_vec();
        let chunks = Chunks::delete_range(RESPONDER, response).expect("it is short enough");
        assert!(put_together(chunks, 5_000) == whole);
    }

    /// A transaction's response that exceeds the size limit for a message (here 127 ranges of 20
    /// MB) fails with `TooLong` before it is encoded.
    #[test]
    fn oversized_response_is_refused_before_encoding() {
        let mut store = Store::new();
        for number in 0..200 {
            apply(&mut store, &Command::put(put(format!("{number:04}"), 100_000)));
        }
        let success = vec![RequestOp::Range(all()); 127];
        let command = Command::txn(TxnRequest { success, ..TxnRequest::default() });
        let store::Response::Keys(store::KeyResponse::Txn(response)) = apply(&mut store, &command)
        else {
            panic!("of a transaction")
        };
        let refused = TxnEncoder::new(RESPONDER, response).advance(&|| false).expect_err("2.5 GB");
        let EncodeError::TooLong { found } = refused else { panic!("{refused}") };
        assert!(found > MAX_MESSAGE_BYTES && found < MAX_MESSAGE_BYTES + (21 << 20));
    }
}
