//! The attacks that make logs and terms disagree in one particular way (paper §5.4 and §7).

use super::Nemesis;
use crate::protocol::NodeId;
use crate::rule::Violation;
use crate::script::{Action, Links, Operation};

/// The number of writes after which every program has taken a snapshot, if it takes any.
const WRITES_PER_SNAPSHOT: usize = 8;

impl Nemesis<'_, '_> {
    /// Leaves a bare majority in which the longest log has an older last term than another log.
    pub(super) fn strand_longer_log(&mut self) -> Result<(), Violation> {
        let leader = self.settle()?;
        self.cut(Links::Around(vec![leader]))?;
        self.write_repeatedly(leader, 'a', 4)?;
        self.await_successor(leader, true)?;
        let successor = self.leader();
        self.complete(successor, Operation::Write, 'a')?;
        self.leave_bare_majority(&[leader], Some(successor))
    }

    /// Leaves a bare majority in which only a node of an older term has a log that can win.
    pub(super) fn strand_newer_term(&mut self) -> Result<(), Violation> {
        let leader = self.settle()?;
        let term = self.cluster.states[leader.0].term;
        self.cut(Links::Around(vec![leader]))?;
        self.write_repeatedly(leader, 'a', 1)?;
        // The leader's heartbeats would teach it the newer term.
        self.sleep(self.timeout_ms / 4)?;
        self.restart(leader)?;
        let others: Vec<NodeId> = self.cluster.nodes().filter(|node| *node != leader).collect();
        self.wait_for(3, |it| others.iter().any(|node| it.states[node.0].term > term))?;
        let has_newer_term = |node: &&NodeId| self.cluster.states[node.0].term > term;
        let Some(&candidate) = others.iter().find(has_newer_term) else { return Ok(()) };
        self.leave_bare_majority(&[leader, candidate], None)?;
        // The candidate's requests for votes must be lost before the network heals.
        self.sleep(self.timeout_ms / 4)
    }

    /// Lets a deposed leader catch up by a snapshot and then lead again. If there are enough nodes,
    /// another one then lacks the entries that conflicted with that snapshot.
    pub(super) fn lead_after_snapshot(&mut self) -> Result<(), Violation> {
        let leader = self.settle()?;
        let laggard = (self.cluster.states.len() >= 5).then(|| self.other_than(leader));
        self.cut(Links::Around(vec![leader]))?;
        if let Some(laggard) = laggard {
            self.cut(Links::Around(vec![laggard]))?;
        }
        // No other attack writes this key, so the snapshot does not hide these entries' effect.
        self.write_repeatedly(leader, 'g', WRITES_PER_SNAPSHOT)?;
        self.await_successor(leader, true)?;
        let successor = self.leader();
        self.write_repeatedly(successor, 'a', WRITES_PER_SNAPSHOT - 1)?;
        self.sleep(self.timeout_ms)?;
        for node in self.cluster.nodes().filter(|node| *node != leader && Some(*node) != laggard) {
            self.cluster.apply(Action::Heal(Links::Between(leader, node)))?;
        }
        let commit_index = self.cluster.states[successor.0].commit_index;
        self.wait_for(3, |it| it.states[leader.0].commit_index >= commit_index)?;
        self.cut(Links::Around(vec![successor]))?;
        self.time_out(leader)?;
        self.await_successor(successor, false)?;
        self.cluster.apply(Action::Heal(Links::All))?;
        self.sleep(2 * self.timeout_ms)
    }

    /// Truncates an entry at the leader that created it, and lets another node commit its copy of
    /// that entry. The client must not have been told that its write has failed.
    pub(super) fn resurrect_entry(&mut self) -> Result<(), Violation> {
        let leader = self.settle()?;
        let heir = self.other_than(leader);
        self.cut(Links::Around(vec![leader, heir]))?;
        self.write_repeatedly(leader, 'a', 1)?;
        self.await_successor(leader, true)?;
        let rival = self.leader();
        self.cut(Links::Around(vec![rival]))?;
        self.write_repeatedly(rival, 'b', 1)?;
        self.cluster.apply(Action::Heal(Links::Between(leader, rival)))?;
        self.sleep(self.timeout_ms / 2)?;
        self.cluster.apply(Action::Heal(Links::All))?;
        self.cut(Links::Around(vec![leader, rival]))?;
        self.await_successor(rival, false)?;
        let successor = self.leader();
        self.complete(successor, Operation::Write, 'b')?;
        self.complete(successor, Operation::Read, 'a')
    }

    fn write_repeatedly(&mut self, node: NodeId, key: char, count: usize) -> Result<(), Violation> {
        (0..count)
            .try_for_each(|_| self.cluster.apply(Action::Request(node, Operation::Write, key)))
    }

    /// Crashes nodes until only a quorum runs, beginning with `first`, and sparing `survivors`. The
    /// recovery phase then requires progress from that quorum.
    fn leave_bare_majority(
        &mut self,
        survivors: &[NodeId],
        first: Option<NodeId>,
    ) -> Result<(), Violation> {
        for node in first.into_iter().chain(self.cluster.nodes()) {
            let has_spare = self.cluster.running().len() > self.cluster.quorum_size();
            if has_spare && !survivors.contains(&node) {
                self.cluster.apply(Action::Crash(node))?;
            }
        }
        Ok(())
    }
}
