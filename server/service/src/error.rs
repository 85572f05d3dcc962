//! Why a request fails.

use tenure_replica::{ChangeFailure, ChangeRefusal, Failure};
use tenure_store::{Rejection, UserRejection};
use tokio::sync::oneshot;

/// Why a request has failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// The store rejects it, on every member alike.
    #[error("rejected: {0:?}")]
    Rejected(Rejection),
    /// The cluster could not serve it. The failure says whether it may have been executed.
    #[error(transparent)]
    Failed(#[from] Failure),
    /// The leader refuses a membership change.
    #[error(transparent)]
    ChangeRefused(ChangeRefusal),
    /// Authentication has failed.
    #[error(transparent)]
    Auth(#[from] AuthError),
    /// Admission control has refused it. It was not executed.
    #[error("too many requests: {}", .0.name())]
    Overloaded(Limit),
    /// The client has stopped reading the response.
    #[error("the response was not read in time")]
    Stalled,
    /// The client no longer waits for it.
    #[error("canceled")]
    Canceled,
    /// The lease of a client expired while it waited for a lock.
    #[error("the lease has expired")]
    LockExpired,
    /// A call to the operating system has failed.
    #[error("{0}")]
    Internal(String),
}

/// Why a password or a login is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AuthError {
    /// Authentication is disabled.
    #[error("authentication is not enabled")]
    NotEnabled,
    /// The user does not exist, or has another password.
    #[error("invalid user or password")]
    WrongPassword,
    /// The user can only authenticate with a certificate.
    #[error("the user has no password")]
    NoPassword,
    /// bcrypt would ignore a part of it.
    #[error("the password is longer than 72 bytes")]
    PasswordTooLong,
    /// This member has only the public key for JWTs.
    #[error("this member cannot sign tokens")]
    VerifyOnlyKey,
}

/// A limit of admission control.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Limit {
    /// The memory for clients.
    ClientMemory,
    /// The writes in flight.
    Writes,
    /// The pending proposals of this member, or the uncommitted entries of the leader.
    Proposals,
    /// Large reads.
    Reads,
    /// Large responses.
    Responses,
    /// Hashes of the whole store.
    Hashes,
    /// Password checks.
    Passwords,
    /// Snapshots for backups.
    Backups,
    /// Lease renewals.
    Renewals,
    /// The time for which a client may stall in a request or a response.
    Stall,
}

impl Limit {
    /// Its label in the metrics.
    pub fn name(self) -> &'static str {
        match self {
            Limit::ClientMemory => "client_memory",
            Limit::Writes => "writes",
            Limit::Proposals => "proposals",
            Limit::Reads => "large_reads",
            Limit::Responses => "large_responses",
            Limit::Hashes => "hashes",
            Limit::Passwords => "passwords",
            Limit::Backups => "backups",
            Limit::Renewals => "renewals",
            Limit::Stall => "stall",
        }
    }
}

impl Error {
    /// The member is shutting down.
    pub const STOPPED: Error = Error::Failed(Failure::Stopped);
    /// The token is malformed, forged or expired.
    pub const INVALID_TOKEN: Error = Error::Rejected(Rejection::User(UserRejection::InvalidToken));
}

impl From<Rejection> for Error {
    fn from(rejection: Rejection) -> Error {
        Error::Rejected(rejection)
    }
}

impl From<ChangeFailure> for Error {
    fn from(failure: ChangeFailure) -> Error {
        match failure {
            ChangeFailure::Refused(why) => Error::ChangeRefused(why),
            ChangeFailure::Failed(failure) => Error::Failed(failure),
        }
    }
}

/// The task or thread that was to respond has ended with the member.
impl From<oneshot::error::RecvError> for Error {
    fn from(_: oneshot::error::RecvError) -> Error {
        Error::STOPPED
    }
}
