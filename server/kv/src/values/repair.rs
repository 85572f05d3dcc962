//! Repairs damaged values by fetching them from other members. A value is requested by its
//! revision, and verified against the checksum in its record.
//!
//! ```text
//! request   = reference…
//! response  = (reference value)…
//! reference = main:8 sub:4 length:4 crc:4                    numbers are little endian
//! ```

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes};
use tenure_store::{Revision, Store, ValueRef};

use super::storage::Storage;

/// Maximum size of a repair response, unless it contains only a single value.
const MAX_BYTES: usize = 1 << 20;
const REFERENCE_BYTES: usize = 20;

fn put_reference(ValueRef { revision, len, crc }: ValueRef, out: &mut Vec<u8>) {
    out.put_i64_le(revision.main);
    for number in [revision.sub, len, crc] {
        out.put_u32_le(number);
    }
}

fn take_reference(input: &mut Bytes) -> Option<ValueRef> {
    let revision =
        Revision { main: input.try_get_i64_le().ok()?, sub: input.try_get_u32_le().ok()? };
    Some(ValueRef {
        revision,
        len: input.try_get_u32_le().ok()?,
        crc: input.try_get_u32_le().ok()?,
    })
}

/// Returns the longest prefix of `values` that fits into one response. The first value is always
/// included.
fn batch(values: impl Iterator<Item = ValueRef>) -> impl Iterator<Item = ValueRef> {
    let mut bytes = 0;
    values.take_while(move |value| {
        let is_first = bytes == 0;
        bytes += REFERENCE_BYTES + value.len as usize;
        is_first || bytes <= MAX_BYTES
    })
}

/// Encodes a request that asks another member for some of this member's damaged values. Returns
/// `None` if no value is damaged.
///
/// The first value to ask for varies with `attempt`, so that values that no member has do not block
/// the repair of the rest.
pub(crate) fn request(storage: &Storage, attempt: u64) -> Option<Bytes> {
    let first = storage.damaged.get_min()?;
    let last = storage.damaged.get_max()?;
    // Multiples of the golden ratio, modulo 1, are evenly spread for any number of attempts.
    let fraction = u128::from(attempt.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let offset = (fraction * (last.revision.main - first.revision.main + 1) as u128) >> 64;
    let start = ValueRef {
        revision: Revision { main: first.revision.main + offset as i64, sub: 0 },
        len: 0,
        crc: 0,
    };
    let mut out = Vec::new();
    batch(storage.damaged.range(start..).chain(storage.damaged.range(..start)).copied())
        .for_each(|value| put_reference(value, &mut out));
    Some(out.into())
}

/// Encodes a response with the requested values that this member can read. Returns `None` if it can
/// read none of them.
pub(crate) fn serve(store: &Store, request: &Bytes) -> Option<Bytes> {
    let mut request = request.clone();
    let mut out = Vec::new();
    let mut not_found = BTreeMap::new();
    let mut put = |reference, value: &[u8]| {
        put_reference(reference, &mut out);
        out.extend_from_slice(value);
    };
    for reference in batch(std::iter::from_fn(|| take_reference(&mut request))) {
        match store.values().get(reference).read() {
            Ok(value) => put(reference, &value),
            Err(_) => drop(not_found.insert(reference.revision, reference)),
        }
    }
    // If this member has a different size threshold, the values may be inline in its records.
    if !not_found.is_empty() {
        for (revision, value) in store.puts() {
            if let Some((&reference, value)) = not_found.get(&revision).zip(value.bytes())
                && reference.matches(value)
            {
                put(reference, value);
            }
        }
    }
    (!out.is_empty()).then(|| out.into())
}

/// Accepts the values in a repair response that match their checksums and are still damaged here.
/// Returns whether any value was repaired.
///
/// Repaired values stay in memory until the next checkpoint writes them to a file.
pub(crate) fn repair(storage: &mut Storage, store: &mut Store, response: &Bytes) -> bool {
    let mut response = response.clone();
    let mut is_repaired = false;
    while let Some(reference) =
        take_reference(&mut response).filter(|it| it.len as usize <= response.len())
    {
        let value = response.split_to(reference.len as usize);
        if reference.matches(&value) && storage.damaged.remove(&reference).is_some() {
            store.values_mut().add_unsaved(reference, value);
            storage.on_repaired();
            is_repaired = true;
        }
    }
    is_repaired
}
