//! The nodes of the tree.

use std::mem;
use std::sync::Arc;

use super::sorted::{Duplicates, Keyed, MAX_WIDTH, MIN_WIDTH, Sorted, common_bytes};
use super::sum::Sum;
use crate::tables::keys::record::Record;

#[derive(Debug, Clone)]
pub(super) enum Node {
    Leaf(Sorted<Record>),
    Inner(Sorted<Child>),
}

/// A parent's entry for a child node: the separator key, the summary of the subtree, and the node.
#[derive(Debug, Clone)]
pub(super) struct Child {
    /// The separator key: above all keys of the previous child, and not above any key of this
    /// child. If duplicates are kept, it may also equal keys of the previous child.
    from: Arc<[u8]>,
    pub(super) sum: Sum,
    pub(super) node: Arc<Node>,
}

/// The record that an insert has replaced.
pub(super) struct Replaced {
    pub(super) record: Record,
    /// The record's summary, which is decoded once for all levels of the tree.
    sum: Sum,
}

/// The record to remove from a subtree.
#[derive(Clone, Copy)]
pub(super) enum Target<'a> {
    Key(&'a [u8]),
    /// The record that has this many records before it.
    Rank(usize),
}

impl Keyed for Record {
    fn key(&self) -> &[u8] {
        Record::key(self)
    }
}

impl Keyed for Child {
    fn key(&self) -> &[u8] {
        &self.from
    }
}

impl Default for Child {
    fn default() -> Self {
        Self::new(Arc::default(), Node::Leaf(Sorted::new(Vec::new())))
    }
}

/// Returns the index of the last child whose subtree has, or would have, `key`.
pub(super) fn position(children: &Sorted<Child>, key: &[u8]) -> usize {
    children.count_through(key).saturating_sub(1)
}

/// Returns the index of the child that has the record with `rank` records before it, and the
/// record's rank within that child.
fn locate(children: &Sorted<Child>, mut rank: usize) -> (usize, usize) {
    for (at, child) in children.iter().enumerate() {
        if rank < child.sum.records {
            return (at, rank);
        }
        rank -= child.sum.records;
    }
    unreachable!("a rank is below the number of records")
}

impl Child {
    fn new(from: Arc<[u8]>, node: Node) -> Self {
        Self { from, sum: node.sum(), node: Arc::new(node) }
    }

    /// Builds a tree from `records`, which must be in key order, and returns its root.
    pub(super) fn from_sorted(records: Vec<Record>) -> Self {
        let mut level: Vec<Child> = Vec::new();
        for records in Sorted::cut(records) {
            let leaf = match level.last().map(|left| &*left.node) {
                Some(Node::Leaf(left)) => after(left, records),
                Some(Node::Inner(_)) | None => {
                    Self::new(records[0].key().into(), Node::Leaf(records))
                }
            };
            level.push(leaf);
        }
        while level.len() > 1 {
            level = Sorted::cut(level).map(above).collect();
        }
        level.pop().unwrap_or_default()
    }

    /// Returns the leaf for `key`, with the key's index in it (`Ok`) or its insertion point
    /// (`Err`).
    pub(super) fn search(&self, key: &[u8]) -> (&Sorted<Record>, Result<usize, usize>) {
        let mut node = &self.node;
        loop {
            match &**node {
                Node::Leaf(records) => return (records, records.search(key)),
                Node::Inner(children) => node = &children[position(children, key)].node,
            }
        }
    }

    /// Returns the number of records whose keys are below `key`.
    pub(super) fn rank(&self, key: &[u8]) -> usize {
        let mut node = &self.node;
        let mut before = 0;
        loop {
            match &**node {
                Node::Leaf(records) => return before + records.count_below(key),
                Node::Inner(children) => {
                    let at = children.count_below(key).saturating_sub(1);
                    before +=
                        children.iter().take(at).map(|child| child.sum.records).sum::<usize>();
                    node = &children[at].node;
                }
            }
        }
    }

    /// Returns the record that has `rank` records before it.
    pub(super) fn at_rank(&self, rank: usize) -> &Record {
        match &*self.node {
            Node::Leaf(records) => &records[rank],
            Node::Inner(children) => {
                let (at, rank) = locate(children, rank);
                children[at].at_rank(rank)
            }
        }
    }

    /// Inserts a record, whose summary is `added`, into this subtree. Returns the record that it
    /// replaces, and the new right sibling if this node was split.
    pub(super) fn insert(
        &mut self,
        record: Record,
        added: Sum,
        duplicates: Duplicates,
    ) -> (Option<Replaced>, Option<Child>) {
        let (old, split) = Arc::make_mut(&mut self.node).insert(record, added, duplicates);
        match &old {
            None if split.is_none() => self.sum.add(added),
            Some(old) if old.sum == added => {}
            _ => self.sum = self.node.sum(),
        }
        (old, split)
    }

    pub(super) fn remove(&mut self, target: Target<'_>) -> Option<Record> {
        let removed = Arc::make_mut(&mut self.node).remove(target)?;
        self.sum = self.sum.without(&removed).unwrap_or_else(|| self.node.sum());
        Some(removed)
    }

