//! Sums up sizes for each prefix of the keys, and finds the largest prefixes.
//!
//! There may be as many prefixes as keys. When the table is full, its smaller half is dropped, as
//! in lossy counting (Manku and Motwani, 2002). Every prefix includes the sizes below it, so the
//! larger prefixes stay exact.

use std::cmp::Reverse;

use hashbrown::HashMap;

/// The maximum number of levels below the prefix of a [`Query`].
pub const MAX_DEPTH: usize = 16;
/// The maximum number of entries in a report.
pub const MAX_ENTRIES: usize = 1000;
/// The number of prefixes at which the smaller half is dropped.
const CAPACITY: usize = 1 << 15;
/// The maximum length of a name after the query's prefix. Longer keys are grouped by their start.
const MAX_NAME_BYTES: usize = 256;

/// The scope and the resolution of a report.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Query {
    /// The prefix of the keys that count; empty for all keys.
    pub prefix: Vec<u8>,
    /// The byte that ends a level, usually `/`.
    pub separator: u8,
    /// The number of levels below `prefix`, of which at most [`MAX_DEPTH`] are reported.
    pub depth: usize,
    /// The number of entries besides the total, of which at most [`MAX_ENTRIES`] are reported.
    pub limit: usize,
}

/// The size of a set of keys. Bytes are the lengths of keys and values, without any overhead.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Size {
    /// The number of current keys.
    pub keys: u64,
    /// The bytes of the current keys.
    pub live_bytes: u64,
    /// The number of superseded versions and tombstones, which a compaction would remove.
    pub old_versions: u64,
    /// The bytes of those versions.
    pub history_bytes: u64,
}

impl Size {
    /// Returns the size of a current key with a value of `value_bytes`.
    pub fn live(key: &[u8], value_bytes: usize) -> Size {
        Size { keys: 1, live_bytes: (key.len() + value_bytes) as u64, ..Size::default() }
    }

    /// Returns the size of an old version of a key with a value of `value_bytes`.
    pub fn old(key: &[u8], value_bytes: usize) -> Size {
        Size { old_versions: 1, history_bytes: (key.len() + value_bytes) as u64, ..Size::default() }
    }

    /// The sum of the live and the historical bytes.
    pub fn total_bytes(&self) -> u64 {
        self.live_bytes + self.history_bytes
    }

    fn add(&mut self, other: Size) {
        self.keys += other.keys;
        self.live_bytes += other.live_bytes;
        self.old_versions += other.old_versions;
        self.history_bytes += other.history_bytes;
    }
}

/// A row of a report.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// The prefix or key, without the query's prefix; empty for the total.
    pub name: Vec<u8>,
    /// The level below the query's prefix; 0 for the total.
    pub depth: usize,
    /// The size, which includes that of the entries below this one.
    pub size: Size,
    /// Whether the size may be slightly too low, because the entry has very many siblings.
    pub is_lower_bound: bool,
}

#[derive(Default)]
struct Node {
    size: Size,
    /// The length of the parent's name.
    parent_len: usize,
    is_lower_bound: bool,
    has_lost_children: bool,
}

/// The sizes of keys by prefix, in about 12 MiB at most.
pub struct UsageTree {
    query: Query,
    nodes: HashMap<Box<[u8]>, Node>,
}

impl UsageTree {
    /// Creates a tree without keys.
    pub fn new(query: Query) -> UsageTree {
        UsageTree { query, nodes: HashMap::from_iter([(Box::default(), Node::default())]) }
    }

    /// Adds `size` to all prefixes of `key`. Does nothing for a key outside the query.
    pub fn add(&mut self, key: &[u8], size: Size) {
        let Some(rest) = key.strip_prefix(&self.query.prefix[..]) else { return };
        let rest = &rest[..rest.len().min(MAX_NAME_BYTES)];
        // A separator at the very start of a key ends no level.
        let is_leading = |end| end == 1 && self.query.prefix.is_empty();
        let ends = (0..=rest.len()).filter(|&end| {
            end == 0
                || end == rest.len()
                || rest[end - 1] == self.query.separator && !is_leading(end)
        });
        let mut parent_len = 0;
        let mut is_lower_bound = false;
        for end in ends.take(1 + self.query.depth.min(MAX_DEPTH)) {
            let node = match self.nodes.get_mut(&rest[..end]) {
                Some(node) => node,
                None => self.nodes.entry(rest[..end].into()).or_insert(Node {
                    parent_len,
                    is_lower_bound,
                    ..Node::default()
                }),
            };
            node.size.add(size);
            is_lower_bound = node.is_lower_bound || node.has_lost_children;
            parent_len = end;
        }
        if self.nodes.len() >= CAPACITY {
            self.keep_largest(CAPACITY / 2);
        }
    }

