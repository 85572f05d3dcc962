//! Why a call of the client fails.

use tonic::{Code, Status};

/// Why a call of the client fails.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ClientError {
    /// An endpoint is no address.
    #[error("{0:?} is no endpoint: expected host:port, http://host:port or unix://path")]
    Endpoint(String),
    /// No member has answered for too long. A write in a session may have been executed, or still be executed; the session is over.
    #[error("no member answers: {0}")]
    NoResponse(Status),
    /// The cluster refuses the request.
    #[error("refused: {0}")]
    Refused(Status),
    /// The session has ended, and its locks and leaderships with it. A write that was in flight may have been executed.
    #[error("the session has ended")]
    SessionEnded,
    /// The lock is held, or the election won, by another process now: nothing was written.
    #[error("another process holds this now")]
    Fenced,
    /// The write was executed (of a transaction, one of its branches), but its response was too long for the cluster to keep, and was lost on its way.
    #[error("done at revision {revision}, the response is lost")]
    ResponseLost {
        /// The revision after the write.
        revision: i64,
    },
    /// A value under this key was not written by the recipe that reads it.
    #[error("the value of {0:?} is not what this recipe writes")]
    Value(String),
}

impl ClientError {
    /// Whether the changes that were asked for have been compacted. The present state can still be read.
    pub(crate) fn is_compacted(&self) -> bool {
        matches!(self, ClientError::Refused(status) if status.code() == Code::OutOfRange)
    }
}
