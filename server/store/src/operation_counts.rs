//! Counts of the operations that commands execute, for metrics.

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
