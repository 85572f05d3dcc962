//! Exactly-once writes: the gRPC metadata that a client adds to etcd's requests.
//!
//! A write whose call carries [`SESSION`] and [`SERIAL`] can safely be retried until it gets a
//! response. This applies to puts, deletes, transactions, and lease grants and revocations. Other
//! servers, such as etcd, ignore both keys.

use tonic::{Code, Status};

/// The metadata key for the session: its lease id, in hexadecimal.
pub const SESSION: &str = "tenure-session";
/// The metadata key for the serial number of a write in its session, in decimal. Serial numbers
/// start at 1, and a retry has the same number as the original write.
pub const SERIAL: &str = "tenure-serial";
/// The response metadata key for the store's revision after the write, sent with
/// [`SessionError::ResponseNotKept`].
pub const REVISION: &str = "tenure-revision";

/// An error of a write in a session. etcd's clients never see these errors, as they do not use
/// sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    /// The session's lease does not exist, or has ended. The server no longer knows whether an
    /// earlier attempt of the write was executed.
    #[error("tenure: session not found")]
    NotFound,
    /// The session or serial number in the metadata is invalid, or this kind of request cannot be
    /// made in a session.
    #[error("tenure: invalid session or serial number")]
    Invalid,
    /// The session has made so many later writes that the server no longer has this write's result.
    #[error("tenure: serial number is too old")]
    TooOld,
    /// The write was executed, but its response was too large to cache. The metadata key
    /// [`REVISION`] has the revision after the write.
    #[error("tenure: already done, the response was not kept")]
    ResponseNotKept,
    /// The server has reached its limit, across all sessions, on the responses that it caches for
    /// retried writes.
    #[error("tenure: too many responses are kept for sessions")]
    TooManyResponses,
}

impl SessionError {
    /// All variants of this error.
    pub const ALL: [SessionError; 5] = [
        Self::NotFound,
        Self::Invalid,
        Self::TooOld,
        Self::ResponseNotKept,
        Self::TooManyResponses,
    ];

    /// The gRPC status code.
    pub const fn code(self) -> Code {
        match self {
            Self::NotFound => Code::NotFound,
            Self::Invalid => Code::InvalidArgument,
            Self::TooOld => Code::OutOfRange,
            Self::ResponseNotKept => Code::AlreadyExists,
            Self::TooManyResponses => Code::ResourceExhausted,
        }
    }

    /// Returns the session error that `status` represents, or `None` for any other status.
    pub fn from_status(status: &Status) -> Option<SessionError> {
        Self::ALL.into_iter().find(|error| error.to_string() == status.message())
    }
}

impl From<SessionError> for Status {
    fn from(error: SessionError) -> Status {
        Status::new(error.code(), error.to_string())
    }
}
