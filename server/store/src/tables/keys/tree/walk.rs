//! A place in a tree that can be kept.

use std::hint;
use std::sync::Arc;

use super::node::{Child, Node, position};
use crate::tables::keys::record::Record;

/// The records of an interval that are still to be read, in the order of their keys, whatever is
/// written meanwhile. It has the nodes on the way to the next record: a few counters, however many
/// records there are.
#[derive(Debug, Clone)]
pub(crate) struct Walk {
    /// The nodes above the leaf from the root down, and which child of each comes next.
    above: Vec<(Arc<Node>, usize)>,
    leaf: Arc<Node>,
    /// The next record of the leaf.
    at: usize,
    left: usize,
}

impl Walk {
    /// The first `count` records below `root` whose keys are not below `start`.
    pub(super) fn new(root: &Child, start: &[u8], count: usize) -> Self {
        let mut above = Vec::new();
        let mut node = &root.node;
        loop {
            match &**node {
                Node::Leaf(records) => {
                    let at = records.search(start).unwrap_or_else(|at| at);
                    return Self { above, leaf: Arc::clone(node), at, left: count };
                }
                Node::Inner(children) => {
                    let at = position(children, start);
                    above.push((Arc::clone(node), at + 1));
                    node = &children[at].node;
                }
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.left
    }

    /// Leaves out the last ones.
    pub(crate) fn truncate(&mut self, count: usize) {
        self.left = self.left.min(count);
    }

    /// The next record.
    pub(crate) fn peek(&mut self) -> Option<&Record> {
        if self.left == 0 {
            return None;
        }
        if self.at == self.leaf.width() {
            self.enter_next_leaf();
        }
        match &*self.leaf {
            Node::Leaf(records) => Some(&records[self.at]),
            Node::Inner(_) => unreachable!("records are in leaves"),
        }
    }

    /// Passes the record that was looked at.
    pub(crate) fn pass(&mut self) {
        self.at += 1;
        self.left -= 1;
    }

    fn enter_next_leaf(&mut self) {
        let mut node = loop {
            let (node, next) = self.above.last_mut().expect("there are more records");
            let Node::Inner(children) = &**node else {
                unreachable!("a leaf is below all other nodes")
            };
            if *next < children.len() {
                *next += 1;
                break Arc::clone(&children[*next - 1].node);
            }
            self.above.pop();
        };
        while let Node::Inner(children) = &*node {
            let first = Arc::clone(&children[0].node);
            self.above.push((node, 1));
            node = first;
        }
        if let Node::Leaf(records) = &*node {
            // Has the processor fetch them from memory all at once, instead of waiting for one
            // after another.
            hint::black_box(records.iter().fold(0, |sum, record| sum ^ record.hash()));
        }
        (self.leaf, self.at) = (node, 0);
    }
}
