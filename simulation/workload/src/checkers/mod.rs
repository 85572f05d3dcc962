//! The checkers of a recorded history. Each checks the same history against a different rule, which
//! its module states.

mod changes;
mod order;
mod sequential;

use crate::history::Operation;

/// A violation of a rule, as found by a checker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The name of the checker that found the violation.
    pub checker: &'static str,
    /// A description of the violation.
    pub what: String,
}

impl Violation {
    /// Creates a violation that `checker` has found, with the description `what`.
    pub fn new(checker: &'static str, what: String) -> Violation {
        Violation { checker, what }
    }
}

/// A function that checks a history against one rule.
pub type HistoryChecker = fn(&[Operation]) -> Result<(), Violation>;

/// The checkers that [`verdict_of`] runs, with their names.
pub const HISTORY_CHECKERS: [(&str, HistoryChecker); 3] = [
    (order::CHECKER, order::verdict_of),
    (changes::CHECKER, changes::verdict_of),
    (sequential::CHECKER, sequential::verdict_of),
];

/// Runs all checkers on a history, and returns the first violation as the error.
///
/// `operations` must be ordered by id. Keys are checked in groups of three, so if it includes one
/// operation on a group, it must include all of them.
pub fn verdict_of(operations: &[Operation]) -> Result<(), Violation> {
    HISTORY_CHECKERS.iter().try_for_each(|(_, check)| check(operations))
}

#[cfg(test)]
mod tests;
