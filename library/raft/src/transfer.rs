//! Leadership transfer (thesis §3.10).

use crate::replication::leading::Leading;
use crate::role::{Role, Transfer};
use crate::{Event, Message, Node, NodeId, StepDownReason, Time};

/// The reason why a leadership transfer was rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TransferError {
    /// This server is not the leader.
    #[error("not the leader")]
    NotLeader {
        /// The current leader, if known.
        leader_id: Option<NodeId>,
    },
    /// The target is not a voter, so it could not win an election.
    #[error("{target} is not a voter")]
    NotAVoter {
        /// The server that was to become leader.
        target: NodeId,
    },
}

impl Node {
    /// Starts a leadership transfer to `target` (thesis §3.10).
    ///
    /// The leader stops accepting proposals, brings the target up to date, and sends it TimeoutNow.
    /// The transfer is aborted if the catch-up, or the target's election, takes longer than an
    /// election timeout. A transfer to the leader itself does nothing.
    ///
    /// # Errors
    /// If this server is not the leader, or `target` is not a voter.
    pub fn transfer_leadership(&mut self, now: Time, target: NodeId) -> Result<(), TransferError> {
        self.transfer_leadership_within(now, target, self.options.election_timeout_us)
    }

    /// Like [`Node::transfer_leadership`], but the catch-up may take `timeout_us`
    /// microseconds. That is for a leader whose queued entries take long to reach the target.
    ///
    /// # Errors
    /// If this server is not the leader, or `target` is not a voter.
    pub fn transfer_leadership_within(
        &mut self,
        now: Time,
        target: NodeId,
        timeout_us: u64,
    ) -> Result<(), TransferError> {
        self.observe(now);
        let leader_id = self.leader_id();
        match self.leading() {
            Some(mut leading) => leading.begin_transfer(target, timeout_us),
            None => Err(TransferError::NotLeader { leader_id }),
        }
    }

    /// Makes a leader whose entries do not reach a quorum step down, and tells `successor` to
    /// campaign although it has not caught up. Does nothing in other roles.
    ///
    /// This server has the longest log, and would often win again. So it does not campaign for
    /// `delay_us` microseconds.
    pub fn step_down_for(&mut self, now: Time, successor: NodeId, delay_us: u64) {
        self.observe(now);
        if let Role::Leader(leader) = &self.role {
            if leader.progress.contains_key(&successor) {
                self.send(successor, Message::TimeoutNow);
            }
            self.campaign_not_before = self.now.after(delay_us);
            self.step_down(StepDownReason::ReplicationStalled);
        }
    }

    /// Handles TimeoutNow from the leader: starts an election immediately, without a pre-vote, if
    /// this server may campaign.
    pub(crate) fn on_timeout_now(&mut self) {
        let is_follower = matches!(self.role, Role::Follower(_));
        if is_follower && self.may_campaign() && !self.is_disk_stalled() {
            self.campaign(true);
        }
    }
}

impl Leading<'_> {
    fn begin_transfer(&mut self, target: NodeId, timeout_us: u64) -> Result<(), TransferError> {
        if !self.configuration().is_voter(target) {
            return Err(TransferError::NotAVoter { target });
        }
        if target != self.id {
            let deadline = self.now.after(timeout_us);
            self.leader.transfer =
                Some(Transfer { target, began: self.now, deadline, sent: false });
            self.outbox.event(Event::TransferStarted { target });
        }
        Ok(())
    }

    /// Sends TimeoutNow to the target of a leadership transfer once it has the leader's whole log.
    /// Before that, it might lose the election.
    pub(crate) fn advance_transfer(&mut self) {
        let Some(transfer) = &mut self.leader.transfer else { return };
        let target = transfer.target;
        let match_index = self.leader.progress.get(&target).map(|progress| progress.match_index);
        if match_index == Some(self.log.last_index()) && !transfer.sent {
            transfer.sent = true;
            // An entry that is appended during the target's election would make it lose.
            let election_end = self.now.after(self.options.election_timeout_us);
            transfer.deadline = transfer.deadline.max(election_end);
            self.send(target, Message::TimeoutNow);
        }
    }

    /// Aborts a leadership transfer whose deadline has passed, or whose target is silent.
    ///
    /// Thesis §3.10: "If leadership transfer does not complete after about an election timeout, the
    /// prior leader aborts the transfer and resumes accepting client requests."
    pub(crate) fn abort_late_transfer(&mut self) {
        let is_silent = |transfer: &Transfer| {
            self.leader.progress.get(&transfer.target).is_some_and(|it| {
                self.now.since_us(it.last_heard.max(transfer.began))
                    >= self.options.election_timeout_us
            })
        };
        if let Some(transfer) = self
            .leader
            .transfer
            .take_if(|transfer| transfer.deadline <= self.now || is_silent(transfer))
        {
            self.outbox.event(Event::TransferAborted { target: transfer.target });
        }
    }

    /// Sends TimeoutNow to the voter with the highest match index, before a leader with a stalled
    /// disk steps down.
    ///
    /// The cluster then need not wait for an election timeout. If that voter lacks entries and is
    /// not elected, the timeout applies as usual.
    pub(crate) fn name_successor(&mut self) {
        let configuration = self.log.configuration();
        let voters = self.leader.progress.iter().filter(|&(&id, _)| configuration.is_voter(id));
        let furthest =
            voters.max_by_key(|(_, progress)| (progress.match_index, progress.last_heard));
        if let Some((&target, _)) = furthest {
            self.send(target, Message::TimeoutNow);
        }
    }
}
