//! What a checker is.

use std::fmt;

use crate::history::History;
use crate::observation::Observation;
use crate::plan::Plan;

/// A violation of a rule.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    /// The rule, by its short name.
    pub checker: &'static str,
    /// The observed violation.
    pub cause: String,
}

impl Violation {
    /// A failed assertion in the code under test.
    pub(crate) fn of_panic(panic: &(dyn std::any::Any + Send)) -> Violation {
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

/// The result of a checker.
pub(crate) type Verdict<T = ()> = Result<T, Violation>;

/// Returns a violation found by `checker`, unless the rule holds. The cause is only computed if it
/// does not.
pub(crate) fn require(
    checker: &'static str,
    holds: bool,
    cause: impl FnOnce() -> String,
) -> Verdict {
    if holds { Ok(()) } else { Err(Violation { checker, cause: cause() }) }
}

/// The time of an observation, and what is known by then.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment<'a> {
    /// The simulated time.
    pub(crate) at_us: u64,
    /// What was decided before the run.
    pub(crate) plan: &'a Plan,
    /// All that was observed before.
    pub(crate) history: &'a History,
}

/// Checks one rule, or a few related ones. A checker sees the current and the past observations,
/// and nothing else.
pub(crate) trait Checker {
    /// The short names of its rules.
    const RULES: &'static [&'static str];

    /// Checks an observation. A checker ignores those that do not concern its rules.
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> Verdict;
}
