//! The errors of the service, which a front end translates into those of its protocol.

use tenure_replica::{ChangeFailure, ChangeRefusal, Failure};
use tenure_store::{Execution, Rejection, UserRejection};
use tokio::sync::oneshot;

/// The reason why a request has failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// The store has rejected the request. Every member reaches the same decision.
    #[error("rejected: {0:?}")]
    Rejected(Rejection),
    /// The store has rejected an exactly-once write, and repeats this rejection for each retry.
    #[error("rejected: {0:?}")]
    RejectedOnce(Rejection, Execution),
    /// The cluster could not serve the request. The [`Failure`] says whether the request may have
    /// been executed.
    #[error(transparent)]
    Failed(#[from] Failure),
    /// The leader has rejected a membership change.
    #[error(transparent)]
    ChangeRefused(ChangeRefusal),
    /// Authentication has failed.
    #[error(transparent)]
    Auth(#[from] AuthError),
    /// Authentication is disabled, and the request would bypass the protection of znodes. It was
    /// not executed.
    #[error("znodes are protected, so only root may do this")]
    ProtectedZnodes,
    /// Admission control has rejected the request at this limit. The request was not executed.
    #[error("too many requests: {}", .0.name())]
    Overloaded(Limit),
    /// The client did not read the response in time.
    #[error("the response was not read in time")]
    Stalled,
    /// The client has cancelled the request, or the proposal for a ZooKeeper client's handshake has
    /// timed out.
    #[error("canceled")]
    Canceled,
    /// The member has ended a stream because it [drains](crate::Draining::All).
    #[error("the member is draining")]
    Draining,
    /// The member has ended a watch stream, because root has asked for that, or because its user
    /// has lost the permission for one of its watches.
    #[error("the watches of this stream were ended by an administrator")]
    Revoked,
    /// The client's lease expired while the client was waiting for a lock.
    #[error("the lease has expired")]
    LockExpired,
    /// A call to the operating system has failed.
    #[error("{0}")]
    Internal(String),
}

/// The reason why a login or a new password is rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AuthError {
    /// Authentication is disabled.
    #[error("authentication is not enabled")]
    NotEnabled,
    /// The user does not exist, or the password is wrong.
    #[error("invalid user or password")]
    WrongPassword,
    /// The user has no password, and can authenticate only with a client certificate.
    #[error("the user has no password")]
    NoPassword,
    /// The password is longer than the 72 bytes that bcrypt uses.
    #[error("the password is longer than 72 bytes")]
    PasswordTooLong,
    /// This member cannot issue a JWT, because it has only the public key.
    #[error("this member cannot sign tokens")]
    VerifyOnlyKey,
}

/// A limit that admission control enforces. It identifies the cause of an [`Error::Overloaded`],
/// and labels the metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Limit {
    /// The memory budget for clients.
    ClientMemory,
    /// The time for which a write waits for its turn while no other write is executed.
    Writes,
    /// The write rate of the client's user, or the growth rate of a prefix with a quota.
    WriteRate,
    /// The limit on this member's pending proposals, or on the leader's uncommitted entries.
    Proposals,
    /// The limit on the time for which a client may stall while sending a request or reading a
    /// response.
    Stall,
}

impl Limit {
    /// The limit's name, as used in metric labels and error messages.
    pub fn name(self) -> &'static str {
        match self {
            Limit::ClientMemory => "client_memory",
            Limit::Writes => "writes",
            Limit::WriteRate => "write_rate",
            Limit::Proposals => "proposals",
            Limit::Stall => "stall",
        }
    }
}

impl Error {
    /// The error for a request to a member that is shutting down.
    pub const STOPPED: Error = Error::Failed(Failure::Stopped);
    /// The error for a token that is malformed, forged or expired.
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
            _ => unreachable!("the front ends parse the URLs: {failure}"),
        }
    }
}

/// Converts a dropped reply channel to [`Error::STOPPED`]: the task or thread that should have
/// responded has ended with the member.
impl From<oneshot::error::RecvError> for Error {
    fn from(_: oneshot::error::RecvError) -> Error {
        Error::STOPPED
    }
}
