//! The handshake with peers, and what the member's [record](MemberRecord) keeps of it.
//!
//! A peer is pinned when this member has connected *to* it, and not when it connects here. Messages
//! flow only from the side that has connected, so a process can vote or acknowledge only after it
//! was pinned. And a copy of a member that runs at another address is never pinned, so it cannot
//! displace the original.

use std::collections::BTreeSet;

use tenure_raft::{EntryId, NodeId};

use super::{Halt, Replica};
use crate::MemberInfo;
use crate::identity::{
    Hello, HistoryId, IdentityFault, MemberRecord, Mismatch, OwnData, Pin, Verdict, judge,
};
use crate::job::Job;
use crate::machine::StateMachine;

/// Beyond this many pins, those of servers that are not members are dropped.
const MAX_PINS: usize = 256;

/// The record, and how far it is saved.
#[derive(Clone, Debug)]
pub(super) struct Peers {
    pub(super) record: MemberRecord,
    /// If the record has changed since the last job, the peers that may not be sent anything until
    /// it is saved.
    unsaved: Option<BTreeSet<NodeId>>,
    /// The peers that may not be sent anything until the job in progress has saved the record.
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
    /// The record of its data directory, with changes that are not saved yet.
    pub fn record(&self) -> &MemberRecord {
        &self.peers.record
    }

    /// This member's first message on a connection with `to`, in either direction.
    pub fn hello(&self, to: NodeId) -> Hello {
        let record = &self.peers.record;
        Hello {
            cluster_id: self.identity.cluster_id,
            from: self.identity.member_id,
            directory_id: self.identity.directory_id,
            incarnation: record.incarnation(),
            state_machine: record.state_machine.clone(),
            initial_state: record.initial_state,
            history_id: record.history_id,
            to,
            // A new member has relied on no peer. The one that it has seen may have been started on
            // the wrong directory.
            pin: self.pin_of(to).filter(|_| !self.is_new()),
            is_removed: self.slot.cluster().is_removed(to) && !self.node.knows(to),
        }
    }

    /// A peer's hello has arrived, on a connection in either direction. After [`Verdict::Stop`] the
    /// member [halts](Self::halt).
    pub fn on_hello(&mut self, peer: &Hello) -> Verdict {
        if let Some(fault) = &self.peers.record.fault {
            return Verdict::Stop(fault.clone());
        }
        let data = OwnData {
            starts: &self.peers.record.starts,
            durable: self.durable(),
            is_new: self.is_new(),
            is_founder: !self.peers.record.founders.is_empty(),
            is_leaving: self.has_committed_own_removal(),
        };
        let verdict = judge(&self.hello(peer.from), data, peer);
        match &verdict {
            Verdict::Accept => {
                // From now on it helps no empty member to bootstrap a second cluster.
                if self.is_new() && self.history_id().is_none() {
                    self.set_history_id(peer.history_id);
                }
                self.start.hear(peer.from, self.node.configuration().is_member(peer.from));
            }
            Verdict::Refuse(Mismatch::Cluster { .. } | Mismatch::Member { .. }) => {}
            Verdict::Refuse(_) => self.start.hear(peer.from, false),
            Verdict::Stop(fault) => self.stop_for_good(fault.clone()),
        }
        verdict
    }

    /// This member has connected to a peer at its address, and both have accepted. Nothing may be
    /// sent on the connection until the peer [is pinned](Self::is_pinned).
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
            pins.retain(|&id, _| self.node.knows(id));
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

    /// A [`Job::SaveRecord`] is done.
    pub fn on_record_saved(&mut self) {
        self.peers.saving = None;
    }

    /// The member is about to stop. Its last job saves what it knows of its peers.
    pub fn save_record(&mut self) {
        self.update_pins();
        if self.peers.unsaved.take().is_some() {
            self.jobs.push_back(Job::SaveRecord(Box::new(self.peers.record.clone())));
        }
    }

    /// The id of the cluster's history, once this member knows it.
    pub fn history_id(&self) -> Option<HistoryId> {
        self.peers.record.history_id
    }

    fn has_committed_own_removal(&self) -> bool {
        let id = self.identity.member_id;
        let log = self.node.log();
        self.is_removed()
            || self.applied_configuration().is_member(id)
                && !log.configuration_at(log.commit_index()).is_member(id)
    }

    pub(super) fn stop_for_good(&mut self, fault: IdentityFault) {
        self.halt = Some(Halt::Identity(fault.clone()));
        self.peers.record.fault = Some(fault);
        self.peers.touch();
        self.save_record();
    }

    /// What is known of a peer. The directory that it has published outranks this member's own
    /// sight of it.
    fn pin_of(&self, peer: NodeId) -> Option<Pin> {
        let seen = self.peers.record.pins.get(&peer).copied();
        let published = MemberInfo::of(self.node.configuration(), peer).directory_id;
        let directory_id = published.or(seen.map(|pin| pin.directory_id))?;
        let seen = seen.filter(|pin| pin.directory_id == directory_id);
        let acknowledged =
            seen.map_or(EntryId::ZERO, |pin| pin.acknowledged).max(self.acknowledged_by(peer));
        Some(Pin { directory_id, incarnation: seen.and_then(|pin| pin.incarnation), acknowledged })
    }

    /// Has the record keep how much of the log the others have. That changes with every write, so
    /// it is done only when a connection breaks, with each checkpoint, and at the end.
    pub(super) fn update_pins(&mut self) {
        let others =
            self.node.configuration().members().filter(|&id| id != self.identity.member_id);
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
            self.membership_version += 1;
        }
    }

    /// Takes the history from the state, and saves the record if it has changed.
    pub(super) fn maintain_record(&mut self) {
        let generation = |id: Option<HistoryId>| id.map(HistoryId::generation);
        let applied = self.slot.cluster().history_id;
        if generation(applied) >= generation(self.history_id()) {
            self.set_history_id(applied);
        }
        if self.peers.saving.is_none() && self.peers.unsaved.is_some() {
            self.peers.saving = self.peers.unsaved.take();
            self.jobs.push_back(Job::SaveRecord(Box::new(self.peers.record.clone())));
        }
    }
}
