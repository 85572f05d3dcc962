//! The ZooKeeper watches of all connections of a member. Watches end with their connection; the
//! client sets them again when it reconnects.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tenure_store::znodes::EventType;

use super::ancestors::Ancestors;
use super::event_log::EventSet;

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

/// The watches of one path.
#[derive(Debug, Clone)]
struct PathWatches {
    /// The ids of the watching connections in ascending order, each with its `WatchKinds` bits.
    watchers: Vec<(u64, u8)>,
    /// The number of watches of each kind.
    counts: [u32; 4],
}

#[derive(Debug, Clone, Default)]
pub(super) struct Watches {
    by_path: BTreeMap<Arc<[u8]>, PathWatches>,
    by_connection: BTreeMap<u64, ConnectionWatches>,
    count: usize,
    ancestors: Ancestors,
    /// The events that are marked and not fired yet, for each watched path and each kind of watch.
    marked: BTreeMap<Arc<[u8]>, [EventSet; 4]>,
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

    pub(super) fn paths_of(&self, connection: u64) -> Vec<Arc<[u8]>> {
        self.by_connection.get(&connection).iter().flat_map(|own| &own.paths).cloned().collect()
    }

    /// The estimated memory of a connection's watches, in bytes.
    pub(super) fn bytes_of(&self, connection: u64) -> usize {
        self.by_connection.get(&connection).map_or(0, |own| own.bytes)
    }

    pub(super) fn has(&self, connection: u64, path: &[u8], kinds: WatchKinds) -> bool {
        self.kinds(connection, path) & kinds.0 != 0
    }

    /// Whether a watch of this kind can be set on `path`.
    pub(super) fn supports(path: &[u8], kind: WatchKinds) -> bool {
        kind != WatchKinds::RECURSIVE || Ancestors::supports(path)
    }

    pub(super) fn add(&mut self, connection: u64, path: &[u8], kind: WatchKinds) {
        self.update(connection, path.into(), |before| before | kind.0);
    }

    pub(super) fn remove(&mut self, connection: u64, path: &[u8], kinds: WatchKinds) {
        self.update(connection, path.into(), |before| before & !kinds.0);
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
            self.update(connection, path, |_| 0);
        }
        false
    }

    /// Notes that `event`, a change of `path`, triggers watches. Returns false if there are none.
    /// The cost does not depend on the number of watchers.
    pub(super) fn mark(&mut self, path: &[u8], kind: EventType, event: EventSet) -> bool {
        let triggered = WatchKinds::triggered_by(kind);
        let mut is_watched = self.mark_path(path, triggered, event);
        if triggered & WatchKinds::RECURSIVE.0 != 0 {
            is_watched |= self.ancestors.mark(path, event);
        }
        is_watched
    }

    fn mark_path(&mut self, path: &[u8], kinds: u8, event: EventSet) -> bool {
        let Some((path, watches)) = self.by_path.get_key_value(path) else { return false };
        let mut is_watched = false;
        for bit in (0..4).filter(|&bit| kinds & (1 << bit) != 0 && watches.counts[bit] > 0) {
            self.marked.entry(path.clone()).or_default()[bit] |= event;
            is_watched = true;
        }
        is_watched
    }

    /// Returns the marked events of each connection, and removes the one-shot watches that they
    /// trigger. A connection appears for each of its watched paths that matches.
    pub(super) fn fire(&mut self) -> Vec<(u64, EventSet)> {
        let mut fired = Vec::new();
        for (path, events) in self.ancestors.take_marked() {
            let watchers = self.by_path[&path].watchers.iter().rev();
            let recursive = watchers.filter(|(_, kinds)| kinds & WatchKinds::RECURSIVE.0 != 0);
            fired.extend(recursive.map(|&(connection, _)| (connection, events)));
        }
        for (path, by_kind) in std::mem::take(&mut self.marked) {
            for (connection, kinds) in self.by_path[&path].watchers.clone().into_iter().rev() {
                let mut events = 0;
                let mut consumed = 0;
                for (bit, marked) in by_kind.into_iter().enumerate().filter(|&(_, it)| it != 0) {
                    let kind = kinds & (1 << bit);
                    if kind & WatchKinds::ONE_SHOT != 0 {
                        events |= 1 << marked.trailing_zeros();
                        consumed |= kind;
                    } else if kind != 0 {
                        events |= marked;
                    }
                }
                if consumed != 0 {
                    self.update(connection, path.clone(), |_| kinds & !consumed);
                }
                if events != 0 {
                    fired.push((connection, events));
                }
            }
        }
        fired
    }

    fn kinds(&self, connection: u64, path: &[u8]) -> u8 {
        let Some(PathWatches { watchers, .. }) = self.by_path.get(path) else { return 0 };
        watchers.binary_search_by_key(&connection, |(id, _)| *id).map_or(0, |at| watchers[at].1)
    }

    /// Changes the kinds of a connection's watches on a path, with one search for the path.
    fn update(&mut self, connection: u64, path: Arc<[u8]>, change: impl Fn(u8) -> u8) {
        let mut entry = match self.by_path.entry(path) {
            Entry::Occupied(entry) => entry,
            Entry::Vacant(_) if change(0) == 0 => return,
            Entry::Vacant(entry) => {
                entry.insert_entry(PathWatches { watchers: Vec::with_capacity(1), counts: [0; 4] })
            }
        };
        let path = entry.key().clone();
        let PathWatches { watchers, counts } = entry.get_mut();
        let position = watchers.binary_search_by_key(&connection, |(id, _)| *id);
        let before = position.map_or(0, |at| watchers[at].1);
        let kinds = change(before);
        if before == kinds {
            return;
        }
        self.count = self.count + kinds.count_ones() as usize - before.count_ones() as usize;
        for (bit, count) in counts.iter_mut().enumerate() {
            *count = *count + u32::from(kinds >> bit & 1) - u32::from(before >> bit & 1);
        }
        if (before ^ kinds) & WatchKinds::RECURSIVE.0 != 0 {
            match counts[WatchKinds::RECURSIVE.0.ilog2() as usize] {
                0 => self.ancestors.remove(&path),
                _ => self.ancestors.insert(&path),
            }
        }
        let own = self.by_connection.entry(connection).or_default();
        own.bytes = own.bytes + watch_bytes(&path, kinds) - watch_bytes(&path, before);
        match position {
            Ok(at) if kinds != 0 => watchers[at].1 = kinds,
            Ok(at) => {
                watchers.remove(at);
                if watchers.is_empty() {
                    entry.remove();
                }
                own.paths.remove(&path);
            }
            Err(at) => {
                watchers.insert(at, (connection, kinds));
                own.paths.insert(path);
            }
        }
    }
}

/// The estimated memory of one connection's watches of these kinds on `path`.
fn watch_bytes(path: &[u8], kinds: u8) -> usize {
    if kinds & WatchKinds::RECURSIVE.0 != 0 {
        WATCH_BYTES + path.len() + Ancestors::bytes_of(path)
    } else if kinds != 0 {
        WATCH_BYTES + path.len()
    } else {
        0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_does_not_visit_the_watchers_of_other_kinds() {
        let mut watches = Watches::default();
        watches.add(1, b"/p", WatchKinds::DATA);
        watches.add(2, b"/p", WatchKinds::CHILD);
        assert!(watches.mark(b"/p", EventType::ChildrenChanged, 1));
        assert_eq!(watches.fire(), [(2, 1)]);
        assert!(!watches.mark(b"/p", EventType::ChildrenChanged, 2));
    }
}
