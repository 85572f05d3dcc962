//! A member's response to a request, as the server's front end would get it.

use tenure_kv::{KeptAlive, ReadPoint, Written};
use tenure_replica::{ChangeApplied, ChangeFailure, Failure};

/// A member's response to a request, with one variant for each kind of request.
#[derive(Clone, Debug)]
pub enum Reply {
    /// The response to a write.
    Write(Result<Written, Failure>),
    /// The response to a linearizable read.
    Read(Result<ReadPoint, Failure>),
    /// The response to a lease renewal.
    KeepAlive(Result<KeptAlive, Failure>),
    /// The response to a request for a membership change.
    Change(Result<ChangeApplied, ChangeFailure>),
}
