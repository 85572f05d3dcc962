//! Writes that are executed once: what a client says beside etcd's requests, in the metadata of the call.
//!
//! A put, a delete, a transaction, or the grant or revocation of a lease, whose call carries [`SESSION`] and [`SERIAL`] can be
//! repeated until it is answered. Another server ignores both.

use tonic::{Code, Status};

/// The lease that is the client's session, in hexadecimal digits.
pub const SESSION: &str = "tenure-session";
/// Which of the session's writes this is: a number from 1 on, the same for each repetition.
pub const SERIAL: &str = "tenure-serial";
/// Beside [`SessionError::ResponseNotKept`]: the revision after the write.
pub const REVISION: &str = "tenure-revision";

/// Why a session's write is refused. No client of etcd comes to see these, as none has a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    /// The lease does not exist, or has ended. Whether the write was executed before is not known any more.
    #[error("tenure: session not found")]
    NotFound,
    /// The metadata are no session and no serial number, or the request is none that can be repeated.
    #[error("tenure: invalid session or serial number")]
    Invalid,
    /// The session has made many writes since: the server does not remember this one.
    #[error("tenure: serial number is too old")]
    TooOld,
    /// The write was executed, and its response was too long to be kept. [`REVISION`] says when.
    #[error("tenure: already done, the response was not kept")]
    ResponseNotKept,
    /// The sessions of all clients together have too many responses kept.
    #[error("tenure: too many responses are kept for sessions")]
    TooManyResponses,
}

impl SessionError {
    /// Every error there is.
    pub const ALL: [SessionError; 5] =
        [Self::NotFound, Self::Invalid, Self::TooOld, Self::ResponseNotKept, Self::TooManyResponses];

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
