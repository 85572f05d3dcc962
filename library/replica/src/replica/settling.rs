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
//! [cannot apply an entry](super::repair).

use std::collections::BTreeMap;

use tenure_raft::{EntryId, Index, NodeId, RoleKind, Term, Time};

use super::Replica;
use crate::machine::StateMachine;
use crate::membership::cluster_state::{ClusterCommand, Inheritance};
use crate::message::PeerMessage;
use crate::settlement::{Choice, StateReport, choose};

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
    /// [`Replica::reject_state`].
    DiffersFromPredecessor,
    /// The state's [data](crate::Digest::data_hash) differs from the data that a quorum agrees on.
    DataDiffers,
    /// The state has the same data as the chosen state, but differs in the rest.
    RestDiffers,
}

/// A member's local state for the settlement, in addition to the replicated [`Inheritance`].
#[derive(Clone, Default, Debug)]
pub(super) struct SettlementState {
    pub(super) status: Settlement,
    /// Whether a peer has requested a pre-vote for a term above the fence: see
    /// [`Replica::has_seen_candidate`].
    pub(super) has_candidate: bool,
    /// The members that have reported after an unconfirmed choice, each with the term of its report
    /// and whether its data agrees.
    pub(super) examined: BTreeMap<NodeId, (Term, bool)>,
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

impl SettlementState {
    pub(super) fn new(inheritance: Inheritance) -> SettlementState {
        let is_pending = matches!(inheritance, Inheritance::Unsettled { .. });
        SettlementState {
            status: if is_pending { Settlement::Pending } else { Settlement::Settled },
            ..SettlementState::default()
        }
    }

    pub(super) fn next_deadline(&self) -> Time {
        self.next_at.unwrap_or(Time::NEVER)
    }

    pub(super) fn is_rejected(&self) -> bool {
        matches!(self.status, Settlement::Rejected(_))
    }

    /// Whether the state was rejected or replaced, so that not even a stale read may be served.
    pub(super) fn is_unusable(&self) -> bool {
        self.is_rejected() || self.status == Settlement::Replaced
    }
}

impl<M: StateMachine> Replica<M> {
    /// The status of this member's inherited state.
    pub fn settlement(&self) -> Settlement {
        self.settling.status
    }

    /// Whether the inheritance from a predecessor is still in progress: the member follows the
    /// predecessor, has applied nothing of an inherited log yet, or has a state that is pending,
    /// rejected or replaced.
    pub fn is_inheriting(&self) -> bool {
        let is_empty = self.shared.options.raft.inherit_log
            && self.shared.node.log().last_applied() == Index(0);
        let is_settled = matches!(self.settling.status, Settlement::Settled | Settlement::Disputed);
        self.shared.node.follows_predecessor() || is_empty || !is_settled
    }

    /// Whether another member has requested a pre-vote for a term above the fence, to switch from
    /// the predecessor's protocol.
    pub fn has_seen_candidate(&self) -> bool {
        self.settling.has_candidate
    }

    /// The member whose database this member's inherited state descends from; `None` once a state
    /// has been chosen, or if nothing was inherited.
    pub fn origin(&self) -> Option<NodeId> {
        if let Inheritance::Unsettled { origin, .. } = self.slot.cluster().inheritance {
            Some(origin)
        } else {
            None
        }
    }

    /// The reports that this member has collected as the leader, by sender.
    pub fn state_reports(&self) -> &BTreeMap<NodeId, StateReport> {
        &self.settling.reports
    }

    /// Reports that this member's state differs from the predecessor's.
    ///
    /// If the settlement is still pending, the member stops applying entries. It then needs a
    /// snapshot, from the predecessor or after the switch. Otherwise the call has no effect.
    pub fn reject_state(&mut self) {
        if self.settling.status == Settlement::Pending {
            self.settling.status = Settlement::Rejected(Rejection::DiffersFromPredecessor);
        }
    }

    /// Whether commands and linearizable reads must wait for the settlement.
    pub(super) fn is_settling(&self) -> bool {
        self.settling.is_unusable()
            || self.origin().is_some() && !self.shared.node.follows_predecessor()
    }

    /// Whether this member must not send snapshots now. A rejected state is never sent. An
    /// unsettled state is withheld so that it is compared before it is copied, but only until
    /// `wait_until`, because the comparison may need the receiver's report.
    pub(super) fn withholds_snapshots(&self) -> bool {
        self.settling.is_rejected()
            || self.origin().is_some() && self.shared.now < self.settling.wait_until
    }

    /// Marks the state as inherited and unsettled, if the log is inherited and its first entry is
    /// about to be applied. A member that executes the predecessor's whole log is its own origin.
    pub(super) fn inherit_empty_state(&mut self) {
        if self.shared.options.raft.inherit_log
            && let Some(state) = self.slot.state_mut()
        {
            state.cluster.inheritance =
                Inheritance::Unsettled { origin: self.shared.node.id(), last: EntryId::ZERO };
            self.settling.status = Settlement::Pending;
        }
    }

