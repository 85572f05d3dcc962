//! The index of the znodes by path.
//!
//! A search in a map that is ordered by path follows two pointers for each comparison, and
//! replacing an entry of a shared map increments a reference count for each key in the copied
//! nodes. So the znodes are ordered by the hash of their path. A separate set keeps the order of
//! the paths, and only a create or a delete changes that set.

use std::collections::BTreeSet;
use std::ops::Bound;

use imbl::{OrdMap, OrdSet};

use super::node::{Key, Node, read_ahead};
use super::path;
use crate::hash::Hasher;

const PATH_DOMAIN: u64 = 23;
/// The number of znodes that a scan takes from the map at a time.
const RUN: usize = 256;

fn hash(path: &[u8]) -> u32 {
    Hasher::new(PATH_DOMAIN).bytes(path).finish() as u32
}

/// A persistent map from paths to znodes. A clone only increments a few reference counts.
#[derive(Clone, Default)]
pub(super) struct Index {
    /// The znodes by the hash of their path, each with the zxid of its last change, so that a scan
    /// dereferences only the changed znodes.
    by_hash: OrdMap<u32, (i64, Node)>,
    /// The znodes that are not in `by_hash`, because another path with the same hash is there. Even
    /// with deliberate collisions, a lookup is no slower than in an ordered map.
    collided: OrdMap<Key, Node>,
    keys: OrdSet<Key>,
}

impl Index {
    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    pub(super) fn get(&self, path: &[u8]) -> Option<&Node> {
        match self.by_hash.get(&hash(path)) {
            Some((_, node)) if node.path() == path => Some(node),
            _ => self.collided.get(&path::key(path)[..]),
        }
    }

    /// Inserts a znode, and returns the znode with the same path that it replaces, if any.
    pub(super) fn insert(&mut self, node: &Node) -> Option<Node> {
        let hash = hash(node.path());
        let entry = (node.fields().changed, node.clone());
        let old = match self.by_hash.get_mut(&hash) {
            Some(own) if own.1.path() == node.path() => Some(std::mem::replace(own, entry).1),
            None if !self.collided.contains_key(node.key()) => {
                self.by_hash.insert(hash, entry).map(|(_, old)| old)
            }
            _ => self.collided.insert(node.key().for_index(), entry.1),
        };
        if old.is_none() {
            self.keys.insert(node.key().for_index());
        }
        old
    }

    pub(super) fn remove(&mut self, path: &[u8]) -> Option<Node> {
        let key = path::key(path);
        self.keys.remove(&key[..])?;
        self.collided
            .remove(&key[..])
            .or_else(|| self.by_hash.remove(&hash(path)).map(|(_, node)| node))
    }

