//! Records in the order of their keys.

use std::slice;

use super::node::{Child, Node, position};
use super::sorted::Sorted;
use crate::tables::keys::record::Record;

/// The records of an interval, in the order of their keys. It knows how many there are.
#[derive(Debug, Clone, Default)]
pub(crate) struct Range<'a> {
    /// What follows in the nodes above the leaf, from the root down.
    above: Vec<slice::Iter<'a, Child>>,
    leaf: slice::Iter<'a, Record>,
    left: usize,
}

impl<'a> Range<'a> {
    pub(super) fn one(records: &'a Sorted<Record>, at: usize) -> Self {
        Self { above: Vec::new(), leaf: records.iter_from(at), left: 1 }
    }

    /// The first `count` records below `root` whose keys are not below `start`.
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

    /// Enters the next leaf.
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
