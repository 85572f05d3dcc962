//! The sequential specification of the object under test, which the user of this crate provides.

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
    /// The state of the object: everything that a response can depend on. A state should be cheap
    /// to compare and to create, because the search keeps one for each point that it has visited.
    type State: Ord + Debug;
    /// A request. Equal inputs have the same effect on equal states, whichever client sends them.
    type Input: PartialEq + Debug;
    /// The response to a request.
    type Output: Debug;
    /// Identifies an independent part of the object under test, such as one key of a key-value
    /// store. The operations on each part can be checked separately.
    type Key: Ord;

    /// The state before the first operation. The same state is used whether the checker examines a
    /// single key or the whole object.
    fn initial(&self) -> Self::State;

    /// Applies `input` to `state`. Returns the next state, or `None` if the operation cannot return
    /// `output` in that state.
    ///
    /// If `output` is `None`, the response is unknown. The model then returns the state after the
    /// operation, or `None` only if the operation cannot take effect in that state. The more the
    /// model rules out, the shorter the search. For example, a write of unknown outcome cannot have
    /// a revision that a response assigns to another write.
    fn step(
        &self,
        state: &Self::State,
        input: &Self::Input,
        output: Option<&Self::Output>,
    ) -> Option<Self::State>;

    /// Whether the operation leaves the state unchanged in *every* state in which it can return
    /// `output`, like a read or a failed comparison. A write that happens to write the current
    /// value is not read-only. Implementing this shortens the search greatly if there are many
    /// concurrent reads.
    fn is_read_only(&self, input: &Self::Input, output: Option<&Self::Output>) -> bool {
        let _ = (input, output);
        false
    }

    /// The single key that an operation reads and writes, or `None` if it concerns several keys (a
    /// transaction, a range). With any such operation, the history is checked as a whole.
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
