//! Decides whether a leader gives way when another component reports that it should not lead.

use tenure_raft::{Node, NodeId};

use super::Placement;
use crate::job::Job;
use crate::placement::types::{AutomaticTransfer, Impediment, TransferReason};
use crate::replica::shared::Shared;

impl Placement {
    /// Handles a reason why this member should not lead. Returns whether a transfer has begun.
    /// `is_hub` says that some voters reach this leader, but not each other.
    pub(in crate::replica) fn on_impediment(
        &mut self,
        shared: &mut Shared,
        impediment: Impediment,
        is_hub: bool,
    ) -> bool {
        let node = &shared.node;
        let is_needed = is_hub && self.connectivity_term == Some(node.current_term());
        let retry_us = retry_timeouts(impediment) * shared.options.raft.election_timeout_us;
        if self
            .impeded
            .is_some_and(|(last, at)| last == impediment && shared.now < at.after(retry_us))
        {
            return false;
        }
        let target = match impediment {
            Impediment::LacksState(target) | Impediment::MachineBlocked(target) => Some(target),
            // Serving all voters comes first. The two reasons would otherwise alternate.
            Impediment::CannotBackUp(_) if is_needed => None,
            // A working cluster is not handed to a member that has recently given way.
            Impediment::CannotBackUp(_) => {
                next_voter(node, |id| !self.policy.is_barred(shared.now, id))
            }
            Impediment::CannotApply(_) => {
                next_voter(node, |_| true).or_else(|| node.best_successor(shared.now))
            }
        };
        let Some(target) = target else { return false };
        if shared.node.transfer_leadership(shared.now, target).is_err() {
            return false;
        }
        self.impeded = Some((impediment, shared.now));
        let transfer = AutomaticTransfer::without_estimates(target, TransferReason::Impeded);
        shared.push(Job::AutomaticTransfer(transfer));
        // A congested successor may return the leadership, if this member can serve by then.
        self.announce(shared, target, Some(TransferReason::Impeded), 0);
        true
    }
}

/// Returns the time after which a member gives way for the same impediment again, in election
/// timeouts. If all members have the impediment, leadership would otherwise move constantly.
fn retry_timeouts(impediment: Impediment) -> u64 {
    match impediment {
        // The target is known to have the state, and nothing is served until it leads.
        Impediment::LacksState(_) => 0,
        Impediment::CannotApply(_) | Impediment::MachineBlocked(_) => 4,
        // Clients are served meanwhile, so this is an hour by default.
        Impediment::CannotBackUp(_) => 4_800,
    }
}

/// Returns the next eligible, caught-up voter after this member, in the cyclic order of ids.
///
/// If the target were the most up-to-date voter, two impeded members could pass leadership back and
/// forth. With this order, leadership eventually reaches a member that is not impeded.
fn next_voter(node: &Node, is_eligible: impl Fn(NodeId) -> bool) -> Option<NodeId> {
    let own = node.id();
    let configuration = node.configuration();
    let others = configuration.members().filter(|&id| id != own && configuration.is_voter(id));
    others.filter(|&id| node.is_caught_up(id) && is_eligible(id)).min_by_key(|&id| (id < own, id))
}
