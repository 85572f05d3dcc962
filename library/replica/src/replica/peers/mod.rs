//! This member's relation to its peers: the handshake, the peers' identities that it stores in its
//! [record](MemberRecord), whose messages are accepted, and whether the leader is suspected.
//!
//! To *pin* a peer is to store its data directory id and its current incarnation. A peer is pinned
//! before this member sends to it, so a process can vote or acknowledge only after it was pinned.
//! A process is not pinned merely because it connects here: it may be a copy of a running member.

mod acknowledged;
mod record;
mod start;

use tenure_raft::{EntryId, Index, Node, NodeId, Restored, Time};

use self::acknowledged::Acknowledgements;
use self::record::RecordKeeper;
use self::start::{StartState, is_new, starts_as_new};
use super::Halt;
use super::shared::Shared;
use crate::failure_detector::FailureDetector;
use crate::identity::{
    GrantedClaim, Hello, History, IdentityFault, Mismatch, OwnData, Pin, Verdict, judge,
};
use crate::membership::cluster_state::ClusterState;
use crate::message::{BackupProgress, PeerMessage};
use crate::{MemberInfo, MemberRecord, Options};

/// The component of a replica that keeps the member's persistent metadata (`MemberRecord`), checks
/// its peers' handshakes, and monitors the leader.
#[derive(Clone, Debug)]
pub(super) struct Peers {
    keeper: RecordKeeper,
    start: StartState,
    /// The claim by which this process has replaced a former one, if it needed one.
    claim: Option<GrantedClaim>,
    acknowledgements: Acknowledgements,
    failure_detector: Option<FailureDetector>,
    /// The number of times that the failure detector has suspected a leader.
    suspicions: u64,
    /// The leader from which a part of a large message last arrived, and the time of that. `None`
    /// once that leader is unreachable.
    receiving: Option<(NodeId, Time)>,
}

impl Peers {
    pub(super) fn new(
        record: MemberRecord,
        restored: &Restored,
        options: &Options,
        now: Time,
    ) -> Peers {
        Peers {
            start: StartState::new(record.identity.member_id, restored, options, now),
            claim: None,
            keeper: RecordKeeper::new(record),
            acknowledgements: Acknowledgements::default(),
            failure_detector: options
                .suspect_silent_leader
                .then(|| FailureDetector::new(&options.raft)),
            suspicions: 0,
            receiving: None,
        }
    }

    /// Whether the recovered data is that of a member that has neither voted nor followed a leader.
    pub(super) fn is_new_member(restored: &Restored) -> bool {
        starts_as_new(restored)
    }

    /// The next time at which this member, as the leader, may have to broadcast the acknowledged
    /// indexes or, as a follower, will doubt or suspect a silent leader.
    pub(super) fn next_deadline(&self, shared: &Shared) -> Time {
        let detector = self.failure_detector.as_ref();
        let suspicion = detector.map_or(Time::NEVER, |it| it.deadline().min(it.doubt_deadline()));
        self.acknowledgements.next_deadline(shared).min(suspicion)
    }

    pub(super) fn check_invariants(&self, shared: &Shared, has_halted: bool) {
        let record = self.record();
        assert_eq!(record.identity, shared.identity, "the record is that of this start");
        assert!(
            !record.pins.contains_key(&shared.identity.member_id),
            "a member does not pin itself"
        );
        assert!(record.fault.is_none() || has_halted, "a member that was refused has halted");
        assert!(
            !self.is_bootstrapping() || is_new(&shared.node),
            "a founder takes no part in Raft while it waits for the others"
        );
    }

    // ---- The handshake --------------------------------------------------------------------------

