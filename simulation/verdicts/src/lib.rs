//! The verdicts of a simulator's rules: passed, failed, or skipped with a reason.
//!
//! A rule has a *subject*, the situation that it judges, such as a transfer of leadership. Each
//! time the subject occurs, the rule's checker records one check in [`Checks`]. If the checker
//! cannot judge that occurrence, it records a skipped check, and must not just return. The checks
//! of a run give its [`Verdict`], and a [`Table`] sums up the verdicts of a batch of runs.
//!
//! This crate knows no rule and no simulator.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod table;

use std::collections::BTreeMap;
use std::fmt;

pub use table::{Blind, Table};

/// A rule may skip one in this many of its checks in a run, and of the runs in a batch.
const MAX_SKIPPED_ONE_IN: u64 = 5;

/// The outcome of one rule in one run that contains the rule's subject.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The rule was judged, and held.
    Passed,
    /// The rule was violated.
    Failed,
    /// The rule could not be judged, for this reason.
    Skipped(&'static str),
}

/// The verdicts of one run, by the name of the rule. A rule is absent if its subject did not occur.
pub type Verdicts = BTreeMap<&'static str, Verdict>;

/// The checks of one rule in one run.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Checks {
    passed: u64,
    skipped: u64,
    has_failed: bool,
    /// The reason for the first skipped check.
    reason: &'static str,
}

impl Checks {
    /// Records the outcome of one check.
    #[inline]
    pub fn record(&mut self, outcome: Verdict) {
        match outcome {
            Verdict::Passed => self.passed += 1,
            Verdict::Failed => self.has_failed = true,
            Verdict::Skipped(reason) => {
                if self.skipped == 0 {
                    self.reason = reason;
                }
                self.skipped += 1;
            }
        }
    }

    /// The numbers of checks that have passed, and that were skipped.
    pub fn counts(&self) -> (u64, u64) {
        (self.passed, self.skipped)
    }

    /// Returns the run's verdict, or `None` if there was no check. The verdict is `Skipped` if more
    /// than a fifth of the checks were skipped.
    pub fn verdict(&self) -> Option<Verdict> {
        if self.has_failed {
            Some(Verdict::Failed)
        } else if skips_too_many(self.skipped, self.skipped + self.passed) {
            Some(Verdict::Skipped(self.reason))
        } else {
            (self.passed > 0).then_some(Verdict::Passed)
        }
    }
}

fn skips_too_many(skipped: u64, total: u64) -> bool {
    skipped * MAX_SKIPPED_ONE_IN > total
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Verdict::Passed => write!(f, "passed"),
            Verdict::Failed => write!(f, "failed"),
            Verdict::Skipped(reason) => write!(f, "skipped: {reason}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Failed, Passed, Skipped};
    use super::*;

    fn verdict_of(outcomes: &[Verdict]) -> Option<Verdict> {
        let mut checks = Checks::default();
        for &outcome in outcomes {
            checks.record(outcome);
        }
        checks.verdict()
    }

    #[test]
    fn a_run_without_the_subject_has_no_verdict() {
        assert_eq!(verdict_of(&[]), None);
    }

    #[test]
    fn one_failed_check_fails_the_run() {
        assert_eq!(verdict_of(&[Passed, Failed, Skipped("a"), Passed]), Some(Failed));
    }

    #[test]
    fn a_run_is_skipped_if_more_than_a_fifth_of_its_checks_are() {
        assert_eq!(verdict_of(&[Passed, Passed, Passed, Passed, Skipped("a")]), Some(Passed));
        assert_eq!(verdict_of(&[Passed, Passed, Passed, Skipped("a")]), Some(Skipped("a")));
        assert_eq!(verdict_of(&[Skipped("a"), Skipped("b")]), Some(Skipped("a")));
    }
}
