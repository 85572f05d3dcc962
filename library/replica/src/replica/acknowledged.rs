//! Spreads the last durable log index of each member, to detect rolled-back data directories.
//!
//! The leader broadcasts these indexes periodically. Every member can then recognise a peer that
//! comes back with a shorter log, and a member can recognise that it has lost data itself. The
//! broadcast never delays a write.

use std::collections::BTreeMap;

use tenure_raft::{EntryId, Index, NodeId, RoleKind, Time};

use super::Replica;
use crate::identity::IdentityFault;
use crate::machine::StateMachine;
use crate::message::{Acknowledged, PeerMessage};

/// The acknowledged indexes that this member has received from leaders, and its own last broadcast
/// as the leader.
#[derive(Clone, Default, Debug)]
pub(super) struct Acknowledgements {
    /// The latest term and acknowledged index that a leader has reported for each peer.
    heard: BTreeMap<NodeId, EntryId>,
    /// The last report that this member has broadcast as the leader.
    said: Option<Acknowledged>,
    /// The last time that this member, as the leader, checked whether a report is needed.
    checked_at: Option<Time>,
}

impl<M: StateMachine> Replica<M> {
    /// Returns the latest term in which the peer `member` is known to have acknowledged entries,
    /// and the last index that it acknowledged in that term.
    pub fn acknowledged_by(&self, member: NodeId) -> EntryId {
        let heard = self.acknowledgements.heard.get(&member).copied().unwrap_or(EntryId::ZERO);
        let seen = self.followers_indexes().find(|&(id, _)| id == member);
        seen.map_or(heard, |(_, index)| {
            heard.max(EntryId { term: self.shared.node.current_term(), index })
        })
    }

    /// As the leader, returns the match index of each follower that has acknowledged entries in
    /// this term. The other followers are omitted, because they may not have stored the term yet.
    fn followers_indexes(&self) -> impl Iterator<Item = (NodeId, Index)> + '_ {
        self.shared.node.match_indexes().filter(|(_, index)| index.0 > 0)
    }

    /// As the leader, broadcasts the last durable index of each member, if the interval has passed
    /// and the report has changed.
    pub(super) fn send_acknowledged(&mut self) {
        if self.next_acknowledged_report() > self.shared.now {
            return;
        }
        self.acknowledgements.checked_at = Some(self.shared.now);
        let own_id = self.shared.node.id();
        let own = (own_id, self.shared.durable().index);
        let members = self.followers_indexes().chain([own]).collect();
        let message = Acknowledged {
            term: self.shared.node.current_term(),
            members,
            archived: self.archived.clone().into(),
        };
        if self.acknowledgements.said.as_ref() == Some(&message) {
            return;
        }
        self.shared.broadcast(&PeerMessage::Acknowledged(message.clone()));
        self.acknowledgements.said = Some(message);
    }

    /// The next time to check whether a report must be broadcast; `Time::NEVER` if this member does
    /// not lead.
    pub(super) fn next_acknowledged_report(&self) -> Time {
        let interval_us = self.shared.options.acknowledged_us;
        match self.acknowledgements.checked_at {
            _ if self.shared.node.role() != RoleKind::Leader => Time::NEVER,
            Some(at) => at.after(interval_us),
            None => self.shared.now,
        }
    }

    /// Handles the leader's report of each member's last durable index. Stops this member
    /// permanently if its own log is shorter than reported.
    pub(super) fn on_acknowledged(&mut self, from: NodeId, acknowledged: Acknowledged) {
        let Acknowledged { term, members, archived } = acknowledged;
        let is_leader =
            self.shared.node.leader_id() == Some(from) && self.shared.node.current_term() == term;
        if !is_leader {
            return;
        }
        // A leader that has just started may not know the backup's progress, which its followers
        // do.
        if archived.index.0 > 0 {
            self.on_archived(*archived);
        }
        let own_id = self.shared.node.id();
        for (id, index) in members {
            if id == own_id {
                // Entries that were acknowledged to a leader stay in the log while it leads.
                if self.shared.durable().index < index {
                    self.halt_permanently(IdentityFault::RolledBack(from));
                }
            } else if self.shared.node.configuration().is_member(id) {
                let known = self.acknowledgements.heard.entry(id).or_insert(EntryId::ZERO);
                *known = EntryId { term, index }.max(*known);
            }
        }
        let configuration = self.shared.node.configuration();
        self.acknowledgements.heard.retain(|&id, _| configuration.is_member(id));
    }
}
