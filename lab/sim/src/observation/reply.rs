//! A member's response to a request, as the server's front end would get it.

use tenure_kv::{KeptAlive, ReadPoint, Written};
use tenure_replica::{ChangeFailure, Changed, Failure};

/// The response to a request, of the type that belongs to it.
#[derive(Clone, Debug)]
pub enum Reply {
    /// To a write.
    Write(Result<Written, Failure>),
    /// To a linearizable read.
    Read(Result<ReadPoint, Failure>),
    /// To the renewal of a lease.
    KeepAlive(Result<KeptAlive, Failure>),
    /// To a membership change.
    Change(Result<Changed, ChangeFailure>),
}
