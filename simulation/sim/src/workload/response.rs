//! A member's response, and what its client learns from it.

use tenure_replica::Failure;
use tenure_store::{RangeResponse, Rejection, Snapshot};

use super::action::Action;
use super::keys::{KeyState, OperationId, pair_of};
use super::outcome::outcome_of;

/// The outcome of an operation, as the member reports it.
#[derive(Clone, Copy, Debug)]
pub enum Response<'a> {
    /// A write's log entry was applied: the store has either executed the write, or rejected it
    /// deterministically.
    Written {
        /// The store's response or rejection.
        result: &'a Result<tenure_store::Response, Rejection>,
        /// The store's revision after the write.
        revision: i64,
    },
    /// A read was served.
    Read {
        /// The state from which the read was served.
        state: &'a Snapshot,
        /// The store's response or rejection.
        result: &'a Result<RangeResponse, Rejection>,
    },
    /// The request failed without a result from the store, for example by a timeout.
    Failed(Failure),
}

/// The outcome of an operation, as its client knows it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClientResponse {
    /// The client has received the operation's result.
    Done {
        /// The store's revision in the response.
        revision: i64,
        /// The state of the key after the operation, if the operation was about one key.
        pair: Option<KeyState>,
    },
    /// The operation was certainly not executed.
    NotDone,
    /// The operation was refused by authentication or authorization.
    Refused,
    /// The operation may or may not have been executed.
    Unknown,
}

impl ClientResponse {
    /// Converts a member's response into the outcome that the client learns from it.
    pub(crate) fn from_response(
        id: OperationId,
        action: Action,
        response: Response<'_>,
    ) -> ClientResponse {
        match response {
            Response::Written { result: Err(Rejection::User(_)), .. }
            | Response::Read { result: Err(Rejection::User(_)), .. } => ClientResponse::Refused,
            Response::Written {
                result: Err(Rejection::NoSpace | Rejection::SerialReused), ..
            } => ClientResponse::NotDone,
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
            Response::Failed(failure) if failure.is_certainly_not_executed() => {
                ClientResponse::NotDone
            }
            Response::Failed(_) => ClientResponse::Unknown,
        }
    }
}
