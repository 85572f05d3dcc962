//! Loads the values that responses refer to: from the value cache, from the page cache without
//! blocking, or on a thread that may wait for the disk.
//!
//! A value that cannot be read is reported to the member, which repairs it from other members. The
//! request waits a short time for that repair.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tenure_kv::{Kv, KvReplica, Replica, UnreadableValue, ValueCache};
use tenure_net::LogThrottle;
use tenure_replica::FileId;
use tenure_runtime::Member;
use tenure_store::{HasValues, StoredValue, Value, ValueError};
use tokio::runtime::Handle;

use crate::admission::client_id::ClientId;
use crate::admission::fair_queue::FairQueue;
use crate::error::Error;

/// Maximum number of requests that block a thread at the same time to read values from disk. As
/// many threads again are reserved for tenants that have none.
const MAX_BLOCKED: usize = 16;
/// Maximum time that a request waits for the repair of a value.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(2);
/// The size of the cache for the values of watch events. It holds the largest value.
const EVENT_CACHE_BYTES: usize = 4 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The error kind for reading a watch event's value after the event has lost access to its value
/// files. Access is revoked so that a slow watcher cannot keep deleted files open.
pub(crate) const RELEASED: io::ErrorKind = io::ErrorKind::TimedOut;

/// Reads values from a member's value files, through a cache. Cheap to clone.
#[derive(Clone)]
pub struct ValueReader(Arc<Shared>, Purpose);

/// The choice of a cache.
#[derive(Clone, Copy)]
enum Purpose {
    Reads,
    Events,
}

struct Shared {
    member: Member<Kv>,
    runtime: Handle,
    cache: Mutex<ValueCache>,
    event_cache: Mutex<ValueCache>,
    /// The origin of the cache's clock.
    started: tokio::time::Instant,
    blocked: FairQueue,
    failures: Mutex<LogThrottle>,
}

impl ValueReader {
    pub(crate) fn new(member: Member<Kv>, cache_bytes: usize) -> ValueReader {
        let cache = Mutex::new(ValueCache::new(cache_bytes));
        let blocked = FairQueue::new(MAX_BLOCKED, MAX_BLOCKED);
        let shared = Shared {
            member,
            runtime: Handle::current(),
            cache,
            event_cache: Mutex::new(ValueCache::new(EVENT_CACHE_BYTES)),
            started: tokio::time::Instant::now(),
            blocked,
            failures: Mutex::default(),
        };
        ValueReader(Arc::new(shared), Purpose::Reads)
    }

    /// Returns the reader for watch events. Most of their values that are in files have been
    /// overwritten, so they are cached only for the other watchers of the same event.
    #[must_use]
    pub fn for_events(&self) -> ValueReader {
        ValueReader(self.0.clone(), Purpose::Events)
    }

    fn cache(&self) -> MutexGuard<'_, ValueCache> {
        let cache = match self.1 {
            Purpose::Reads => &self.0.cache,
            Purpose::Events => &self.0.event_cache,
        };
        cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn resize_cache(&self, max_bytes: usize) {
        self.cache().resize(max_bytes);
    }

    /// The current size of the value cache in bytes.
    pub fn cached_bytes(&self) -> usize {
        self.cache().size_bytes()
    }

