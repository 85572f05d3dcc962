//! Checkers of Raft's safety properties, and of the rules that these properties rest on.

pub(super) mod agreement;
pub(super) mod causality;
pub(super) mod committed;
pub(super) mod durability;
pub(super) mod early_commit;
pub(super) mod elections;
pub(super) mod invariants;
pub(super) mod leader_completeness;
pub(super) mod log_matching;
pub(super) mod quorum;
pub(super) mod reads;
pub(super) mod state_machine;
pub(super) mod stickiness;
pub(super) mod transfers;
pub(super) mod truncation;
pub(super) mod votes;
pub(super) mod write_before_send;
