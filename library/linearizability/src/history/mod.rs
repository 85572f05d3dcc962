//! The history: the requests and responses of clients, with their times. The code that runs the
//! clients records it, with simulated time or, for real processes, with a clock.

use std::collections::BTreeMap;
use std::fmt;

/// The id of an operation in a history. Ids increase with each call of [`History::invoke`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct OpId(usize);

impl fmt::Display for OpId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}", self.0)
    }
}

/// A client's request, and its response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operation<I, O> {
    /// The id of the client that sent the request.
    pub client: u64,
    /// The request.
    pub input: I,
    /// The time of the call. The operation cannot take effect before this time.
    pub called: u64,
    /// The response. Without one it is unknown whether and when the operation takes effect.
    pub response: Option<Response<O>>,
}

impl<I, O> Operation<I, O> {
    /// The output, if there was a response.
    pub fn output(&self) -> Option<&O> {
        self.response.as_ref().map(|response| &response.output)
    }

    /// The time of the response, if there was one. The operation has taken effect by this time.
    pub fn returned(&self) -> Option<u64> {
        self.response.as_ref().map(|response| response.at)
    }
}

/// The response to a request, and the time at which it arrived.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Response<O> {
    /// The result that the client received.
    pub output: O,
    /// The time at which the client received the response.
    pub at: u64,
}

/// The requests and responses of all clients.
///
/// Times are numbers on a common scale that never runs backwards. The operations may be recorded in
/// any order, so the records of separate clients can be copied in one after another. If a response
/// and another client's call have the same time, either may have been first; the operations of one
/// client are taken in the order recorded.
///
/// An operation that is neither [completed](History::complete) nor [withdrawn](History::withdraw)
/// has an unknown outcome, and its client may continue with another operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct History<I, O> {
    operations: BTreeMap<OpId, Operation<I, O>>,
    /// The id of the next operation. Withdrawn operations are counted too, so that ids are never
    /// reused.
    next_id: usize,
}

impl<I, O> Default for History<I, O> {
    fn default() -> Self {
        Self::new()
    }
}

impl<I, O> History<I, O> {
    /// Creates an empty history.
    pub fn new() -> Self {
        Self { operations: BTreeMap::new(), next_id: 0 }
    }

    /// Records that `client` sends the request `input` at time `at`, and returns the id of the
    /// operation. The time must be read before the request is sent.
    pub fn invoke(&mut self, client: u64, input: I, at: u64) -> OpId {
        let id = OpId(self.next_id);
        self.next_id += 1;
        self.operations.insert(id, Operation { client, input, called: at, response: None });
        id
    }

    /// Records that the operation `id` returned `output` at time `at`. The time must be read after
    /// the response has arrived.
    ///
    /// # Panics
    ///
    /// If the operation is not in the history or already has a response, or if `at` is before its
    /// call.
    pub fn complete(&mut self, id: OpId, output: O, at: u64) {
        let operation =
            self.operations.get_mut(&id).expect("only an operation that was invoked is completed");
        assert!(operation.response.is_none(), "{id} is completed once");
        assert!(
            operation.called <= at,
            "{id} is completed at {at}, before its call at {}",
            operation.called
        );
        operation.response = Some(Response { output, at });
    }

    /// Removes the operation `id`, which has certainly not taken effect and never will.
    ///
    /// # Panics
    ///
    /// If the operation is not in the history, or has a response.
    pub fn withdraw(&mut self, id: OpId) {
        let operation =
            self.operations.remove(&id).expect("only an operation that was invoked is withdrawn");
        assert!(operation.response.is_none(), "{id} was completed, so it has happened");
    }

    /// The operations, in the order in which they were recorded.
    pub fn operations(&self) -> impl Iterator<Item = (OpId, &Operation<I, O>)> {
        self.operations.iter().map(|(&id, operation)| (id, operation))
    }

    /// Returns the operation `id`. Panics if it was withdrawn, or is not in this history.
    pub fn operation(&self, id: OpId) -> &Operation<I, O> {
        self.operations.get(&id).expect("an operation of this history")
    }
}

#[cfg(test)]
mod tests;
