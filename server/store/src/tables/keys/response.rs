//! The responses to reads, puts and deletes. The cluster id, member id and term of etcd's headers
//! are not known here; the revision is.

use bytes::Bytes;

use crate::{HasValues, Value};

/// A key, its value and its revisions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// The revision in which the key was last created.
    pub create_revision: i64,
    /// The revision of the key's last change.
    pub mod_revision: i64,
    /// The number of puts since the key was created, including the first.
    pub version: i64,
    /// The value.
    pub value: Value,
    /// The id of the lease that the key is attached to; 0 for none.
    pub lease: i64,
}

/// The response to a put.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PutResponse {
    /// The revision of the write, for the response header.
    pub revision: i64,
    /// The previous key-value pair, if requested and if there was one.
    pub prev_kv: Option<KeyValue>,
}

/// The response to a delete.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeleteRangeResponse {
    /// The store's revision after the delete, for the response header. If no key is deleted, there
    /// is no new revision.
    pub revision: i64,
    /// The number of deleted keys.
    pub deleted: i64,
    /// The previous key-value pairs, if requested.
    pub prev_kvs: Vec<KeyValue>,
}

/// The response to a read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RangeResponse {
    /// The store's latest revision, even if an older one was read, for the response header.
    pub revision: i64,
    /// The key-value pairs that were read.
    pub kvs: Vec<KeyValue>,
    /// Whether there are more key-value pairs than the `limit`.
    pub more: bool,
    /// The number of keys in the range at the requested revision, regardless of the limit and the
    /// filters.
    pub count: i64,
}

impl HasValues for KeyValue {
    fn for_each_value(&mut self, visit: &mut dyn FnMut(&mut Value)) {
        visit(&mut self.value);
    }
}

impl HasValues for PutResponse {
    fn for_each_value(&mut self, visit: &mut dyn FnMut(&mut Value)) {
        self.prev_kv.for_each_value(visit);
    }
}

impl HasValues for DeleteRangeResponse {
    fn for_each_value(&mut self, visit: &mut dyn FnMut(&mut Value)) {
        self.prev_kvs.for_each_value(visit);
    }
}

impl HasValues for RangeResponse {
    fn for_each_value(&mut self, visit: &mut dyn FnMut(&mut Value)) {
        self.kvs.for_each_value(visit);
    }
}

/// The nominal size of a key-value pair besides its key and value, in bytes. The size of a response
/// decides whether it is kept for retries, and all members must decide alike, so this number must
/// not depend on the build.
const PAIR_BYTES: usize = 96;

fn pairs_bytes(pairs: &[KeyValue]) -> usize {
    pairs.iter().map(|pair| pair.key.len() + pair.value.len() + PAIR_BYTES).sum()
}

impl PutResponse {
    /// The approximate size of the response in memory, in bytes.
    pub fn size_bytes(&self) -> usize {
        pairs_bytes(self.prev_kv.as_slice())
    }
}

impl DeleteRangeResponse {
    /// The approximate size of the response in memory, in bytes.
    pub fn size_bytes(&self) -> usize {
        pairs_bytes(&self.prev_kvs)
    }
}

impl RangeResponse {
    /// The approximate size of the response in memory, in bytes.
    pub fn size_bytes(&self) -> usize {
        pairs_bytes(&self.kvs)
    }
}

/// The two kinds of [`Event`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventKind {
    /// The key was created or changed.
    Put,
    /// The key was deleted.
    Delete,
}

/// One change of one key, as reported by a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// Whether the key was put or deleted.
    pub kind: EventKind,
    /// The key-value pair after a put. For a delete, only the key and `mod_revision` are set.
    pub kv: KeyValue,
}
