//! A transaction that is still encoded, so that its handler can choose where to decode it.
//!
//! The time to decode and validate a transaction depends on its number of operations, and not on
//! its size: a put of 1 MB takes microseconds, and as many bytes of empty comparisons take 100 ms.

use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{DecodeContext, WireType};
use prost::{DecodeError, Message, decode_length_delimiter};

/// The number of fields up to which a transaction takes at most about a millisecond.
const FEW_FIELDS: usize = 4096;

/// The bytes of a `TxnRequest`.
#[derive(Debug, Default)]
pub(crate) struct UndecodedTxn(pub(crate) Bytes);

/// The messages that a transaction nests.
#[derive(Clone, Copy)]
enum Kind {
    TxnRequest,
    RequestOp,
}

impl UndecodedTxn {
    /// Whether the transaction is certainly quick to decode. This reads a bounded number of fields.
    pub(crate) fn has_few_operations(&self) -> bool {
        // A field takes at least two bytes.
        self.0.len() <= 2 * FEW_FIELDS || self.count_fields().is_some()
    }

    /// Counts the fields of all nested transactions and of their operations. Returns `None` if they
    /// are more than [`FEW_FIELDS`], or if one of them is not a message.
    fn count_fields(&self) -> Option<usize> {
        const LENGTH_DELIMITED: usize = 2;
        let mut count = 0;
        let mut unread = vec![(Kind::TxnRequest, &self.0[..])];
        while let Some((kind, mut bytes)) = unread.pop() {
            while !bytes.is_empty() {
                count += 1;
                let key = decode_length_delimiter(&mut bytes).ok()?;
                if count > FEW_FIELDS || key & 7 != LENGTH_DELIMITED {
                    return None;
                }
                let length = decode_length_delimiter(&mut bytes).ok()?;
                let content = bytes.split_off(..length)?;
                // The fields are `success` and `failure`, and `request_txn`.
                match (kind, key >> 3) {
                    (Kind::TxnRequest, 2 | 3) => unread.push((Kind::RequestOp, content)),
                    (Kind::RequestOp, 4) => unread.push((Kind::TxnRequest, content)),
                    _ => {}
                }
            }
        }
        Some(count)
    }
}

impl Message for UndecodedTxn {
    fn merge(&mut self, mut buffer: impl Buf) -> Result<(), DecodeError> {
        self.0 = buffer.copy_to_bytes(buffer.remaining());
        Ok(())
    }

    fn merge_field(
        &mut self,
        _: u32,
        _: WireType,
        _: &mut impl Buf,
        _: DecodeContext,
    ) -> Result<(), DecodeError> {
        unreachable!("`merge` takes the whole message")
    }

    fn encode_raw(&self, buffer: &mut impl BufMut) {
        buffer.put_slice(&self.0);
    }

    fn encoded_len(&self) -> usize {
        self.0.len()
    }

    fn clear(&mut self) {
        self.0.clear();
    }
}

#[cfg(test)]
mod tests {
    use tenure_api::pb::etcdserverpb::request_op::Request;
    use tenure_api::pb::etcdserverpb::{Compare, PutRequest, RequestOp, TxnRequest};

    use super::*;

    fn has_few_operations(failure: Vec<Request>) -> bool {
        let failure = failure.into_iter().map(|it| RequestOp { request: Some(it) }).collect();
        let bytes = TxnRequest { failure, ..TxnRequest::default() }.encode_to_vec();
        UndecodedTxn::decode(&bytes[..]).expect("anything is accepted").has_few_operations()
    }

    #[test]
    fn operations_count_at_any_depth_and_values_do_not() {
        let put = PutRequest { value: vec![0x12; 10_000].into(), ..PutRequest::default() };
        assert!(has_few_operations(vec![Request::RequestPut(put); 128]));
        let compare = vec![Compare::default(); 100];
        let nested = Request::RequestTxn(TxnRequest { compare, ..TxnRequest::default() });
        assert!(has_few_operations(vec![nested.clone(); 40]));
        assert!(!has_few_operations(vec![nested; 41]));
        assert!(!UndecodedTxn(vec![0xff; 10_000].into()).has_few_operations());
    }
}
