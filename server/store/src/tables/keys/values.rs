//! Where this member has the values that its records have only by reference. Not part of the state
//! that members compare.
//!
//! A new large value is *unsaved*: it stays in memory, as a slice of its log entry, until a
//! checkpoint has written it to a file.

use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;

use crate::{
    LARGE_VALUE_BYTES, Revision, StoredValue, Value, ValueError, ValueFiles, ValueRef, ValueView,
};

/// The unsaved values and the files of a store. A clone only costs a few counters, and keeps all of
/// them readable.
#[derive(Clone, Debug)]
pub struct Values {
    /// New values of at least this size are kept by reference.
    threshold_bytes: usize,
    /// While the keys take less memory than this, only large ones are.
    small_state_bytes: u64,
    unsaved: OrdMap<ValueRef, Bytes>,
    unsaved_bytes: u64,
    files: Option<Arc<dyn ValueFiles>>,
    /// Set while a command is applied that must not wait for a disk.
    pub(crate) forbids_reads: bool,
}

/// All values stay in their records.
impl Default for Values {
    fn default() -> Values {
        Values {
            threshold_bytes: usize::MAX,
            small_state_bytes: 0,
            unsaved: OrdMap::new(),
            unsaved_bytes: 0,
            files: None,
            forbids_reads: false,
        }
    }
}

impl Values {
    /// From now on new values of at least this size are kept by reference; those with a lease only
    /// if they are large.
    pub fn set_threshold(&mut self, bytes: usize) {
        self.threshold_bytes = bytes;
    }

    /// From now on only large values are kept by reference while the keys and their history take
    /// less memory than this.
    pub fn set_small_state(&mut self, bytes: u64) {
        self.small_state_bytes = bytes;
    }

    /// From now on values are read from these files.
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

    /// The values that are in no file, in the order of their revisions.
    pub fn unsaved(&self) -> impl Iterator<Item = (&ValueRef, &Bytes)> {
        self.unsaved.iter()
    }

    /// Their size.
    pub fn unsaved_bytes(&self) -> u64 {
        self.unsaved_bytes
    }

    /// Adds one. It takes precedence over a copy in a file.
    pub fn add_unsaved(&mut self, reference: ValueRef, value: Bytes) {
        if self.unsaved.insert(reference, value).is_none() {
            self.unsaved_bytes += u64::from(reference.len);
        }
    }

    /// Drops the unsaved values for which `is_needed` is false.
    pub fn retain_unsaved(&mut self, mut is_needed: impl FnMut(&ValueRef) -> bool) {
        let before = std::mem::take(&mut self.unsaved);
        self.unsaved_bytes = 0;
        for (reference, value) in before.iter().filter(|(reference, _)| is_needed(reference)) {
            self.add_unsaved(*reference, value.clone());
        }
    }

    /// Takes over where a fork has the values up to its `revision`. It takes time in proportion to
    /// the values that stay unsaved. Keep a clone to free the others on another thread.
    pub fn adopt(&mut self, fork: &Values, revision: i64) {
        let before = std::mem::replace(self, fork.clone());
        let first = ValueRef { revision: Revision { main: revision + 1, sub: 0 }, len: 0, crc: 0 };
        for (reference, value) in before.unsaved.range(first..) {
            self.add_unsaved(*reference, value.clone());
        }
    }

    /// A value by its reference. It does no I/O.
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

    /// What the record of a new value has of it. `resident_bytes` is the memory that the keys take.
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
        let reference = ValueRef::of(revision, value);
        self.add_unsaved(reference, value.clone());
        reference.into()
    }

    /// Whether a value is among the unsaved ones.
    pub fn is_unsaved(&self, reference: ValueRef) -> bool {
        self.unsaved.contains_key(&reference)
    }

    /// The bytes of a value that the store itself needs.
    pub(crate) fn read(&self, value: &Value) -> Result<Bytes, ValueError> {
        let is_loaded = matches!(value, Value::Loaded(_));
        assert!(is_loaded || !self.forbids_reads, "a command that reads from a disk is heavy");
        value.read()
    }
}
