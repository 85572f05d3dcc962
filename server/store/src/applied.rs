//! The result of a command.

use crate::{Rejection, Response};

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub struct Applied {
    /// The response or the rejection, which is the same on all members.
    pub result: Result<Response, Rejection>,
    /// The store's revision after the command. If the command retries an exactly-once write, the
    /// revision after the first execution.
    pub revision: i64,
    /// The number of keys that the command changed; [`crate::Snapshot::changes`] returns the
    /// changes. All have the revision `revision`, except that a command that ends several leases
    /// uses one revision per lease.
    pub changes: u32,
}

/// The result of a command whose response is not needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub struct AppliedSummary {
    /// Success or the rejection, which is the same on all members.
    pub result: Result<(), Rejection>,
    /// The store's revision after the command.
    pub revision: i64,
    /// The number of keys that the command changed.
    pub changes: u32,
}

/// The numbers of executed operations on keys, counted as in etcd's metrics `etcd_mvcc_*_total`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OperationCounts {
    /// The number of reads within transactions that went through the log.
    pub ranges: u64,
    /// The number of puts.
    pub puts: u64,
    /// The number of range deletes, however many keys each deleted, plus the number of keys that
    /// were deleted with their lease.
    pub deletes: u64,
    /// The number of commands with more than one read, put or delete.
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
