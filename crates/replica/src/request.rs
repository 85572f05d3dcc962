//! The requests of clients, and the responses to them.

use tenure_raft::ClusterTime;
use tenure_store::{Rejection, Response};

use crate::ChangeRefusal;

/// Identifies a client's request at the member that took it. The caller counts the requests.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RequestId(pub u64);

/// The answer to a request, of the type that belongs to it.
#[derive(Clone, Debug)]
pub enum Reply {
    /// To [`Replica::write`](crate::Replica::write).
    Write(Result<Written, Failure>),
    /// To [`Replica::read`](crate::Replica::read).
    Read(Result<ReadPoint, Failure>),
    /// To [`Replica::keep_alive`](crate::Replica::keep_alive).
    KeepAlive(Result<KeptAlive, Failure>),
    /// To [`Replica::change_members`](crate::Replica::change_members).
    Change(Result<Changed, ChangeFailure>),
}

/// A write was executed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Written {
    /// The result. A rejection, too, was decided by all members alike.
    pub result: Result<Response, Rejection>,
    /// The store's revision after it.
    pub revision: i64,
    /// This member's term.
    pub raft_term: u64,
}

/// Where a linearizable read may be done.
#[derive(Clone, Debug)]
pub struct ReadPoint {
    /// A state that includes everything that was written before the read was requested.
    pub state: tenure_store::Snapshot,
    /// The time of the cluster's clock, as this member knows it.
    pub time: ClusterTime,
    /// This member's term.
    pub raft_term: u64,
}

/// A lease was renewed, or does not exist.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct KeptAlive {
    /// How long it lasts from now on, in seconds; 0 if the lease does not exist.
    pub ttl_s: i64,
    /// The store's revision at that moment.
    pub revision: i64,
    /// This member's term.
    pub raft_term: u64,
}

/// The members are as requested, and this member has applied the change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Changed {
    /// This member's term.
    pub raft_term: u64,
}

/// Why the members were not changed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ChangeFailure {
    /// The members stay as they were.
    Refused(ChangeRefusal),
    /// The request was not answered.
    Failed(Failure),
}

impl From<Failure> for ChangeFailure {
    fn from(failure: Failure) -> ChangeFailure {
        ChangeFailure::Failed(failure)
    }
}

/// Why a request was not answered. "Certainly not done" and "not known" are never mixed: clients repeat a write that
/// was certainly not done.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    /// Certainly not done: there was no leader.
    NoLeader,
    /// Certainly not done: the leader that had it was replaced before it was committed.
    LeaderChanged,
    /// Certainly not done: there were too many pending requests.
    TooManyRequests,
    /// Certainly not done: it was too large.
    TooLarge,
    /// Certainly not done: too few members have room for it on their disks.
    NoSpace,
    /// Certainly not done: the leader is of another version, and cannot execute it.
    Unsupported,
    /// It is not known whether it was done, or will be.
    TimedOut,
    /// It is not known: the leader that had it is gone.
    TimedOutLeaderFailed,
}

impl Failure {
    /// Whether the request has certainly had no effect, and never will.
    pub fn is_certainly_not_done(self) -> bool {
        match self {
            Failure::NoLeader
            | Failure::LeaderChanged
            | Failure::TooManyRequests
            | Failure::TooLarge
            | Failure::NoSpace
            | Failure::Unsupported => true,
            Failure::TimedOut | Failure::TimedOutLeaderFailed => false,
        }
    }
}
