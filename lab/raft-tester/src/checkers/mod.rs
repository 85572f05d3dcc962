//! The checkers of the safety rules. They report findings, and do not know how a run is driven.

mod clients;
mod elections;
mod logs;
mod membership;
mod state_machines;
mod timers;

use std::sync::Arc;

pub(crate) use clients::Clients;
use elections::Elections;
use logs::Logs;
use membership::Membership;
pub(crate) use membership::place_of;
use state_machines::StateMachines;
pub(crate) use timers::Activity;
use timers::Timers;

use crate::protocol::{Capabilities, Configuration, NodeId, Quorum, Role};
use crate::rule::Finding;
use crate::trace::NodeState;

/// The checkers of the nodes' states.
#[derive(Default)]
pub(crate) struct Checkers {
    elections: Elections,
    logs: Logs,
    state_machines: StateMachines,
    pub(crate) membership: Membership,
    pub(crate) timers: Timers,
}

impl Checkers {
    pub(crate) fn check(&mut self, change: &Transition<'_>, activity: &Activity) -> Vec<Finding> {
        let mut findings = Vec::new();
        if change.is_restart || change.before != change.after {
            self.elections.check(change, self.timers.leader_of(change.after.term), &mut findings);
            self.logs.check(change, &mut findings);
            self.state_machines.check(change, &mut findings);
            findings.extend(self.membership.check(change));
        }
        // With membership changes, programs differ in which nodes campaign, and whom they ignore.
        if change.has_fixed_members {
            self.timers.check(change, activity, &mut findings);
        }
        findings
    }
}

/// A change of one node's state.
pub(crate) struct Transition<'a> {
    pub(crate) at_ms: u64,
    pub(crate) node: NodeId,
    pub(crate) before: &'a NodeState,
    pub(crate) after: &'a NodeState,
    /// Whether the node has restarted between the two states.
    pub(crate) is_restart: bool,
    /// The latest states of all nodes, including `after` and those of nodes that are down.
    pub(crate) states: &'a [Arc<NodeState>],
    pub(crate) capabilities: &'a Capabilities,
    pub(crate) has_fixed_members: bool,
}

impl Transition<'_> {
    /// Whether the node leads the same term in both states.
    pub(crate) fn stays_leader(&self) -> bool {
        self.before.role == Role::Leader
            && self.after.role == Role::Leader
            && self.before.term == self.after.term
    }

    pub(crate) fn becomes_leader(&self) -> bool {
        self.after.role == Role::Leader && !self.stays_leader()
    }

    /// Returns the index of the first entry that the node has deleted or replaced.
    pub(crate) fn first_removed(&self) -> Option<u64> {
        let mut entries = self.before.entries();
        entries.find(|(index, entry)| !self.after.contains(*index, entry)).map(|(index, _)| index)
    }

    /// Returns the configurations under which the node may have decided in this step.
    pub(crate) fn electorate(&self) -> Electorate {
        // A follower is the first to report a commit if its leader crashed during that step.
        let leads = self.before.role == Role::Leader || self.after.role == Role::Leader;
        if !self.has_fixed_members && (self.is_restart || !leads) {
            return Electorate(Vec::new());
        }
        Electorate(vec![
            Arc::clone(&self.before.configuration),
            Arc::clone(&self.after.configuration),
        ])
    }

    fn is_quorum(&self, quorum: Quorum, nodes: &[NodeId]) -> bool {
        self.electorate().accepts(self.capabilities, quorum, nodes)
    }

    fn nodes(&self) -> impl Iterator<Item = (NodeId, &NodeState)> {
        self.states.iter().enumerate().map(|(number, state)| (NodeId(number), &**state))
    }
}

/// The configurations under which a decision may have been made; empty if they are unknown.
pub(crate) struct Electorate(Vec<Arc<Configuration>>);

impl Electorate {
    /// Whether `nodes` could have made the decision.
    pub(crate) fn accepts(
        &self,
        capabilities: &Capabilities,
        quorum: Quorum,
        nodes: &[NodeId],
    ) -> bool {
        self.0.is_empty() || self.0.iter().any(|it| capabilities.is_quorum(quorum, it, nodes))
    }
}
