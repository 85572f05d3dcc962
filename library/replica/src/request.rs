//! The requests of clients, and the responses to them.

use crate::ChangeRefusal;

/// The id of a client's request at the member that received it. The replica assigns the ids in
/// ascending order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RequestId(pub u64);

/// The response to a request. The variant matches the kind of request.
#[derive(Clone, Debug)]
pub enum Reply<O> {
    /// The response to [`Replica::propose`](crate::Replica::propose), with the output of the state
    /// machine.
    Write(Result<O, Failure>),
    /// The response to [`Replica::read`](crate::Replica::read). After a success,
    /// [`Replica::machine`](crate::Replica::machine) is available until the next job is polled, and
    /// contains every write that completed before the read began.
    ///
    /// [`Replica::extend_timers`](crate::Replica::extend_timers) has this response too, but without
    /// those guarantees.
    Read(Result<(), Failure>),
    /// The response to [`Replica::change_members`](crate::Replica::change_members).
    Change(Result<ChangeApplied, ChangeFailure>),
}

impl<O> Reply<O> {
    /// Converts the output of a successful write.
    pub fn map<P>(self, convert: impl FnOnce(O) -> P) -> Reply<P> {
        match self {
            Reply::Write(result) => Reply::Write(result.map(convert)),
            Reply::Read(result) => Reply::Read(result),
            Reply::Change(result) => Reply::Change(result),
        }
    }
}

/// A successful membership change, which this member has applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ChangeApplied {
    /// This member's Raft term at the time of the response.
    pub raft_term: u64,
}

/// The reason why a membership change failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeFailure {
    /// The change was refused; the membership is unchanged.
    #[error(transparent)]
    Refused(ChangeRefusal),
    /// The peer URL is malformed, for this reason; nothing was requested.
    #[error("{0}")]
    InvalidUrl(String),
    /// The request failed without a decision on the change, for example by a timeout.
    #[error(transparent)]
    Failed(Failure),
}

impl From<Failure> for ChangeFailure {
    fn from(failure: Failure) -> ChangeFailure {
        ChangeFailure::Failed(failure)
    }
}

/// The reason why a request failed. Each variant states whether the request was not executed, or
/// its outcome is unknown. Only a request that was not executed may be retried blindly.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Failure {
    /// Not executed: there is no leader.
    #[error("there is no leader")]
    NoLeader,
    /// Not executed: the leader was replaced before it committed the request.
    #[error("the leader was replaced before it committed the request")]
    LeaderChanged,
    /// Not executed: too many requests are pending.
    #[error("too many requests are pending")]
    TooManyRequests,
    /// Not executed: the command is too large.
    #[error("the command is too large")]
    TooLarge,
    /// Not executed: the space for idempotency keys, or their user's share of it, is full.
    #[error("too many idempotency keys are in use")]
    TooManyKeys,
    /// Not executed: the idempotency key, or the session's sequence number, was used for another
    /// request.
    #[error("the idempotency key or sequence number was used for another request")]
    KeyReused,
    /// Not executed: no quorum has disk space for the command.
    #[error("no quorum has disk space for the command")]
    NoSpace,
    /// Not executed: the command needs a higher feature level than the cluster has.
    #[error(
        "the command needs a higher feature level, which the cluster gets when all members run \
         the same new release"
    )]
    Unsupported,
    /// Not executed: the command cannot be encoded, or its encoding cannot be decoded.
    #[error("the command cannot be encoded, or its encoding cannot be decoded")]
    Undecodable,
    /// Not executed: the command has used the state machine's database in an invalid way.
    #[error(
        "the command has used the database in an invalid way; the members' logs have the error"
    )]
    Invalid,
    /// Not executed: since its start, the member has not yet applied everything that it may have
    /// shown to clients before.
    #[error("the member has not caught up since its start")]
    NotCaughtUp,
    /// Not executed: the member has stopped.
    #[error("the member has stopped")]
    Stopped,
    /// Outcome unknown: the request timed out.
    #[error("the request timed out")]
    TimedOut,
    /// Outcome unknown: the leader failed while the request was in flight.
    #[error("the leader failed while the request was in flight")]
    TimedOutLeaderFailed,
    /// Outcome unknown: the member stopped while the request was in flight.
    #[error("the member stopped while the request was in flight")]
    Interrupted,
    /// Not executed now, but possibly earlier: the session has expired, or has advanced to a later
    /// sequence number.
    #[error("the session has expired, or has already executed a later command")]
    SessionExpired,
    /// The command is a retry, and was already executed. The output of that execution is no longer
    /// stored, or this release cannot decode it.
    #[error("the command was applied, but its output is no longer available")]
    OutputLost,
    /// Not executed now, but possibly earlier: the cluster was created from a database without its
    /// idempotency keys, and those have not expired yet.
    #[error("the cluster has lost its idempotency keys, and accepts none until they have expired")]
    KeysLost,
}

impl Failure {
    /// Whether the request has certainly had no effect, and never will.
    pub fn is_certainly_not_executed(self) -> bool {
        match self {
            Failure::NoLeader
            | Failure::LeaderChanged
            | Failure::TooManyRequests
            | Failure::TooLarge
            | Failure::TooManyKeys
            | Failure::KeyReused
            | Failure::NoSpace
            | Failure::Unsupported
            | Failure::Undecodable
            | Failure::Invalid
            | Failure::NotCaughtUp
            | Failure::Stopped => true,
            Failure::TimedOut
            | Failure::TimedOutLeaderFailed
            | Failure::Interrupted
            | Failure::SessionExpired
            | Failure::OutputLost
            | Failure::KeysLost => false,
        }
    }

    /// Whether the same request can succeed later, or on another member, without a change to it or
    /// to the program. A retry of a write that may have been executed also needs a session or an
    /// idempotency key.
    pub fn is_retryable(self) -> bool {
        match self {
            Failure::NoLeader
            | Failure::LeaderChanged
            | Failure::TooManyRequests
            | Failure::TooManyKeys
            | Failure::NoSpace
            | Failure::NotCaughtUp
            | Failure::Stopped
            | Failure::TimedOut
            | Failure::TimedOutLeaderFailed
            | Failure::Interrupted => true,
            Failure::TooLarge
            | Failure::KeyReused
            | Failure::Unsupported
            | Failure::Undecodable
            | Failure::Invalid
            | Failure::SessionExpired
            | Failure::OutputLost
            | Failure::KeysLost => false,
        }
    }
}
