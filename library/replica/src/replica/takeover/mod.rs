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
use crate::membership::cluster_state::{ClusterCommand, ClusterState, Inheritance};
use crate::message::{PeerMessage, StateQuery, TakeoverMessage};
use crate::placement::types::Impediment;
use crate::settlement::{Choice, StateReport, choose};
use crate::state::Slot;

/// The time that a new leader waits for the remaining voters to report the states that they
/// imported from etcd, if the reports so far give no clear choice. In election timeouts.
const WAIT_TIMEOUTS: u64 = 2;

/// The status of the state that this member has imported from etcd in a migration. The members
/// compare their imported states, and choose one for the whole cluster.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Settlement {
    /// The members have not yet compared the states that they imported from etcd.
    Pending,
    /// The state that this member imported from etcd is wrong. The member serves no requests, and
    /// waits for a snapshot.
    Rejected(Rejection),
    /// A snapshot has replaced the state that this member imported from etcd, so its data may have
    /// gone back in time. The member serves no requests until it is restarted.
    Replaced,
    /// The data that this member imported from etcd differs from the data that the leader chose for
    /// the cluster, and no quorum confirms either version. The member keeps its own data.
    Disputed,
    /// This member has the state that the cluster chose in its migration from etcd, or there was no
    /// migration.
    #[default]
    Settled,
}

/// The reason why a member rejects the state that it has imported from etcd.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rejection {
    /// The log taken over from etcd has an entry, at this index, that only etcd can execute.
    UnknownEntry(Index),
    /// The replica's caller has found that this member's state differs from etcd's: see
    /// [`reject_state`](crate::takeover::reject_state).
    DiffersFromPredecessor,
    /// The [essential data](crate::takeover::Digest::data_hash) of the state imported from etcd
    /// differs from the data that a quorum agrees on.
    DataDiffers,
    /// The state imported from etcd has the same essential data (`Digest::data_hash`) as the state
    /// that the cluster has chosen, but the hashes of the whole states differ.
    RestDiffers,
}

/// The component of a replica that compares the states which the members have imported from etcd.
/// It holds this member's local progress; the replicated progress is in [`Inheritance`].
#[derive(Clone, Default, Debug)]
pub(super) struct Takeover {
    status: Settlement,
    /// Whether a peer has begun to campaign to take the cluster over from etcd: it has requested a
    /// pre-vote for a term of at least `TERM_FENCE`.
    has_candidate: bool,
    late_reports: LateReports,
    /// The term and the leader that the other fields apply to. All fields but `status` are reset
    /// when either changes.
    round: (Term, Option<NodeId>),
    /// The time at which the leader stops waiting for the remaining voters to report the states
    /// that they imported from etcd, if a quorum has reported.
    wait_until: Time,
    /// The next time at which this member reports the hashes of the state that it imported from
    /// etcd or, as the leader, tries to choose one of the reported states.
    next_at: Option<Time>,
    reports: BTreeMap<NodeId, StateReport>,
    is_proposed: bool,
}

/// The result of checking the state that this member imported from etcd against a `ClusterCommand`
/// that is about to be applied.
#[derive(Clone, Copy, Debug)]
pub(super) struct Admission {
    /// Whether the `ClusterCommand` may be applied. False if it makes this member reject the state
    /// that it imported from etcd.
    pub(super) is_admitted: bool,
    /// Whether a checkpoint should be taken soon, to persist that the cluster has chosen among the
    /// states imported from etcd. A member that restarts without a quorum could not apply that
    /// choice again.
    pub(super) needs_checkpoint: bool,
}

/// The member from whose etcd database this member's state derives; `None` once the cluster has
/// chosen one state for all members, or if it was not migrated from etcd.
pub(super) fn origin_of(cluster: &ClusterState) -> Option<NodeId> {
    if let Inheritance::Unsettled { origin, .. } = cluster.inheritance {
        Some(origin)
    } else {
        None
    }
}

