//! The attacks on membership changes and leadership transfers (thesis §3.10 and chapter 4).

use super::Nemesis;
use crate::checkers::place_of;
use crate::protocol::NodeId;
use crate::rule::Violation;
use crate::script::{Action, Change, Links, Operation};

impl Nemesis<'_, '_> {
    /// Requests any change, whatever faults and other changes are in progress.
    pub(super) fn request_change(&mut self) -> Result<(), Violation> {
        self.await_leader()?;
        let node = if self.random.one_in(8) { self.any_node() } else { self.leader() };
        let target = self.any_node();
        if self.cluster.capabilities.set_voters && self.random.one_in(4) {
            let nodes = self.cluster.nodes();
            let voters = nodes.filter(|it| *it == target || self.random.one_in(2)).collect();
            return self.cluster.apply(Action::SetVoters(node, voters));
        }
        let changes: &[Change] = match place_of(target, self.cluster.configuration()) {
            Change::AddVoter => &[Change::Remove, Change::AddLearner, Change::Transfer],
            Change::AddLearner => &[Change::AddVoter, Change::AddVoter, Change::Remove],
            _ => &[Change::AddVoter, Change::AddLearner],
        };
        let change = self.random.pick(changes).expect("each place allows a change");
        self.cluster.apply(Action::Admin(node, change, target))
    }

    /// Lets the leader fail while a change and some writes are partly replicated.
    pub(super) fn interrupt_change(&mut self) -> Result<(), Violation> {
        self.settle()?;
        self.request_change()?;
        self.wait()?;
        self.send_requests()?;
        self.wait()?;
        self.fail_over()
    }

    /// Lets two successive leaders each change the configuration on their side of a partition.
    /// Unless the second one first commits under the old configuration, both sides can have a
    /// quorum (D. Ongaro, *bug in single-server membership changes*, raft-dev, 2015).
    pub(super) fn request_rival_changes(&mut self) -> Result<(), Violation> {
        let size = 3 + self.random.below(3) as usize;
        let leader = self.resize(size)?;
        self.cut(Links::Around(vec![leader]))?;
        let removed = self.other_than(leader);
        self.cluster.apply(Action::Admin(leader, Change::Remove, removed))?;
        self.await_successor(leader, true)?;

        let successor = self.leader();
        let mut others = self.voters();
        others.retain(|node| ![leader, successor, removed].contains(node));
        let allies = [leader].into_iter().chain(self.random.pick(&others)).collect();
        self.cluster.apply(Action::Heal(Links::All))?;
        self.cut(Links::Around(allies))?;
        self.complete_change(successor, Change::Remove, leader)?;
        self.complete(successor, Operation::Write, 'a')?;
        self.await_successor(successor, false)?;
        self.complete(leader, Operation::Write, 'a')
    }

    /// Removes or demotes the leader of a small group, or transfers its leadership, and then keeps
    /// the news of its successor from it.
    pub(super) fn replace_leader(&mut self) -> Result<(), Violation> {
        let size = 2 + self.random.below(2) as usize;
        let leader = self.resize(size)?;
        let (change, target) = match self.random.below(4) {
            0 => (Change::Transfer, self.other_than(leader)),
            1 => (Change::AddLearner, leader),
            _ => (Change::Remove, leader),
        };
        self.complete_change(leader, change, target)?;
        self.wait()?;
        self.cut(Links::Around(vec![leader]))?;
        self.read_behind_successor(leader)
    }

    /// Restarts a group of one or two, in which programs take shortcuts.
    pub(super) fn restart_small_group(&mut self) -> Result<(), Violation> {
        let size = 1 + self.random.below(2) as usize;
        self.resize(size)?;
        self.read_after_power_failure()
    }

    /// Asks a leader that is about to be deposed to shrink a group of five to three, of which it
    /// still reaches two. Only the old half of the joint configuration can tell it (paper §6).
    pub(super) fn shrink_behind_successor(&mut self) -> Result<(), Violation> {
        let Some((leader, [ally, successor, first, second])) = self.prepare_five(5)? else {
            return Ok(());
        };
        self.cut(Links::Around(vec![leader, ally]))?;
        self.cluster.apply(Action::SetVoters(leader, vec![leader, ally, first]))?;
        // All three forget the leader at once, and only one of them can win.
        self.cut(Links::Between(first, second))?;
        [first, second, successor].into_iter().try_for_each(|node| self.time_out(node))?;
        self.await_successor(leader, false)?;
        self.complete(successor, Operation::Write, 'a')?;
        self.complete(leader, Operation::Read, 'a')
    }

    /// Replaces all followers at once, while the old voters and the new ones cannot reach each
    /// other. Without a joint configuration, each side has a quorum (paper figure 10).
    pub(super) fn split_by_configuration(&mut self) -> Result<(), Violation> {
        let Some((leader, _)) = self.prepare_five(3)? else { return Ok(()) };
        let old_voters = self.voters();
        let is_new = |node: &NodeId| *node == leader || !old_voters.contains(node);
        let new_voters: Vec<NodeId> = self.cluster.nodes().filter(is_new).collect();
        self.cut(Links::Around(new_voters.clone()))?;
        self.complete_voters(leader, new_voters)?;
        self.complete(leader, Operation::Write, 'a')?;
        self.read_behind_successor(leader)
    }

    /// Makes `size` of five nodes the voters, and returns the leader and the other nodes. Returns
    /// `None` for other clusters, and for a program that cannot replace its voters.
    fn prepare_five(&mut self, size: usize) -> Result<Option<(NodeId, [NodeId; 4])>, Violation> {
        if !self.cluster.capabilities.set_voters || self.cluster.states.len() != 5 {
            return Ok(None);
        }
        let leader = self.settle()?;
        let others: Vec<NodeId> = self.cluster.nodes().filter(|node| *node != leader).collect();
        self.complete_voters(leader, [&[leader], &others[..size - 1]].concat())?;
        self.sleep(self.timeout_ms)?;
        Ok(others.try_into().ok().map(|others| (leader, others)))
    }

    fn complete_voters(&mut self, node: NodeId, voters: Vec<NodeId>) -> Result<(), Violation> {
        self.cluster.apply(Action::SetVoters(node, voters))?;
        self.wait_for(1, |it| it.checkers.membership.has_outcome())
    }

    /// Adds or removes voters until there are `size`, if possible. Returns the leader.
    fn resize(&mut self, size: usize) -> Result<NodeId, Violation> {
        let leader = self.settle()?;
        for node in self.cluster.nodes().filter(|node| *node != leader) {
            let voters = self.voters();
            if voters.len() > size && voters.contains(&node) {
                self.complete_change(leader, Change::Remove, node)?;
            } else if voters.len() < size && !voters.contains(&node) {
                self.complete_change(leader, Change::AddVoter, node)?;
            }
        }
        self.sleep(self.timeout_ms / 2)?;
        Ok(self.leader())
    }

    fn complete_change(
        &mut self,
        node: NodeId,
        change: Change,
        target: NodeId,
    ) -> Result<(), Violation> {
        self.cluster.apply(Action::Admin(node, change, target))?;
        self.wait_for(1, |it| it.checkers.membership.has_outcome())
    }

    fn voters(&self) -> Vec<NodeId> {
        self.cluster.configuration().voters.iter().copied().collect()
    }
}
