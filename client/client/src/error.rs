//! The errors of the client.

use tonic::{Code, Status};

/// An error from a client call.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// An endpoint is not a valid address.
    #[error("{0:?} is not an endpoint: expected host:port, http://host:port or unix://path")]
    Endpoint(String),
    /// No member responded before the timeout. A write may have been executed, or may still be
    /// executed later. If the write belongs to a session, the session ends.
    #[error("no member responded: {0}")]
    NoResponse(Status),
    /// The cluster rejected the request.
    #[error("refused: {0}")]
    Refused(Status),
    /// The session has expired or was revoked, and its locks and leaderships are lost. A write that
    /// was in flight may have been executed.
    #[error("the session has ended")]
    SessionEnded,
    /// Nothing was written, because the lock or the leadership is no longer held, or because
    /// another process has published settings first.
    #[error("fenced: the claim was lost, or another process wrote first")]
    Fenced,
    /// The write was executed (for a transaction, one of its branches), but its response was lost
    /// in transit, and was too large for the cluster to cache.
    #[error("the write was applied at revision {revision}, but its response was lost")]
    ResponseLost {
        /// The revision after the write.
        revision: i64,
    },
    /// The value of the named key does not have the format that a recipe, such as `Counter`,
    /// expects.
    #[error("the value of {0:?} has an unexpected format")]
    Value(String),
    /// Nothing was written, because the named counter would leave the range of an `i64`.
    #[error("the counter {0:?} would overflow")]
    Overflow(String),
}

impl ClientError {
    /// Whether the requested events have been compacted. The current state can still be read.
    pub(crate) fn is_compacted(&self) -> bool {
        matches!(self, ClientError::Refused(status) if status.code() == Code::OutOfRange)
    }
}
