//! The result of a command.

use crate::{Rejection, Response};

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct Applied {
    /// The response, the same on all members.
    pub result: Result<Response, Rejection>,
    /// The store's revision after the command; after the first time, if a session has repeated it.
    pub revision: i64,
    /// How many keys the command changed, all in `revision` (except that a command that ends
    /// several leases has a revision for each); [`crate::Snapshot::changes`] reads them.
    pub changes: u32,
}

/// The result of a command whose response is not needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub struct AppliedSummary {
    /// Whether it succeeded, the same on all members.
    pub result: Result<(), Rejection>,
    /// The store's revision after the command.
    pub revision: i64,
    /// How many keys the command changed.
    pub changes: u32,
}

/// How many operations on keys were executed, counted as by etcd's `etcd_mvcc_*_total`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OperationCounts {
    /// Reads within transactions that went through the log.
    pub ranges: u64,
    /// Puts.
    pub puts: u64,
    /// Deletes of a range, whatever it contained; and keys that were deleted with their lease.
    pub deletes: u64,
    /// Commands with more than one of these.
    pub transactions: u64,
}

impl std::ops::AddAssign for OperationCounts {
    fn add_assign(&mut self, other: OperationCounts) {
        self.ranges += other.ranges;
        self.puts += other.puts;
        self.deletes += other.deletes;
        self.transactions += other.transactions;
    }
}
