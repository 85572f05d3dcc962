//! The event with which a watch reports a change.

use std::sync::Arc;

use crate::tables::keys::record::Record;
use crate::{HasValues, KeyValue, KeyValueRef, Value, Values};

/// A watch event: one change of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WatchEvent {
    /// The key-value pair after a put. For a delete, only the key and `mod_revision` are set.
    pub kv: KeyValue,
    /// Whether the key was deleted.
    pub is_delete: bool,
    /// The previous key-value pair, if it was requested, existed, and has not been compacted.
    pub prev_kv: Option<KeyValue>,
}

impl WatchEvent {
    pub(super) fn new(record: &Record, previous: Option<&Record>, values: &Values) -> WatchEvent {
        let prev_kv = previous.and_then(|previous| previous.key_value(values));
        WatchEvent { kv: record.changed_pair(values), is_delete: record.is_tombstone(), prev_kv }
    }

    /// The approximate size of the event, in bytes.
    pub(super) fn bytes(&self) -> usize {
        EventRef::from(self).bytes()
    }
}

impl HasValues for WatchEvent {
    fn for_each_value(&mut self, visit: &mut dyn FnMut(&mut Value)) {
        self.kv.for_each_value(visit);
        self.prev_kv.for_each_value(visit);
    }
}

/// A [`WatchEvent`] that borrows its keys and values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(missing_docs, reason = "the fields are those of WatchEvent")]
pub struct EventRef<'a> {
    pub kv: KeyValueRef<'a>,
    pub is_delete: bool,
    pub prev_kv: Option<KeyValueRef<'a>>,
}

impl<'a> EventRef<'a> {
    pub(crate) fn new(record: &'a Record, previous: Option<&'a Record>) -> Self {
        EventRef {
            kv: record.into(),
            is_delete: record.is_tombstone(),
            prev_kv: previous.map(Into::into),
        }
    }

    pub(super) fn is_loaded(&self) -> bool {
        std::iter::once(&self.kv).chain(&self.prev_kv).all(|pair| pair.value.bytes().is_some())
    }

    pub(super) fn bytes(&self) -> usize {
        /// The approximate size of an event besides its keys and values.
        const OVERHEAD_BYTES: usize = 64;
        let pairs = std::iter::once(&self.kv).chain(&self.prev_kv);
        OVERHEAD_BYTES + pairs.map(|pair| pair.key.len() + pair.value.len()).sum::<usize>()
    }
}

impl<'a> From<&'a WatchEvent> for EventRef<'a> {
    fn from(WatchEvent { kv, is_delete, prev_kv }: &'a WatchEvent) -> Self {
        EventRef { kv: kv.into(), is_delete: *is_delete, prev_kv: prev_kv.as_ref().map(Into::into) }
    }
}

/// A change that matches some watch, prepared as an event in two forms: without and with the
/// previous key-value pair. The responses of all watches share these events.
#[derive(Clone, Debug)]
pub(super) struct SharedEvent {
    pub(super) record: Record,
    plain: Arc<WatchEvent>,
    /// The event with the previous key-value pair, if there is such a pair and some watch wants it.
    full: Option<Arc<WatchEvent>>,
}

impl SharedEvent {
    pub(super) fn new(record: &Record, previous: Option<&Record>, values: &Values) -> SharedEvent {
        let share = |previous| Arc::new(WatchEvent::new(record, previous, values));
        SharedEvent {
            record: record.clone(),
            plain: share(None),
            full: previous.is_some().then(|| share(previous)),
        }
    }

    pub(super) fn event(&self, prev_kv: bool) -> &Arc<WatchEvent> {
        match &self.full {
            Some(full) if prev_kv => full,
            _ => &self.plain,
        }
    }
}
