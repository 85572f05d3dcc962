//! Checks each member after every step: the invariants of `tenure-raft`, which panic if violated,
//! must hold, and every change of configuration must be reported by an event.

use std::collections::BTreeMap;

use tenure_raft::NodeId;
use tenure_raft::invariants::{self, Summary};

use crate::checkers::checker::{Checker, Moment};
use crate::checkers::violation::CheckResult;
use crate::observation::Observation;
use crate::rule::Rule;

/// Runs the invariant checks of `tenure-raft` after each step of a member, and checks that the
/// member reports every change of its configuration by an event.
#[derive(Clone, Default, Debug)]
pub(crate) struct Invariants {
    before: BTreeMap<NodeId, Summary>,
}

impl Checker for Invariants {
    #[inline]
    fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> CheckResult {
        match observation {
            Observation::Started { member, .. } => {
                self.before.insert(member.id(), invariants::summary(member.node()));
                Ok(())
            }
            Observation::Settled { member, .. } => {
                let node = member.node();
                invariants::check(node);
                if let Some(before) = self.before.get_mut(&node.id()) {
                    invariants::check_step(before, node);
                    *before = invariants::summary(node);
                }
                moment.judge.require(
                    Rule::ConfigurationEvents,
                    member.in_force == node.configuration(),
                    || {
                        format!(
                            "{} uses {}, and said {}",
                            node.id(),
                            node.configuration(),
                            member.in_force
                        )
                    },
                )
            }
            _ => Ok(()),
        }
    }
}
