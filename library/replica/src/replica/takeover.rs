//! A member's part in the [settlement](crate::settlement) of an inherited state, and its handling
//! of a state that turns out to be wrong.
//!
//! ```text
//! entries of the predecessor │ no-op │ reports are collected │ Settle │ commands
//! ```
//!
//! Between the no-op and `Settle`, no member proposes a command or serves a linearizable read, so
//! all members report their state at the same point of the log. A member does not apply a `Settle`
//! that overrules its own state. It pauses apply there, and gets a snapshot like any member that
//! [cannot apply an entry](super::applier).

mod late_reports;

use std::collections::BTreeMap;

use tenure_raft::takeover::{TERM_FENCE, follows_predecessor, has_inherited_log};
use tenure_raft::{
    EntryId, Envelope, Index, LogSlice, Message, Node, NodeId, RoleKind, Term, Time,
};

use self::late_reports::LateReports;
use super::shared::Shared;
use crate::machine::StateMachine;
use crate::membership::cluster_state::{ClusterCommand, ClusterState, Inheritance};
use crate::message::{PeerMessage, StateQuery, TakeoverMessage};
use crate::settlement::{Choice, StateReport, choose};
use crate::state::Slot;

/// The time that a new leader waits for more reports than it strictly needs, in election timeouts.
const WAIT_TIMEOUTS: u64 = 2;

/// The status of the state that this member has inherited from a predecessor.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Settlement {
    /// The members have not compared their states yet.
    Pending,
    /// This member's state is wrong. The member serves no requests, and waits for a snapshot.
    Rejected(Rejection),
    /// A snapshot has replaced this member's inherited state, so its data may have gone back in
    /// time. The member serves no requests until it is restarted.
    Replaced,
    /// This member's data differs from the chosen state, and no quorum confirms either version. The
    /// member keeps its own data.
    Disputed,
    /// This member has the cluster's state, or nothing was inherited.
    #[default]
    Settled,
}

/// The reason why a member rejects its own inherited state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rejection {
    /// The log has an entry, at this index, that only the predecessor can execute.
    UnknownEntry(Index),
    /// The caller has found that the state differs from the predecessor's: see
    /// [`reject_state`](crate::takeover::reject_state).
    DiffersFromPredecessor,
    /// The state's [data](crate::takeover::Digest::data_hash) differs from the data that a quorum
    /// agrees on.
    DataDiffers,
    /// The state has the same data as the chosen state, but differs in the rest.
    RestDiffers,
}

/// A member's local state for the take-over of an inherited state, in addition to the replicated
/// [`Inheritance`].
#[derive(Clone, Default, Debug)]
pub(super) struct Takeover {
    status: Settlement,
    /// Whether a peer has requested a pre-vote for a term above the fence.
    has_candidate: bool,
    late_reports: LateReports,
    /// The term and the leader that the other fields apply to. All fields but `status` are reset
    /// when either changes.
    round: (Term, Option<NodeId>),
    /// The time at which the leader stops waiting for more reports than it strictly needs.
    wait_until: Time,
    /// The next time at which this member reports its state or, as the leader, tries to choose one.
    next_at: Option<Time>,
    reports: BTreeMap<NodeId, StateReport>,
    is_proposed: bool,
}

/// The result of checking this member's state against a cluster command that is about to be
/// applied.
#[derive(Clone, Copy, Debug)]
pub(super) struct Admission {
    /// Whether the command may be applied.
    pub(super) is_admitted: bool,
    /// Whether a checkpoint should be taken soon, so that a restart without a quorum finds a
    /// settled state.
    pub(super) needs_checkpoint: bool,
}

/// The member whose database the inherited state descends from; `None` once a state has been
/// chosen, or if nothing was inherited.
pub(super) fn origin_of(cluster: &ClusterState) -> Option<NodeId> {
    if let Inheritance::Unsettled { origin, .. } = cluster.inheritance {
        Some(origin)
    } else {
        None
    }
}

/// Returns this member's report of its inherited state; `None` if that state is settled or lent.
fn own_report<M: StateMachine>(slot: &Slot<M>) -> Option<StateReport> {
    Some(StateReport {
        origin: origin_of(slot.cluster())?,
        digest: (M::CAPABILITIES.digest)(slot.machine()?),
    })
}

impl Takeover {
    pub(super) fn new(inheritance: Inheritance) -> Takeover {
        let is_pending = matches!(inheritance, Inheritance::Unsettled { .. });
        Takeover {
            status: if is_pending { Settlement::Pending } else { Settlement::Settled },
            ..Takeover::default()
        }
    }

    // ---- The status -----------------------------------------------------------------------------

    pub(super) fn status(&self) -> Settlement {
        self.status
    }

    pub(super) fn is_rejected(&self) -> bool {
        matches!(self.status, Settlement::Rejected(_))
    }

    /// Whether the state was rejected or replaced, so that not even a stale read may be served.
    pub(super) fn is_unusable(&self) -> bool {
        self.is_rejected() || self.status == Settlement::Replaced
    }