    /// Returns this member's handshake message for a connection with `to`, in either direction.
    pub(super) fn hello(&self, shared: &Shared, cluster: &ClusterState, to: NodeId) -> Hello {
        let record = self.record();
        Hello {
            cluster_id: shared.identity.cluster_id,
            from: shared.identity.member_id,
            directory_id: shared.identity.directory_id,
            incarnation: record.incarnation(),
            state_machine: record.state_machine.clone(),
            history: record.history.clone(),
            is_read_replica: shared.node.configuration().is_read_replica(shared.node.id()),
            to,
            // A new member sends no pin, because it has relied on no peer yet. The peer that it has
            // pinned may have been started on the wrong directory.
            pin: if is_new(&shared.node) { None } else { self.pin_of(&shared.node, to) },
            is_removed: cluster.is_removed(to) && !shared.node.knows(to),
        }
    }

    /// Decides whether to accept a peer, given its handshake message. After [`Verdict::Stop`], the
    /// caller must [store the fault](Self::store_fault) and halt.
    pub(super) fn on_hello(
        &mut self,
        shared: &Shared,
        cluster: &ClusterState,
        peer: &Hello,
        was_dialed: bool,
    ) -> Verdict {
        let data = OwnData {
            incarnation_ids: &self.record().incarnation_ids,
            durable: shared.durable(),
            lacks_committed: peer
                .pin
                .is_some_and(|pin| log_lacks(&shared.node, cluster, pin.committed)),
            is_new: is_new(&shared.node),
            is_founder: !self.record().founders.is_empty(),
            is_leaving: has_committed_own_removal(shared, cluster),
            has_removed_survivor: peer.history.forced_by.is_some_and(|id| cluster.is_removed(id)),
            serves_without_peer: !was_dialed
                && !shared.node.knows(peer.from)
                && shared.node.leaderless_us(shared.now) < shared.options.unknown_peer_timeout_us(),
        };
        let verdict = judge(&self.hello(shared, cluster, peer.from), data, peer);
        match &verdict {
            Verdict::Accept => {
                // Once a new member has the history id, it no longer helps empty members to
                // bootstrap a second cluster.
                if is_new(&shared.node) && self.record().history.id.is_none() {
                    self.keeper.set_history(peer.history.clone());
                }
                self.start.hear(peer.from, shared.node.configuration().is_member(peer.from));
            }
            Verdict::Refuse(Mismatch::Cluster { .. } | Mismatch::Member { .. })
            | Verdict::Stop(_) => {}
            Verdict::Refuse(_) => self.start.hear(peer.from, false),
        }
        verdict
    }

    pub(super) fn on_connected(&mut self, node: &Node, peer: &Hello) {
        self.keeper.pin(node, peer);
    }

    pub(super) fn on_claim_granted(&mut self, claim: GrantedClaim) {
        self.claim = Some(claim);
    }

    pub(super) fn is_pinned(&self, peer: NodeId) -> bool {
        self.keeper.is_pinned(peer)
    }

    /// Returns the data directory id, latest start and acknowledged index that this member knows
    /// for a peer. The directory id that the peer has published in the configuration takes
    /// precedence over the id that this member has seen in a handshake.
    fn pin_of(&self, node: &Node, peer: NodeId) -> Option<Pin> {
        let seen = self.record().pins.get(&peer).copied();
        let published = MemberInfo::from_configuration(node.configuration(), peer).directory_id;
        let directory_id = published.or(seen.map(|pin| pin.directory_id))?;
        let seen = seen.filter(|pin| pin.directory_id == directory_id);
        let acknowledged = seen
            .map_or(EntryId::ZERO, |pin| pin.acknowledged)
            .max(self.acknowledged_by(node, peer));
        let mut committed = seen.map_or(EntryId::ZERO, |pin| pin.committed);
        // An entry that was committed only in a later term may have been truncated in between
        // (paper figure 8).
        let index = acknowledged.index.min(node.log().commit_index());
        if acknowledged.term == node.current_term()
            && let Some(term) = node.log().term_at(index)
        {
            committed = committed.max(EntryId { term, index });
        }
        let incarnation = seen.and_then(|pin| pin.incarnation);
        Some(Pin { directory_id, incarnation, acknowledged, committed })
    }

