//! Finds the ancestors of a znode that have recursive watches, in one pass over the znode's path.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::event_log::EventSet;

/// Maximum number of components in the path of a recursive watch. A change of a znode takes a step
/// for each, while all other connections wait.
const MAX_DEPTH: usize = 32;
/// The estimated memory of a node of the trie, excluding its name.
const NODE_BYTES: usize = 384;

/// A trie of the paths that have recursive watches, with the events below each that are marked.
#[derive(Debug, Clone, Default)]
pub(super) struct Ancestors {
    root: Node,
    marked: Vec<(Arc<[u8]>, EventSet)>,
}

#[derive(Debug, Clone, Default)]
struct Node {
    /// The children are boxed because a map has space for eleven, and most nodes have one.
    children: BTreeMap<Box<[u8]>, Box<Node>>,
    /// The node's path, if that path is watched.
    path: Option<Arc<[u8]>>,
    /// The position of `path` in `marked`. It is stale if another path is at that position.
    marked_at: usize,
}

impl Ancestors {
    /// Whether `path` is short enough for a recursive watch.
    pub(super) fn supports(path: &[u8]) -> bool {
        components(path).is_none_or(|mut names| names.nth(MAX_DEPTH).is_none())
    }

    /// An upper bound on the memory that [`Self::insert`] takes for `path`, in bytes.
    pub(super) fn bytes_of(path: &[u8]) -> usize {
        path.len() + NODE_BYTES * components(path).map_or(0, Iterator::count)
    }

    /// Adds a [supported](Self::supports) path.
    pub(super) fn insert(&mut self, path: &Arc<[u8]>) {
        let Some(names) = components(path) else { return };
        let node =
            names.fold(&mut self.root, |node, name| node.children.entry(name.into()).or_default());
        node.path = Some(path.clone());
    }

    pub(super) fn remove(&mut self, path: &[u8]) {
        if let Some(mut names) = components(path) {
            self.root.remove(&mut names);
        }
    }

    /// Marks `event` at each watched ancestor of `path`, and returns whether there is one.
    pub(super) fn mark(&mut self, path: &[u8], event: EventSet) -> bool {
        let mut is_watched = false;
        let mut node = &mut self.root;
        for name in components(path).into_iter().flatten() {
            if let Some(watched) = &node.path {
                match self.marked.get_mut(node.marked_at) {
                    Some((path, events)) if Arc::ptr_eq(path, watched) => *events |= event,
                    _ => {
                        node.marked_at = self.marked.len();
                        self.marked.push((watched.clone(), event));
                    }
                }
                is_watched = true;
            }
            let Some(child) = node.children.get_mut(name) else { break };
            node = child;
        }
        is_watched
    }

    /// Removes and returns the marked events of each path.
    pub(super) fn take_marked(&mut self) -> Vec<(Arc<[u8]>, EventSet)> {
        std::mem::take(&mut self.marked)
    }
}

impl Node {
    /// Removes the path below this node, together with the nodes that lead only to that path.
    fn remove<'a>(&mut self, names: &mut impl Iterator<Item = &'a [u8]>) {
        let Some(name) = names.next() else {
            self.path = None;
            return;
        };
        let child = self.children.get_mut(name).expect("the path was inserted");
        child.remove(names);
        if child.path.is_none() && child.children.is_empty() {
            self.children.remove(name);
        }
    }
}

/// Returns the names in a path, or `None` if it does not begin at the root. A client may watch any
/// string.
fn components(path: &[u8]) -> Option<impl Iterator<Item = &[u8]>> {
    let names = path.strip_prefix(b"/")?;
    Some(names.split(|&byte| byte == b'/').skip(usize::from(names.is_empty())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marked(ancestors: &mut Ancestors, paths: &[&str]) -> Vec<(String, EventSet)> {
        for (at, path) in paths.iter().enumerate() {
            ancestors.mark(path.as_bytes(), 1 << at);
        }
        let text = |path: &[u8]| String::from_utf8_lossy(path).into_owned();
        ancestors.take_marked().iter().map(|(path, events)| (text(path), *events)).collect()
    }

    #[test]
    fn only_proper_ancestors_are_marked_and_removed_paths_leave_nothing() {
        let paths = ["/", "/a", "/a/b/c", "/a/", "/ab", "", "a"];
        let mut ancestors = Ancestors::default();
        for path in paths {
            ancestors.insert(&path.as_bytes().into());
        }
        assert_eq!(
            marked(&mut ancestors, &["/", "/a", "/a/b/c", "/a/b/c/d", "/abc/d"]),
            [("/".into(), 0b11110), ("/a".into(), 0b1100), ("/a/b/c".into(), 0b1000)]
        );
        for path in &paths[..2] {
            ancestors.remove(path.as_bytes());
        }
        assert_eq!(
            marked(&mut ancestors, &["/ab/c", "/a/b/c/d"]),
            [("/ab".into(), 1), ("/a/b/c".into(), 2)]
        );
        for path in &paths[2..] {
            ancestors.remove(path.as_bytes());
        }
        assert!(ancestors.root.children.is_empty());
    }

    #[test]
    fn the_depth_of_a_watch_is_limited_but_not_that_of_its_descendants() {
        let deepest = "/a".repeat(MAX_DEPTH);
        assert!(Ancestors::supports(deepest.as_bytes()));
        assert!(!Ancestors::supports(format!("{deepest}/a").as_bytes()));
        let mut ancestors = Ancestors::default();
        ancestors.insert(&deepest.as_bytes().into());
        assert_eq!(marked(&mut ancestors, &[&"/a".repeat(4_000)]), [(deepest, 1)]);
    }
}
