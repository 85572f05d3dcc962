//! Up to where each member has the log durably. The leader knows it, and tells all members from time to time. So every
//! member can recognise a peer that comes back with less, and a member can recognise that it has lost data itself. This
//! never delays a write.

use std::collections::BTreeMap;

use tenure_raft::{EntryId, Index, NodeId, RoleKind, Time};

use super::{Halt, Loss, Replica};
use crate::job::Job;
use crate::machine::StateMachine;
use crate::message::{Acknowledged, PeerMessage};

/// What leaders have told this member, and what it told others as the leader.
#[derive(Clone, Default, Debug)]
pub(super) struct Acknowledgements {
    /// The latest known term and last index of each member.
    heard: BTreeMap<NodeId, EntryId>,
    /// The last message that was sent.
    said: Option<Acknowledged>,
    /// When it was last checked whether there is something to send.
    looked_at: Option<Time>,
}

impl Acknowledgements {
    fn hear(&mut self, member: NodeId, had: EntryId) {
        let known = self.heard.entry(member).or_insert(EntryId::ZERO);
        if (known.term, known.index) < (had.term, had.index) {
            *known = had;
        }
    }
}

impl<M: StateMachine> Replica<M> {
    /// The last known index and term of each other member.
    pub fn acknowledged(&self) -> Vec<(NodeId, EntryId)> {
        let mut known = Acknowledgements { heard: self.acknowledgements.heard.clone(), ..Default::default() };
        let term = self.node.current_term();
        self.followers_indexes().for_each(|(id, index)| known.hear(id, EntryId { term, index }));
        let own_id = self.node.id();
        known.heard.into_iter().filter(|&(id, _)| id != own_id).collect()
    }

    /// A follower that has not acknowledged anything may not know of the term yet.
    fn followers_indexes(&self) -> impl Iterator<Item = (NodeId, Index)> + '_ {
        self.node.match_indexes().filter(|(_, index)| index.0 > 0)
    }

    /// As the leader, tells all members up to where each of them has the log, if that is due and something has changed.
    pub(super) fn send_acknowledged(&mut self) {
        if self.next_acknowledged_report() > self.now {
            return;
        }
        self.acknowledgements.looked_at = Some(self.now);
        let own_id = self.node.id();
        let own = (own_id, self.durable().index);
        let members = self.followers_indexes().chain([own]).collect();
        let message = Acknowledged { term: self.node.current_term(), members, boots: BTreeMap::new() };
        if self.acknowledgements.said.as_ref() == Some(&message) {
            return;
        }
        for to in self.node.configuration().members().filter(|&id| id != own_id) {
            let message = PeerMessage::Acknowledged(message.clone());
            self.jobs.push_back(Job::Send { to, message });
        }
        self.acknowledgements.said = Some(message);
    }

    /// When to check next whether there is something to send; never if this member does not lead.
    pub(super) fn next_acknowledged_report(&self) -> Time {
        let interval_us = self.options.acknowledged_us;
        match self.acknowledgements.looked_at {
            _ if self.node.role() != RoleKind::Leader => Time::NEVER,
            Some(at) => at.after(interval_us),
            None => self.now,
        }
    }

    /// The leader says up to where each member has the log.
    pub(super) fn on_acknowledged(&mut self, from: NodeId, acknowledged: Acknowledged) {
        let Acknowledged { term, members, .. } = acknowledged;
        let is_leader = self.node.leader_id() == Some(from) && self.node.current_term() == term;
        if !is_leader {
            return;
        }
        let own_id = self.node.id();
        for (id, index) in members {
            let had = EntryId { term, index };
            if id == own_id {
                // Entries that were acknowledged to a leader stay in the log while it leads.
                let has = self.durable().index;
                if has < index {
                    self.halt = Some(Halt::Loss(Loss { had, has }));
                }
            } else if self.node.configuration().is_member(id) {
                self.acknowledgements.hear(id, had);
            }
        }
        let configuration = self.node.configuration();
        self.acknowledgements.heard.retain(|&id, _| configuration.is_member(id));
    }
}
