//! The counts of the work that applying a command takes.

/// The part of a command's work that depends on the state. A [`Cost`](crate::Cost) prices it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Work {
    /// The number of keys or znodes that are written, deleted or looked up one by one.
    pub changed_keys: u64,
    /// The number of keys that comparisons and reads pass in order.
    pub scanned_keys: u64,
    /// The bytes of values and ACLs that are compared, or read from files for a comparison.
    pub compared_bytes: u64,
    /// The bytes by which the state grows, including its history.
    pub added_bytes: u64,
}
