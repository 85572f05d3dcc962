//! What watches report of a change.

use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use crate::KeyValue;
use crate::tables::keys::record::Record;

/// One change of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WatchEvent {
    /// The pair after a put; after a delete only its key and the revision.
    pub kv: KeyValue,
    /// Whether it was deleted.
    pub is_delete: bool,
    /// The previous pair, if it was requested, existed, and has not been compacted.
    pub prev_kv: Option<KeyValue>,
}

/// An event, which the responses of all its watches share.
#[derive(Debug)]
pub struct SharedEvent {
    event: WatchEvent,
    encoded: OnceLock<Bytes>,
}

impl SharedEvent {
    pub(super) fn new(event: WatchEvent) -> SharedEvent {
        SharedEvent { event, encoded: OnceLock::new() }
    }

    /// The event's bytes on the wire. They are created by the first caller: the store does not know how. All callers must
    /// encode alike.
    pub fn encoded(&self, encode: impl FnOnce(&WatchEvent) -> Bytes) -> &Bytes {
        self.encoded.get_or_init(|| encode(&self.event))
    }

    /// The approximate size.
    pub(super) fn bytes(&self) -> usize {
        /// What an event needs besides keys and values.
        const OVERHEAD_BYTES: usize = 64;
        let pairs = std::iter::once(&self.kv).chain(&self.prev_kv);
        OVERHEAD_BYTES + pairs.map(|pair| pair.key.len() + pair.value.len()).sum::<usize>()
    }
}

impl Deref for SharedEvent {
    type Target = WatchEvent;

    fn deref(&self) -> &WatchEvent {
        &self.event
    }
}

impl PartialEq for SharedEvent {
    fn eq(&self, other: &SharedEvent) -> bool {
        self.event == other.event
    }
}

impl Eq for SharedEvent {}

/// A change, in the two forms in which watches report it.
#[derive(Clone, Debug)]
pub(super) struct Found {
    pub(super) record: Record,
    plain: Arc<SharedEvent>,
    /// With the previous pair, if there is one and some watch wants it.
    full: Option<Arc<SharedEvent>>,
}

impl Found {
    pub(super) fn new(record: &Record, previous: Option<&Record>) -> Found {
        let event = WatchEvent { kv: record.into(), is_delete: record.is_tombstone(), prev_kv: None };
        let prev_kv = previous.and_then(Record::key_value);
        let full = prev_kv.map(|prev_kv| WatchEvent { prev_kv: Some(prev_kv), ..event.clone() });
        let share = |event| Arc::new(SharedEvent::new(event));
        Found { record: record.clone(), plain: share(event), full: full.map(share) }
    }

    pub(super) fn event(&self, prev_kv: bool) -> &Arc<SharedEvent> {
        self.full.as_ref().filter(|_| prev_kv).unwrap_or(&self.plain)
    }
}
