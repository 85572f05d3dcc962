//! An owning cursor over the tree's records.

use std::hint;
use std::sync::Arc;

use super::node::{Child, Node, position};
use crate::tables::keys::record::Record;

/// A cursor over the tree's records in a key range, in key order, which later writes do not affect.
/// It holds only references to the nodes on the path to the next record, however many records there
/// are.
#[derive(Debug, Clone)]
pub(crate) struct Walk {
    /// The ancestors of the leaf from the root down, each with the index of its next child.
    above: Vec<(Arc<Node>, usize)>,
    leaf: Arc<Node>,
    /// The index of the next record in the leaf.
    at: usize,
    left: usize,
}

impl Walk {
    /// Creates a walk over the first `count` records under `root` whose keys are at least `start`.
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

    /// Limits the walk to its next `count` records.
    pub(crate) fn truncate(&mut self, count: usize) {
        self.left = self.left.min(count);
    }

    /// Returns the next record, without advancing.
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

    /// Advances past the record that [`Self::peek`] returned.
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
            // Prefetch the leaf's records, so that their cache misses overlap.
            hint::black_box(records.iter().fold(0, |sum, record| sum ^ record.hash()));
        }
        (self.leaf, self.at) = (node, 0);
    }
}
