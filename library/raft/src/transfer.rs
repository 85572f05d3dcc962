//! Leadership transfer (thesis §3.10).

use crate::replication::leading::Leading;
use crate::role::{Role, Transfer};
use crate::{Event, Message, Node, NodeId, Time};

/// Why leadership is not transferred.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TransferError {
    /// This server is not the leader.
    #[error("not the leader")]
    NotLeader {
        /// The leader, as far as it is known.
        leader_id: Option<NodeId>,
    },
    /// The target has no vote, so it could not win.
    #[error("{target} is not a voter")]
    NotAVoter {
        /// The target.
        target: NodeId,
    },
}

impl Node {
    /// Transfers leadership to `target`: no more proposals are accepted, the target is brought up
    /// to date, then told to campaign at once. A transfer that takes longer than an election
    /// timeout is aborted.
    pub fn transfer_leadership(&mut self, now: Time, target: NodeId) -> Result<(), TransferError> {
        self.observe(now);
        let leader_id = self.leader_id();
        match self.leading() {
            Some(mut leading) => leading.begin_transfer(target),
            None => Err(TransferError::NotLeader { leader_id }),
        }
    }

    /// The leader of our term asks us to take over.
    pub(crate) fn on_timeout_now(&mut self) {
        let is_follower = matches!(self.role, Role::Follower(_));
        if is_follower && self.may_campaign() && !self.is_disk_stalled() {
            self.campaign(true);
        }
    }
}

impl Leading<'_> {
    fn begin_transfer(&mut self, target: NodeId) -> Result<(), TransferError> {
        if !self.configuration().is_voter(target) {
            return Err(TransferError::NotAVoter { target });
        }
        if target != self.id {
            let deadline = self.now.after(self.options.election_timeout_us);
            self.leader.transfer = Some(Transfer { target, deadline, sent: false });
            self.outbox.event(Event::TransferStarted { target });
        }
        Ok(())
    }

    /// Tells the target to campaign once its log is as long as ours. Earlier it could not win.
    pub(crate) fn advance_transfer(&mut self) {
        let Some(transfer) = &mut self.leader.transfer else { return };
        let target = transfer.target;
        let match_index = self.leader.progress.get(&target).map(|progress| progress.match_index);
        if match_index == Some(self.log.last_index()) && !transfer.sent {
            transfer.sent = true;
            self.send(target, Message::TimeoutNow);
        }
    }

    /// Thesis §3.10: "If leadership transfer does not complete after about an election timeout, the
    /// prior leader aborts the transfer and resumes accepting client requests."
    pub(crate) fn abort_late_transfer(&mut self) {
        if let Some(transfer) =
            self.leader.transfer.take_if(|transfer| transfer.deadline <= self.now)
        {
            self.outbox.event(Event::TransferAborted { target: transfer.target });
        }
    }

    /// A leader steps down although its followers are healthy. The follower with the longest log
    /// campaigns at once, so that the others need not wait for an election timeout. If that
    /// follower lacks entries, it is not elected, and the timeout applies as usual.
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
