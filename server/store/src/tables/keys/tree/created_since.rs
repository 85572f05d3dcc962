//! The records whose keys were created or deleted recently, in key order.

use std::ops::Range;
use std::slice;

use super::node::{Child, Node};
use crate::tables::keys::record::Record;

/// An iterator over the records of a key range whose keys were created, or for tombstones deleted,
/// at or after a revision. It skips the subtrees that have no such record.
#[derive(Debug)]
pub(crate) struct CreatedSince<'a> {
    /// The remaining children of each ancestor of the current leaf, from the root down.
    above: Vec<slice::Iter<'a, Child>>,
    leaf: slice::Iter<'a, Record>,
    /// The position of the next record among all of the tree's records.
    rank: usize,
    /// The requested key range, as such positions.
    ranks: Range<usize>,
    revision: i64,
}

impl<'a> CreatedSince<'a> {
    pub(super) fn new(root: &'a Child, ranks: Range<usize>, revision: i64) -> Self {
        let above = if ranks.is_empty() { Vec::new() } else { vec![slice::from_ref(root).iter()] };
        Self { above, leaf: slice::Iter::default(), rank: 0, ranks, revision }
    }

    fn enter_or_skip(&mut self, child: &'a Child) {
        let end = self.rank + child.sum.records;
        match &*child.node {
            _ if end <= self.ranks.start || child.sum.last_created < self.revision => {
                self.rank = end;
            }
            Node::Inner(children) => self.above.push(children.iter()),
            Node::Leaf(records) => {
                let skipped = self.ranks.start.saturating_sub(self.rank);
                self.rank += skipped;
                self.leaf = records.iter_from(skipped);
            }
        }
    }
}

impl<'a> Iterator for CreatedSince<'a> {
    type Item = &'a Record;

    fn next(&mut self) -> Option<&'a Record> {
        while self.rank < self.ranks.end {
            if let Some(record) = self.leaf.next() {
                self.rank += 1;
                if record.created_or_deleted() >= self.revision {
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
