//! The reasons for which the store rejects a request.
//!
//! A [`Rejection`] of an applied command is a replicated result: every member that applies the
//! entry rejects it in the same way and changes nothing.

use thiserror::Error;

use crate::{QuotaRejection, UserRejection, ValueError};

/// The reason why a request was rejected. A rejected request changes no data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum Rejection {
    /// A key is empty.
    #[error("a key is empty")]
    EmptyKey,
    /// `ignore_value` or `ignore_lease` is set for a missing key, or an operation of a transaction
    /// has no request set.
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
    /// The lease's TTL exceeds [`MAX_TTL_S`](crate::MAX_TTL_S).
    #[error("the lease TTL is too large")]
    TtlTooLarge,
    /// A transaction has more operations, is nested deeper, or compares more keys than allowed; or
    /// a command names too many leases.
    #[error("the transaction has too many operations")]
    TooManyOps,
    /// A branch of a transaction could change one key twice.
    #[error("the transaction may change a key twice")]
    DuplicateKey,
    /// The revision is below the compact revision or, for a compaction, not above it.
    #[error("the revision has been compacted")]
    Compacted,
    /// The revision is above the store's latest revision.
    #[error("the revision is in the future")]
    FutureRevision,
    /// A sort order or a sort target is unknown.
    #[error("the sort option is unknown")]
    InvalidSortOption,
    /// The lease that serves as the session of an exactly-once write does not exist, or has ended.
    /// This attempt was not executed; whether an earlier attempt was executed is unknown.
    #[error("the session does not exist")]
    SessionNotFound,
    /// An exactly-once write has the serial number 0, or wraps a kind of request that cannot be
    /// made exactly-once.
    #[error("the serial number is 0, or the request cannot be repeated")]
    InvalidSerial,
    /// A retried exactly-once write has an outcome that is no longer known: its session has made
    /// too many later writes, or the session predates a restore.
    #[error("the serial number is too old")]
    SerialTooOld,
    /// The serial number of an exactly-once write was used for another request.
    #[error("the serial number was used for another request")]
    SerialReused,
    /// A retried exactly-once write was executed before, but its response was too long to be kept
    /// for retries.
    #[error("the write was applied at revision {revision}, but its response was not stored")]
    ResponseNotKept {
        /// The store's revision after the write.
        revision: i64,
    },
    /// An authentication, authorization or user management error.
    #[error("{0}")]
    User(UserRejection),
    /// The write needs space, but a no-space alarm is active, or the quota or the memory budget is
    /// exceeded.
    #[error("not enough space")]
    NoSpace,
    /// The write exceeds the quota of a prefix, or a quota cannot be set.
    #[error("{0}")]
    Quota(QuotaRejection),
    /// The write is rejected because a corruption alarm is active.
    #[error("the data is corrupt")]
    Corrupt,
    /// An exactly-once write is rejected because the quota is exceeded, and the number of responses
    /// kept for retries, over all sessions, has reached its limit.
    #[error("too many stored session responses")]
    TooManyResponses,
    /// This member cannot read a value that the request needs. Unlike the other variants, this is
    /// never the replicated result of a command: see [`Store::try_apply`](crate::Store::try_apply).
    #[error("cannot read the value of revision {}: {}", .0.value.revision.main, .0)]
    Unreadable(ValueError),
}

impl From<ValueError> for Rejection {
    fn from(error: ValueError) -> Rejection {
        Rejection::Unreadable(error)
    }
}
