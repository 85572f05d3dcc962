//! A borrowing iterator over the tree's records, in key order.

use std::slice;

use super::node::{Child, Node, position};
use super::sorted::Sorted;
use crate::tables::keys::record::Record;

/// An exact-size iterator over the tree's records in a key range, in key order.
#[derive(Debug, Clone, Default)]
pub(crate) struct Range<'a> {
    /// The remaining children of each ancestor of the current leaf, from the root down.
    above: Vec<slice::Iter<'a, Child>>,
    leaf: slice::Iter<'a, Record>,
    left: usize,
}

impl<'a> Range<'a> {
    pub(super) fn one(records: &'a Sorted<Record>, at: usize) -> Self {
        Self { above: Vec::new(), leaf: records.iter_from(at), left: 1 }
    }

    /// Creates an iterator over the first `count` records under `root` whose keys are at least
    /// `start`.
    pub(super) fn new(root: &'a Child, start: &[u8], count: usize) -> Self {
        let mut above = Vec::new();
        let mut node = &root.node;
        loop {
            match &**node {
                Node::Leaf(records) => {
                    let at = records.search(start).unwrap_or_else(|at| at);
                    return Self { above, leaf: records.iter_from(at), left: count };
                }
                Node::Inner(children) => {
                    let at = position(children, start);
                    above.push(children.iter_from(at + 1));
                    node = &children[at].node;
                }
            }
        }
    }

    /// Advances to the next leaf; returns `None` if there is none.
    fn enter_next_leaf(&mut self) -> Option<()> {
        let mut child = loop {
            match self.above.last_mut()?.next() {
                Some(child) => break child,
                None => drop(self.above.pop()),
            }
        };
        loop {
            match &*child.node {
                Node::Leaf(records) => {
                    self.leaf = records.iter();
                    return Some(());
                }
                Node::Inner(children) => {
                    let mut children = children.iter();
                    child = children.next()?;
                    self.above.push(children);
                }
            }
        }
    }
}

impl<'a> Iterator for Range<'a> {
    type Item = &'a Record;

    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        loop {
            if let Some(record) = self.leaf.next() {
                return Some(record);
            }
            self.enter_next_leaf()?;
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for Range<'_> {}
