//! A cache of values that were recently read from value files.
//!
//! The cache has two generations. When a miss finds the young generation full or a minute old, that
//! generation replaces the old one, whose entries are evicted. A hit in the old generation moves
//! the value to the young generation. This approximates LRU without a linked list.

use std::hash::{BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use bytes::Bytes;
use tenure_store::ValueRef;

/// Memory overhead of a cache entry, in addition to its value.
const ENTRY_BYTES: usize = 128;
/// Maximum age of the young generation. Without this limit, overwritten values would slowly fill
/// the cache even of a tiny database, which looks like a memory leak.
const GENERATION_AGE: Duration = Duration::from_mins(1);

#[expect(
    clippy::disallowed_types,
    reason = "its hasher has no random keys, and nothing iterates over it"
)]
type Generation = std::collections::HashMap<ValueRef, Bytes, BuildHasherDefault<DefaultHasher>>;

/// A bounded cache of values. Values never change, so nothing is invalidated.
#[derive(Clone, Debug, Default)]
pub struct ValueCache {
    max_bytes: usize,
    young: Generation,
    old: Generation,
    young_bytes: usize,
    old_bytes: usize,
    /// The time of the first call to `expire` in the young generation.
    young_since: Option<Duration>,
}

impl ValueCache {
    /// Creates an empty cache that holds at most `max_bytes`.
    pub fn new(max_bytes: usize) -> ValueCache {
        ValueCache { max_bytes, ..ValueCache::default() }
    }

    /// Changes the maximum size. If the cache has to shrink, it is emptied.
    pub fn resize(&mut self, max_bytes: usize) {
        if self.young_bytes.max(self.old_bytes) > max_bytes / 2 {
            *self = ValueCache::default();
        }
        self.max_bytes = max_bytes;
    }

    /// The current size of the cache in bytes, including the overhead of each entry.
    pub fn size_bytes(&self) -> usize {
        self.young_bytes + self.old_bytes
    }

    /// Returns the value if it is cached, and marks it as recently used.
    pub fn get(&mut self, reference: ValueRef) -> Option<Bytes> {
        if let Some(value) = self.young.get(&reference) {
            return Some(value.clone());
        }
        let value = self.old.remove(&reference)?;
        self.old_bytes -= ENTRY_BYTES + value.len();
        self.insert(reference, value.clone());
        Some(value)
    }

    /// Adds a value, unless it would take more than half of the cache.
    pub fn insert(&mut self, reference: ValueRef, value: Bytes) {
        let bytes = ENTRY_BYTES + value.len();
        let max_bytes = self.max_bytes / 2;
        if bytes > max_bytes {
            return;
        }
        if self.young_bytes + bytes > max_bytes {
            self.rotate();
        }
        if self.young.insert(reference, value).is_none() {
            self.young_bytes += bytes;
        }
    }

    /// Evicts the old generation if the young one is a minute old. `now` is a monotonic time.
    pub fn expire(&mut self, now: Duration) {
        if now >= *self.young_since.get_or_insert(now) + GENERATION_AGE {
            self.rotate();
        }
    }

    fn rotate(&mut self) {
        self.young_since = None;
        self.old = std::mem::take(&mut self.young);
        self.old_bytes = std::mem::take(&mut self.young_bytes);
    }
}

#[cfg(test)]
mod tests {
    use tenure_store::Revision;

    use super::*;

    #[test]
    fn a_recently_used_value_is_not_evicted() {
        let value = Bytes::from(vec![7; 1_000]);
        let reference = |main| ValueRef::new(Revision { main, sub: 0 }, &value);
        let mut cache = ValueCache::new(10_000);
        for main in 0..100 {
            cache.insert(reference(main), value.clone());
            assert!(cache.get(reference(0)).is_some() && cache.size_bytes() <= 10_000);
        }
        assert!(cache.get(reference(1)).is_none());
        cache.resize(20_000);
        assert!(cache.get(reference(0)).is_some());
        cache.resize(3_000);
        assert!(cache.size_bytes() <= 3_000);
    }

    #[test]
    fn unused_values_do_not_accumulate() {
        let value = Bytes::from(vec![7; 1_000]);
        let reference = |main| ValueRef::new(Revision { main, sub: 0 }, &value);
        let mut cache = ValueCache::new(usize::MAX);
        for second in 0..600 {
            cache.expire(Duration::from_secs(second));
            cache.insert(reference(second.cast_signed()), value.clone());
            assert!(cache.get(reference(0)).is_some());
            assert!(cache.size_bytes() <= 123 * (ENTRY_BYTES + value.len()));
        }
    }
}
