//! Checks that elections and commits rest on durable state (paper figure 2).
//!
//! Only the program can read its disks. So the tester starts a spare instance from a copy of a
//! disk, and looks at the state that it reports. That finds a missing write the first time that
//! somebody relies on it, without waiting for a crash at the right moment.

use super::Cluster;
use crate::checkers::Electorate;
use crate::protocol::{NodeId, Quorum};
use crate::rule::{Rule, Violation};
use crate::script::names;
use crate::stage::Stage;
use crate::trace::NodeState;

impl Cluster<'_> {
    /// Checks the disks after a step of `node`, which began in the state `before`.
    pub(super) fn check_disks(
        &mut self,
        node: NodeId,
        before: &NodeState,
        has_sent: bool,
    ) -> Result<(), Violation> {
        if self.plan.stage < Stage::Persistence || self.plan.ignored.contains(&Rule::Durability) {
            return Ok(());
        }
        let change = self.transition(node, before, false);
        let electorate = change.electorate();
        let after = self.states[node.0].clone();
        let term = after.term;
        if change.becomes_leader() && after.voted_for.is_some() {
            let has_vote =
                |it: &NodeState| it.term > term || (it.term == term && it.voted_for == Some(node));
            let claim = format!("{node} leads term {term}, but a vote for it in that term");
            self.require_quorum(&electorate, Quorum::Election, &claim, has_vote)?;
        }
        let index = after.commit_index;
        if index > self.durable_index {
            self.durable_index = index;
            let has_entry = |it: &NodeState| match after.entry(index) {
                Some(entry) => it.contains(index, entry),
                None => it.last_index() >= index,
            };
            let claim = format!("{node} commits entry {index}, but that entry");
            self.require_quorum(&electorate, Quorum::Commit, &claim, has_entry)?;
        }
        if has_sent && self.is_term_settled(node) && self.machines[node.0].durable_term < term {
            if !self.would_recover(node, |it| it.term >= term)? {
                let cause = format!(
                    "{node} sends messages in term {term}, but would restart in an older term"
                );
                return Err(self.violation(Rule::Durability, cause));
            }
            self.machines[node.0].durable_term = term;
        }
        Ok(())
    }

    /// Whether `node` has had an election timeout to finish the writes that it began before or
    /// with its current term, and to send the messages that waited for them.
    pub(super) fn is_term_settled(&self, node: NodeId) -> bool {
        let since_ms = self.checkers.timers.term_since_ms(node);
        // The stage `membership` does not follow the nodes' timers.
        self.plan.stage != Stage::Membership
            && since_ms.is_some_and(|ms| ms + self.capabilities.timeout_ms() <= self.now_ms)
    }

    fn require_quorum(
        &mut self,
        electorate: &Electorate,
        quorum: Quorum,
        claim: &str,
        holds: impl Fn(&NodeState) -> bool,
    ) -> Result<(), Violation> {
        // A start is expensive, so the likeliest nodes come first.
        let mut nodes: Vec<NodeId> = self.nodes().collect();
        nodes.sort_by_key(|node| !holds(&self.states[node.0]));
        let mut holders = Vec::new();
        for node in nodes {
            if self.would_recover(node, &holds)? {
                holders.push(node);
            }
            if electorate.accepts(&self.capabilities, quorum, &holders) {
                return Ok(());
            }
        }
        let cause = match holders[..] {
            [] => format!("{claim} would survive a crash on no node"),
            _ => format!("{claim} would survive a crash only on {}", names(&holders, " and ")),
        };
        Err(self.violation(Rule::Durability, cause))
    }

    /// Whether `holds` would be true of `node` after a crash, or the program does not tell.
    fn would_recover(
        &mut self,
        node: NodeId,
        holds: impl Fn(&NodeState) -> bool,
    ) -> Result<bool, Violation> {
        if self.machines[node.0].recoverable.is_none() {
            self.machines[node.0].recoverable = self.start_spare(node)?;
        }
        Ok(self.machines[node.0].recoverable.as_ref().is_none_or(holds))
    }
}
