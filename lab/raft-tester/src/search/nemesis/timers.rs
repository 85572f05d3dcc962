//! The attacks that show how a node treats its election timer and newer terms (paper §5.2).
//!
//! Each needs a situation to last for a while, which other attacks would cut short.

use super::Nemesis;
use crate::protocol::NodeId;
use crate::rule::Violation;
use crate::script::{Action, Links};

impl Nemesis<'_, '_> {
    pub(super) fn attack_timers(&mut self) -> Result<(), Violation> {
        let leader = self.settle()?;
        match self.random.below(6) {
            0 => self.repeat_elections(),
            1 | 2 => self.request_hopeless_votes(leader),
            3 | 4 => self.reply_with_newer_term(leader),
            _ => {
                let follower = self.other_than(leader);
                self.reply_with_newer_term(follower)
            }
        }?;
        self.repair()
    }

    fn repeat_elections(&mut self) -> Result<(), Violation> {
        self.cut(Links::All)?;
        self.sleep(18 * self.timeout_ms)
    }

    /// Lets a follower hear from nobody but a candidate of older terms.
    fn request_hopeless_votes(&mut self, leader: NodeId) -> Result<(), Violation> {
        let candidate = self.other_than(leader);
        let Some(follower) = self.leave_behind(candidate, 6)? else { return Ok(()) };
        self.cut(Links::To(follower))?;
        self.cluster.apply(Action::Heal(Links::One((candidate, follower))))?;
        self.cluster.apply(Action::Resume(candidate))?;
        for _ in 0..5 {
            self.sleep(self.timeout_ms / 3)?;
            self.time_out(candidate)?;
        }
        Ok(())
    }

    /// Lets a follower hear from nobody but a deposed leader, which does not hear its replies.
    pub(super) fn send_stale_heartbeats(&mut self) -> Result<(), Violation> {
        let leader = self.settle()?;
        let Some(follower) = self.leave_behind(leader, 1)? else { return Ok(()) };
        self.cut(Links::To(follower))?;
        self.cluster.apply(Action::Heal(Links::One((leader, follower))))?;
        self.cluster.apply(Action::Resume(leader))?;
        self.sleep(4 * self.timeout_ms)
    }

    /// Connects `node` only to a follower, whose replies are its only source of the current term.
    fn reply_with_newer_term(&mut self, node: NodeId) -> Result<(), Violation> {
        // A candidate catches up by one term with each request.
        let elections = if self.cluster.leader() == Some(node) { 1 } else { 5 };
        let Some(follower) = self.leave_behind(node, elections)? else { return Ok(()) };
        self.sleep(self.timeout_ms)?;
        self.cluster.apply(Action::Heal(Links::Between(node, follower)))?;
        self.cluster.apply(Action::Resume(node))?;
        self.sleep(2 * self.timeout_ms)
    }

    /// Isolates and pauses `node` while the others hold elections. Returns one of their followers.
    fn leave_behind(
        &mut self,
        node: NodeId,
        elections: usize,
    ) -> Result<Option<NodeId>, Violation> {
        self.cut(Links::Around(vec![node]))?;
        self.cluster.apply(Action::Pause(node))?;
        let follower = |it: &Self| {
            it.cluster.running().into_iter().find(|id| Some(*id) != it.cluster.leader())
        };
        let Some(candidate) = follower(self) else { return Ok(None) };
        for _ in 0..elections {
            self.time_out(candidate)?;
            self.sleep(1)?;
        }
        self.sleep(self.timeout_ms / 4)?;
        self.await_leader()?;
        Ok(follower(self))
    }
}
