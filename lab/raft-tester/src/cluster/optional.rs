//! The progress that the optional stages require in the recovery phase.

use super::Cluster;
use super::recovery::{DEADLINE_TIMEOUTS, PROBE_KEY};
use crate::checkers::place_of;
use crate::protocol::NodeId;
use crate::rule::{Rule, Violation};
use crate::script::{Action, Change, LinkFault, Operation, describe_voters, names};

impl Cluster<'_> {
    /// Requires a write to succeed before the network heals, if a majority is fully connected.
    pub(super) fn await_connected_majority(&mut self) -> Result<(), Violation> {
        let Some(majority) = self.connected_majority() else { return Ok(()) };
        let count = self.clients.count();
        let write = |leader| Action::Request(leader, Operation::Write, PROBE_KEY);
        if self.repeat_at_leader(write, |it| it.clients.is_served_after(count))? {
            return Ok(());
        }
        let cause = format!(
            "after {DEADLINE_TIMEOUTS} election timeouts with healthy links between {}, no write \
             succeeds: {}",
            names(&majority, " and "),
            self.roles()
        );
        Err(self.violation(Rule::Liveness, cause))
    }

    fn connected_majority(&self) -> Option<Vec<NodeId>> {
        let faults = &self.network.faults;
        // A leader behind slow or lossy links may keep its quorum, and yet commit nothing in time.
        if faults.iter().any(|(_, fault)| *fault != LinkFault::Cut) {
            return None;
        }
        let subset = |bits: usize| -> Vec<NodeId> {
            self.running().into_iter().filter(|node| bits & (1 << node.0) != 0).collect()
        };
        (0..1 << self.plan.nodes).map(subset).find(|nodes| {
            nodes.len() >= self.quorum_size()
                && !faults.iter().any(|((from, to), _)| nodes.contains(from) && nodes.contains(to))
        })
    }

    /// Requires a response to a repeated request for each key, even if it has taken effect before.
    pub(super) fn await_retries(&mut self) -> Result<(), Violation> {
        for key in self.clients.keys() {
            let Some(position) = self.clients.last_open(key) else { continue };
            let is_served = |it: &Self| it.clients.last_open(key) != Some(position);
            if !self.repeat_at_leader(|leader| Action::Retry(leader, key), is_served)? {
                return Err(self.stalled(&format!("a repeated request for {key} gets no result")));
            }
        }
        Ok(())
    }

    /// Requires each kind of change, so that refusing them does not pass.
    pub(super) fn await_changes(&mut self) -> Result<(), Violation> {
        let Some(target) = self.nodes().find(|it| Some(*it) != self.leader()) else {
            return Ok(());
        };
        for change in [Change::Remove, Change::AddLearner, Change::AddVoter, Change::Transfer] {
            let is_done = |it: &Self| match change {
                Change::AddLearner | Change::Transfer
                    if it.checkers.membership.unsupported.contains(&change) =>
                {
                    true
                }
                Change::Transfer => it.leader() == Some(target),
                // An earlier change may have left the target as the only voter.
                Change::Remove if it.configuration().voters.iter().eq([&target]) => true,
                // A program need not demote a voter.
                Change::AddLearner if it.configuration().voters.contains(&target) => true,
                _ => it.is_settled() && place_of(target, it.configuration()) == change,
            };
            if !self.repeat_at_leader(|leader| Action::Admin(leader, change, target), is_done)? {
                let request = change.describe(target);
                return Err(self.stalled(&format!("no request to {request} has an effect")));
            }
        }
        if self.capabilities.set_voters { self.await_new_voters() } else { Ok(()) }
    }

    /// Requires that all nodes but one follower become the voters. A leader need not be able to
    /// remove itself.
    fn await_new_voters(&mut self) -> Result<(), Violation> {
        let outsider = self.members().find(|node| Some(*node) != self.leader());
        let voters: Vec<NodeId> = self.nodes().filter(|node| Some(*node) != outsider).collect();
        let is_done = |it: &Self| it.is_settled() && it.members().eq(voters.iter().copied());
        if self.repeat_at_leader(|leader| Action::SetVoters(leader, voters.clone()), is_done)? {
            return Ok(());
        }
        Err(self.stalled(&format!("no request to {} has an effect", describe_voters(&voters))))
    }

    /// Whether a leader has applied its whole log, and is in no joint configuration.
    fn is_settled(&self) -> bool {
        self.leader().map(|leader| &self.states[leader.0]).is_some_and(|state| {
            state.last_applied == state.last_index() && state.configuration.old_voters.is_empty()
        })
    }

    /// Sends a request to the leader in intervals until `is_done` holds. Returns whether it holds
    /// by the deadline.
    fn repeat_at_leader(
        &mut self,
        request: impl Fn(NodeId) -> Action,
        is_done: impl Fn(&Self) -> bool,
    ) -> Result<bool, Violation> {
        let deadline_ms = self.deadline_ms();
        while !is_done(self) && self.now_ms < deadline_ms {
            if let Some(leader) = self.leader() {
                self.apply(request(leader))?;
            }
            self.run_until(self.now_ms + 2 * self.capabilities.timeout_ms(), &is_done)?;
        }
        Ok(is_done(self))
    }
}
