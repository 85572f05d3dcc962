//! Records the outcome of every check of a run, and decides which violations end the run.

use std::cell::RefCell;

use tenure_verdicts::{Checks, Verdict, Verdicts};

use super::violation::{CheckResult, Violation};
use crate::rule::Rule;

/// The checks of all rules in one run.
///
/// A checker calls [`Judge::require`] or [`Judge::skip`] each time a rule's subject occurs, and
/// neither of them otherwise.
#[derive(Clone, Debug)]
pub(crate) struct Judge {
    /// The checks of each rule, in the order of [`Rule::ALL`].
    checks: RefCell<[Checks; Rule::ALL.len()]>,
    rules_off: Vec<Rule>,
}

impl Judge {
    /// Creates a judge for which a violation of one of `rules_off` does not end the run.
    pub(crate) fn new(rules_off: Vec<Rule>) -> Judge {
        Judge { checks: RefCell::new([Checks::default(); Rule::ALL.len()]), rules_off }
    }

    /// Records a check of `rule`, and returns a violation unless `holds` is true or the rule is
    /// off. `cause` is called only for a violation.
    ///
    /// The checker goes on after a violation of a rule that is off, so that its other rules are
    /// still checked. It must not assume that `holds` was true.
    #[inline]
    pub(crate) fn require(
        &self,
        rule: Rule,
        holds: bool,
        cause: impl FnOnce() -> String,
    ) -> CheckResult {
        self.record(rule, if holds { Verdict::Passed } else { Verdict::Failed });
        if holds || self.rules_off.contains(&rule) {
            return Ok(());
        }
        Err(Violation { checker: rule.name(), cause: cause() })
    }

    /// Records a check of `rule` that holds.
    pub(crate) fn pass(&self, rule: Rule) {
        self.record(rule, Verdict::Passed);
    }

    /// Records that the subject of `rule` has occurred, and cannot be judged for `reason`.
    pub(crate) fn skip(&self, rule: Rule, reason: &'static str) {
        self.record(rule, Verdict::Skipped(reason));
    }

    #[inline]
    fn record(&self, rule: Rule, outcome: Verdict) {
        self.checks.borrow_mut()[rule as usize].record(outcome);
    }

    /// Returns the verdict of each rule that is on, and whose subject has occurred.
    pub(crate) fn verdicts(&self) -> Verdicts {
        let checks = self.checks.borrow();
        let rules_on = Rule::ALL.iter().filter(|rule| !self.rules_off.contains(rule));
        rules_on.filter_map(|&rule| Some((rule.name(), checks[rule as usize].verdict()?))).collect()
    }
}

impl Default for Judge {
    fn default() -> Judge {
        Judge::new(Vec::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_rules_that_are_on_and_have_had_their_subject_get_a_verdict() {
        let judge = Judge::new(vec![Rule::Calm]);
        judge.require(Rule::Calm, false, String::new).unwrap();
        judge.require(Rule::Progress, true, String::new).unwrap();
        judge.require(Rule::Durability, false, String::new).unwrap_err();
        judge.skip(Rule::Recovery, "why");
        let expected = [
            ("durability", Verdict::Failed),
            ("progress", Verdict::Passed),
            ("recovery", Verdict::Skipped("why")),
        ];
        assert_eq!(judge.verdicts(), expected.into());
    }
}
