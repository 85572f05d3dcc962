//! The checkers: rules that must hold in every run, whatever fails. One file each, named after the rule.
//!
//! They look at what the members send, answer and report, and at what their disks have synced; only a few check what a
//! member believes, because it acts on it. All are incremental: a few comparisons for each observation, no scan of logs.
//! To add a checker, write its file and add it to the list below.

mod addresses;
mod agreement;
mod calm;
mod causality;
mod change_provenance;
mod change_responses;
mod checker;
mod committed;
mod convergence;
mod durability;
mod elections;
mod invariants;
mod leader_completeness;
mod lease_model;
mod leases;
mod log_matching;
mod membership;
mod model;
mod operations;
mod permissions;
mod quorum;
mod quota;
mod reads;
mod recovery;
mod resources;
mod state_machine;
mod stickiness;
mod transfers;
mod truncation;
mod unknown_peers;
mod user_model;
mod values;
mod votes;
mod watches;
mod wipes;
mod write_before_send;

use checker::Checker;
pub use checker::Violation;
pub(crate) use checker::{Moment, Verdict, require};

use crate::observation::Observation;

macro_rules! checkers {
    ($($name:ident: $checker:ty,)*) => {
        /// All checkers of a run.
        #[derive(Clone, Default, Debug)]
        pub(crate) struct Checkers {
            $($name: $checker,)*
            wipes: wipes::Wipes,
        }

        /// The short names of all rules, by checker.
        const RULES: &[&[&str]] = &[$(<$checker>::RULES,)* wipes::Wipes::RULES];

        impl Checkers {
            /// Shows an observation to all checkers, one after the other, until one reports a violation.
            pub(crate) fn observe(&mut self, moment: &Moment<'_>, observation: &Observation<'_>) -> Verdict {
                if let Err(violation) = self.wipes.observe(moment, observation) {
                    heed(moment, violation)?;
                }
                if self.are_disks_wiped() {
                    return Ok(());
                }
                $(if let Err(violation) = self.$name.observe(moment, observation) {
                    heed(moment, violation)?;
                })*
                Ok(())
            }
        }
    };
}

checkers! {
    elections: elections::Elections,
    votes: votes::Votes,
    log_matching: log_matching::LogMatching,
    leader_completeness: leader_completeness::LeaderCompleteness,
    committed: committed::CommittedStay,
    quorum: quorum::CommittedOnQuorum,
    durability: durability::Durability,
    write_before_send: write_before_send::WriteBeforeSend,
    agreement: agreement::Agreement,
    truncation: truncation::Truncation,
    membership: membership::Membership,
    change_provenance: change_provenance::ChangeProvenance,
    change_responses: change_responses::ChangeResponses,
    addresses: addresses::AddressesUnique,
    stickiness: stickiness::Stickiness,
    transfers: transfers::Transfers,
    causality: causality::Causality,
    reads: reads::Reads,
    permissions: permissions::Permissions,
    operations: operations::Operations,
    watches: watches::Watches,
    leases: leases::Leases,
    state_machine: state_machine::StateMachines,
    values: values::Values,
    invariants: invariants::Invariants,
    resources: resources::Resources,
    quota: quota::Quota,
    unknown_peers: unknown_peers::UnknownPeers,
    recovery: recovery::Recovery,
    calm: calm::Calm,
    convergence: convergence::Convergence,
}

impl Checkers {
    /// Whether the last phase of a run has begun, in which the history of the cluster ends.
    pub(crate) fn are_disks_wiped(&self) -> bool {
        self.wipes.have_begun()
    }
}

/// The short names of all rules.
pub fn rules() -> impl Iterator<Item = &'static str> {
    RULES.iter().flat_map(|rules| rules.iter().copied())
}

/// Passes on a violation, unless its rule is switched off.
#[cold]
fn heed(moment: &Moment<'_>, violation: Violation) -> Verdict {
    let is_off = moment.plan.rules_off.contains(&violation.checker);
    if is_off { Ok(()) } else { Err(violation) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_rule_has_a_short_name_of_its_own() {
        let names: Vec<&str> = rules().collect();
        assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len());
        assert!(names.iter().all(|name| name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-')));
    }
}
