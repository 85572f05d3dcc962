//! The checkers of the safety rules. They report findings, and do not know how a run is driven.

mod clients;
mod elections;
mod logs;
mod state_machines;

use std::sync::Arc;

pub(crate) use clients::Clients;
pub(crate) use elections::Elections;
pub(crate) use logs::Logs;
pub(crate) use state_machines::StateMachines;

use crate::protocol::{NodeId, Role};
use crate::trace::NodeState;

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

    fn majority(&self) -> usize {
        self.states.len() / 2 + 1
    }

    fn nodes(&self) -> impl Iterator<Item = (NodeId, &NodeState)> {
        self.states.iter().enumerate().map(|(number, state)| (NodeId(number), &**state))
    }
}
