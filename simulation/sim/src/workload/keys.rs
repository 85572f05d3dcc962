//! Keys and values. Every value contains the number of the operation that wrote it, so a read shows
//! its origin.

use bytes::Bytes;
use tenure_store::KeyValue;

/// The names of the keys; a run uses the first few.
const KEYS: [&str; 16] = [
    "key-00", "key-01", "key-02", "key-03", "key-04", "key-05", "key-06", "key-07", "key-08",
    "key-09", "key-10", "key-11", "key-12", "key-13", "key-14", "key-15",
];
/// The inclusive start of the range that contains all `KEYS`.
pub(crate) const FIRST_KEY: &str = "key-";
/// The exclusive end of the range that contains all `KEYS`.
pub(crate) const KEYS_END: &str = "key.";
/// The maximum number of keys that a run can use.
pub(crate) const MAX_KEYS: u8 = KEYS.len() as u8;

/// The id of a client operation: its sequence number within the run.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct OperationId(pub u32);

impl std::fmt::Display for OperationId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "o{}", self.0)
    }
}

/// The state of a key as clients see it. The value is represented by the operation that wrote it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeyState {
    /// The operation that wrote the value.
    pub writer: OperationId,
    /// The revision at which the key was created.
    pub create_revision: i64,
    /// The revision of the key's last modification.
    pub mod_revision: i64,
    /// The number of writes to the key since it was created.
    pub version: i64,
}

/// Parses a key-value into the key's number and state; `None` if it is not in the form that
/// simulated clients write.
pub(crate) fn pair_of(kv: &KeyValue) -> Option<(u8, KeyState)> {
    let key = key_of(&kv.key)?;
    let writer = writer_of(kv.value.view().bytes()?)?;
    let KeyValue { create_revision, mod_revision, version, .. } = *kv;
    Some((key, KeyState { writer, create_revision, mod_revision, version }))
}

/// The name of the key with this number.
pub(crate) fn name_of(key: u8) -> Bytes {
    Bytes::from_static(KEYS[usize::from(key)].as_bytes())
}

/// The number of the key with this name; `None` if the name is not in `KEYS`.
pub(crate) fn key_of(name: &[u8]) -> Option<u8> {
    KEYS.iter().position(|key| name == key.as_bytes()).map(|key| key as u8)
}

/// The exclusive end of a range whose last key is `last`.
pub(crate) fn end_of(last: u8) -> Bytes {
    format!("{}\0", KEYS[usize::from(last)]).into()
}

/// The exclusive end of the range for a delete whose last key is `last`. The operation's id is
/// appended to that key, so that the command can be traced to its operation.
pub(crate) fn end_of_delete(last: u8, id: OperationId) -> Bytes {
    format!("{}\0{:08x}", KEYS[usize::from(last)], id.0).into()
}

/// The value that an operation writes. Later operations write larger values.
pub(crate) fn value_of(id: OperationId, value_bytes: usize) -> Bytes {
    let mut value = format!("{:08x}", id.0).into_bytes();
    value.resize(value_bytes.max(value.len()), b'.');
    value.into()
}

/// Parses the id of the operation that wrote `value`.
fn writer_of(value: &[u8]) -> Option<OperationId> {
    let number = std::str::from_utf8(value.get(..8)?).ok()?;
    Some(OperationId(u32::from_str_radix(number, 16).ok()?))
}
