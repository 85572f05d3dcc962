//! Checkers of the cluster as a whole: membership, recovery, bounded resources, and liveness.

pub(super) mod addresses;
pub(super) mod calm;
pub(super) mod change_provenance;
pub(super) mod change_responses;
pub(super) mod convergence;
pub(super) mod library_level;
pub(super) mod membership;
pub(super) mod read_replicas;
pub(super) mod recovery;
pub(super) mod resources;
pub(super) mod unknown_peers;
