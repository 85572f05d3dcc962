//! This member's storage for the values that are kept apart from their keys, usually in files.
//! Where a value is kept does not affect the state hash.
//!
//! A new large value is *unsaved*: it stays in memory, as a slice of its log entry, until a
//! checkpoint has written it to a file.

use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;

use crate::{
    LARGE_VALUE_BYTES, Revision, StoredValue, Value, ValueError, ValueFiles, ValueRef, ValueView,
};

/// The storage for values that are kept apart from their keys' records: value files, and the
/// "unsaved" values that wait in memory until a checkpoint writes them to a file. A clone only
/// increments a few reference counts, and keeps all the values readable.
#[derive(Clone, Debug)]
pub struct Values {
    /// The size in bytes from which a new value is kept in this storage, to be written to a file,
    /// instead of inline with its key.
    threshold_bytes: usize,
    /// The memory use of the keys and their history, in bytes, below which new values shorter than
    /// `LARGE_VALUE_BYTES` stay inline with their keys instead of going to files.
    small_state_bytes: u64,
    unsaved: OrdMap<ValueRef, Bytes>,
    unsaved_bytes: u64,
    files: Option<Arc<dyn ValueFiles>>,
    /// Whether a read from a file panics. Set while a command is applied that must not wait for a
    /// disk.
    pub(crate) forbid_reads: bool,
}

/// By default, all values stay inline with their keys, and none goes to a file.
impl Default for Values {
    fn default() -> Values {
        Values {
            threshold_bytes: usize::MAX,
            small_state_bytes: 0,
            unsaved: OrdMap::new(),
            unsaved_bytes: 0,
            files: None,
            forbid_reads: false,
        }
    }
}

impl Values {
    /// Sets the size in bytes from which a new value is kept in this storage, to be written to a
    /// file, instead of inline with its key. The value of a key with a lease must also be at least
    /// [`LARGE_VALUE_BYTES`] long.
    pub fn set_threshold(&mut self, bytes: usize) {
        self.threshold_bytes = bytes;
    }

    /// Sets the size of a small state: while the keys and their history take less memory than
    /// `bytes`, only new values of at least [`LARGE_VALUE_BYTES`] go to files.
    pub fn set_small_state(&mut self, bytes: u64) {
        self.small_state_bytes = bytes;
    }

    /// Sets the files that values are read from.
    pub fn set_files(&mut self, files: Arc<dyn ValueFiles>) {
        self.files = Some(files);
    }

    /// The files that values are read from.
    pub fn files(&self) -> Option<Arc<dyn ValueFiles>> {
        self.files.clone()
    }

    pub(crate) fn has_same_files(&self, other: &Values) -> bool {
        self.files.as_ref().map(|files| Arc::as_ptr(files).addr())
            == other.files.as_ref().map(|files| Arc::as_ptr(files).addr())
    }

    /// The unsaved values, which no checkpoint has written to a file yet, in revision order.
    pub fn unsaved(&self) -> impl Iterator<Item = (&ValueRef, &Bytes)> {
        self.unsaved.iter()
    }

    /// The total size of the values that wait in memory until a checkpoint writes them to a file,
    /// in bytes.
    pub fn unsaved_bytes(&self) -> u64 {
        self.unsaved_bytes
    }

    /// Adds a value that stays in memory until a checkpoint writes it to a file. It takes
    /// precedence over a copy in a file.
    pub fn add_unsaved(&mut self, reference: ValueRef, value: Bytes) {
        if self.unsaved.insert(reference, value).is_none() {
            self.unsaved_bytes += u64::from(reference.len);
        }
    }

    /// Of the values that wait in memory to be written to a file, drops those for which `is_needed`
    /// is false.
    pub fn retain_unsaved(&mut self, mut is_needed: impl FnMut(&ValueRef) -> bool) {
        let before = std::mem::take(&mut self.unsaved);
        self.unsaved_bytes = 0;
        for (reference, value) in before.iter().filter(|(reference, _)| is_needed(reference)) {
            self.add_unsaved(*reference, value.clone());
        }
    }

    /// Replaces this value storage by `fork`, which belongs to a copy of the store taken at
    /// `revision`. Values that were put after `revision` and are not yet in a file are carried
    /// over.
    ///
    /// Takes time in proportion to the values that are carried over. To free the other values on
    /// another thread, keep a clone and drop it there.
    pub fn adopt(&mut self, fork: &Values, revision: i64) {
        let before = std::mem::replace(self, fork.clone());
        let first = ValueRef { revision: Revision { main: revision + 1, sub: 0 }, len: 0, crc: 0 };
        for (reference, value) in before.unsaved.range(first..) {
            self.add_unsaved(*reference, value.clone());
        }
    }

    /// Looks up a reference. Returns the value's bytes if it is not yet saved to a file, or else a
    /// handle for reading it from its file. Does no I/O.
    pub fn get(&self, reference: ValueRef) -> Value {
        self.unsaved.get(&reference).cloned().map_or_else(
            || {
                Value::Stored(StoredValue {
                    reference,
                    file: self.files.as_ref().and_then(|files| files.locate(reference.revision)),
                })
            },
            Value::Loaded,
        )
    }

    /// Decides where a new value is kept. Returns the bytes if the value stays inline with its key.
    /// Otherwise keeps the value here until it is written to a file, and returns a reference.
    /// `resident_bytes` is the memory that the keys and their history take.
    pub(super) fn put<'a>(
        &mut self,
        revision: Revision,
        value: &'a Bytes,
        has_lease: bool,
        resident_bytes: u64,
    ) -> ValueView<'a> {
        // Locks and other keys with a lease must not wait for a disk.
        let prefers_memory = has_lease || resident_bytes < self.small_state_bytes;
        if value.len() < self.threshold_bytes || prefers_memory && value.len() < LARGE_VALUE_BYTES {
            return ValueView::Loaded(value);
        }
        let reference = ValueRef::new(revision, value);
        self.add_unsaved(reference, value.clone());
        reference.into()
    }

    /// Whether the referenced value is still in memory, waiting for a checkpoint to write it to a
    /// file.
    pub fn is_unsaved(&self, reference: ValueRef) -> bool {
        self.unsaved.contains_key(&reference)
    }

    /// Reads a value that the state machine itself needs, for example for a comparison. Panics if
    /// the value is in a file and `forbid_reads` is set.
    pub(crate) fn read(&self, value: &Value) -> Result<Bytes, ValueError> {
        let is_loaded = matches!(value, Value::Loaded(_));
        assert!(is_loaded || !self.forbid_reads, "a command that reads from a disk is heavy");
        value.read()
    }
}
