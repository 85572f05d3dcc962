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
