//! The users and watched keys of all streams, which root can read without the dispatcher's help.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use tenure_store::watch::StreamId;

use crate::activity::{Load, LoadTable, Origin};

/// The client of one stream, and the first key of each of its watches.
pub(super) struct WatchedKeys {
    origin: Origin,
    /// The user who has opened the stream, if any.
    pub(super) user: Option<Box<str>>,
    by_id: Mutex<BTreeMap<i64, Bytes>>,
}

impl WatchedKeys {
    pub(super) fn insert(&self, watch_id: i64, key: Bytes) {
        lock(&self.by_id).insert(watch_id, key);
    }

    pub(super) fn remove(&self, watch_id: i64) {
        lock(&self.by_id).remove(&watch_id);
    }
}

/// The registry of the open streams. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Census(Arc<Mutex<BTreeMap<StreamId, Arc<WatchedKeys>>>>);

impl Census {
    pub(super) fn open(
        &self,
        stream: StreamId,
        origin: Origin,
        user: Option<&str>,
    ) -> Arc<WatchedKeys> {
        let keys =
            Arc::new(WatchedKeys { origin, user: user.map(Into::into), by_id: Mutex::default() });
        lock(&self.0).insert(stream, keys.clone());
        keys
    }

    pub(super) fn close(&self, stream: StreamId) {
        lock(&self.0).remove(&stream);
    }

    pub(super) fn streams_of(&self, user: &str) -> Vec<StreamId> {
        let streams = lock(&self.0);
        let own = streams.iter().filter(|(_, keys)| keys.user.as_deref() == Some(user));
        own.map(|(&stream, _)| stream).collect()
    }

    /// Returns the number of watches by client and prefix. This visits every watch.
    pub(crate) fn count(&self) -> LoadTable {
        let streams: Vec<_> = lock(&self.0).values().cloned().collect();
        let mut table = LoadTable::default();
        for stream in streams {
            for key in lock(&stream.by_id).values() {
                table.add(&stream.origin, key, &Load { watches: 1, ..Load::default() });
            }
        }
        table
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
