//! Rejections, which are answers too.
//!
//! A [`Rejection`] of an applied command is a replicated result: every member that applies the
//! entry rejects it in the same way and changes nothing.

use thiserror::Error;

use crate::{UserRejection, ValueError};

/// Why a request is rejected. Nothing has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum Rejection {
    /// A key is empty.
    #[error("a key is empty")]
    EmptyKey,
    /// `ignore_value` or `ignore_lease` is set for a missing key, or an operation of a transaction
    /// is unset.
    #[error("the key does not exist")]
    KeyNotFound,
    /// A value is provided although `ignore_value` is set.
    #[error("a value is provided although ignore_value is set")]
    ValueProvided,
    /// A lease is provided although `ignore_lease` is set.
    #[error("a lease is provided although ignore_lease is set")]
    LeaseProvided,
    /// The lease does not exist.
    #[error("the lease does not exist")]
    LeaseNotFound,
    /// A lease with this id exists already.
    #[error("the lease already exists")]
    LeaseExists,
    /// The lease would exceed the maximum duration.
    #[error("the lease TTL is too large")]
    TtlTooLarge,
    /// A transaction has more operations, is nested deeper, or compares more keys than allowed.
    #[error("the transaction has too many operations")]
    TooManyOps,
    /// A transaction may change one key twice.
    #[error("the transaction may change a key twice")]
    DuplicateKey,
    /// The revision is below the compaction, or, for a compaction, not above it.
    #[error("the revision has been compacted")]
    Compacted,
    /// The revision has not been reached yet.
    #[error("the revision is in the future")]
    FutureRevision,
    /// A sort order or a sort target is unknown.
    #[error("the sort option is unknown")]
    InvalidSortOption,
    /// The session does not exist, or has ended. Nothing was executed now; whether an earlier
    /// attempt was is unknown.
    #[error("the session does not exist")]
    SessionNotFound,
    /// The serial number is 0, or the request is of a kind that sessions do not support.
    #[error("the serial number is 0, or the request cannot be repeated")]
    InvalidSerial,
    /// The session has made so many writes since that nothing is known of this one any more.
    #[error("the serial number is too old")]
    SerialTooOld,
    /// The write was executed before, and its response was too long to be kept.
    #[error("the write was applied at revision {revision}, but its response was not stored")]
    ResponseNotKept {
        /// The store's revision after it.
        revision: i64,
    },
    /// An authentication, authorization or user management error.
    #[error("{0}")]
    User(UserRejection),
    /// An alarm says that a member has no space for more data.
    #[error("not enough space")]
    NoSpace,
    /// An alarm says that the data cannot be trusted.
    #[error("the data is corrupt")]
    Corrupt,
    /// So many responses are kept for all sessions that there is no space for another.
    #[error("too many stored session responses")]
    TooManyResponses,
    /// This member cannot read a value that it needs. Unlike the others this is never the result of
    /// a command: see [`Store::try_apply`](crate::Store::try_apply).
    #[error("cannot read the value of revision {}: {}", .0.value.revision.main, .0)]
    Unreadable(ValueError),
}

impl From<ValueError> for Rejection {
    fn from(error: ValueError) -> Rejection {
        Rejection::Unreadable(error)
    }
}
