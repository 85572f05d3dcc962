//! The record of a run's checks. The first violation of a rule that is on ends the run.
//!
//! A checker records one check each time that its rule's subject occurs. The subject of most rules
//! is a response, so a request that a fault has left without one is no check.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use tenure_verdicts::{Checks, Verdict, Verdicts};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::checkers::Violation;
use crate::rules::Rule;

/// The time for which a run continues after a violation of a rule that is off. The script relies on
/// the rules, so it may then wait for something that never happens.
const TIME_AFTER_IGNORED_VIOLATION: Duration = Duration::from_mins(5);

/// A handle with which checkers record their checks.
#[derive(Clone)]
pub struct Report(Rc<Shared>);

struct Shared {
    /// The only rule that is on, or `None` if all are.
    only_rule: Option<Rule>,
    state: RefCell<State>,
    /// Wakes [`Report::ended`] when `State::ends_at` has changed.
    is_ending: Notify,
}

#[derive(Default)]
struct State {
    checks: BTreeMap<Rule, Checks>,
    violation: Option<Violation>,
    /// The time at which the run ends, even if its script has not.
    ends_at: Option<Instant>,
}

impl Report {
    /// Creates a report in which only the rule `only_rule` is on, or all rules if it is `None`.
    pub fn new(only_rule: Option<Rule>) -> Report {
        Report(Rc::new(Shared { only_rule, state: RefCell::default(), is_ending: Notify::new() }))
    }

    // ---- Checks ---------------------------------------------------------------------------------

    /// Records that `rule` has held.
    pub fn pass(&self, rule: Rule) {
        self.record(rule, Verdict::Passed);
    }

    /// Records that the subject of `rule` has occurred, but cannot be judged.
    pub fn skip(&self, rule: Rule, reason: &'static str) {
        tracing::info!("checker: {} is skipped: {reason}", rule.name());
        self.record(rule, Verdict::Skipped(reason));
    }

    /// Records a violation of `rule`, which `what` describes.
    pub fn fail(&self, rule: Rule, what: String) {
        if self.is_on(rule) {
            self.record(rule, Verdict::Failed);
            self.0.state.borrow_mut().violation.get_or_insert(Violation::new(rule.name(), what));
            self.end_within(Duration::ZERO);
        } else {
            tracing::info!("checker: {} is off, and violated: {what}", rule.name());
            self.end_within(TIME_AFTER_IGNORED_VIOLATION);
        }
    }

    /// Records a violation after which the run cannot continue, even if `rule` is off.
    pub fn abort(&self, rule: Rule, what: String) {
        self.fail(rule, what);
        self.end_within(Duration::ZERO);
    }

    /// Records a violation of `rule`, described by `what`, unless `holds` is true.
    pub fn require(&self, holds: bool, rule: Rule, what: impl FnOnce() -> String) {
        self.require_unless(None, holds, rule, what);
    }

    /// Like [`Report::require`], but with an `excuse` an apparent violation is a skipped check. So
    /// a fault that hides behind the excuse raises the share of the rule's skipped runs.
    pub fn require_unless(
        &self,
        excuse: Option<&'static str>,
        holds: bool,
        rule: Rule,
        what: impl FnOnce() -> String,
    ) {
        match excuse {
            _ if holds => self.pass(rule),
            Some(reason) => self.skip(rule, reason),
            None => self.fail(rule, what()),
        }
    }

    /// Records the result of one of the workload's checkers as a check of `rule`.
    pub fn verdict(&self, rule: Rule, result: Result<(), Violation>) {
        match result {
            Ok(()) => self.pass(rule),
            Err(violation) => self.fail(rule, violation.what),
        }
    }

    /// Awaits `happens`. If it does not complete within `limit`, ends the run with a violation, and
    /// never returns.
    pub async fn within<T>(
        &self,
        limit: Duration,
        rule: Rule,
        what: &str,
        happens: impl Future<Output = T>,
    ) -> T {
        if let Ok(result) = tokio::time::timeout(limit, Box::pin(happens)).await {
            self.pass(rule);
            return result;
        }
        self.abort(rule, format!("not within {limit:?}: {what}"));
        std::future::pending().await
    }

    fn is_on(&self, rule: Rule) -> bool {
        self.0.only_rule.is_none_or(|only| only == rule)
    }

    fn record(&self, rule: Rule, outcome: Verdict) {
        if self.is_on(rule) {
            self.0.state.borrow_mut().checks.entry(rule).or_default().record(outcome);
        }
    }

    // ---- The end of the run ---------------------------------------------------------------------

    fn end_within(&self, time: Duration) {
        let at = Instant::now() + time;
        let ends_at = &mut self.0.state.borrow_mut().ends_at;
        if ends_at.is_none_or(|earlier| at < earlier) {
            *ends_at = Some(at);
            self.0.is_ending.notify_one();
        }
    }

    /// Waits until a violation ends the run.
    pub async fn ended(&self) {
        loop {
            let ends_at = self.0.state.borrow().ends_at;
            match ends_at {
                // No timer fires during a busy loop.
                Some(at) if at <= Instant::now() => return,
                Some(at) => tokio::select! {
                    biased;
                    () = self.0.is_ending.notified() => {}
                    () = sleep_until(at) => {}
                },
                None => self.0.is_ending.notified().await,
            }
        }
    }

    /// The first violation of a rule that is on.
    pub fn violation(&self) -> Option<Violation> {
        self.0.state.borrow().violation.clone()
    }

    /// The checks of each rule so far.
    pub fn checks(&self) -> BTreeMap<Rule, Checks> {
        self.0.state.borrow().checks.clone()
    }

    /// The verdicts of the rules whose subjects have occurred.
    pub fn verdicts(&self) -> Verdicts {
        let checks = &self.0.state.borrow().checks;
        checks.iter().filter_map(|(rule, checks)| Some((rule.name(), checks.verdict()?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_excuse_turns_only_a_violation_into_a_skipped_check() {
        let report = Report::new(None);
        report.require_unless(Some("why"), true, Rule::Budgets, String::new);
        report.require_unless(Some("why"), false, Rule::Permissions, String::new);
        assert_eq!(report.violation(), None);
        report.require_unless(None, false, Rule::OneCluster, String::new);
        let expected = [
            ("budgets", Verdict::Passed),
            ("permissions", Verdict::Skipped("why")),
            ("one-cluster", Verdict::Failed),
        ];
        assert_eq!(report.verdicts(), Verdicts::from(expected));
    }

    #[tokio::test(start_paused = true)]
    async fn a_rule_that_is_off_has_no_verdict_and_ends_the_run_late() {
        let report = Report::new(Some(Rule::Budgets));
        let began = Instant::now();
        report.fail(Rule::Permissions, String::new());
        report.ended().await;
        assert_eq!(began.elapsed(), TIME_AFTER_IGNORED_VIOLATION);
        assert_eq!((report.violation(), report.verdicts()), (None, Verdicts::new()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_timeout_ends_the_run_even_if_its_rule_is_off() {
        let report = Report::new(Some(Rule::Budgets));
        let began = Instant::now();
        let limit = Duration::from_secs(1);
        tokio::select! {
            () = report.within(limit, Rule::WaitingEnds, "", std::future::pending()) => {}
            () = report.ended() => {}
        }
        assert_eq!((began.elapsed(), report.violation()), (limit, None));
    }
}
