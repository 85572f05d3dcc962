//! A snapshot for serializable reads that is available while the event loop is idle.
//!
//! Requesting a snapshot from the event loop wakes two threads. So after such a request, the event
//! loop leaves the snapshot here for later reads, and withdraws it before processing its next
//! batch. A reader thus never sees an older state than the event loop has, and a write never pays
//! for copy-on-write because of a snapshot that no reader uses.

use std::sync::{Arc, PoisonError, RwLock};

use tenure_store::Snapshot;

/// A cached snapshot of the store, with the Raft term, for serializable reads. The event loop fills
/// the cache on request, and clears it before it processes more input. Clones share the cache.
#[derive(Clone, Default)]
pub(crate) struct PublishedState(Arc<RwLock<Option<(Snapshot, u64)>>>);

impl PublishedState {
    pub(crate) fn get(&self) -> Option<(Snapshot, u64)> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set(&self, state: Option<(Snapshot, u64)>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = state;
    }
}
