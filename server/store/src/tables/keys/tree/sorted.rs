//! The entries of a node, in the order of their keys.
//!
//! Each key is in an allocation of its own, and the cache miss of reading it takes longer than
//! everything else in a search. So a node stores the common prefix of its keys, and the next four
//! bytes of each key. These bytes decide nearly every comparison. (Graefe, "Modern B-Tree
//! Techniques", 2011, §3.6, calls them poor man's normalized keys.)

use std::ops::{Index, IndexMut, Range};
use std::{mem, slice};

/// The maximum number of entries in a node.
pub(super) const MAX_WIDTH: usize = 32;
/// The minimum number of entries in a node other than the root. A smaller node is merged with a
/// sibling.
pub(super) const MIN_WIDTH: usize = MAX_WIDTH / 4;
/// The number of entries by which a node's capacity grows. Doubling it would waste memory in most
/// nodes.
const GROWTH: usize = 4;
/// The maximum length of the common prefix that a node stores. A longer prefix is read from the
/// node's first key, which costs a cache miss. Neighbouring keys of Kubernetes share a resource
/// type, a namespace and much of a name. With this length, a node fills an allocation of 256 bytes.
const PREFIX_BYTES: usize = 68;

/// An entry of a node, which has a key: a record in a leaf, or a child in an inner node.
pub(super) trait Keyed {
    fn key(&self) -> &[u8];
}

/// The treatment of a record whose key is already in the tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Duplicates {
    /// The record replaces the old one.
    Replaced,
    /// The record is placed after the old ones.
    Kept,
}

/// The entries of one node in key order, at most [`MAX_WIDTH`], with the data for a fast search.
#[derive(Debug, Clone)]
pub(super) struct Sorted<T> {
    /// The length of a prefix that all keys share; not necessarily the longest such prefix.
    shared_bytes: usize,
    /// A copy of the prefix that all keys of the node share, if it is at most `PREFIX_BYTES` long.
    prefix: [u8; PREFIX_BYTES],
    /// For each key, the four bytes after the shared prefix, as a big-endian number.
    heads: [u32; MAX_WIDTH + 1],
    entries: Vec<T>,
}

impl<T: Keyed> Sorted<T> {
    /// Creates a node from `entries`, which must be in key order.
    pub(super) fn new(entries: Vec<T>) -> Self {
        let mut sorted = Self { shared_bytes: 0, prefix: [0; _], heads: [0; _], entries };
        sorted.read_keys();
        sorted
    }

    /// Divides `entries`, which must be in key order, into B+ tree nodes of about equal size, each
    /// with room for inserts.
    pub(super) fn cut(entries: Vec<T>) -> impl Iterator<Item = Self> {
        let nodes = entries.len().div_ceil(MAX_WIDTH - MIN_WIDTH);
        let mut rest = entries.into_iter();
        (1..=nodes).rev().map(move |left| {
            let width = rest.len().div_ceil(left);
            Self::new(rest.by_ref().take(width).collect())
        })
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the entries from index `at` on.
    pub(super) fn iter_from(&self, at: usize) -> slice::Iter<'_, T> {
        self.entries[at..].iter()
    }