    /// Copies the last log index that each peer has acknowledged into the `MemberRecord`. Those
    /// indexes change with every write, so this is done only when a connection breaks, after each
    /// checkpoint, and at shutdown.
    pub(super) fn update_pins(&mut self, node: &Node) {
        let others = node.configuration().members().filter(|&id| id != node.id());
        let pins: Vec<(NodeId, Pin)> =
            others.filter_map(|id| Some((id, self.pin_of(node, id)?))).collect();
        for (id, pin) in pins {
            self.keeper.update_pin(id, pin);
        }
    }

    // ---- The bootstrap --------------------------------------------------------------------------

    /// Whether this member is one of a new cluster's initial members, and still waits for
    /// handshakes with the others before it takes part in Raft.
    pub(super) fn is_bootstrapping(&self) -> bool {
        self.bootstrap_deadline().is_some()
    }

    pub(super) fn bootstrap_deadline(&self) -> Option<Time> {
        self.start.bootstrap_deadline()
    }

    pub(super) fn awaited_founders(&self, shared: &Shared) -> Vec<NodeId> {
        self.start.awaited_founders(&shared.node, &shared.options, &self.record().history).collect()
    }

    pub(super) fn end_bootstrap_if_due(&mut self, shared: &mut Shared) {
        self.start.end_bootstrap_if_due(shared);
    }

    // ---- The record -----------------------------------------------------------------------------

    pub(super) fn record(&self) -> &MemberRecord {
        self.keeper.record()
    }

    /// Copies the history id from the applied state to the member's persistent metadata
    /// (`MemberRecord`), and queues a job that saves the metadata if it has changed.
    pub(super) fn maintain_record(&mut self, shared: &mut Shared, cluster: &ClusterState) {
        let History { id, initial_state, .. } = self.record().history;
        if cluster.history_id.is_some() && cluster.history_id != id {
            self.keeper
                .set_history(History { initial_state, ..History::with_id(cluster.history_id) });
        }
        self.keeper.save_when_idle(shared);
    }

    /// Copies the peers' acknowledged indexes into the `MemberRecord`, and queues a job that saves
    /// the record if it has changed, even if an earlier job is in flight.
    pub(super) fn save_record(&mut self, shared: &mut Shared) {
        self.update_pins(&shared.node);
        self.keeper.save_now(shared);
    }

    pub(super) fn on_record_saved(&mut self) {
        self.keeper.on_saved();
    }

    /// Saves the reason why the data directory is invalid in the member's persistent metadata, so
    /// that this member never starts again. Returns the reason with which the member must halt.
    #[must_use]
    pub(super) fn store_fault(&mut self, shared: &mut Shared, fault: IdentityFault) -> Halt {
        self.keeper.set_fault(fault.clone());
        self.save_record(shared);
        Halt::Identity(fault)
    }

    // ---- Acknowledged indexes -------------------------------------------------------------------

    pub(super) fn acknowledged_by(&self, node: &Node, member: NodeId) -> EntryId {
        self.acknowledgements.acknowledged_by(node, member)
    }

    pub(super) fn send_acknowledged(&mut self, shared: &mut Shared, archived: &BackupProgress) {
        self.acknowledgements.send_if_due(shared, archived);
    }

    /// Handles the report of each member's last durable index from `leader`, which leads the
    /// current term. If this member's own log is shorter than reported, stores that fault, and
    /// returns the reason to halt.
    #[must_use]
    pub(super) fn on_acknowledged(
        &mut self,
        shared: &mut Shared,
        leader: NodeId,
        members: &[(NodeId, Index)],
    ) -> Option<Halt> {
        let term = shared.node.current_term();
        let mut halt = None;
        for &(id, index) in members {
            if id == shared.node.id() {
                // Entries that were acknowledged to a leader stay in the log while it leads.
                if shared.durable().index < index {
                    halt = Some(self.store_fault(shared, IdentityFault::RolledBack(leader)));
                }
            } else if shared.node.configuration().is_member(id) {
                self.acknowledgements.hear(id, EntryId { term, index });
            }
        }
        self.acknowledgements.retain_members(shared.node.configuration());
        halt
    }

    // ---- Messages, and their absence ------------------------------------------------------------