    /// Loads the values that a small response refers to, and caches them.
    ///
    /// # Errors
    ///
    /// As for [`Self::read`].
    pub async fn load<T: HasValues + Send + 'static>(
        &self,
        client: ClientId,
        mut response: T,
    ) -> Result<T, Error> {
        if self.try_load(&mut response) {
            return Ok(response);
        }
        // Boxed, to keep the future of every request small.
        Box::pin(self.clone().load_from_disk(client, response)).await
    }

    /// Loads values of `response` from the value cache or the page cache, without blocking. Returns
    /// whether all values are loaded.
    pub fn try_load(&self, response: &mut impl HasValues) -> bool {
        let read = |stored: &StoredValue| {
            let cached = self.cache().get(stored.reference);
            cached.or_else(|| stored.try_read().map(|value| self.remember(stored, value))).ok_or(())
        };
        response.load_with(read).is_ok()
    }

    async fn load_from_disk<T: HasValues + Send + 'static>(
        self,
        client: ClientId,
        mut response: T,
    ) -> Result<T, Error> {
        let load = move |values: &ValueReader| {
            response
                .load_with(|stored| values.read(stored).map(|value| values.remember(stored, value)))
                .map(|()| response)
        };
        self.block(client, load).await
    }

    /// Runs `work` on a thread that may block, so that it can call [`Self::read`].
    pub(crate) async fn block<T: Send + 'static>(
        self,
        client: ClientId,
        work: impl FnOnce(&ValueReader) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let permit = self.0.blocked.acquire(client).await;
        let host = self.0.member.host().clone();
        let work = move || {
            let _permit = permit;
            work(&self)
        };
        if host.is_simulated() {
            host.disk_latency().await;
            return work();
        }
        tokio::task::spawn_blocking(work).await.map_err(|_| Error::STOPPED)?
    }

    fn remember(&self, stored: &StoredValue, value: Bytes) -> Bytes {
        let mut cache = self.cache();
        cache.expire(self.0.started.elapsed());
        cache.insert(stored.reference, value.clone());
        value
    }

    /// Reads a value from its file without using the cache, whose contents a scan would only evict.
    /// If the value is damaged, this waits up to two seconds for its repair.
    ///
    /// This blocks, so it must not be called from an async task.
    ///
    /// # Errors
    ///
    /// - [`Error::Rejected`] if the value is damaged and was not repaired in time.
    /// - [`Error::Stalled`] if the value belongs to an event for a slow watcher, and is no longer
    ///   available.
    /// - [`Error::STOPPED`] if the member has stopped.
    pub fn read(&self, stored: &StoredValue) -> Result<Bytes, Error> {
        stored.read().or_else(|first| {
            if self.0.member.host().is_simulated() {
                // A simulation has only one thread, which must not block waiting for a repair.
                return Err(if first.kind == RELEASED {
                    Error::Stalled
                } else {
                    self.on_unreadable(first)
                });
            }
            // Try the value's current location: it may have been repaired or moved since the
            // response was built.
            let result = self.locate(stored)?.read();
            if first.kind == RELEASED && first.errno.is_none() {
                // A failure here most likely means that the value was compacted. If it is damaged
                // instead, the resumed watch detects that.
                return result.map_err(|_| Error::Stalled);
            }
            let mut result = result.map_err(|error| self.on_unreadable(error));
            let deadline = Instant::now() + REPAIR_TIMEOUT;
            while result.is_err() && Instant::now() < deadline {
                std::thread::sleep(POLL_INTERVAL);
                result = self.locate(stored)?.read().or(result);
            }
            result
        })
    }

    /// Reports an unreadable value to the member so that it is repaired, and returns the error for
    /// the client.
    pub fn on_unreadable(&self, error: ValueError) -> Error {
        if let Some(times) = self.0.failures.lock().unwrap_or_else(PoisonError::into_inner).record()
        {
            tracing::warn!(
                error = %UnreadableValue(error),
                times,
                "found a damaged value; repairing it from the other members"
            );
        }
        // If the value is in no file, the member already knows that it is missing.
        if let Some(id) = error.file {
            self.0.member.report_damage(FileId(id));
        }
        Error::Rejected(error.into())
    }

    /// Looks up the value's location in the member's current state. Blocks until the event loop
    /// responds.
    fn locate(&self, stored: &StoredValue) -> Result<Value, Error> {
        let reference = stored.reference;
        let locate = move |replica: &Replica| replica.store().values().get(reference);
        Ok(self.0.runtime.block_on(self.0.member.inspect(locate))?)
    }
}
