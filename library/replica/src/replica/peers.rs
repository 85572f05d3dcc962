//! The handshake with peers, and the pins that it stores in the member's [record](MemberRecord).
//!
//! A peer is pinned when this member connects *to* it, not when the peer connects here. Messages
//! flow only from the side that opened a connection, so a process can vote or acknowledge only
//! after it was pinned. A copy of a member that runs at another address is never pinned, so it
//! cannot displace the original.

use std::collections::BTreeSet;

use tenure_raft::{EntryId, NodeId, Time};

use super::{Halt, Replica};
use crate::identity::{Hello, HistoryId, IdentityFault, Mismatch, OwnData, Pin, Verdict, judge};
use crate::job::Job;
use crate::machine::StateMachine;
use crate::message::PeerMessage;
use crate::{MemberInfo, MemberRecord};

/// The number of pins at which the pins of servers that are no longer members are dropped.
const MAX_PINS: usize = 256;

/// The member's record, and the state of saving its changes.
#[derive(Clone, Debug)]
pub(super) struct Peers {
    pub(super) record: MemberRecord,
    /// `Some` if the record has changes that no job is saving yet. The set has the peers with a new
    /// pin, which must not be sent anything until it is saved.
    unsaved: Option<BTreeSet<NodeId>>,
    /// `Some` while a job is saving the record. The set has the peers that must not be sent
    /// anything until that job is done.
    saving: Option<BTreeSet<NodeId>>,
}

impl Peers {
    pub(super) fn new(record: MemberRecord) -> Peers {
        Peers { record, unsaved: None, saving: None }
    }

    fn touch(&mut self) -> &mut BTreeSet<NodeId> {
        self.unsaved.get_or_insert_default()
    }
}

