//! The records whose keys were created or deleted at certain revisions, in key order.

use std::ops::Range;
use std::slice;

use super::node::{Child, Node};
use super::sum::Sum;
use crate::tables::keys::record::{Record, read_ahead};

/// An iterator over the records of a key range whose summaries pass a filter. It skips the subtrees
/// whose summaries do not.
pub(crate) struct Filtered<'a, F> {
    /// The remaining children of each ancestor of the current leaf, from the root down.
    above: Vec<slice::Iter<'a, Child>>,
    leaf: slice::Iter<'a, Record>,
    /// The position of the next record among all of the tree's records.
    rank: usize,
    /// The requested key range, as such positions.
    ranks: Range<usize>,
    filter: F,
}

impl<'a, F: Fn(Sum) -> bool> Filtered<'a, F> {
    pub(super) fn new(root: &'a Child, ranks: Range<usize>, filter: F) -> Self {
        let above = if ranks.is_empty() { Vec::new() } else { vec![slice::from_ref(root).iter()] };
        Self { above, leaf: slice::Iter::default(), rank: 0, ranks, filter }
    }

    fn enter_or_skip(&mut self, child: &'a Child) {
        let end = self.rank + child.sum.records;
        match &*child.node {
            _ if end <= self.ranks.start || !(self.filter)(child.sum) => {
                self.rank = end;
            }
            Node::Inner(children) => self.above.push(children.iter()),
            Node::Leaf(records) => {
                let skipped = self.ranks.start.saturating_sub(self.rank);
                self.rank += skipped;
                self.leaf = records.iter_from(skipped);
                read_ahead(self.leaf.clone().take(self.ranks.end - self.rank));
            }
        }
    }
}

impl<'a, F: Fn(Sum) -> bool> Iterator for Filtered<'a, F> {
    type Item = &'a Record;

    fn next(&mut self) -> Option<&'a Record> {
        while self.rank < self.ranks.end {
            if let Some(record) = self.leaf.next() {
                self.rank += 1;
                if (self.filter)(Sum::from_record(record)) {
                    return Some(record);
                }
            } else if let Some(child) = self.above.last_mut()?.next() {
                self.enter_or_skip(child);
            } else {
                self.above.pop();
            }
        }
        None
    }
}
