//! Checkers that check the clients' answers. Each checks the same history for another rule, and
//! cites that rule.

mod changes;
mod order;
mod sequential;

use crate::history::Operation;

/// A violation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The checker that found it.
    pub checker: &'static str,
    /// What is wrong.
    pub what: String,
}

impl Violation {
    /// What `checker` has found.
    pub fn new(checker: &'static str, what: String) -> Violation {
        Violation { checker, what }
    }
}

/// Checks complete groups: all operations of each, in the order of their ids.
pub fn verdict_of(operations: &[Operation]) -> Result<(), Violation> {
    order::verdict_of(operations)?;
    changes::verdict_of(operations)?;
    sequential::verdict_of(operations)
}

#[cfg(test)]
mod tests;
