//! The verdict on a history: its partitions are checked one by one.

use std::collections::BTreeMap;
use std::fmt;

use crate::search::{Outcome, Search};
use crate::{HistoryOf, Model, OpId, Operation};

/// The verdict on a history.
#[derive(Clone, PartialEq, Eq, Debug)]
#[must_use]
pub enum Verdict {
    /// It is linearizable.
    Linearizable {
        /// For each partition, by its key, an order that explains all responses. Operations of
        /// unknown outcome that are in no order need not have happened.
        orders: Vec<Vec<OpId>>,
    },
    /// It is not linearizable.
    Violation(Violation),
    /// Unknown: no violation was found, but at least one partition exceeded the step budget. Not a
    /// pass.
    BudgetSpent {
        /// How many partitions exceeded the step budget.
        partitions: usize,
        /// The maximum number of steps for each partition.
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

/// Why a history is not linearizable: the longest possible order and the operation that does not
/// fit, for the first such partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// All operations of the partition, in the order recorded.
    pub operations: Vec<OpId>,
    /// An order with as many completed operations as possible before the responses contradict the
    /// model.
    pub longest: Vec<OpId>,
    /// The remaining operation that was completed first. It would have to be next, or soon, and the
    /// model allows neither.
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
            "{what} of client {client}, called at {called} and completed at {returned}, cannot be linearized: \
             at best {placed} operations of {all} can be ordered, and then the state is {state}"
        )
    }

    /// The states before the longest order and after each of its operations.
    pub(crate) fn states<M: Model>(&self, model: &M, history: &HistoryOf<M>) -> Vec<M::State> {
        let mut states = vec![model.initial()];
        for operation in self.longest.iter().map(|&id| history.operation(id)) {
            let next = model.step(&states[states.len() - 1], &operation.input, operation.output());
            states.push(next.expect("the model allows the longest order"));
        }
        states
    }
}

/// Checks `history` with `model`. The search of each partition is aborted after `max_steps`:
/// applications of the model, and comparisons with earlier attempts. A linearizable partition needs
/// little more than one step for each of its operations.
pub fn check<M: Model>(model: &M, history: &HistoryOf<M>, max_steps: u64) -> Verdict {
    let mut orders = Vec::new();
    let mut given_up = 0;
    for operations in partitions(model, history) {
        match Search::new(model, history, &operations).run(max_steps) {
            Outcome::Found(order) => orders.push(order),
            // A violation elsewhere would be certain, so the others are checked anyway.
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

/// The operations of each key, or all together if some of them concern all keys.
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
