//! Records in the order in which their keys were created.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use super::node::{Child, Node};
use super::sum::Sum;
use crate::tables::keys::record::Record;

/// The direction of a sort by create revision. Keys that were created in the same revision stay in
/// key order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    FirstCreated,
    LastCreated,
}

/// An iterator over the MVCC records of a key range, sorted by create revision. It is a best-first
/// search, which expands only the nodes that may contain the next record.
#[derive(Debug)]
pub(crate) struct ByCreation<'a> {
    /// The priority queue of the records and unexpanded nodes that may come next. They are ordered
    /// by the first create revision that they can yield (negated for descending order), then by the
    /// position of their first record in key order.
    candidates: BTreeMap<(i64, usize), Candidate<'a>>,
    /// The requested key range, as positions among all of the tree's keys in key order.
    ranks: Range<usize>,
    order: Order,
    created: RangeInclusive<i64>,
}

#[derive(Debug)]
enum Candidate<'a> {
    Node(&'a Node),
    Record(&'a Record),
}

impl<'a> ByCreation<'a> {
    pub(super) fn new(
        root: &'a Child,
        ranks: Range<usize>,
        order: Order,
        created: RangeInclusive<i64>,
    ) -> Self {
        let mut found = Self { candidates: BTreeMap::new(), ranks, order, created };
        found.add(0, root.sum, Candidate::Node(&root.node));
        found
    }

    /// Queues a node or a record for the search, unless it lies outside the requested keys or
    /// create revisions. `rank` is the position of its first record in key order, and `sum`
    /// summarizes its records.
    fn add(&mut self, rank: usize, sum: Sum, candidate: Candidate<'a>) {
        let is_inside = rank < self.ranks.end && rank + sum.records > self.ranks.start;
        let first = sum.first_created.max(*self.created.start());
        let last = sum.last_created.min(*self.created.end());
        if is_inside && first <= last {
            let turn = match self.order {
                Order::FirstCreated => first,
                Order::LastCreated => -last,
            };
            self.candidates.insert((turn, rank), candidate);
        }
    }

    fn open(&mut self, mut rank: usize, node: &'a Node) {
        match node {
            Node::Leaf(records) => {
                for record in records.iter() {
                    self.add(rank, Sum::from_record(record), Candidate::Record(record));
                    rank += 1;
                }
            }
            Node::Inner(children) => {
                for child in children.iter() {
                    self.add(rank, child.sum, Candidate::Node(&child.node));
                    rank += child.sum.records;
                }
            }
        }
    }
}

impl<'a> Iterator for ByCreation<'a> {
    type Item = &'a Record;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            match self.candidates.pop_first()? {
                (_, Candidate::Record(record)) => return Some(record),
                ((_, rank), Candidate::Node(node)) => self.open(rank, node),
            }
        }
    }
}
