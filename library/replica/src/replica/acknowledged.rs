//! Up to where each member has the log durably. The leader knows it, and tells all members from
//! time to time. So every member can recognise a peer that comes back with less, and a member can
//! recognise that it has lost data itself. This never delays a write.

use std::collections::BTreeMap;

use tenure_raft::{EntryId, Index, NodeId, RoleKind, Time};

use super::Replica;
use crate::identity::IdentityFault;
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

impl<M: StateMachine> Replica<M> {
    /// The latest term in which another member is known to have acknowledged entries, and the last
    /// of them.
    pub fn acknowledged_by(&self, member: NodeId) -> EntryId {
        let heard = self.acknowledgements.heard.get(&member).copied().unwrap_or(EntryId::ZERO);
        let seen = self.followers_indexes().find(|&(id, _)| id == member);
        seen.map_or(heard, |(_, index)| {
            heard.max(EntryId { term: self.node.current_term(), index })
        })
    }

    /// A follower that has not acknowledged anything may not know of the term yet.
    fn followers_indexes(&self) -> impl Iterator<Item = (NodeId, Index)> + '_ {
        self.node.match_indexes().filter(|(_, index)| index.0 > 0)
    }

    /// As the leader, tells all members up to where each of them has the log, if that is due and
    /// something has changed.
    pub(super) fn send_acknowledged(&mut self) {
        if self.next_acknowledged_report() > self.now {
            return;
        }
        self.acknowledgements.looked_at = Some(self.now);
        let own_id = self.node.id();
        let own = (own_id, self.durable().index);
        let members = self.followers_indexes().chain([own]).collect();
        let message = Acknowledged {
            term: self.node.current_term(),
            members,
            archived: self.archived.clone().into(),
        };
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
        let Acknowledged { term, members, archived } = acknowledged;
        let is_leader = self.node.leader_id() == Some(from) && self.node.current_term() == term;
        if !is_leader {
            return;
        }
        // A leader that has just started knows less than its followers.
        if archived.index.0 > 0 {
            self.on_archived(*archived);
        }
        let own_id = self.node.id();
        for (id, index) in members {
            if id == own_id {
                // Entries that were acknowledged to a leader stay in the log while it leads.
                if self.durable().index < index {
                    self.stop_for_good(IdentityFault::RolledBack(from));
                }
            } else if self.node.configuration().is_member(id) {
                let known = self.acknowledgements.heard.entry(id).or_insert(EntryId::ZERO);
                *known = EntryId { term, index }.max(*known);
            }
        }
        let configuration = self.node.configuration();
        self.acknowledgements.heard.retain(|&id, _| configuration.is_member(id));
    }
}
