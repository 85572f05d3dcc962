//! Encodes key-value pairs as protobuf directly from the store's memory. Building a prost message
//! for each pair would cost more than the encoding itself, because it updates the reference counts
//! of the key and the value.
//!
//! Fields are in the order of their numbers, and zero values are omitted, as in prost; a test
//! compares the two.

use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};
use tenure_store::KeyValueRef;

// Protobuf field numbers of `mvccpb.KeyValue`.
const KEY: u32 = 1;
const CREATE_REVISION: u32 = 2;
const MOD_REVISION: u32 = 3;
const VERSION: u32 = 4;
const VALUE: u32 = 5;
const LEASE: u32 = 6;

/// Returns the encoded length of a pair as field number `field` of a message.
pub(crate) fn encoded_len(field: u32, pair: KeyValueRef<'_>) -> usize {
    let len = message_len(pair);
    key_len(field) + encoded_len_varint(len as u64) + len
}

/// Appends a pair to `out` as field number `field` of a message. The pair's value must be in
/// memory.
pub(crate) fn encode(field: u32, pair: KeyValueRef<'_>, out: &mut Vec<u8>) {
    encode_key(field, WireType::LengthDelimited, out);
    encode_varint(message_len(pair) as u64, out);
    encode_fields(pair, out);
}

/// Appends a pair to `out` as a message of its own, of [`message_len`] bytes.
pub(crate) fn encode_fields(pair: KeyValueRef<'_>, out: &mut Vec<u8>) {
    put_bytes(KEY, pair.key, out);
    put_number(CREATE_REVISION, pair.create_revision, out);
    put_number(MOD_REVISION, pair.mod_revision, out);
    put_number(VERSION, pair.version, out);
    put_bytes(VALUE, pair.value.bytes().expect("a value is loaded before it is encoded"), out);
    put_number(LEASE, pair.lease, out);
}

pub(crate) fn message_len(pair: KeyValueRef<'_>) -> usize {
    let KeyValueRef { key, create_revision, mod_revision, version, value, lease } = pair;
    let bytes = [key.len(), value.len()].map(bytes_len);
    let numbers = [create_revision, mod_revision, version, lease].map(number_len);
    bytes.into_iter().chain(numbers).sum()
}

/// Returns the encoded length of a protobuf `bytes` field with `len` bytes of content. Assumes a
/// one-byte tag, which holds for every field of `KeyValue`.
fn bytes_len(len: usize) -> usize {
    if len == 0 { 0 } else { 1 + encoded_len_varint(len as u64) + len }
}

fn number_len(number: i64) -> usize {
    if number == 0 { 0 } else { 1 + encoded_len_varint(number as u64) }
}

fn put_bytes(field: u32, bytes: &[u8], out: &mut Vec<u8>) {
    if !bytes.is_empty() {
        encode_key(field, WireType::LengthDelimited, out);
        encode_varint(bytes.len() as u64, out);
        out.extend_from_slice(bytes);
    }
}

fn put_number(field: u32, number: i64, out: &mut Vec<u8>) {
    if number != 0 {
        encode_key(field, WireType::Varint, out);
        encode_varint(number as u64, out);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tenure_store::KeyValue;

    use super::*;
    use crate::convert::response::key_value;

    fn number() -> impl Strategy<Value = i64> {
        prop_oneof![Just(0), 0..300_i64, any::<i64>()]
    }

    fn bytes() -> impl Strategy<Value = Vec<u8>> {
        proptest::collection::vec(any::<u8>(), 0..300)
    }

    proptest! {
        #[test]
        fn key_value_encoding_matches_prost(
            (key, value) in (bytes(), bytes()),
            numbers in [number(), number(), number(), number()],
            field in 1..40_u32,
        ) {
            let [create_revision, mod_revision, version, lease] = numbers;
            let key = key.into();
            let value = value.into();
            let pair = KeyValue { key, create_revision, mod_revision, version, value, lease };
            let mut ours = Vec::new();
            let mut expected = Vec::new();
            encode(field, (&pair).into(), &mut ours);
            prop_assert_eq!(encoded_len(field, (&pair).into()), ours.len());
            prost::encoding::message::encode(field, &key_value(pair), &mut expected);
            prop_assert_eq!(ours, expected);
        }
    }
}
