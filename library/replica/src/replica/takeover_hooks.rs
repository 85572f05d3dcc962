//! The inputs and getters of a replica that only the takeover of a running etcd cluster needs.
//!
//! They are functions, exported by [`takeover`](crate::takeover), because methods would be part of
//! the public interface of [`Replica`].

use std::collections::BTreeMap;

use tenure_raft::{NodeId, Time};

use super::Replica;
use super::takeover::{Settlement, origin_of};
use crate::settlement::StateReport;

/// Sets whether the member may campaign, and grant pre-votes, to switch the cluster from etcd's
/// protocol to Tenure's. See [`tenure_raft::takeover::allow_switch`].
pub fn allow_switch(replica: &mut Replica, now: Time, is_allowed: bool) {
    let shared = &mut replica.shared;
    shared.observe(now);
    tenure_raft::takeover::allow_switch(&mut shared.node, shared.now, is_allowed);
}

/// Reports that the member's state differs from etcd's during a migration.
///
/// If the members have not compared their states yet, the member stops applying entries. It then
/// needs a snapshot, from etcd or after the switch to Tenure's protocol. Otherwise the call has no
/// effect.
pub fn reject_state(replica: &mut Replica) {
    replica.takeover.reject_state();
}

/// The status of the state that the member imported from etcd. While the status is `Pending`,
/// [`Replica::position`] returns `None`.
pub fn settlement(replica: &Replica) -> Settlement {
    replica.takeover.status()
}

/// Whether the member's migration from etcd is still in progress: it still uses etcd's protocol,
/// has applied nothing of etcd's log yet, or its `Settlement` is `Pending`, `Rejected` or
/// `Replaced`.
pub fn is_inheriting(replica: &Replica) -> bool {
    replica.takeover.is_inheriting(&replica.shared.node)
}

/// Whether another member has begun to campaign to take the cluster over from etcd: it has
/// requested a pre-vote for a term of at least `TERM_FENCE`.
pub fn has_seen_candidate(replica: &Replica) -> bool {
    replica.takeover.has_seen_candidate()
}

/// The member from whose etcd database this member's state derives; `None` once the cluster has
/// chosen one state for all members, or if it was not migrated from etcd.
pub fn origin(replica: &Replica) -> Option<NodeId> {
    origin_of(replica.slot.cluster())
}

/// The members' reports on the states that they imported from etcd, by sender. Only a leader
/// collects them.
pub fn state_reports(replica: &Replica) -> &BTreeMap<NodeId, StateReport> {
    replica.takeover.reports()
}
