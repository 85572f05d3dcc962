//! The `Checker` trait, and the violations that checkers report.

use std::fmt;

use tenure_sim_cluster::history::History;

use crate::observation::Observation;
use crate::plan::Plan;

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
pub(crate) type Verdict<T = ()> = Result<T, Violation>;

/// Returns a violation of the rule named `checker` if `holds` is false. `cause` is called only in
/// that case.
pub(crate) fn require(
    checker: &'static str,
    holds: bool,
    cause: impl FnOnce() -> String,
) -> Verdict {
    if holds { Ok(()) } else { Err(Violation { checker, cause: cause() }) }
}

/// The context in which a checker sees an observation: the simulated time, the run's parameters,
/// and the facts accumulated from earlier observations.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment<'a> {
    /// The simulated time of the observation, in microseconds.
    pub(crate) at_us: u64,
    /// The parameters of the run.
    pub(crate) plan: &'a Plan,
    /// The state accumulated from all earlier observations.
    pub(crate) history: &'a History,
}

/// A checker of one rule, or of a few related rules. It sees only the run's parameters and the
/// run's observable events (observations) so far.
pub(crate) trait Checker {
    /// The short names of the rules that this checker enforces.
    const RULES: &'static [&'static str];

    /// Checks one observable event of the run. Events that do not concern the checker's rules are
    /// ignored.
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> Verdict;
}
