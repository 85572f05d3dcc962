//! Keys and values. Every value contains the number of the operation that wrote it, so a read shows
//! its origin.

use bytes::Bytes;
use tenure_store::KeyValue;

/// The names of the keys; a run uses the first few.
const KEYS: [&str; 16] = [
    "key-00", "key-01", "key-02", "key-03", "key-04", "key-05", "key-06", "key-07", "key-08",
    "key-09", "key-10", "key-11", "key-12", "key-13", "key-14", "key-15",
];
/// All keys lie from here…
pub(crate) const FIRST_KEY: &str = "key-";
/// …to here.
pub(crate) const KEYS_END: &str = "key.";
/// The most keys a run can use.
pub(crate) const MAX_KEYS: u8 = KEYS.len() as u8;

/// Numbers the operations of a run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct OperationId(pub u32);

impl std::fmt::Display for OperationId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "o{}", self.0)
    }
}

/// A key-value of the store as clients know it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyState {
    /// The operation that wrote the value.
    pub writer: OperationId,
    /// The revision at which the key was created.
    pub create_revision: i64,
    /// The revision of the last change.
    pub mod_revision: i64,
    /// How often the key was written since it was created.
    pub version: i64,
}

/// Parses a key-value; `None` if no client wrote it.
pub(crate) fn pair_of(kv: &KeyValue) -> Option<(u8, KeyState)> {
    let key = key_of(&kv.key)?;
    let writer = writer_of(kv.value.view().bytes()?)?;
    let KeyValue { create_revision, mod_revision, version, .. } = *kv;
    Some((key, KeyState { writer, create_revision, mod_revision, version }))
}

/// The name of a key.
pub(crate) fn name_of(key: u8) -> Bytes {
    Bytes::from_static(KEYS[usize::from(key)].as_bytes())
}

/// The key of that name.
pub(crate) fn key_of(name: &[u8]) -> Option<u8> {
    KEYS.iter().position(|key| name == key.as_bytes()).map(|key| key as u8)
}

/// The end of a range of which this is the last key.
pub(crate) fn end_of(last: u8) -> Bytes {
    format!("{}\0", KEYS[usize::from(last)]).into()
}

/// The end of a range for a delete: the number of the operation makes the range unique.
pub(crate) fn end_of_delete(last: u8, id: OperationId) -> Bytes {
    format!("{}\0{:08x}", KEYS[usize::from(last)], id.0).into()
}

/// The value that an operation writes. Later operations write larger values.
pub(crate) fn value_of(id: OperationId, value_bytes: usize) -> Bytes {
    let mut value = format!("{:08x}", id.0).into_bytes();
    value.resize(value_bytes.max(value.len()), b'.');
    value.into()
}

/// The operation that wrote a value.
fn writer_of(value: &[u8]) -> Option<OperationId> {
    let number = std::str::from_utf8(value.get(..8)?).ok()?;
    Some(OperationId(u32::from_str_radix(number, 16).ok()?))
}
