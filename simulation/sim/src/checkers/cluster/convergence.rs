//! Checks the liveness of a healed cluster (behaviours F2, Q3): the majority acknowledges a write,
//! a membership change completes, and at the end all members have equal states.

use tenure_kv::KvReplica;

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::judge::Judge;
use crate::checkers::violation::CheckResult;
use crate::observation::{Activity, Goal, MemberView, Observation};
use crate::rule::Rule;

/// Reports goals that a healed cluster fails to reach, and compares the members' final states.
#[derive(Clone, Default, Debug)]
pub(crate) struct Convergence;

impl Checker for Convergence {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        let judge = moment.judge;
        match observation {
            Observation::Workload(Activity::Stuck { goal, .. }) => {
                judge.require(rule_of(*goal), false, || observation.to_string())
            }
            Observation::Workload(Activity::Reached { goal }) => {
                judge.pass(rule_of(*goal));
                Ok(())
            }
            Observation::Workload(Activity::Untested { goal, reason }) => {
                judge.skip(rule_of(*goal), reason);
                Ok(())
            }
            Observation::Workload(Activity::AtRest { members }) => check_equal(judge, members),
            _ => Ok(()),
        }
    }
}

fn rule_of(goal: Goal) -> Rule {
    match goal {
        Goal::Progress => Rule::Progress,
        Goal::Convergence => Rule::Convergence,
        Goal::Change => Rule::ChangeCompletes,
        Goal::NobodyWaits => Rule::WaitingEnds,
    }
}

fn check_equal(judge: &Judge, members: &[MemberView<'_>]) -> CheckResult {
    let mut first = None;
    for member in members {
        let its = member.replica.store().snapshot().hash_kv(0);
        let expected = first.get_or_insert(its);
        judge.require(Rule::Convergence, *expected == its, || {
            format!(
                "the keys of {} have another hash than those of others: {its:?}, not {expected:?}",
                member.id()
            )
        })?;
        member.replica.machine().into_iter().for_each(tenure_kv::Kv::check_invariants);
    }
    Ok(())
}