    /// Whether the inheritance from a predecessor is still in progress.
    pub(super) fn is_inheriting(&self, node: &Node) -> bool {
        let is_empty = has_inherited_log(node) && node.log().last_applied() == Index(0);
        let is_settled = matches!(self.status, Settlement::Settled | Settlement::Disputed);
        follows_predecessor(node) || is_empty || !is_settled
    }

    /// Whether commands and linearizable reads must wait for the settlement.
    pub(super) fn is_settling(&self, node: &Node, cluster: &ClusterState) -> bool {
        self.is_unusable() || origin_of(cluster).is_some() && !follows_predecessor(node)
    }

    pub(super) fn has_seen_candidate(&self) -> bool {
        self.has_candidate
    }

    /// Notes whether a peer's Raft message requests a pre-vote for a term above the fence.
    pub(super) fn on_raft_message(&mut self, message: &Message) {
        if let Message::PreVote { proposed_term, .. } = *message {
            self.has_candidate |= proposed_term >= TERM_FENCE;
        }
    }

    /// Rejects the state because it differs from the predecessor's, if the settlement is pending.
    pub(super) fn reject_state(&mut self) {
        if self.status == Settlement::Pending {
            self.status = Settlement::Rejected(Rejection::DiffersFromPredecessor);
        }
    }

    /// Marks the state as inherited and unsettled, if the log is inherited and its first entry is
    /// about to be applied. A member that executes the predecessor's whole log is its own origin.
    pub(super) fn inherit_empty_state<M: StateMachine>(
        &mut self,
        shared: &Shared<M>,
        slot: &mut Slot<M>,
    ) {
        if has_inherited_log(&shared.node)
            && let Some(state) = slot.state_mut()
        {
            state.cluster.inheritance =
                Inheritance::Unsettled { origin: shared.node.id(), last: EntryId::ZERO };
            self.status = Settlement::Pending;
        }
    }

    /// Checks this member's state against the cluster command at `index`, which is the next entry,
    /// and updates the status.
    pub(super) fn admit<M: StateMachine>(
        &mut self,
        shared: &mut Shared<M>,
        slot: &Slot<M>,
        index: Index,
        command: &ClusterCommand,
    ) -> Admission {
        match (command, own_report(slot)) {
            (ClusterCommand::Unknown, _) => {
                self.status = Settlement::Rejected(Rejection::UnknownEntry(index));
                Admission { is_admitted: false, needs_checkpoint: false }
            }
            (&ClusterCommand::Settle { hash, data_hash, is_confirmed }, Some(own)) => {
                self.status = if own.digest.hash == hash {
                    Settlement::Settled
                } else if own.digest.data_hash == data_hash {
                    Settlement::Rejected(Rejection::RestDiffers)
                } else if is_confirmed {
                    Settlement::Rejected(Rejection::DataDiffers)
                } else {
                    self.send_report(shared, slot.cluster(), own);
                    Settlement::Disputed
                };
                Admission { is_admitted: !self.is_rejected(), needs_checkpoint: true }
            }
            _ => Admission { is_admitted: true, needs_checkpoint: false },
        }
    }

    /// Updates the settlement status when a snapshot with the given inheritance is about to replace
    /// the state.
    pub(super) fn on_state_replaced(&mut self, inheritance: Inheritance) {
        self.status = match self.status {
            Settlement::Pending | Settlement::Rejected(_) | Settlement::Replaced => {
                Settlement::Replaced
            }
            Settlement::Disputed | Settlement::Settled => Takeover::new(inheritance).status,
        };
    }

    // ---- Choosing a state -----------------------------------------------------------------------

    /// The reports that this member has collected as the leader, by sender.
    pub(super) fn reports(&self) -> &BTreeMap<NodeId, StateReport> {
        &self.reports
    }

    pub(super) fn next_deadline(&self) -> Time {
        self.next_at.unwrap_or(Time::NEVER)
    }

    /// Reports this member's inherited state to the leader or, as the leader, chooses among the
    /// reports. Returns whether Raft may have new effects.
    pub(super) fn settle<M: StateMachine>(
        &mut self,
        shared: &mut Shared<M>,
        slot: &Slot<M>,
    ) -> bool {
        let origin = origin_of(slot.cluster());
        // An incremental snapshot would preserve any errors in this member's own state.
        shared.node.require_whole_snapshots(origin.is_some());
        if origin.is_none() || follows_predecessor(&shared.node) {
            self.next_at = None;
            return false;
        }
        let round = (shared.node.current_term(), shared.node.leader_id());
        let log = shared.node.log();
        if self.round != round {
            let wait_until =
                shared.now.after(WAIT_TIMEOUTS * shared.options.raft.election_timeout_us);
            *self = Takeover { status: self.status, round, wait_until, ..Takeover::default() };
        }
        // Before an entry of this term is applied, there may be further inherited entries, or an
        // earlier leader's choice.
        if log.term_at(log.last_applied()) != Some(round.0) || self.is_unusable() {
            self.next_at = None;
            return false;
        }
        if self.next_at.is_some_and(|at| at > shared.now) {
            return false;
        }
        self.next_at = Some(shared.now.after(shared.options.raft.heartbeat_interval_us));
        let Some(own) = own_report(slot) else { return false };
        if shared.node.role() == RoleKind::Leader {
            self.reports.insert(shared.node.id(), own);
            return self.choose_state(shared, own);
        }
        self.send_report(shared, slot.cluster(), own);
        false
    }

