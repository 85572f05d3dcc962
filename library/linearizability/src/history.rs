//! The requests and responses of clients, with their times. Recorded by the code that runs the
//! clients: a simulator with its own time, or a test of real processes that reads a clock.

use std::collections::BTreeMap;
use std::fmt;

/// The id of an operation in a history, in the order of the calls of [`History::invoke`].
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
    /// The client.
    pub client: u64,
    /// The request.
    pub input: I,
    /// The time of the call: the operation has not taken effect before.
    pub called: u64,
    /// The response. Without one it is unknown whether and when the operation takes effect.
    pub response: Option<Response<O>>,
}

impl<I, O> Operation<I, O> {
    /// The output, if there was a response.
    pub fn output(&self) -> Option<&O> {
        self.response.as_ref().map(|response| &response.output)
    }

    /// The time of the response: the operation has taken effect by then.
    pub fn returned(&self) -> Option<u64> {
        self.response.as_ref().map(|response| response.at)
    }
}

/// The response to a client, and its time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Response<O> {
    /// The output.
    pub output: O,
    /// The time.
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
    /// Also counts withdrawn operations, so that ids are never reused.
    next_id: usize,
}

impl<I, O> Default for History<I, O> {
    fn default() -> Self {
        Self::new()
    }
}

impl<I, O> History<I, O> {
    /// An empty history.
    pub fn new() -> Self {
        Self { operations: BTreeMap::new(), next_id: 0 }
    }

    /// `client` calls `input`. The time must be read before the request is sent.
    pub fn invoke(&mut self, client: u64, input: I, at: u64) -> OpId {
        let id = OpId(self.next_id);
        self.next_id += 1;
        self.operations.insert(id, Operation { client, input, called: at, response: None });
        id
    }

    /// The client of `id` receives `output`. The time must be read after the response has arrived.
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

    /// `id` has certainly not taken effect, and never will: it is removed from the history.
    pub fn withdraw(&mut self, id: OpId) {
        let operation =
            self.operations.remove(&id).expect("only an operation that was invoked is withdrawn");
        assert!(operation.response.is_none(), "{id} was completed, so it has happened");
    }

    /// The operations, in the order in which they were recorded.
    pub fn operations(&self) -> impl Iterator<Item = (OpId, &Operation<I, O>)> {
        self.operations.iter().map(|(&id, operation)| (id, operation))
    }

    /// One operation, which must have been invoked here and not withdrawn.
    pub fn operation(&self, id: OpId) -> &Operation<I, O> {
        self.operations.get(&id).expect("an operation of this history")
    }
}

#[cfg(test)]
mod tests;
