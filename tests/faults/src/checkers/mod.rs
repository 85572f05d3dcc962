//! Checkers that check the clients' answers. Each checks the same history for another rule, and cites
//! that rule.

mod changes;
mod order;
mod sequential;

use crate::history::Operation;

/// A violation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Violation {
    /// The checker that found it.
    pub(crate) checker: &'static str,
    pub(crate) what: String,
    /// A page that shows it.
    pub(crate) picture: Option<String>,
}

impl Violation {
    pub(crate) fn new(checker: &'static str, what: String) -> Violation {
        Violation { checker, what, picture: None }
    }
}

/// Checks complete groups: all operations of each, in the order of their ids.
pub(crate) fn verdict_of(operations: &[Operation]) -> Result<(), Violation> {
    order::verdict_of(operations)?;
    changes::verdict_of(operations)?;
    sequential::verdict_of(operations)
}

#[cfg(test)]
mod tests;
