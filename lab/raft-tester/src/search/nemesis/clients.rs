//! The attacks on linearizability (paper §8).

use super::Nemesis;
use crate::protocol::{NodeId, Role};
use crate::rule::Violation;
use crate::script::{Action, Links, Operation};

impl Nemesis<'_, '_> {
    /// Writes at a follower whose messages are duplicated, and then at the leader. A read shows
    /// whether a copy of the first write has taken effect after the second.
    pub(super) fn overtake_forwarded_write(&mut self) -> Result<(), Violation> {
        self.await_leader()?;
        let leader = self.leader();
        let follower = self.other_than(leader);
        self.duplicate((follower, leader))?;
        self.cluster.apply(Action::Request(follower, Operation::Write, 'a'))?;
        self.sleep(self.timeout_ms / 3)?;
        self.cluster.apply(Action::Request(leader, Operation::Write, 'a'))?;
        self.sleep(self.timeout_ms)?;
        let reader = self.any_node();
        self.cluster.apply(Action::Request(reader, Operation::Read, 'a'))
    }

    /// Commits two compare-and-sets, and reads at a node that has restarted since. That shows a
    /// snapshot whose data is ahead of its index; plain writes could be applied again without harm.
    pub(super) fn read_after_restart(&mut self) -> Result<(), Violation> {
        self.repair()?;
        self.await_leader()?;
        let leader = self.leader();
        // The final write makes every node store its state once more.
        let rounds =
            [(Operation::Read, 'b', 1), (Operation::Cas, 'b', 2), (Operation::Write, 'a', 1)];
        for (operation, key, count) in rounds {
            for _ in 0..count {
                self.cluster.apply(Action::Request(leader, operation, key))?;
            }
            self.sleep(self.timeout_ms / 3)?;
        }
        let node = self.any_node();
        self.restart(node)?;
        self.time_out(node)?;
        self.sleep(self.timeout_ms / 4)?;
        self.cluster.apply(Action::Request(node, Operation::Read, 'b'))
    }

    /// Reads at a deposed leader, which then receives a reply from before the read. That reply
    /// must not confirm its leadership (thesis §6.4), even after a duplicate of an earlier read.
    pub(super) fn read_at_deposed_leader(&mut self) -> Result<(), Violation> {
        let leader = self.settle()?;
        let follower = self.other_than(leader);
        let link = (follower, leader);
        self.duplicate(link)?;
        self.cluster.apply(Action::Request(follower, Operation::Read, 'a'))?;
        self.hold_newest(link, self.timeout_ms)?;
        self.cluster.apply(Action::Heal(Links::One(link)))?;

        // A forwarded read has arrived by then, so the next message is a reply.
        self.sleep(self.timeout_ms / 16)?;
        let count = self.cluster.network.in_flight_on(link);
        self.wait_for(1, |it| it.network.in_flight_on(link) > count)?;
        self.hold_newest(link, 2 * self.timeout_ms)?;
        // The other followers confirm the first read.
        self.sleep(self.timeout_ms / 8)?;

        self.cut(Links::Around(vec![leader]))?;
        self.await_successor(leader, true)?;
        let successor = self.leader();
        self.complete(successor, Operation::Write, 'a')?;
        self.cluster.apply(Action::Request(leader, Operation::Read, 'a'))?;
        self.cluster.apply(Action::Heal(Links::One(link)))?;
        self.sleep(2 * self.timeout_ms)
    }

    /// Deposes a leader without its knowledge. A lease must have expired by the time that the
    /// successor acknowledges a write (thesis §6.4.1). Learners must not confirm the old leader.
    pub(super) fn read_during_failover(&mut self) -> Result<(), Violation> {
        let leader = self.settle()?;
        // The replies to this write renew a lease.
        self.complete(leader, Operation::Write, 'a')?;
        if self.random.one_in(4) {
            // The other followers still hear from the leader, and forget that when they restart.
            let rival = self.other_than(leader);
            self.cut(Links::Between(leader, rival))?;
            self.wait_for(1, |it| it.states[rival.0].role != Role::Follower)?;
            for node in self.cluster.nodes().filter(|node| ![leader, rival].contains(node)) {
                self.restart(node)?;
            }
        }
        let learners = self.cluster.states[leader.0].configuration.learners.iter().copied();
        self.cut(Links::Around([leader].into_iter().chain(learners).collect()))?;
        self.read_behind_successor(leader)
    }

    /// Reads at a leader before and after it is deposed, with no commit between. The confirmation
    /// of the first read must not count for the second (thesis §6.4).
    pub(super) fn repeat_read(&mut self) -> Result<(), Violation> {
        let leader = self.settle()?;
        self.complete(leader, Operation::Read, 'a')?;
        self.cut(Links::Around(vec![leader]))?;
        self.read_behind_successor(leader)
    }

    /// Writes at the successor of `leader`, and reads at all nodes at the moment of the response.
    pub(super) fn read_behind_successor(&mut self, leader: NodeId) -> Result<(), Violation> {
        let is_hurried = self.random.one_in(2);
        self.await_successor(leader, is_hurried)?;
        let successor = self.leader();
        self.complete(successor, Operation::Write, 'a')?;
        for node in self.cluster.nodes() {
            self.cluster.apply(Action::Request(node, Operation::Read, 'a'))?;
        }
        self.sleep(self.timeout_ms / 4)
    }

    /// Repeats a request, whose first attempt may still be in progress.
    pub(super) fn retry(&mut self) -> Result<(), Violation> {
        self.send_requests()?;
        self.wait()?;
        let node = if self.random.one_in(4) { self.any_node() } else { self.leader() };
        self.cluster.apply(Action::Retry(node, if self.random.one_in(2) { 'a' } else { 'b' }))
    }

    /// Loses the response to a request, overwrites its value, and then repeats it.
    pub(super) fn retry_after_failover(&mut self) -> Result<(), Violation> {
        let leader = self.settle()?;
        let operation = if self.random.one_in(2) { Operation::Write } else { Operation::Cas };
        self.cluster.apply(Action::Request(leader, operation, 'a'))?;
        // The entry has arrived by then, and the replies have not.
        self.sleep(self.timeout_ms / 16)?;
        self.restart(leader)?;
        self.await_successor(leader, true)?;
        let mut successor = self.leader();
        self.complete(successor, Operation::Read, 'a')?;
        self.complete(successor, Operation::Write, 'a')?;
        if self.random.one_in(2) {
            // The sessions must be part of a snapshot.
            self.cluster.nodes().try_for_each(|node| self.restart(node))?;
            successor = self.settle()?;
        }
        self.cluster.apply(Action::Retry(successor, 'a'))?;
        self.sleep(self.timeout_ms / 3)?;
        self.complete(successor, Operation::Read, 'a')
    }

    /// Restarts all nodes just after a write, and reads before the next leader can have learned
    /// what is committed.
    pub(super) fn read_after_power_failure(&mut self) -> Result<(), Violation> {
        let leader = self.settle()?;
        self.complete(leader, Operation::Write, 'a')?;
        self.cluster.nodes().try_for_each(|node| self.restart(node))?;
        self.time_out(leader)?;
        self.cluster.apply(Action::Request(leader, Operation::Read, 'a'))?;
        self.await_leader()?;
        let successor = self.leader();
        self.cluster.apply(Action::Request(successor, Operation::Read, 'a'))
    }
}
