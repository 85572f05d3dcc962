//! The checkers, which enforce rules that must hold in every run, whatever fails. Each checker has
//! a file of its own.
//!
//! Checkers look at what the members send, return and report, and at what their disks have synced.
//! Only a few check a member's internal beliefs, because the member acts on them. All are
//! incremental: they make a few comparisons for each observation, and do not scan logs. To add a
//! checker, write its file and add it to the list below.

mod checker;
mod cluster;
mod kv;
mod raft;
mod zookeeper;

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
        }

        /// The short names of all rules, by checker.
        const RULES: &[&[&str]] = &[$(<$checker>::RULES,)*];

        impl Checkers {
            /// Passes an observation to each checker in turn, and returns the first violation of a
            /// rule that is not switched off.
            pub(crate) fn observe(
                &mut self,
                moment: &Moment<'_>,
                observation: &Observation<'_>,
            ) -> Verdict {
                $(if let Err(violation) = self.$name.observe(moment, observation) {
                    heed(moment, violation)?;
                })*
                Ok(())
            }
        }
    };
}

checkers! {
    elections: raft::elections::Elections,
    votes: raft::votes::Votes,
    log_matching: raft::log_matching::LogMatching,
    leader_completeness: raft::leader_completeness::LeaderCompleteness,
    committed: raft::committed::CommittedStay,
    early_commits: raft::early_commit::EarlyCommits,
    quorum: raft::quorum::CommittedOnQuorum,
    durability: raft::durability::Durability,
    write_before_send: raft::write_before_send::WriteBeforeSend,
    agreement: raft::agreement::Agreement,
    truncation: raft::truncation::Truncation,
    membership: cluster::membership::Membership,
    change_provenance: cluster::change_provenance::ChangeProvenance,
    change_responses: cluster::change_responses::ChangeResponses,
    addresses: cluster::addresses::AddressesUnique,
    read_replicas: cluster::read_replicas::ReadReplicas,
    stickiness: raft::stickiness::Stickiness,
    transfers: raft::transfers::Transfers,
    placement: cluster::placement::TransferRate,
    causality: raft::causality::Causality,
    reads: raft::reads::Reads,
    permissions: kv::permissions::Permissions,
    operations: kv::operations::Operations,
    watches: kv::watches::Watches,
    leases: kv::leases::Leases,
    zookeeper: zookeeper::connections::Connections,
    state_machine: raft::state_machine::StateMachines,
    values: kv::values::Values,
    invariants: raft::invariants::Invariants,
    resources: cluster::resources::Resources,
    quota: kv::quota::Quota,
    prefix_usage: kv::prefix_usage::PrefixUsage,
    unknown_peers: cluster::unknown_peers::UnknownPeers,
    recovery: cluster::recovery::RecoveryChecker,
    calm: cluster::calm::Calm,
    convergence: cluster::convergence::Convergence,
}

/// The short names of all rules.
pub fn rules() -> impl Iterator<Item = &'static str> {
    RULES.iter().flat_map(|rules| rules.iter().copied())
}

/// Returns the violation as an error, unless the run's `Plan` disables the violated rule.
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
    fn rule_names_are_unique_and_kebab_case() {
        let names: Vec<&str> = rules().collect();
        assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len());
        assert!(
            names
                .iter()
                .all(|name| name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-'))
        );
    }
}