    pub(super) fn iter(&self) -> slice::Iter<'_, T> {
        self.entries.iter()
    }

    /// The shared prefix of the keys; `None` if the node is empty.
    fn shared(&self) -> Option<&[u8]> {
        let first = self.entries.first()?;
        Some(
            self.prefix
                .get(..self.shared_bytes)
                .unwrap_or_else(|| &first.key()[..self.shared_bytes]),
        )
    }

    /// Returns the index of `key` (`Ok`) or its insertion point (`Err`).
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let Range { start, end } = self.ties(key);
        let found = self.entries[start..end].binary_search_by(|entry| entry.key().cmp(key));
        found.map(|at| start + at).map_err(|at| start + at)
    }

    /// Returns the number of entries whose keys are below `key`.
    pub(super) fn count_below(&self, key: &[u8]) -> usize {
        let ties = self.ties(key);
        ties.start + self.entries[ties].partition_point(|entry| entry.key() < key)
    }

    /// Returns the number of entries whose keys are at most `key`.
    pub(super) fn count_through(&self, key: &[u8]) -> usize {
        let ties = self.ties(key);
        ties.start + self.entries[ties].partition_point(|entry| entry.key() <= key)
    }

    /// Returns the entries that the cached four bytes of each key (`heads`) cannot tell from `key`.
    /// Only their whole keys have to be read: earlier keys are below `key`, and later ones above.
    #[inline]
    fn ties(&self, key: &[u8]) -> Range<usize> {
        let Some(shared) = self.shared() else { return 0..0 };
        let Some(rest) = key.strip_prefix(shared) else {
            return if key < shared { 0..0 } else { self.len()..self.len() };
        };
        let all = &self.heads[..self.len()];
        let wanted = short_head(rest);
        // Unlike a binary search, a linear scan does not wait for one cache line after another.
        // Summing `u32`s lets the compiler compare twice as many heads at once as `count` would.
        let from = all.iter().map(|&other| u32::from(other < wanted)).sum::<u32>() as usize;
        let alike = all[from..].iter().take_while(|&&other| other == wanted).count();
        from..from + alike
    }

    /// Inserts an entry at the insertion point that [`Self::search`] returned. If the node
    /// overflows, splits it and returns the right part. A split after an insert at the end leaves
    /// the left node fuller, so that ascending keys fill their nodes.
    pub(super) fn insert(&mut self, at: usize, entry: T) -> Option<Self> {
        let begins_alike = self.shared().is_some_and(|shared| entry.key().starts_with(shared));
        if begins_alike {
            self.heads.copy_within(at..self.entries.len(), at + 1);
            self.heads[at] = short_head(&entry.key()[self.shared_bytes..]);
        }
        if self.entries.len() == self.entries.capacity() {
            self.entries.reserve_exact(GROWTH);
        }
        self.entries.insert(at, entry);
        if !begins_alike {
            self.read_keys();
        }
        let is_last = at + 1 == self.len();
        let half = if is_last { MAX_WIDTH - MIN_WIDTH } else { MAX_WIDTH / 2 };
        (self.len() > MAX_WIDTH).then(|| self.split_off(half))
    }

    /// Replaces the first entry by `entry`, whose key must not be greater than the replaced key.
    pub(super) fn replace_first(&mut self, entry: T) {
        self.entries[0] = entry;
        self.read_keys();
    }

    pub(super) fn remove(&mut self, at: usize) -> T {
        self.heads.copy_within(at + 1..self.entries.len(), at);
        self.entries.remove(at)
    }

    /// Appends the entries of the right sibling `next`. If they do not fit, keeps the first half of
    /// all entries and returns the second half.
    pub(super) fn join(&mut self, next: Self) -> Option<Self> {
        let mut all = mem::take(&mut self.entries);
        all.extend(next.entries);
        let half = (all.len() > MAX_WIDTH).then(|| all.split_off(all.len() / 2));
        *self = Self::new(all);
        half.map(Self::new)
    }

    fn split_off(&mut self, at: usize) -> Self {
        let right = self.entries.split_off(at);
        // Copy to a smaller vector: shrinking in place would not make the allocator release the
        // rest of the memory.
        let mut left = Vec::with_capacity(at + GROWTH);
        left.append(&mut self.entries);
        self.entries = left;
        self.read_keys();
        Self::new(right)
    }

    /// Recomputes the node's search cache: the prefix that its keys share, and the next four bytes
    /// of each key (`heads`).
    fn read_keys(&mut self) {
        let Some(first) = self.entries.first() else { return };
        let Some(last) = self.entries.last() else { return };
        self.shared_bytes = common_bytes(first.key(), last.key());
        if let Some(prefix) = self.prefix.get_mut(..self.shared_bytes) {
            prefix.copy_from_slice(&first.key()[..self.shared_bytes]);
        }
        for (number, entry) in self.heads.iter_mut().zip(&self.entries) {
            *number = short_head(&entry.key()[self.shared_bytes..]);
        }
    }

    /// Panics if an invariant is violated.
    pub(super) fn check_invariants(&self, duplicates: Duplicates) {
        let keys = || self.entries.iter().map(T::key);
        let ascends = |key, next| key < next || key == next && duplicates == Duplicates::Kept;
        assert!(keys().is_sorted_by(|&key, &next| ascends(key, next)), "the keys of a node ascend");
        for (key, &number) in keys().zip(&self.heads) {
            let shared = self.shared().expect("there is a key");
            assert!(
                key.strip_prefix(shared).map(short_head) == Some(number),
                "a node has four bytes of each key"
            );
        }
    }
}

impl<T> Index<usize> for Sorted<T> {
    type Output = T;

    fn index(&self, at: usize) -> &T {
        &self.entries[at]
    }
}

/// Mutable access to a node's entry by index. The caller must not change the entry's key.
impl<T> IndexMut<usize> for Sorted<T> {
    fn index_mut(&mut self, at: usize) -> &mut T {
        &mut self.entries[at]
    }
}

/// Returns the length of the common prefix of two keys.
pub(in super::super) fn common_bytes(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(one, other)| one == other).count()
}

/// Returns the first four bytes of `key` as a big-endian number, padded with zeros like [`head`].
fn short_head(key: &[u8]) -> u32 {
    let padded = || std::array::from_fn(|at| key.get(at).copied().unwrap_or(0));
    u32::from_be_bytes(key.first_chunk().copied().unwrap_or_else(padded))
}

/// Returns the first eight bytes of `key` as a big-endian number, which preserves the order of
/// keys. A shorter key is padded with zeros.
pub(in super::super) fn head(key: &[u8]) -> u64 {
    let mut bytes = [0; 8];
    let count = key.len().min(bytes.len());
    bytes[..count].copy_from_slice(&key[..count]);
    u64::from_be_bytes(bytes)
}