    /// Merges the right sibling `next` into this node. If the entries do not fit, divides them
    /// evenly and returns the new right sibling.
    fn join(&mut self, next: Child) -> Option<Child> {
        let next = Arc::unwrap_or_clone(next.node);
        let split = match (Arc::make_mut(&mut self.node), next) {
            (Node::Leaf(records), Node::Leaf(next)) => {
                records.join(next).map(|right| after(records, right))
            }
            (Node::Inner(children), Node::Inner(next)) => children.join(next).map(above),
            (Node::Leaf(_), Node::Inner(_)) | (Node::Inner(_), Node::Leaf(_)) => {
                unreachable!("all leaves are at the same depth")
            }
        };
        self.sum = self.node.sum();
        split
    }

    /// Adds a level to the tree: puts this root and its new sibling `right` below a new root.
    pub(super) fn grow(&mut self, right: Child) {
        let mut left = mem::take(self);
        left.from = left.node.first_key().into();
        *self = above(Sorted::new(vec![left, right]));
    }

    /// Replaces the root by its only child, as long as it has just one.
    pub(super) fn shrink(&mut self) {
        while let Node::Inner(children) = &*self.node
            && children.len() == 1
        {
            *self = children[0].clone();
        }
    }

    /// Panics if an invariant is violated.
    pub(super) fn check_invariants(&self, duplicates: Duplicates) {
        assert!(self.sum == self.node.sum(), "a node knows what is below it");
        match &*self.node {
            Node::Leaf(records) => records.check_invariants(duplicates),
            Node::Inner(children) => {
                children.check_invariants(duplicates);
                for child in children.iter() {
                    let is_right = (MIN_WIDTH..=MAX_WIDTH).contains(&child.node.width());
                    assert!(is_right, "no node is too narrow or too wide");
                    child.check_invariants(duplicates);
                }
            }
        }
    }
}

impl Node {
    pub(super) fn width(&self) -> usize {
        match self {
            Self::Leaf(records) => records.len(),
            Self::Inner(children) => children.len(),
        }
    }

    fn sum(&self) -> Sum {
        match self {
            Self::Leaf(records) => records.iter().map(Sum::from_record).collect(),
            Self::Inner(children) => children.iter().map(|child| child.sum).collect(),
        }
    }

    fn first_key(&self) -> &[u8] {
        match self {
            Self::Leaf(records) => records[0].key(),
            Self::Inner(children) => children[0].key(),
        }
    }

    fn insert(
        &mut self,
        record: Record,
        added: Sum,
        duplicates: Duplicates,
    ) -> (Option<Replaced>, Option<Child>) {
        match self {
            Self::Leaf(records) if duplicates == Duplicates::Kept => {
                let at = records.count_through(record.key());
                (None, records.insert(at, record).map(|right| after(records, right)))
            }
            Self::Leaf(records) => match records.search(record.key()) {
                Ok(at) => {
                    let record = mem::replace(&mut records[at], record);
                    (Some(Replaced { sum: Sum::from_record(&record), record }), None)
                }
                Err(at) => (None, records.insert(at, record).map(|right| after(records, right))),
            },
            Self::Inner(children) => {
                let at = position(children, record.key());
                if at == 0 && *record.key() < *children[0].from {
                    let from = (*record.key()).into();
                    children.replace_first(Child { from, ..children[0].clone() });
                }
                let (old, split) = children[at].insert(record, added, duplicates);
                (old, split.and_then(|right| children.insert(at + 1, right)).map(above))
            }
        }
    }

    fn remove(&mut self, target: Target<'_>) -> Option<Record> {
        match self {
            Self::Leaf(records) => match target {
                Target::Key(key) => records.search(key).ok().map(|at| records.remove(at)),
                Target::Rank(rank) => Some(records.remove(rank)),
            },
            Self::Inner(children) => {
                let (at, target) = match target {
                    Target::Key(key) => (position(children, key), target),
                    Target::Rank(rank) => {
                        let (at, rank) = locate(children, rank);
                        (at, Target::Rank(rank))
                    }
                };
                let removed = children[at].remove(target);
                if children[at].node.width() < MIN_WIDTH {
                    widen(children, at);
                }
                removed
            }
        }
    }
}

/// Creates the parent's entry for the leaf `right`, with the shortest key that separates it from
/// its left sibling.
fn after(left: &Sorted<Record>, right: Sorted<Record>) -> Child {
    let last = left[left.len() - 1].key();
    let first = right[0].key();
    let from = first.get(..=common_bytes(last, first)).unwrap_or(first).into();
    Child::new(from, Node::Leaf(right))
}

/// Creates an inner node with these children.
fn above(children: Sorted<Child>) -> Child {
    Child::new(Arc::clone(&children[0].from), Node::Inner(children))
}

/// Rebalances the underfull child at index `at` by merging it with a sibling.
fn widen(children: &mut Sorted<Child>, at: usize) {
    let left = at.min(children.len() - 2);
    let right = children.remove(left + 1);
    if let Some(split) = children[left].join(right) {
        let too_many = children.insert(left + 1, split);
        assert!(too_many.is_none(), "one has been removed before");
    }
}
