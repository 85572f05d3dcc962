//! The ZooKeeper watches of all connections of a member. Watches end with their connection; the
//! client sets them again when it reconnects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tenure_store::znodes::{EventType, parent_path};

/// Estimated memory overhead of a watch, excluding its path.
const WATCH_BYTES: usize = 160;

/// A set of watch kinds. A connection has at most one watch of each kind on a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatchKinds(u8);

impl WatchKinds {
    /// A one-shot watch that triggers when the znode is created, changed or deleted.
    pub const DATA: WatchKinds = WatchKinds(1);
    /// A one-shot watch that triggers when the znode's list of children changes, or the znode is
    /// deleted.
    pub const CHILD: WatchKinds = WatchKinds(2);
    /// A watch that triggers on the events of both `DATA` and `CHILD`, and stays set afterwards.
    pub const PERSISTENT: WatchKinds = WatchKinds(4);
    /// A persistent watch that triggers whenever the znode or one of its descendants is created,
    /// changed or deleted.
    pub const RECURSIVE: WatchKinds = WatchKinds(8);
    /// The set of all four kinds.
    pub const ANY: WatchKinds = WatchKinds(15);

    const ONE_SHOT: u8 = WatchKinds::DATA.0 | WatchKinds::CHILD.0;

    fn triggered_by(event: EventType) -> u8 {
        match event {
            EventType::Created | EventType::DataChanged => WatchKinds::ANY.0 & !WatchKinds::CHILD.0,
            EventType::Deleted => WatchKinds::ANY.0,
            EventType::ChildrenChanged => WatchKinds::CHILD.0 | WatchKinds::PERSISTENT.0,
        }
    }
}

#[derive(Debug, Clone, Default)]
struct ConnectionWatches {
    paths: BTreeSet<Arc<[u8]>>,
    bytes: usize,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Watches {
    /// For each watched path, the ids of the watching connections in ascending order, each with its
    /// `WatchKinds` bits.
    by_path: BTreeMap<Arc<[u8]>, Vec<(u64, u8)>>,
    by_connection: BTreeMap<u64, ConnectionWatches>,
    count: usize,
    /// The number of recursive watches. While it is zero, a change needs no lookup of the znode's
    /// ancestors.
    recursive: usize,
}

impl Watches {
    pub(super) fn len(&self) -> usize {
        self.count
    }

    /// Returns the number of connections that have watches, and the number of watched paths.
    pub(super) fn spread(&self) -> (usize, usize) {
        (
            self.by_connection.values().filter(|own| !own.paths.is_empty()).count(),
            self.by_path.len(),
        )
    }

    /// The estimated memory of a connection's watches, in bytes.
    pub(super) fn bytes_of(&self, connection: u64) -> usize {
        self.by_connection.get(&connection).map_or(0, |own| own.bytes)
    }

    pub(super) fn has(&self, connection: u64, path: &[u8], kinds: WatchKinds) -> bool {
        self.kinds(connection, path) & kinds.0 != 0
    }

    pub(super) fn add(&mut self, connection: u64, path: &[u8], kind: WatchKinds) {
        self.set(connection, path, self.kinds(connection, path) | kind.0);
    }

    pub(super) fn remove(&mut self, connection: u64, path: &[u8], kinds: WatchKinds) {
        self.set(connection, path, self.kinds(connection, path) & !kinds.0);
    }

    /// Removes a connection's watches on up to `count` paths, and returns whether it has finished.
    pub(super) fn remove_some(&mut self, connection: u64, count: usize) -> bool {
        for _ in 0..count {
            let Some(path) =
                self.by_connection.get(&connection).and_then(|own| own.paths.first()).cloned()
            else {
                self.by_connection.remove(&connection);
                return true;
            };
            self.set(connection, &path, 0);
        }
        false
    }

    /// Triggers the watches that match `event` on `path`, and removes the one-shot watches among
    /// them.
    ///
    /// Returns the ids of the connections to notify, in ascending order. An id appears once for
    /// each of its watched paths that matches.
    pub(super) fn trigger(&mut self, path: &[u8], event: EventType) -> Vec<u64> {
        let mut connections = Vec::new();
        let triggered = WatchKinds::triggered_by(event);
        for (connection, kinds) in
            self.by_path.get(path).cloned().unwrap_or_default().into_iter().rev()
        {
            if kinds & triggered != 0 {
                connections.push(connection);
            }
            if kinds & triggered & WatchKinds::ONE_SHOT != 0 {
                self.set(connection, path, kinds & !(triggered & WatchKinds::ONE_SHOT));
            }
        }
        let mut below = path;
        while self.recursive > 0 && triggered & WatchKinds::RECURSIVE.0 != 0 && below != b"/" {
            let Some(ancestor) = parent_path(below) else { break };
            let watchers = self.by_path.get(ancestor).into_iter().flatten();
            connections.extend(
                watchers
                    .filter(|(_, kinds)| kinds & WatchKinds::RECURSIVE.0 != 0)
                    .map(|(id, _)| id),
            );
            below = ancestor;
        }
        connections.sort_unstable();
        connections
    }

    fn kinds(&self, connection: u64, path: &[u8]) -> u8 {
        let Some(watchers) = self.by_path.get(path) else { return 0 };
        watchers.binary_search_by_key(&connection, |(id, _)| *id).map_or(0, |at| watchers[at].1)
    }

    fn set(&mut self, connection: u64, path: &[u8], kinds: u8) {
        let before = self.kinds(connection, path);
        if before == kinds {
            return;
        }
        let is_recursive = |kinds: u8| usize::from(kinds & WatchKinds::RECURSIVE.0 != 0);
        self.count = self.count + kinds.count_ones() as usize - before.count_ones() as usize;
        self.recursive = self.recursive + is_recursive(kinds) - is_recursive(before);
        let shared =
            self.by_path.get_key_value(path).map_or_else(|| path.into(), |(path, _)| path.clone());
        let watchers = self.by_path.entry(shared.clone()).or_insert_with(|| Vec::with_capacity(1));
        match watchers.binary_search_by_key(&connection, |(id, _)| *id) {
            Ok(at) if kinds != 0 => watchers[at].1 = kinds,
            Ok(at) => {
                watchers.remove(at);
                if watchers.is_empty() {
                    self.by_path.remove(path);
                }
                if let Some(own) = self.by_connection.get_mut(&connection) {
                    own.paths.remove(path);
                    own.bytes -= WATCH_BYTES + path.len();
                }
            }
            Err(at) => {
                watchers.insert(at, (connection, kinds));
                let own = self.by_connection.entry(connection).or_default();
                own.paths.insert(shared);
                own.bytes += WATCH_BYTES + path.len();
            }
        }
    }
}
