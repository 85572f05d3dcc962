//! The state for serializable reads, while the event loop waits.
//!
//! A read that asks the event loop for the state wakes two threads. So the event loop leaves the
//! state here when it has been asked, and takes it back before it does anything else: no reader
//! finds an older state than the event loop has, and no write has to copy what it changes for a
//! state that nobody reads.

use std::sync::{Arc, PoisonError, RwLock};

use tenure_store::Snapshot;

/// The member's current state and term, or nothing. A clone is the same place.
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
