//! The violations that checkers report.

use std::fmt;

/// A violation of a rule.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The short name of the violated rule, such as `election-safety`.
    pub checker: &'static str,
    /// A description of the violation.
    pub cause: String,
}

impl Violation {
    /// Converts a panic, such as a failed assertion in the code under test, into a violation.
    pub(crate) fn from_panic(panic: &(dyn std::any::Any + Send)) -> Violation {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("no text");
        Violation { checker: "assertion", cause: text.to_owned() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.checker, self.cause)
    }
}

/// The result of a check: an error if a rule is violated.
pub(crate) type CheckResult<T = ()> = Result<T, Violation>;