    fn send_report<M: StateMachine>(
        &mut self,
        shared: &mut Shared<M>,
        cluster: &ClusterState,
        report: StateReport,
    ) {
        match shared.node.leader_id() {
            Some(to) if to == shared.node.id() => {
                self.on_state_report(shared, cluster, to, Some(report));
            }
            Some(to) => {
                shared.send(to, PeerMessage::Takeover(TakeoverMessage::StateReport(Some(report))));
            }
            None => {}
        }
    }

    /// As the leader, chooses a state from the reports. Proposes `Settle` if its own state is
    /// chosen, and otherwise transfers leadership to a member with the chosen state. Returns
    /// whether it did either.
    fn choose_state<M: StateMachine>(&mut self, shared: &mut Shared<M>, own: StateReport) -> bool {
        if self.is_proposed {
            return false;
        }
        let has_waited = self.wait_until <= shared.now;
        let choice =
            choose(&self.reports, shared.node.configuration(), shared.node.id(), has_waited);
        let Some(Choice { source, is_confirmed }) = choice else { return false };
        if source != shared.node.id() {
            // The source may be down. If it still runs, it reports again.
            self.reports.remove(&source);
            return shared.node.transfer_leadership(shared.now, source).is_ok();
        }
        let hash = own.digest.hash;
        let data_hash = own.digest.data_hash;
        let is_disputed =
            !is_confirmed && self.reports.values().any(|it| it.digest.data_hash != data_hash);
        if shared
            .propose_for_cluster(ClusterCommand::Settle { hash, data_hash, is_confirmed })
            .is_none()
        {
            return false;
        }
        self.is_proposed = true;
        if is_disputed {
            shared.propose_for_cluster(ClusterCommand::Disagreement);
        }
        true
    }

    pub(super) fn on_state_report<M: StateMachine>(
        &mut self,
        shared: &mut Shared<M>,
        cluster: &ClusterState,
        from: NodeId,
        report: Option<StateReport>,
    ) {
        if origin_of(cluster).is_none() {
            self.late_reports.on_late_report(shared, cluster, from, report);
        } else if let Some(report) = report
            && shared.node.role() == RoleKind::Leader
            && self.reports.insert(from, report) != Some(report)
        {
            self.next_at = None;
        }
    }

    // ---- Snapshots ------------------------------------------------------------------------------

    /// Returns whether this leader may send the follower `to` a snapshot now. If the follower's
    /// inherited state must be compared first, sends it a query and returns false.
    pub(super) fn may_send_snapshot<M: StateMachine>(
        &self,
        shared: &mut Shared<M>,
        cluster: &ClusterState,
        to: NodeId,
    ) -> bool {
        let Inheritance::Unconfirmed { data_hash, last } = cluster.inheritance else {
            return !self.withholds_snapshots(shared.now, cluster);
        };
        let term = shared.node.current_term();
        if let Some(agrees) = self.late_reports.agrees(to, term) {
            return agrees;
        }
        let query = StateQuery { term, last, data_hash };
        shared.send(to, PeerMessage::Takeover(TakeoverMessage::StateQuery(query)));
        false
    }

    /// Whether this member must not send snapshots now. A rejected state is never sent. An
    /// unsettled state is withheld so that it is compared before it is copied, but only until
    /// `wait_until`, because the comparison may need the receiver's report.
    fn withholds_snapshots(&self, now: Time, cluster: &ClusterState) -> bool {
        self.is_rejected() || origin_of(cluster).is_some() && now < self.wait_until
    }

    /// Handles the leader's query for this member's inherited state. The leader repeats the query
    /// until it gets a report, so the response may be skipped while entries are still being
    /// applied.
    pub(super) fn on_state_query<M: StateMachine>(
        &mut self,
        shared: &mut Shared<M>,
        slot: &Slot<M>,
        from: NodeId,
        StateQuery { term, last, data_hash }: StateQuery,
    ) {
        let log = shared.node.log();
        if !shared.is_leader(from, term) {
            return;
        }
        let has_entries = log.last_applied() >= last.index || log.matches(last);
        if origin_of(slot.cluster()).is_none() || self.is_unusable() || !has_entries {
            return shared.send(from, PeerMessage::Takeover(TakeoverMessage::StateReport(None)));
        }
        if log.last_applied() < last.index {
            // The entry `last` is committed, but the leader has compacted it, and cannot send an
            // append that commits it here. So the append is made up locally.
            let slice = LogSlice::parse(last, Vec::new()).expect("no entries are contiguous");
            let message = Message::AppendEntries { slice, leader_commit: last.index };
            return shared
                .node
                .step(shared.now, Envelope { from, to: shared.node.id(), term, message });
        }
        let Some(own) = own_report(slot) else { return };
        if own.digest.data_hash != data_hash {
            self.status = Settlement::Disputed;
        }
        self.send_report(shared, slot.cluster(), own);
    }
}
