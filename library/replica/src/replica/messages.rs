//! Filters and dispatches the messages from peers, and handles the loss of outgoing messages.

use tenure_raft::{Message, NodeId, Term, Time};

use super::Replica;
use crate::machine::StateMachine;
use crate::message::PeerMessage;

impl<M: StateMachine> Replica<M> {
    /// Handles a message from the peer `from`.
    pub fn on_peer(&mut self, now: Time, from: NodeId, message: PeerMessage) {
        self.observe(now);
        if !self.listens_to(now, from, &message) {
            return;
        }
        if let Some(detector) = &mut self.failure_detector {
            detector.on_message(self.now, from);
        }
        match message {
            PeerMessage::Raft(envelope) => {
                if envelope.from == from {
                    if let Message::PreVote { proposed_term, .. } = envelope.message {
                        self.settling.has_candidate |= proposed_term >= Term::FENCE;
                    }
                    self.node.step(self.now, envelope);
                }
            }
            PeerMessage::Forward(forward) => self.on_forward(from, forward),
            PeerMessage::ForwardRefused(refused) => self.on_forward_refused(&refused),
            PeerMessage::ForwardProbe(probe) => self.on_forward_probe(from, probe),
            PeerMessage::ForwardMissing(lacked) => self.on_forward_missing(from, &lacked),
            PeerMessage::ChangeMembers(asked) => self.on_change_members(from, asked),
            PeerMessage::MembersChanged(changed) => self.on_members_changed(changed),
            PeerMessage::DiskSpace { is_short } => {
                self.space.on_report(self.now, from, is_short, &self.options);
            }
            PeerMessage::Acknowledged(acknowledged) => self.on_acknowledged(from, acknowledged),
            PeerMessage::LogHash(report) => self.on_log_hash(from, report),
            PeerMessage::StateHash { index, hash } => self.on_state_hash(from, index, hash),
            PeerMessage::StateQuery(query) => self.on_state_query(from, query),
            PeerMessage::StateReport(report) => self.on_state_report(from, report),
            PeerMessage::Repair(repair) => self.on_repair(from, repair),
            PeerMessage::ExtendTimers(message) => self.on_extend_timers(from, message),
            PeerMessage::ExtendTimersReply(reply) => self.on_extension_reply(from, reply),
        }
    }

    /// Whether a message from `from` would be accepted.
    ///
    /// The sender must be a member, or possibly a member that this one does not know yet because
    /// its log is too far behind (thesis §4.2.2). A member that has a leader learns of new members
    /// from that leader. So an unknown server is accepted only while this member is joining or
    /// after a long time without a leader, and only its Raft messages.
    pub fn listens_to(&self, now: Time, from: NodeId, message: &PeerMessage) -> bool {
        if self.start.bootstrap.is_some() || self.is_unsafe_election(message) {
            return false;
        }
        if self.node.knows(from) {
            return true;
        }
        let is_consensus = matches!(message, PeerMessage::Raft(_));
        is_consensus
            && (self.is_invited(from)
                || self.node.leaderless_us(now) >= self.options.unknown_peer_timeout_us())
    }

    /// Whether this server is still joining, and `from` is one of its contacts. If it was given no
    /// contacts, any server qualifies.
    fn is_invited(&self, from: NodeId) -> bool {
        let is_waiting = self.node.configuration().is_empty() && self.node.leader_id().is_none();
        let contacts = &self.peers.record.contacts;
        is_waiting && (contacts.is_empty() || contacts.contains_key(&from))
    }

    /// Reports that the connection to a peer has broken.
    pub fn on_unreachable(&mut self, now: Time, peer: NodeId) {
        self.observe(now);
        self.update_pins();
        self.node.on_unreachable(self.now, peer);
        if self.node.leader_id() == Some(peer) {
            self.writes.on_unreachable();
            self.log_check.on_leader_unreachable();
        }
    }

    /// Reports that a message was not sent, and never will be.
    pub fn on_not_sent(&mut self, now: Time, message: PeerMessage) {
        self.observe(now);
        match message {
            PeerMessage::Forward(forward) => self.on_forward_not_sent(&forward),
            PeerMessage::Raft(envelope) => self.node.on_not_sent(self.now, &envelope),
            PeerMessage::LogHash(_) => self.log_check.on_leader_unreachable(),
            // These messages need no action: requests are retried, and reports are repeated.
            PeerMessage::ForwardRefused(_)
            | PeerMessage::ForwardProbe(_)
            | PeerMessage::ForwardMissing(_)
            | PeerMessage::ChangeMembers(_)
            | PeerMessage::MembersChanged(_)
            | PeerMessage::DiskSpace { .. }
            | PeerMessage::Acknowledged(_)
            | PeerMessage::Repair(_)
            | PeerMessage::StateQuery(_)
            | PeerMessage::StateReport(_)
            | PeerMessage::ExtendTimers(_)
            | PeerMessage::ExtendTimersReply(_)
            | PeerMessage::StateHash { .. } => {}
        }
    }
}
