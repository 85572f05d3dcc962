//! The behaviour of the object for a single client, as defined by the user.

use std::fmt::Debug;

use crate::History;

/// A history of the operations of a model.
pub type HistoryOf<M> = History<<M as Model>::Input, <M as Model>::Output>;

/// A sequential object: a state, and the effect of each operation on it.
///
/// The object must be deterministic: the next state is a function of the state and the operation.
/// [`step`](Model::step) must not check parts of an output that do not depend on the state (a
/// random id, a time).
pub trait Model {
    /// Everything that a response can depend on. It should be cheap to compare and to create: the
    /// search keeps one for each configuration that it has visited.
    type State: Ord + Debug;
    /// A request. Equal inputs have the same effect on equal states, whichever client sends them.
    type Input: PartialEq + Debug;
    /// The response to a request.
    type Output: Debug;
    /// Identifies a part of the object, if its parts are independent of each other.
    type Key: Ord;

    /// The state before the first operation, both for the part of any one key and for the whole.
    fn initial(&self) -> Self::State;

    /// The state after `input` at `state`, or none if the operation cannot have had this output
    /// there.
    ///
    /// Without an output the response is unknown: then the model returns the operation's effect on
    /// this state, and none only if the operation cannot take effect there. The more it rules out,
    /// the shorter the search: for example, a write of unknown outcome cannot have a revision that
    /// a response gives to another write.
    fn step(
        &self,
        state: &Self::State,
        input: &Self::Input,
        output: Option<&Self::Output>,
    ) -> Option<Self::State>;

    /// Whether the operation leaves the state unchanged, *whatever the state*, wherever it can have
    /// this output: a read, or a comparison that did not hold. This makes the search much shorter
    /// if there are many concurrent reads. A write that happens to write the current value does not
    /// count.
    fn is_read_only(&self, input: &Self::Input, output: Option<&Self::Output>) -> bool {
        let _ = (input, output);
        false
    }

    /// The one key that an operation reads and writes. None means that it concerns all keys (a
    /// transaction, a range): then the history is checked as a whole.
    ///
    /// Even a single such operation is expensive: the number of orders to try depends on all
    /// clients of the history instead of those of one key, and each visited state includes all
    /// keys. If several keys are always used together, one common key for all of them is cheaper.
    fn partition(&self, input: &Self::Input) -> Option<Self::Key>;

    /// A short description of an operation, for messages.
    fn describe(&self, input: &Self::Input, output: Option<&Self::Output>) -> String {
        match output {
            Some(output) => format!("{input:?} → {output:?}"),
            None => format!("{input:?} → ?"),
        }
    }

    /// A short description of a state, for messages.
    fn describe_state(&self, state: &Self::State) -> String {
        format!("{state:?}")
    }
}