    /// Returns the znodes at `paths`, in that order, and all other znodes. The paths must exist.
    /// This takes one scan of the map instead of a lookup per path.
    pub(super) fn partition<'a>(
        &self,
        paths: impl Iterator<Item = &'a [u8]>,
    ) -> (Vec<Node>, Vec<Node>) {
        let mut wanted = Vec::new();
        let mut found = Vec::new();
        let mut collided = self.collided.clone();
        let collided_hashes: BTreeSet<u32> =
            self.collided.keys().map(|key| hash(key.path())).collect();
        for (at, path) in paths.enumerate() {
            let hash = hash(path);
            found.push(
                collided_hashes
                    .contains(&hash)
                    .then(|| collided.remove(&path::key(path)[..]))
                    .flatten(),
            );
            wanted.extend(found[at].is_none().then_some((hash, at as u32)));
        }
        wanted.sort_unstable();
        let mut wanted = wanted.into_iter().peekable();
        let mut others = collided.values().cloned().collect::<Vec<_>>();
        let all: Vec<_> = self.by_hash.iter().collect();
        for some in all.chunks(RUN) {
            read_ahead(some.iter().map(|(_, (_, node))| node));
            for &(hash, (_, node)) in some {
                match wanted.next_if(|(next, _)| next == hash) {
                    Some((_, at)) => found[at as usize] = Some(node.clone()),
                    None => others.push(node.clone()),
                }
            }
        }
        (found.into_iter().map(|node| node.expect("the paths exist")).collect(), others)
    }

    /// Returns the paths of the descendants of `ancestor` that have the absolute `depth`, in
    /// ascending order, starting at the relative path `first`.
    pub(super) fn paths_below(
        &self,
        ancestor: &[u8],
        depth: u32,
        first: &[u8],
    ) -> impl Iterator<Item = &[u8]> + use<'_> {
        let prefix = path::prefix_below(ancestor, depth);
        let start = [&prefix, first].concat();
        let rest = self.keys.range::<_, [u8]>((Bound::Included(&start[..]), Bound::Unbounded));
        rest.take_while(move |key| key.bytes().starts_with(&prefix)).map(Key::path)
    }

    /// Returns all znodes, parents before their children.
    pub(super) fn top_down(&self) -> impl Iterator<Item = Node> + use<> {
        let index = self.clone();
        self.keys
            .clone()
            .into_iter()
            .map(move |key| index.get(key.path()).expect("a key has a znode").clone())
    }

    /// Returns the znodes that have changed after `zxid`, in no particular order.
    pub(super) fn changed_after(&self, zxid: i64) -> impl Iterator<Item = Node> + use<> {
        let by_hash = self.by_hash.clone();
        let mut rest = Bound::Unbounded;
        // The map is read in runs, because its owning iterator would copy its nodes.
        let runs = std::iter::from_fn(move || {
            let changed =
                by_hash.range((rest, Bound::Unbounded)).filter(|(_, (changed, _))| *changed > zxid);
            let run: Vec<Node> = changed.take(RUN).map(|(_, (_, node))| node.clone()).collect();
            rest = Bound::Excluded(hash(run.last()?.path()));
            Some(run)
        });
        let collided = self.collided.clone().into_iter().map(|(_, node)| node);
        runs.flatten().chain(collided.filter(move |node| node.fields().changed > zxid))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::znodes::node::Fields;

    #[test]
    fn paths_with_the_same_hash_are_different_znodes() {
        let mut seen = BTreeMap::new();
        let collision =
            |path: String| Some([seen.insert(hash(path.as_bytes()), path.clone())?, path]);
        let paths =
            (0..).map(|number| format!("/{number}")).find_map(collision).expect("there is no end");
        // Every sequence of five inserts and removals.
        for steps in 0..4_usize.pow(5) {
            let mut index = Index::default();
            let mut model = BTreeMap::new();
            let changed = |node: Node| node.fields().changed;
            for zxid in 0..5 {
                let path = paths[steps >> (2 * zxid) & 1].as_bytes();
                let removes = steps >> (2 * zxid) & 2 != 0;
                if removes {
                    assert_eq!(index.remove(path).map(changed), model.remove(path));
                } else {
                    let node =
                        Node::new(path, None, &[], Fields { changed: zxid, ..Fields::default() });
                    assert_eq!(index.insert(&node).map(changed), model.insert(path, zxid));
                }
                assert!(index.top_down().map(changed).eq(model.values().copied()));
                for taken in [&paths[..1], &paths[1..], &paths] {
                    let mut rest = model.clone();
                    let mut expected = Vec::new();
                    let taken: Vec<_> = taken
                        .iter()
                        .map(String::as_bytes)
                        .filter(|path| model.contains_key(path))
                        .collect();
                    expected.extend(taken.iter().filter_map(|path| rest.remove(path)));
                    let (found, others) = index.partition(taken.into_iter());
                    assert!(found.into_iter().map(changed).eq(expected));
                    assert_eq!(
                        others.into_iter().map(changed).collect::<BTreeSet<_>>(),
                        rest.into_values().collect()
                    );
                }
                assert_eq!(
                    index.changed_after(1).count(),
                    model.values().filter(|&&zxid| zxid > 1).count()
                );
            }
        }
    }
}