impl<M: StateMachine> Replica<M> {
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
        if self.shared.node.knows(from) {
            return true;
        }
        let is_consensus = matches!(message, PeerMessage::Raft(_));
        is_consensus
            && (self.is_invited(from)
                || self.shared.node.leaderless_us(now)
                    >= self.shared.options.unknown_peer_timeout_us())
    }

    /// Whether this server is still joining, and `from` is one of its contacts. If it was given no
    /// contacts, any server qualifies.
    fn is_invited(&self, from: NodeId) -> bool {
        let is_waiting =
            self.shared.node.configuration().is_empty() && self.shared.node.leader_id().is_none();
        let contacts = &self.peers.record.contacts;
        is_waiting && (contacts.is_empty() || contacts.contains_key(&from))
    }

    /// The member's record, including changes that are not saved yet.
    pub fn record(&self) -> &MemberRecord {
        &self.peers.record
    }

    /// Returns this member's handshake message for a connection with `to`, in either direction.
    pub fn hello(&self, to: NodeId) -> Hello {
        let record = &self.peers.record;
        Hello {
            cluster_id: self.shared.identity.cluster_id,
            from: self.shared.identity.member_id,
            directory_id: self.shared.identity.directory_id,
            incarnation: record.incarnation(),
            state_machine: record.state_machine.clone(),
            initial_state: record.initial_state,
            history_id: record.history_id,
            to,
            // A new member sends no pin, because it has relied on no peer yet. The peer that it has
            // pinned may have been started on the wrong directory.
            pin: if self.is_new() { None } else { self.pin_of(to) },
            is_removed: self.slot.cluster().is_removed(to) && !self.shared.node.knows(to),
        }
    }

    /// Judges a peer's hello, received on a connection in either direction. After [`Verdict::Stop`]
    /// the member [halts](Self::halt).
    pub fn on_hello(&mut self, peer: &Hello) -> Verdict {
        if let Some(fault) = &self.peers.record.fault {
            return Verdict::Stop(fault.clone());
        }
        let data = OwnData {
            starts: &self.peers.record.starts,
            durable: self.shared.durable(),
            is_new: self.is_new(),
            is_founder: !self.peers.record.founders.is_empty(),
            is_leaving: self.has_committed_own_removal(),
        };
        let verdict = judge(&self.hello(peer.from), data, peer);
        match &verdict {
            Verdict::Accept => {
                // Once a new member has the history id, it no longer helps empty members to
                // bootstrap a second cluster.
                if self.is_new() && self.history_id().is_none() {
                    self.set_history_id(peer.history_id);
                }
                self.start.hear(peer.from, self.shared.node.configuration().is_member(peer.from));
            }
            Verdict::Refuse(Mismatch::Cluster { .. } | Mismatch::Member { .. }) => {}
            Verdict::Refuse(_) => self.start.hear(peer.from, false),
            Verdict::Stop(fault) => self.halt_permanently(fault.clone()),
        }
        verdict
    }

    /// Pins a peer after this member has connected to the peer's address, and both sides have
    /// accepted the handshake. Nothing may be sent on the connection until the peer [is
    /// pinned](Self::is_pinned).
    pub fn on_connected(&mut self, peer: &Hello) {
        let known = self
            .peers
            .record
            .pins
            .get(&peer.from)
            .filter(|pin| pin.directory_id == peer.directory_id);
        if known
            .and_then(|pin| pin.incarnation)
            .is_some_and(|seen| seen.boot >= peer.incarnation.boot)
        {
            return;
        }
        let acknowledged = known.map_or(EntryId::ZERO, |pin| pin.acknowledged);
        let pins = &mut self.peers.record.pins;
        if pins.len() >= MAX_PINS {
            pins.retain(|&id, _| self.shared.node.knows(id));
        }
        pins.insert(
            peer.from,
            Pin {
                directory_id: peer.directory_id,
                incarnation: Some(peer.incarnation),
                acknowledged,
            },
        );
        self.peers.touch().insert(peer.from);
    }

    /// Whether the pin for the peer's most recently connected boot is durable.
    pub fn is_pinned(&self, peer: NodeId) -> bool {
        ![&self.peers.unsaved, &self.peers.saving]
            .into_iter()
            .flatten()
            .any(|waiting| waiting.contains(&peer))
    }

    /// Reports that a [`Job::SaveRecord`] has finished.
    pub fn on_record_saved(&mut self) {
        self.peers.saving = None;
    }

    /// Updates the pins of the peers, and queues a job that saves the record if it has changed.
    /// Call it when the member is about to stop.
    pub fn save_record(&mut self) {
        self.update_pins();
        if self.peers.unsaved.take().is_some() {
            self.shared.push(Job::SaveRecord(Box::new(self.peers.record.clone())));
        }
    }

    /// The id of the cluster's history, once this member knows it.
    pub fn history_id(&self) -> Option<HistoryId> {
        self.peers.record.history_id
    }

    fn has_committed_own_removal(&self) -> bool {
        let id = self.shared.identity.member_id;
        let log = self.shared.node.log();
        self.is_removed()
            || self.shared.applied_configuration().is_member(id)
                && !log.configuration_at(log.commit_index()).is_member(id)
    }

    pub(super) fn halt_permanently(&mut self, fault: IdentityFault) {
        self.halt = Some(Halt::Identity(fault.clone()));
        self.peers.record.fault = Some(fault);
        self.peers.touch();
        self.save_record();
    }

    /// Returns the current pin for a peer. The directory id that the peer has published in the
    /// configuration takes precedence over the id that this member has seen in a handshake.
    fn pin_of(&self, peer: NodeId) -> Option<Pin> {
        let seen = self.peers.record.pins.get(&peer).copied();
        let published =
            MemberInfo::from_configuration(self.shared.node.configuration(), peer).directory_id;
        let directory_id = published.or(seen.map(|pin| pin.directory_id))?;
        let seen = seen.filter(|pin| pin.directory_id == directory_id);
        let acknowledged =
            seen.map_or(EntryId::ZERO, |pin| pin.acknowledged).max(self.acknowledged_by(peer));
        Some(Pin { directory_id, incarnation: seen.and_then(|pin| pin.incarnation), acknowledged })
    }

    /// Updates the pins in the record with each peer's acknowledged index. Those indexes change
    /// with every write, so this is done only when a connection breaks, after each checkpoint, and
    /// at shutdown.
    pub(super) fn update_pins(&mut self) {
        let others = self
            .shared
            .node
            .configuration()
            .members()
            .filter(|&id| id != self.shared.identity.member_id);
        let pins: Vec<(NodeId, Pin)> =
            others.filter_map(|id| Some((id, self.pin_of(id)?))).collect();
        for (id, pin) in pins {
            if self.peers.record.pins.insert(id, pin) != Some(pin) {
                self.peers.touch();
            }
        }
    }

    fn set_history_id(&mut self, id: Option<HistoryId>) {
        if std::mem::replace(&mut self.peers.record.history_id, id) != id {
            self.peers.touch();
            self.membership.advance_version();
        }
    }

    /// Copies the history id from the applied state to the record, and queues a job that saves the
    /// record if it has changed.
    pub(super) fn maintain_record(&mut self) {
        let generation = |id: Option<HistoryId>| id.map(HistoryId::generation);
        let applied = self.slot.cluster().history_id;
        if generation(applied) >= generation(self.history_id()) {
            self.set_history_id(applied);
        }
        if self.peers.saving.is_none() && self.peers.unsaved.is_some() {
            self.peers.saving = self.peers.unsaved.take();
            self.shared.push(Job::SaveRecord(Box::new(self.peers.record.clone())));
        }
    }
}
