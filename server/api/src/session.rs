//! Exactly-once writes: the gRPC metadata that a client adds to etcd's requests.
//!
//! A put, a delete, a transaction, or the grant or revocation of a lease, whose call carries
//! [`SESSION`] and [`SERIAL`] can be retried until it gets a response. Other servers, such as etcd,
//! ignore both keys.

use tonic::{Code, Status};

/// The metadata key for the session: its lease id, in hexadecimal.
pub const SESSION: &str = "tenure-session";
/// The metadata key for the serial number of a write in its session. It starts at 1, and a retry
/// keeps its number.
pub const SERIAL: &str = "tenure-serial";
/// The metadata key for the revision after the write, sent with [`SessionError::ResponseNotKept`].
pub const REVISION: &str = "tenure-revision";

/// Why a write in a session was rejected. etcd's clients never see these errors, as they do not use
/// sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    /// The lease does not exist, or has ended. Whether the write was executed before is not known
    /// any more.
    #[error("tenure: session not found")]
    NotFound,
    /// The session or serial number in the metadata is invalid, or this kind of request cannot be
    /// made in a session.
    #[error("tenure: invalid session or serial number")]
    Invalid,
    /// The session has made too many writes since this one: the server no longer has its result.
    #[error("tenure: serial number is too old")]
    TooOld,
    /// The write was executed, but its response was too large to cache. [`REVISION`] has its
    /// revision.
    #[error("tenure: already done, the response was not kept")]
    ResponseNotKept,
    /// The limit on cached responses, across all sessions, is reached.
    #[error("tenure: too many responses are kept for sessions")]
    TooManyResponses,
}

impl SessionError {
    /// All errors.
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

    /// The error that a status stands for, if it is one of these.
    pub fn of(status: &Status) -> Option<SessionError> {
        Self::ALL.into_iter().find(|error| error.to_string() == status.message())
    }
}

impl From<SessionError> for Status {
    fn from(error: SessionError) -> Status {
        Status::new(error.code(), error.to_string())
    }
}
