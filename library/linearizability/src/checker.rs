//! The checker's entry point: splits a history into partitions, and checks them one by one.

use std::collections::BTreeMap;
use std::fmt;

use crate::search::{Outcome, Search};
use crate::{HistoryOf, Model, OpId, Operation};

/// The result of checking a history for linearizability.
#[derive(Clone, PartialEq, Eq, Debug)]
#[must_use]
pub enum Verdict {
    /// The history is linearizable.
    Linearizable {
        /// One linearization for each partition (the operations on one key, or the whole history),
        /// in key order. An operation of unknown outcome that is in no linearization counts as
        /// never having taken effect.
        orders: Vec<Vec<OpId>>,
    },
    /// The history is not linearizable.
    Violation(Violation),
    /// The result is unknown: no violation was found, but the search gave up on at least one key,
    /// or on the whole history, after `max_steps` steps. This must not be treated as a pass.
    BudgetSpent {
        /// The number of partitions (independently checked parts of the history) on which the
        /// search gave up.
        partitions: usize,
        /// The limit on search steps for each partition (independently checked part of the
        /// history).
        max_steps: u64,
    },
}

impl Verdict {
    /// Whether it is certain that the history is linearizable.
    pub fn is_linearizable(&self) -> bool {
        matches!(self, Verdict::Linearizable { .. })
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Verdict::Linearizable { .. } => write!(f, "linearizable"),
            Verdict::Violation(Violation { longest, stuck, .. }) => {
                write!(
                    f,
                    "not linearizable: {stuck} cannot be linearized after {} operations",
                    longest.len()
                )
            }
            Verdict::BudgetSpent { partitions, max_steps } => {
                write!(f, "unknown: {partitions} partitions were given up after {max_steps} steps")
            }
        }
    }
}

/// The evidence that a history is not linearizable: the longest valid order, and the operation that
/// cannot follow it. If keys are checked separately, it concerns the first key that fails.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// All operations of the part of the history that failed the check (one key, or the whole
    /// history), in the order recorded.
    pub operations: Vec<OpId>,
    /// A valid order of some of the operations, with as many completed operations as possible.
    pub longest: Vec<OpId>,
    /// The operation that cannot be linearized: the first to complete among those missing from
    /// `longest`, the longest valid order. The model rejects it at the end of that order, even if
    /// concurrent operations are inserted before it.
    pub stuck: OpId,
}

impl Violation {
    /// A description of the violation, in one sentence.
    pub fn explain<M: Model>(&self, model: &M, history: &HistoryOf<M>) -> String {
        let states = self.states(model, history);
        let state = states.last().map(|state| model.describe_state(state)).unwrap_or_default();
        let Operation { client, called, input, response } = history.operation(self.stuck);
        let what = model.describe(input, response.as_ref().map(|response| &response.output));
        let returned = response.as_ref().map(|response| response.at).unwrap_or_default();
        let placed = self.longest.len();
        let all = self.operations.len();
        format!(
            "{what} of client {client}, called at {called} and completed at {returned}, cannot \
             be linearized: at best {placed} operations of {all} can be ordered, and then the \
             state is {state}"
        )
    }

    /// Replays `longest`, the longest valid order of operations, on the model. Returns the initial
    /// state, followed by the state after each operation.
    pub(crate) fn states<M: Model>(&self, model: &M, history: &HistoryOf<M>) -> Vec<M::State> {
        let mut states = vec![model.initial()];
        for operation in self.longest.iter().map(|&id| history.operation(id)) {
            let next = model.step(&states[states.len() - 1], &operation.input, operation.output());
            states.push(next.expect("the model allows the longest order"));
        }
        states
    }
}

/// Checks whether `history` is linearizable with respect to `model`.
///
/// The operations on each key form a partition that is searched separately, if the model allows
/// that. The search of a partition is aborted after `max_steps` steps. A step is one call of
/// `Model::step`, or one comparison with a point that the search has already visited. A
/// linearizable partition needs little more than one step per operation.
pub fn check<M: Model>(model: &M, history: &HistoryOf<M>, max_steps: u64) -> Verdict {
    let mut orders = Vec::new();
    let mut given_up = 0;
    for operations in partitions(model, history) {
        match Search::new(model, history, &operations).run(max_steps) {
            Outcome::Found(order) => orders.push(order),
            // Continue: a violation in another partition would still be a definite result.
            Outcome::BudgetSpent => given_up += 1,
            Outcome::Exhausted { longest, stuck } => {
                return Verdict::Violation(Violation { operations, longest, stuck });
            }
        }
    }
    match given_up {
        0 => Verdict::Linearizable { orders },
        partitions => Verdict::BudgetSpent { partitions, max_steps },
    }
}

/// Groups the operations by key. If any operation concerns all keys, all operations form one
/// partition.
fn partitions<M: Model>(model: &M, history: &HistoryOf<M>) -> Vec<Vec<OpId>> {
    let mut by_key: BTreeMap<M::Key, Vec<OpId>> = BTreeMap::new();
    for (id, operation) in history.operations() {
        let Some(key) = model.partition(&operation.input) else {
            return vec![history.operations().map(|(id, _)| id).collect()];
        };
        by_key.entry(key).or_default().push(id);
    }
    by_key.into_values().collect()
}
