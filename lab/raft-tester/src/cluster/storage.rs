//! A node's disk, with the writes that are not yet durable.

use serde_json::value::RawValue;

use crate::plan::Disk;
use crate::protocol::Store;
use crate::random::Random;

#[derive(Clone, Default)]
pub(super) struct Storage {
    /// The content that survives any crash.
    pub(super) durable: Disk,
    unsynced: Vec<Store>,
}

impl Storage {
    pub(super) fn new(durable: Disk) -> Storage {
        Storage { durable, unsynced: Vec::new() }
    }

    /// Executes a write, and returns whether the durable content has changed.
    pub(super) fn write(&mut self, store: Store) -> bool {
        let syncs = store.syncs();
        self.unsynced.push(store);
        syncs && self.sync()
    }

    /// Loses all unsynced writes, or only the newest ones. Returns the number of lost writes.
    pub(super) fn crash(&mut self, mut random: Random) -> usize {
        let count = self.unsynced.len();
        let kept = if random.one_in(2) { 0 } else { random.below(count as u64 + 1) as usize };
        self.unsynced.truncate(kept);
        self.sync();
        count - kept
    }

    fn sync(&mut self) -> bool {
        let mut has_changed = false;
        for (key, value) in self.unsynced.drain(..).flat_map(|store| store.values) {
            let old = self.durable.get(&key).map(|old| old.get());
            has_changed |= old != value.as_deref().map(RawValue::get);
            match value {
                Some(value) => self.durable.insert(key, value),
                None => self.durable.remove(&key),
            };
        }
        has_changed
    }
}
