//! A member's response, and what its client learns from it.

use tenure_replica::Failure;
use tenure_store::{RangeResponse, Rejection, Snapshot};

use super::action::Action;
use super::keys::{KeyState, OperationId, pair_of};
use super::outcome::outcome_of;

/// The outcome of an operation, as the member reports it.
#[derive(Clone, Copy, Debug)]
pub enum Response<'a> {
    /// A write was executed, or refused by all members alike.
    Written {
        /// The result.
        result: &'a Result<tenure_store::Response, Rejection>,
        /// The store's revision after it.
        revision: i64,
    },
    /// A read was served.
    Read {
        /// The state that it was served from.
        state: &'a Snapshot,
        /// The response.
        result: &'a Result<RangeResponse, Rejection>,
    },
    /// There is no response.
    Failed(Failure),
}

/// The outcome, as the client knows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClientResponse {
    /// It was done.
    Done {
        /// The store's revision then.
        revision: i64,
        /// The state of the key then, if the operation was about one key.
        pair: Option<KeyState>,
    },
    /// It was certainly not executed.
    NotDone,
    /// The user may not do it.
    Refused,
    /// The outcome is unknown.
    Unknown,
}

impl ClientResponse {
    /// What the client of an operation learns from a member's response.
    pub(crate) fn of(id: OperationId, action: Action, response: Response<'_>) -> ClientResponse {
        match response {
            Response::Written { result: Err(Rejection::User(_)), .. }
            | Response::Read { result: Err(Rejection::User(_)), .. } => ClientResponse::Refused,
            Response::Written { result: Err(Rejection::NoSpace), .. } => ClientResponse::NotDone,
            Response::Written { result, revision } => {
                let pair =
                    outcome_of(action, result, revision).and_then(|outcome| outcome.pair(id));
                ClientResponse::Done { revision, pair }
            }
            Response::Read { state, result } => {
                let first = result.as_ref().ok().and_then(|range| range.kvs.first());
                let pair = first.and_then(pair_of).map(|(_, pair)| pair);
                ClientResponse::Done { revision: state.revision(), pair }
            }
            Response::Failed(failure) if failure.is_certainly_not_done() => ClientResponse::NotDone,
            Response::Failed(_) => ClientResponse::Unknown,
        }
    }
}
