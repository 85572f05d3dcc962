//! The records whose keys existed at an old revision, in key order.

use std::ops::Range;
use std::slice;

use super::node::{Child, Node};
use super::sum::Sum;
use crate::Revision;
use crate::tables::keys::record::{Record, read_ahead};

/// An iterator over the records of a key range whose keys existed just before a change. It skips
/// the subtrees that have no such record, and `count` also skips those that have no others.
pub(crate) struct Existing<'a, F> {
    /// The remaining children of each ancestor of the current leaf, from the root down.
    above: Vec<slice::Iter<'a, Child>>,
    leaf: slice::Iter<'a, Record>,
    /// The position of the next record among all of the tree's records.
    rank: usize,
    /// The requested key range, as such positions.
    ranks: Range<usize>,
    change: Revision,
    /// The test for a record whose key was created or deleted in the transaction of `change`.
    tie_break: F,
    /// The number of matching records in skipped subtrees, if they are only being counted.
    skipped: Option<usize>,
}

impl<'a, F: Fn(&Record) -> bool> Existing<'a, F> {
    pub(super) fn new(
        root: &'a Child,
        ranks: Range<usize>,
        change: Revision,
        tie_break: F,
    ) -> Self {
        let above = if ranks.is_empty() { Vec::new() } else { vec![slice::from_ref(root).iter()] };
        Self {
            above,
            leaf: slice::Iter::default(),
            rank: 0,
            ranks,
            change,
            tie_break,
            skipped: None,
        }
    }

    fn enter_or_skip(&mut self, child: &'a Child) {
        let end = self.rank + child.sum.records;
        let wanted = self.rank.max(self.ranks.start)..end.min(self.ranks.end);
        let existed = child.sum.existed_before(self.change);
        match (&*child.node, &mut self.skipped) {
            _ if wanted.is_empty() || existed == Some(false) => self.rank = end,
            (_, Some(skipped)) if existed == Some(true) => {
                *skipped += wanted.len();
                self.rank = end;
            }
            (Node::Inner(children), _) => self.above.push(children.iter()),
            (Node::Leaf(records), _) => {
                self.leaf = records.iter_from(wanted.start - self.rank);
                self.rank = wanted.start;
                read_ahead(self.leaf.clone().take(wanted.len()));
            }
        }
    }
}

impl<'a, F: Fn(&Record) -> bool> Iterator for Existing<'a, F> {
    type Item = &'a Record;

    fn next(&mut self) -> Option<&'a Record> {
        while self.rank < self.ranks.end {
            if let Some(record) = self.leaf.next() {
                self.rank += 1;
                let existed = Sum::from_record(record).existed_before(self.change);
                if existed.unwrap_or_else(|| (self.tie_break)(record)) {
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

    fn count(mut self) -> usize {
        self.skipped = Some(0);
        let visited = std::iter::from_fn(|| self.next()).count();
        visited + self.skipped.unwrap_or(0)
    }
}
