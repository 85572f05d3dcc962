//! Checks that the library level does not rise while a member runs a release that lacks it.

use tenure_replica::LibraryLevel;

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::violation::CheckResult;
use crate::observation::Observation;
use crate::rule::Rule;

/// Checks each member's library level, in a run in which one member is never upgraded.
#[derive(Clone, Default, Debug)]
pub(crate) struct LibraryLevelWaits;

impl Checker for LibraryLevelWaits {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        match observation {
            Observation::Settled { member, .. } if moment.plan.keeps_old_library() => {
                let level = member.replica.library_level();
                moment.judge.require(Rule::LibraryLevelWaits, level == LibraryLevel::FIRST, || {
                    format!("{} is at library level {level}, which member 1 lacks", member.id())
                })
            }
            _ => Ok(()),
        }
    }
}