    /// Checks this member's state against the cluster command at `index`, which is the next entry,
    /// and updates the settlement status. Returns whether the command may be applied.
    pub(super) fn admits(&mut self, index: Index, command: &ClusterCommand) -> bool {
        let own = self.own_report();
        self.settling.status = match (command, own) {
            (ClusterCommand::Unknown, _) => Settlement::Rejected(Rejection::UnknownEntry(index)),
            (&ClusterCommand::Settle { hash, data_hash, is_confirmed }, Some(own)) => {
                // Take a checkpoint soon, so that a restart without a quorum finds a settled state.
                self.checkpoint.request();
                if own.digest.hash == hash {
                    Settlement::Settled
                } else if own.digest.data_hash == data_hash {
                    Settlement::Rejected(Rejection::RestDiffers)
                } else if is_confirmed {
                    Settlement::Rejected(Rejection::DataDiffers)
                } else {
                    self.send_report(own);
                    Settlement::Disputed
                }
            }
            _ => return true,
        };
        !self.settling.is_rejected()
    }

    /// Updates the settlement status when a snapshot with the given inheritance is about to replace
    /// the state.
    pub(super) fn on_state_replaced(&mut self, inheritance: Inheritance) {
        self.settling.status = match self.settling.status {
            Settlement::Pending | Settlement::Rejected(_) | Settlement::Replaced => {
                Settlement::Replaced
            }
            Settlement::Disputed | Settlement::Settled => SettlementState::new(inheritance).status,
        };
    }

    /// Reports this member's inherited state to the leader or, as the leader, chooses among the
    /// reports. Returns whether Raft may have new effects.
    pub(super) fn settle(&mut self) -> bool {
        // An incremental snapshot would preserve any errors in this member's own state.
        self.shared.node.require_whole_snapshots(self.origin().is_some());
        if self.origin().is_none() || self.shared.node.follows_predecessor() {
            self.settling.next_at = None;
            return false;
        }
        let round = (self.shared.node.current_term(), self.shared.node.leader_id());
        let log = self.shared.node.log();
        if self.settling.round != round {
            let wait_until =
                self.shared.now.after(WAIT_TIMEOUTS * self.shared.options.raft.election_timeout_us);
            self.settling = SettlementState {
                status: self.settling.status,
                round,
                wait_until,
                ..SettlementState::default()
            };
        }
        // Before an entry of this term is applied, there may be further inherited entries, or an
        // earlier leader's choice.
        if log.term_at(log.last_applied()) != Some(round.0) || self.settling.is_unusable() {
            self.settling.next_at = None;
            return false;
        }
        if self.settling.next_at.is_some_and(|at| at > self.shared.now) {
            return false;
        }
        self.settling.next_at =
            Some(self.shared.now.after(self.shared.options.raft.heartbeat_interval_us));
        let Some(own) = self.own_report() else { return false };
        if self.shared.node.role() == RoleKind::Leader {
            self.settling.reports.insert(self.shared.node.id(), own);
            return self.choose_state(own);
        }
        self.send_report(own);
        false
    }

    pub(super) fn own_report(&self) -> Option<StateReport> {
        Some(StateReport {
            origin: self.origin()?,
            digest: (M::CAPABILITIES.digest)(self.slot.machine()?),
        })
    }

    pub(super) fn send_report(&mut self, report: StateReport) {
        match self.shared.node.leader_id() {
            Some(to) if to == self.shared.node.id() => self.on_state_report(to, Some(report)),
            Some(to) => {
                self.shared.send(to, PeerMessage::StateReport(Some(report)));
            }
            None => {}
        }
    }

    /// As the leader, chooses a state from the reports. Proposes `Settle` if its own state is
    /// chosen, and otherwise transfers leadership to a member with the chosen state. Returns
    /// whether it did either.
    fn choose_state(&mut self, own: StateReport) -> bool {
        let SettlementState { reports, wait_until, is_proposed: false, .. } = &self.settling else {
            return false;
        };
        let choice = choose(
            reports,
            self.shared.node.configuration(),
            self.shared.node.id(),
            *wait_until <= self.shared.now,
        );
        let Some(Choice { source, is_confirmed }) = choice else { return false };
        if source != self.shared.node.id() {
            // The source may be down. If it still runs, it reports again.
            self.settling.reports.remove(&source);
            return self.shared.node.transfer_leadership(self.shared.now, source).is_ok();
        }
        let hash = own.digest.hash;
        let data_hash = own.digest.data_hash;
        let is_disputed =
            !is_confirmed && reports.values().any(|it| it.digest.data_hash != data_hash);
        if self
            .shared
            .propose_for_cluster(ClusterCommand::Settle { hash, data_hash, is_confirmed })
            .is_none()
        {
            return false;
        }
        self.settling.is_proposed = true;
        if is_disputed {
            self.shared.propose_for_cluster(ClusterCommand::Disagreement);
        }
        true
    }

    pub(super) fn on_state_report(&mut self, from: NodeId, report: Option<StateReport>) {
        if self.origin().is_none() {
            self.on_late_report(from, report);
        } else if let Some(report) = report
            && self.shared.node.role() == RoleKind::Leader
            && self.settling.reports.insert(from, report) != Some(report)
        {
            self.settling.next_at = None;
        }
    }
}
