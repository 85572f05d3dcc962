//! The inputs and getters of a replica that only the takeover of a cluster needs.
//!
//! They are functions, exported by [`takeover`](crate::takeover), because methods would be part of
//! the public interface of [`Replica`].

use std::collections::BTreeMap;

use tenure_raft::{NodeId, Time};

use super::Replica;
use super::takeover::{Settlement, origin_of};
use crate::machine::StateMachine;
use crate::settlement::StateReport;

/// Sets whether the member may campaign, and grant pre-votes, for the switch from the predecessor's
/// protocol. See [`tenure_raft::takeover::allow_switch`].
pub fn allow_switch<M: StateMachine>(replica: &mut Replica<M>, now: Time, is_allowed: bool) {
    let shared = &mut replica.shared;
    shared.observe(now);
    tenure_raft::takeover::allow_switch(&mut shared.node, shared.now, is_allowed);
}

/// Reports that the member's state differs from the predecessor's.
///
/// If the settlement is still pending, the member stops applying entries. It then needs a snapshot,
/// from the predecessor or after the switch. Otherwise the call has no effect.
pub fn reject_state<M: StateMachine>(replica: &mut Replica<M>) {
    replica.takeover.reject_state();
}

/// The status of the member's inherited state. While it is pending, the replica has no
/// [position](Replica::position).
pub fn settlement<M: StateMachine>(replica: &Replica<M>) -> Settlement {
    replica.takeover.status()
}

/// Whether the inheritance from a predecessor is still in progress: the member follows the
/// predecessor, has applied nothing of an inherited log yet, or has a state that is pending,
/// rejected or replaced.
pub fn is_inheriting<M: StateMachine>(replica: &Replica<M>) -> bool {
    replica.takeover.is_inheriting(&replica.shared.node)
}

/// Whether another member has requested a pre-vote for a term above the fence, to switch from the
/// predecessor's protocol.
pub fn has_seen_candidate<M: StateMachine>(replica: &Replica<M>) -> bool {
    replica.takeover.has_seen_candidate()
}

/// The member whose database this member's inherited state descends from; `None` once a state has
/// been chosen, or if nothing was inherited.
pub fn origin<M: StateMachine>(replica: &Replica<M>) -> Option<NodeId> {
    origin_of(replica.slot.cluster())
}

/// The reports that the member has collected as the leader, by sender.
pub fn state_reports<M: StateMachine>(replica: &Replica<M>) -> &BTreeMap<NodeId, StateReport> {
    replica.takeover.reports()
}
