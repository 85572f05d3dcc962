//! Loads the values of responses: from the cache, from the page cache without blocking, or on a
//! thread that may wait for the disk.
//!
//! A value that cannot be read is reported to the member, which repairs it from the others. The
//! request waits for that.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tenure_kv::{Kv, KvReplica, Replica, UnreadableValue, ValueCache};
use tenure_net::LogThrottle;
use tenure_runtime::{FileId, Member};
use tenure_store::{HasValues, StoredValue, Value, ValueError};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

use crate::error::Error;

/// How many small responses wait for the disk at a time.
const MAX_BLOCKED: usize = 16;
/// How long a request waits for a repair.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The error of a read from files that a slow watcher has had to release.
pub(crate) const RELEASED: io::ErrorKind = io::ErrorKind::TimedOut;

/// Reads values from a member's files. Cheap to clone.
#[derive(Clone)]
pub struct ValueReader(Arc<Shared>);

struct Shared {
    member: Member<Kv>,
    runtime: Handle,
    cache: Mutex<ValueCache>,
    blocked: Arc<Semaphore>,
    failures: Mutex<LogThrottle>,
}

impl ValueReader {
    pub(crate) fn new(member: Member<Kv>, cache_bytes: usize) -> ValueReader {
        let cache = Mutex::new(ValueCache::new(cache_bytes));
        let blocked = Arc::new(Semaphore::new(MAX_BLOCKED));
        ValueReader(Arc::new(Shared {
            member,
            runtime: Handle::current(),
            cache,
            blocked,
            failures: Mutex::default(),
        }))
    }

    fn cache(&self) -> MutexGuard<'_, ValueCache> {
        self.0.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The size of the cache in bytes.
    pub fn cached_bytes(&self) -> usize {
        self.cache().size_bytes()
    }

    /// Loads the values of a small response, and caches them.
    pub async fn load<T: HasValues + Send + 'static>(&self, mut response: T) -> Result<T, Error> {
        if self.try_load(&mut response) {
            return Ok(response);
        }
        // Boxed, to keep the future of every request small.
        Box::pin(self.clone().load_from_disk(response)).await
    }

    /// Loads the values that need no waiting. Returns whether all values are loaded.
    pub fn try_load(&self, response: &mut impl HasValues) -> bool {
        let read = |stored: &StoredValue| {
            let cached = self.cache().get(stored.reference);
            cached.or_else(|| stored.try_read().map(|value| self.remember(stored, value))).ok_or(())
        };
        response.load_with(read).is_ok()
    }

    async fn load_from_disk<T: HasValues + Send + 'static>(
        self,
        mut response: T,
    ) -> Result<T, Error> {
        let load = move |values: &ValueReader| {
            response
                .load_with(|stored| values.read(stored).map(|value| values.remember(stored, value)))
                .map(|()| response)
        };
        self.block(load).await
    }

    /// Runs `work` on a thread where it may [read](Self::read).
    pub(crate) async fn block<T: Send + 'static>(
        self,
        work: impl FnOnce(&ValueReader) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let permit = self.0.blocked.clone().acquire_owned().await.map_err(|_| Error::STOPPED)?;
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
        self.cache().insert(stored.reference, value.clone());
        value
    }

    /// Reads a value for a scan, which would only displace what is in the cache. It blocks, so it
    /// must not be called by a task.
    pub fn read(&self, stored: &StoredValue) -> Result<Bytes, Error> {
        stored.read().or_else(|first| {
            if self.0.member.host().is_simulated() {
                // The only thread must not block.
                return Err(if first.kind == RELEASED {
                    Error::Stalled
                } else {
                    self.on_unreadable(first)
                });
            }
            // The response may be older than the repair.
            let result = self.locate(stored)?.read();
            if first.kind == RELEASED && first.errno.is_none() {
                // It was compacted meanwhile. If it is damaged instead, the resumed watch finds
                // that out.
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

    /// Has the member repair a value that could not be read. Returns the error for the client.
    pub fn on_unreadable(&self, error: ValueError) -> Error {
        if let Some(times) = self.0.failures.lock().unwrap_or_else(PoisonError::into_inner).again()
        {
            tracing::warn!(error = %UnreadableValue(error), times, "found a damaged value; repairing it from the other members");
        }
        // Without a file, the member knows already.
        if let Some(id) = error.file {
            self.0.member.report_damage(FileId(id));
        }
        Error::Rejected(error.into())
    }

    /// Where the current state has a value.
    fn locate(&self, stored: &StoredValue) -> Result<Value, Error> {
        let reference = stored.reference;
        let locate = move |replica: &Replica| replica.store().values().get(reference);
        Ok(self.0.runtime.block_on(self.0.member.inspect(locate))?)
    }
}
