//! Spreads the last durable log index of each member, to detect rolled-back data directories.
//!
//! The leader broadcasts these indexes periodically. Every member can then recognise a peer that
//! comes back with a shorter log, and a member can recognise that it has lost data itself. The
//! broadcast never delays a write.

use std::collections::BTreeMap;

use tenure_raft::{Configuration, EntryId, Index, Node, NodeId, RoleKind, Time};

use crate::message::{Acknowledged, BackupProgress, PeerMessage};
use crate::replica::shared::Shared;

/// The last log index that each peer is known to have acknowledged, which reveals a peer that later
/// returns with a shorter log. Leaders broadcast these indexes.
#[derive(Clone, Default, Debug)]
pub(super) struct Acknowledgements {
    /// The latest term and acknowledged index that a leader has reported for each peer.
    heard: BTreeMap<NodeId, EntryId>,
    /// The time of the last broadcast by this member.
    sent_at: Option<Time>,
}

impl Acknowledgements {
    /// Returns the latest term in which the peer `member` is known to have acknowledged entries,
    /// and the last index that it acknowledged in that term.
    pub(super) fn acknowledged_by(&self, node: &Node, member: NodeId) -> EntryId {
        let heard = self.heard.get(&member).copied().unwrap_or(EntryId::ZERO);
        let seen = followers_indexes(node).find(|&(id, _)| id == member);
        seen.map_or(heard, |(_, index)| heard.max(EntryId { term: node.current_term(), index }))
    }

    /// Records the leader's report that `member` has acknowledged the log up to `entry`.
    pub(super) fn hear(&mut self, member: NodeId, entry: EntryId) {
        let known = self.heard.entry(member).or_insert(EntryId::ZERO);
        *known = entry.max(*known);
    }

    /// Forgets the servers that are no longer members.
    pub(super) fn retain_members(&mut self, configuration: &Configuration) {
        self.heard.retain(|&id, _| configuration.is_member(id));
    }

    /// As the leader, broadcasts the last durable index of each member, if the interval has passed.
    pub(super) fn send_if_due(&mut self, shared: &mut Shared, archived: &BackupProgress) {
        if self.next_deadline(shared) > shared.now {
            return;
        }
        self.sent_at = Some(shared.now);
        let own_id = shared.node.id();
        let own = (own_id, shared.durable().index);
        let members = followers_indexes(&shared.node).chain([own]).collect();
        let message = Acknowledged {
            term: shared.node.current_term(),
            members,
            archived: archived.clone().into(),
        };
        shared.broadcast(&PeerMessage::Acknowledged(message));
    }

    /// The next time at which the members' acknowledged indexes must be broadcast;
    /// `Time::NEVER` if this member does not lead.
    pub(super) fn next_deadline(&self, shared: &Shared) -> Time {
        let interval_us = shared.options.acknowledged_us;
        match self.sent_at {
            _ if shared.node.role() != RoleKind::Leader => Time::NEVER,
            Some(at) => at.after(interval_us),
            None => shared.now,
        }
    }
}

/// As the leader, returns the match index of each follower that has acknowledged entries in this
/// term. The other followers are omitted, because they may not have stored the term yet.
fn followers_indexes(node: &Node) -> impl Iterator<Item = (NodeId, Index)> {
    node.match_indexes().filter(|(_, index)| index.0 > 0)
}
