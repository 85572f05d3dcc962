//! A reference model of the watches of one ZooKeeper connection, and of the events that they
//! trigger.

use std::collections::BTreeSet;

use tenure_kv::zookeeper::{Read, SetWatches, WatchKinds};
use tenure_store::znodes::EventType::{self, ChildrenChanged, Created, DataChanged, Deleted};

use super::model::{Znodes, text};

#[derive(Clone, Default, Debug)]
pub(super) struct Watches {
    data: BTreeSet<String>,
    child: BTreeSet<String>,
    persistent: BTreeSet<String>,
    recursive: BTreeSet<String>,
}

impl Watches {
    /// Removes the one-shot watches that a change triggers, and returns whether the connection gets
    /// an event for the change.
    pub(super) fn trigger(&mut self, event: EventType, path: &str) -> bool {
        let is_data = event != ChildrenChanged && self.data.remove(path);
        let is_child = [ChildrenChanged, Deleted].contains(&event) && self.child.remove(path);
        let is_below = |root: &String| path == root || path.starts_with(&format!("{root}/"));
        is_data
            || is_child
            || self.persistent.contains(path)
            || event != ChildrenChanged && self.recursive.iter().any(is_below)
    }

    /// Sets the watches of a read that is served from `znodes`. Returns the events that fire
    /// immediately: those that a `setWatches` request has missed.
    pub(super) fn on_read(&mut self, read: &Read, znodes: &Znodes) -> Vec<(EventType, String)> {
        let (set, path) = match read {
            Read::Exists { path, watch: true } => (&mut self.data, path),
            Read::GetData { path, watch: true } if znodes.contains_key(&text(path)) => {
                (&mut self.data, path)
            }
            Read::GetChildren { path, watch: true } if znodes.contains_key(&text(path)) => {
                (&mut self.child, path)
            }
            Read::AddWatch { path, kind: WatchKinds::PERSISTENT } => (&mut self.persistent, path),
            Read::AddWatch { path, .. } => (&mut self.recursive, path),
            Read::SetWatches(watches) => return self.set_again(watches, znodes),
            _ => return Vec::new(),
        };
        set.insert(text(path));
        Vec::new()
    }

    fn set_again(
        &mut self,
        SetWatches { zxid, data, exist, child, .. }: &SetWatches,
        znodes: &Znodes,
    ) -> Vec<(EventType, String)> {
        let mut missed = Vec::new();
        for (event, paths) in [(DataChanged, data), (Created, exist), (ChildrenChanged, child)] {
            for path in paths.iter().map(|path| text(path)) {
                match (event, znodes.get(&path).map(|znode| znode.stat)) {
                    (DataChanged | ChildrenChanged, None) => missed.push((Deleted, path)),
                    (DataChanged, Some(stat)) if stat.mzxid <= *zxid => {
                        self.data.insert(path);
                    }
                    (ChildrenChanged, Some(stat)) if stat.pzxid <= *zxid => {
                        self.child.insert(path);
                    }
                    (_, None) => drop(self.data.insert(path)),
                    (_, Some(_)) => missed.push((event, path)),
                }
            }
        }
        missed
    }
}
