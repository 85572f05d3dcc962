//! Exactly-once writes: the gRPC metadata that a client adds to etcd's requests.
//!
//! A write whose call carries an [`IDEMPOTENCY_KEY`], or a [`SESSION`] and a [`SERIAL`], can safely
//! be retried until it gets a response. This applies to puts, deletes, transactions, and lease
//! grants and revocations. Other servers, such as etcd, ignore this metadata, and send no
//! [`EXECUTION`].

use tonic::{Code, Status};

/// The metadata key for the idempotency key: a name for one write, which each retry repeats.
pub const IDEMPOTENCY_KEY: &str = "idempotency-key";
/// The maximum length of an idempotency key, in bytes.
pub const MAX_KEY_BYTES: usize = 1024;
/// The metadata key for the session: its lease id, in hexadecimal.
pub const SESSION: &str = "tenure-session";
/// The metadata key for the serial number of a write in its session, in decimal. Serial numbers
/// start at 1, and a retry has the same number as the original write.
pub const SERIAL: &str = "tenure-serial";
/// The metadata key for the number of responses that the session keeps, in decimal. It is 1,024 by
/// default and at most. A client with fewer writes in flight saves the cluster's memory with it.
pub const WINDOW: &str = "tenure-window";
/// The gRPC path of an exactly-once transaction, with the messages of etcd's `Txn`. A server that
/// would ignore the metadata does not know this path, and so executes nothing.
pub const TXN_PATH: &str = "/tenurepb.Once/Txn";
/// The response metadata key that confirms an exactly-once write, with the value [`FIRST`] or
/// [`REPLAY`]. An error has it if it is the write's final result, and not just this attempt's.
pub const EXECUTION: &str = "tenure-execution";
/// The value of [`EXECUTION`] if this attempt has executed the write.
pub const FIRST: &str = "first";
/// The value of [`EXECUTION`] if an earlier attempt has executed the write.
pub const REPLAY: &str = "replay";
/// The response metadata key for the store's revision after the write, sent with
/// [`SessionError::ResponseNotKept`].
pub const REVISION: &str = "tenure-revision";

/// An error of an exactly-once write. A client that sends none of the metadata never sees these.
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
    /// The idempotency key is empty or too long, or the call has another key or a session too.
    #[error("tenure: invalid idempotency key")]
    InvalidKey,
    /// The write was not executed, because its key or serial number belongs to another request.
    #[error("tenure: the idempotency key or serial number was used for another request")]
    Reused,
    /// The write was not executed, because the space for idempotency keys, or the user's share of
    /// it, is full until older keys expire.
    #[error("tenure: no space for more idempotency keys")]
    TooManyKeys,
}

impl SessionError {
    /// All variants of this error.
    pub const ALL: [SessionError; 8] = [
        Self::NotFound,
        Self::Invalid,
        Self::TooOld,
        Self::ResponseNotKept,
        Self::TooManyResponses,
        Self::InvalidKey,
        Self::Reused,
        Self::TooManyKeys,
    ];

    /// The gRPC status code.
    pub const fn code(self) -> Code {
        match self {
            Self::NotFound => Code::NotFound,
            Self::Invalid | Self::InvalidKey => Code::InvalidArgument,
            Self::Reused => Code::FailedPrecondition,
            Self::TooOld => Code::OutOfRange,
            Self::ResponseNotKept => Code::AlreadyExists,
            Self::TooManyResponses | Self::TooManyKeys => Code::ResourceExhausted,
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