    /// Drops all but the `count` largest nodes. A parent ranks before its children.
    fn keep_largest(&mut self, count: usize) {
        if self.nodes.len() <= count {
            return;
        }
        let mut nodes: Vec<_> = self.nodes.drain().collect();
        nodes.select_nth_unstable_by(count, |a, b| rank(&a.0, &a.1).cmp(&rank(&b.0, &b.1)));
        self.nodes.extend(nodes.drain(..count));
        for (name, node) in nodes {
            if let Some(parent) = self.nodes.get_mut(&name[..node.parent_len]) {
                parent.has_lost_children = true;
            }
        }
    }

    /// Returns the total and the largest prefixes. Each entry is followed by the entries below it,
    /// largest first.
    pub fn finish(mut self) -> Vec<Entry> {
        self.keep_largest(1 + self.query.limit.min(MAX_ENTRIES));
        let mut paths: Vec<_> =
            self.nodes.keys().map(|name| (self.path_to(name), &**name)).collect();
        paths.sort_unstable();
        let entry = |(path, name): (Vec<_>, &[u8])| {
            let Node { size, is_lower_bound, .. } = self.nodes[name];
            Entry { name: name.to_vec(), depth: path.len(), size, is_lower_bound }
        };
        paths.into_iter().map(entry).collect()
    }

    /// Returns the ranks of the nodes from the first level down to `name`.
    fn path_to<'a>(&self, mut name: &'a [u8]) -> Vec<(Reverse<u64>, &'a [u8])> {
        let mut path = Vec::new();
        while !name.is_empty() {
            let node = &self.nodes[name];
            path.insert(0, rank(name, node));
            name = &name[..node.parent_len];
        }
        path
    }
}

fn rank<'a>(name: &'a [u8], node: &Node) -> (Reverse<u64>, &'a [u8]) {
    (Reverse(node.size.total_bytes()), name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(prefix: &str, limit: usize) -> UsageTree {
        UsageTree::new(Query { prefix: prefix.into(), separator: b'/', depth: 2, limit })
    }

    fn rows(tree: UsageTree) -> Vec<String> {
        let row = |it: Entry| {
            let sign = if it.is_lower_bound { ">=" } else { "=" };
            format!("{} {}{sign}{}", it.depth, crate::escape(&it.name), it.size.total_bytes())
        };
        tree.finish().into_iter().map(row).collect()
    }

    #[test]
    fn children_follow_their_parent_largest_first() {
        let report = |prefix, limit| {
            let mut tree = tree(prefix, limit);
            for (key, bytes) in [("/a/x", 1), ("/a/y/1", 4), ("/a/y/2", 4), ("/b/z", 20), ("c", 2)]
            {
                tree.add(key.as_bytes(), Size::live(b"", bytes));
            }
            rows(tree)
        };
        assert_eq!(
            report("", 5),
            ["0 =31", "1 /b/=20", "2 /b/z=20", "1 /a/=9", "2 /a/y/=8", "1 c=2"]
        );
        assert_eq!(report("/a/", 2), ["0 =9", "1 y/=8", "2 y/1=4"]);
    }

    #[test]
    fn many_prefixes_take_bounded_memory_and_hide_no_large_one() {
        let mut tree = tree("", 4);
        for number in 0..2 * CAPACITY {
            tree.add(format!("/many/{number}").as_bytes(), Size::live(b"", 1));
            assert!(tree.nodes.len() < CAPACITY);
        }
        tree.add(b"/many/large", Size::old(b"", 4464));
        tree.add(b"/other/key", Size::live(b"", 9));
        let expected =
            ["0 =70009", "1 /many/=70000", "2 /many/large>=4464", "1 /other/=9", "2 /other/key=9"];
        assert_eq!(rows(tree), expected);
    }
}
