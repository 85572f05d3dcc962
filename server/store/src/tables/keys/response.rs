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
    /// The revision of its last change.
    pub mod_revision: i64,
    /// The number of puts since the key was created, including the first.
    pub version: i64,
    /// The value.
    pub value: Value,
    /// The lease that it is attached to; 0 is none.
    pub lease: i64,
}

/// The response to a put.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PutResponse {
    /// The revision of the write; goes into the header.
    pub revision: i64,
    /// The previous pair, if requested and if there was one.
    pub prev_kv: Option<KeyValue>,
}

/// The response to a delete.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeleteRangeResponse {
    /// The store's revision after it; goes into the header. If nothing is deleted, there is no new
    /// revision.
    pub revision: i64,
    /// How many keys were deleted.
    pub deleted: i64,
    /// The previous pairs, if requested.
    pub prev_kvs: Vec<KeyValue>,
}

/// The response to a read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RangeResponse {
    /// The store's latest revision, even if an older one was read; goes into the header.
    pub revision: i64,
    /// The pairs.
    pub kvs: Vec<KeyValue>,
    /// Whether there are more pairs than the `limit`.
    pub more: bool,
    /// How many keys the range has at the requested revision, regardless of the limit and the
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

/// What a pair takes besides its key and value. It decides which responses sessions keep, so it
/// must not depend on the build.
const PAIR_BYTES: usize = 96;

fn pairs_bytes(pairs: &[KeyValue]) -> usize {
    pairs.iter().map(|pair| pair.key.len() + pair.value.len() + PAIR_BYTES).sum()
}

impl PutResponse {
    /// Its approximate size in memory.
    pub fn size_bytes(&self) -> usize {
        pairs_bytes(self.prev_kv.as_slice())
    }
}

impl DeleteRangeResponse {
    /// Its approximate size in memory.
    pub fn size_bytes(&self) -> usize {
        pairs_bytes(&self.prev_kvs)
    }
}

impl RangeResponse {
    /// Its approximate size in memory.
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
    /// The pair after a put; for a delete only the key and the revision.
    pub kv: KeyValue,
}