    /// Whether a message from `from` is accepted: see
    /// [`Replica::listens_to`](crate::Replica::listens_to).
    pub(super) fn listens_to(
        &self,
        node: &Node,
        options: &Options,
        now: Time,
        from: NodeId,
        message: &PeerMessage,
    ) -> bool {
        let history = &self.record().history;
        if self.is_bootstrapping() || self.start.is_unsafe_election(node, options, history, message)
        {
            return false;
        }
        if let Some(claim) = self.claim
            && let PeerMessage::Raft(envelope) = message
            && !claim.permits(node.log().last(), envelope)
        {
            return false;
        }
        if node.knows(from) {
            return true;
        }
        let is_consensus = matches!(message, PeerMessage::Raft(_));
        is_consensus
            && (self.is_invited(node, from)
                || node.leaderless_us(now) >= options.unknown_peer_timeout_us())
    }

    /// Whether this server is still joining the cluster, and `from` is one of the members that it
    /// was told about at its first start. If it was told about none, any server qualifies.
    fn is_invited(&self, node: &Node, from: NodeId) -> bool {
        let is_waiting = node.configuration().is_empty() && node.leader_id().is_none();
        let contacts = &self.record().contacts;
        is_waiting && (contacts.is_empty() || contacts.contains_key(&from))
    }

    /// Records that an accepted message from `from` has arrived.
    pub(super) fn on_message(&mut self, now: Time, from: NodeId) {
        if let Some(detector) = &mut self.failure_detector {
            detector.on_message(now, from);
        }
    }

    /// Records that a part of a large message from `leader` has arrived.
    pub(super) fn on_receiving(&mut self, now: Time, leader: NodeId) {
        self.receiving = Some((leader, now));
    }

    pub(super) fn on_unreachable(&mut self, peer: NodeId) {
        self.receiving.take_if(|&mut (leader, _)| leader == peer);
    }

    /// The time at which a part of a large message from the leader of `node` last arrived.
    pub(super) fn received_part_at(&self, node: &Node) -> Option<Time> {
        self.receiving.filter(|&(leader, _)| node.leader_id() == Some(leader)).map(|(_, at)| at)
    }

    /// Makes the failure detector monitor the current leader, unless this member leads.
    pub(super) fn follow_leader(&mut self, node: &Node, now: Time) {
        if let Some(detector) = &mut self.failure_detector {
            detector.follow(now, node.leader_id().filter(|&leader| leader != node.id()));
        }
    }

    /// Returns the leader if it has now missed a heartbeat, and was not doubted before this call.
    pub(super) fn doubt_leader(&mut self, now: Time) -> Option<NodeId> {
        self.failure_detector.as_mut()?.doubt(now)
    }

    /// Whether `node` has a leader that has been silent since it was doubted.
    pub(super) fn doubts_leader(&self, node: &Node) -> bool {
        let detector = self.failure_detector.as_ref();
        detector.zip(node.leader_id()).is_some_and(|(it, leader)| it.is_doubted(leader))
    }

    /// Returns the leader if it has now been silent for too long, and was not suspected before this
    /// call.
    pub(super) fn suspect_leader(&mut self, now: Time) -> Option<NodeId> {
        let leader = self.failure_detector.as_mut()?.suspect(now)?;
        self.suspicions += 1;
        Some(leader)
    }

    pub(super) fn suspicions(&self) -> u64 {
        self.suspicions
    }
}

/// Whether the log certainly lacks `entry`, also if that part of the log was compacted.
fn log_lacks(node: &Node, cluster: &ClusterState, entry: EntryId) -> bool {
    let term =
        node.log().term_at(entry.index).or_else(|| cluster.log.as_ref()?.term_at(entry.index));
    entry.index > node.log().last_index() || term.is_some_and(|term| term != entry.term)
}

fn has_committed_own_removal(shared: &Shared, cluster: &ClusterState) -> bool {
    let id = shared.identity.member_id;
    let log = shared.node.log();
    shared.is_removed(cluster)
        || shared.applied_configuration().is_member(id)
            && !log.configuration_at(log.commit_index()).is_member(id)
}
