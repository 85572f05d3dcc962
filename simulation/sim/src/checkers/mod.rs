//! The checkers, which enforce rules that must hold in every run, whatever fails. Each checker has
//! a file of its own.
//!
//! Checkers look at what the members send, return and report, and at what their disks have synced.
//! Only a few check a member's internal beliefs, because the member acts on them. All are
//! incremental: they make a few comparisons for each observation, and do not scan logs. To add a
//! checker, write its file, add it to the list below, and add its rules to [`Rule`](crate::Rule).

mod checker;
mod cluster;
mod judge;
mod kv;
mod raft;
mod violation;
mod zookeeper;

use checker::Checker;
pub(crate) use checker::Moment;
pub(crate) use judge::Judge;
pub(crate) use violation::CheckResult;
pub use violation::Violation;

use crate::observation::Observation;

macro_rules! checkers {
    ($($name:ident: $checker:ty,)*) => {
        /// All checkers of a run.
        #[derive(Clone, Default, Debug)]
        pub(crate) struct Checkers {
            $($name: $checker,)*
        }

        impl Checkers {
            /// Passes an observation to each checker in turn, and returns the first violation of a
            /// rule that is not switched off.
            pub(crate) fn observe(
                &mut self,
                moment: &Moment<'_>,
                observation: &Observation<'_>,
            ) -> CheckResult {
                $(self.$name.observe(moment, observation)?;)*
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
    causality: raft::causality::Causality,
    reads: raft::reads::Reads,
    permissions: kv::permissions::Permissions,
    retries: kv::retries::Retries,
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
    library_level: cluster::library_level::LibraryLevelWaits,
    recovery: cluster::recovery::RecoveryChecker,
    calm: cluster::calm::Calm,
    convergence: cluster::convergence::Convergence,
}
