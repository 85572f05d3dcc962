//! Checks the liveness of a healed cluster (behaviours F2, Q3): the majority acknowledges a write,
//! a membership change completes, and at the end all members have equal states.

use tenure_kv::KvReplica;

use crate::checkers::checker::{Checker, Moment, Verdict, require};
use crate::observation::{Activity, Goal, MemberView, Observation};

const PROGRESS: &str = "progress";
const CONVERGENCE: &str = "convergence";
const CHANGE: &str = "change-completes";
const WAITING: &str = "waiting-ends";
const MOVES: &str = "leader-moves";
const STAYS: &str = "leader-stays";

/// Reports goals that a healed cluster fails to reach, and compares the members' final states.
#[derive(Clone, Default, Debug)]
pub(crate) struct Convergence;

impl Checker for Convergence {
    const RULES: &'static [&'static str] = &[PROGRESS, CONVERGENCE, CHANGE, WAITING, MOVES, STAYS];

    #[inline]
    fn observe(&mut self, _: &Moment<'_>, observation: &Observation<'_>) -> Verdict {
        match observation {
            Observation::Workload(Activity::Stuck { goal, .. }) => {
                let rule = match goal {
                    Goal::Progress => PROGRESS,
                    Goal::Convergence => CONVERGENCE,
                    Goal::Change => CHANGE,
                    Goal::NobodyWaits => WAITING,
                    Goal::LeaderMoves => MOVES,
                    Goal::LeaderStays => STAYS,
                };
                require(rule, false, || observation.to_string())
            }
            Observation::Workload(Activity::AtRest { members }) => check_equal(members),
            _ => Ok(()),
        }
    }
}

fn check_equal(members: &[MemberView<'_>]) -> Verdict {
    let mut first = None;
    for member in members {
        let its = member.replica.store().snapshot().hash_kv(0);
        let expected = first.get_or_insert(its);
        require(CONVERGENCE, *expected == its, || {
            format!(
                "the keys of {} have another hash than those of others: {its:?}, not {expected:?}",
                member.id()
            )
        })?;
        member.replica.machine().into_iter().for_each(tenure_kv::Kv::check_invariants);
    }
    Ok(())
}