/// Returns the report for the leader on the state that this member imported from etcd; `None` if
/// the cluster has already chosen a state, or a worker has the state machine.
fn own_report(slot: &Slot) -> Option<StateReport> {
    Some(StateReport { origin: origin_of(slot.cluster())?, digest: slot.machine()?.digest() })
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

    /// Whether the state imported from etcd was found to be wrong or was replaced by a snapshot, so
    /// that not even a stale read may be served.
    pub(super) fn is_unusable(&self) -> bool {
        self.is_rejected() || self.status == Settlement::Replaced
    }

    /// Whether this member's migration from etcd is still in progress.
    pub(super) fn is_inheriting(&self, node: &Node) -> bool {
        let is_empty = has_inherited_log(node) && node.log().last_applied() == Index(0);
        let is_settled = matches!(self.status, Settlement::Settled | Settlement::Disputed);
        follows_predecessor(node) || is_empty || !is_settled
    }

    /// Whether commands and linearizable reads must wait: the members have left etcd's protocol but
    /// not yet agreed on one imported state, or this member's state is unusable.
    pub(super) fn is_settling(&self, node: &Node, cluster: &ClusterState) -> bool {
        self.is_unusable() || origin_of(cluster).is_some() && !follows_predecessor(node)
    }

    pub(super) fn has_seen_candidate(&self) -> bool {
        self.has_candidate
    }

    /// Notes whether a peer's Raft message begins a campaign to take the cluster over from etcd: a
    /// pre-vote request for a term of at least `TERM_FENCE`.
    pub(super) fn on_raft_message(&mut self, message: &Message) {
        if let Message::PreVote { proposed_term, .. } = *message {
            self.has_candidate |= proposed_term >= TERM_FENCE;
        }
    }

    /// Marks this member's imported state as wrong, because it differs from etcd's. Does nothing
    /// unless the status is still `Pending`.
    pub(super) fn reject_state(&mut self) {
        if self.status == Settlement::Pending {
            self.status = Settlement::Rejected(Rejection::DiffersFromPredecessor);
        }
    }

    /// Marks the empty state as one that the members must still compare, if the log comes from
    /// etcd. Called before the log's first entry is applied. The member builds its state from the
    /// whole log, so it records itself as the state's source (`origin`).
    pub(super) fn inherit_empty_state(&mut self, shared: &Shared, slot: &mut Slot) {
        if has_inherited_log(&shared.node)
            && let Some(state) = slot.state_mut()
        {
            state.cluster.inheritance =
                Inheritance::Unsettled { origin: shared.node.id(), last: EntryId::ZERO };
            self.status = Settlement::Pending;
        }
    }

    /// Decides whether the `ClusterCommand` at `index`, the next entry, may be applied, and updates
    /// `status`. It may not if only etcd can execute it, or if it overrules the state that this
    /// member imported from etcd.
    pub(super) fn admit(
        &mut self,
        shared: &mut Shared,
        slot: &Slot,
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

    /// Updates this member's status in the migration from etcd when a snapshot is about to replace
    /// its state. `inheritance` is the migration's progress as recorded in the snapshot.
    pub(super) fn on_state_replaced(&mut self, inheritance: Inheritance) {
        self.status = match self.status {
            Settlement::Pending | Settlement::Rejected(_) | Settlement::Replaced => {
                Settlement::Replaced
            }
            Settlement::Disputed | Settlement::Settled => Takeover::new(inheritance).status,
        };
    }

    // ---- Choosing a state -----------------------------------------------------------------------

    /// The members' reports on the states that they imported from etcd, by sender. Only a leader
    /// collects them.
    pub(super) fn reports(&self) -> &BTreeMap<NodeId, StateReport> {
        &self.reports
    }

    pub(super) fn next_deadline(&self) -> Time {
        self.next_at.unwrap_or(Time::NEVER)
    }

    /// Sends the leader the hashes of the state that this member imported from etcd or, as the
    /// leader, chooses one of the reported states for the cluster. Returns whether Raft may have
    /// new effects, or the reason why this leader cannot settle the state.
    pub(super) fn settle(&mut self, shared: &mut Shared, slot: &Slot) -> Result<bool, Impediment> {
        let origin = origin_of(slot.cluster());
        // An incremental snapshot would preserve any errors in this member's own state.
        shared.node.require_whole_snapshots(origin.is_some());
        if origin.is_none() || follows_predecessor(&shared.node) {
            self.next_at = None;
            return Ok(false);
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
            return Ok(false);
        }
        if self.next_at.is_some_and(|at| at > shared.now) {
            return Ok(false);
        }
        self.next_at = Some(shared.now.after(shared.options.raft.heartbeat_interval_us));
        let Some(own) = own_report(slot) else { return Ok(false) };
        if shared.node.role() == RoleKind::Leader {
            self.reports.insert(shared.node.id(), own);
            return self.choose_state(shared, own);
        }
        self.send_report(shared, slot.cluster(), own);
        Ok(false)
    }

    fn send_report(&mut self, shared: &mut Shared, cluster: &ClusterState, report: StateReport) {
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

    /// As the leader, chooses which of the states imported from etcd the cluster continues with.
    /// Proposes `Settle` if its own state is chosen, and returns whether it did. Fails if another
    /// member's state is chosen.
    fn choose_state(&mut self, shared: &mut Shared, own: StateReport) -> Result<bool, Impediment> {
        if self.is_proposed {
            return Ok(false);
        }
        let has_waited = self.wait_until <= shared.now;
        let choice =
            choose(&self.reports, shared.node.configuration(), shared.node.id(), has_waited);
        let Some(Choice { source, is_confirmed }) = choice else { return Ok(false) };
        if source != shared.node.id() {
            // The source may be down. If it still runs, it reports again.
            self.reports.remove(&source);
            return Err(Impediment::LacksState(source));
        }
        let hash = own.digest.hash;
        let data_hash = own.digest.data_hash;
        let is_disputed =
            !is_confirmed && self.reports.values().any(|it| it.digest.data_hash != data_hash);
        if shared
            .propose_for_cluster(ClusterCommand::Settle { hash, data_hash, is_confirmed })
            .is_none()
        {
            return Ok(false);
        }
        self.is_proposed = true;
        if is_disputed {
            shared.propose_for_cluster(ClusterCommand::Disagreement);
        }
        Ok(true)
    }

    pub(super) fn on_state_report(
        &mut self,
        shared: &mut Shared,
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

    /// Returns whether this leader may send the follower `to` a snapshot now. If the state that the
    /// follower imported from etcd must be compared first, sends a `StateQuery` and returns false.
    pub(super) fn may_send_snapshot(
        &self,
        shared: &mut Shared,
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

    /// Whether this member must not send snapshots of the state that it imported from etcd. A state
    /// that was found to be wrong is never sent. A state that the members have not compared yet is
    /// withheld only until `wait_until`, because a follower may need the snapshot before it can
    /// take part in the comparison.
    fn withholds_snapshots(&self, now: Time, cluster: &ClusterState) -> bool {
        self.is_rejected() || origin_of(cluster).is_some() && now < self.wait_until
    }

    /// Handles the leader's request for the hashes of the state that this member imported from
    /// etcd. The leader repeats the request until it gets a response, so none is sent while etcd's
    /// entries are still being applied.
    pub(super) fn on_state_query(
        &mut self,
        shared: &mut Shared,
        slot: &Slot,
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
