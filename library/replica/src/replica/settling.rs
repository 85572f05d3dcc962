//! A member's part in the [settlement](crate::settlement) of an inherited state, and what it does
//! with a state that is wrong.
//!
//! ```text
//! entries of the predecessor │ no-op │ reports are collected │ Settle │ commands
//! ```
//!
//! Between the no-op and `Settle` no member proposes a command or serves a linearizable read, so
//! all report the same point of the log. A member does not apply a `Settle` that names another
//! state than its own. It pauses apply there, and gets a snapshot like any member that [cannot
//! apply an entry](super::repair).

use std::collections::BTreeMap;

use tenure_raft::{EntryId, Index, NodeId, RoleKind, Term, Time};

use super::Replica;
use crate::job::Job;
use crate::machine::StateMachine;
use crate::membership::cluster_state::{ClusterCommand, Inheritance};
use crate::message::PeerMessage;
use crate::settlement::{Choice, StateReport, choose};

/// For how many election timeouts a new leader waits for reports that it can do without.
const WAIT_TIMEOUTS: u64 = 2;

/// How far the state that this member has inherited is settled.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Settlement {
    /// The members have not compared their states yet.
    Pending,
    /// The state is wrong. The member serves nothing, and waits for a snapshot.
    Rejected(Rejection),
    /// A snapshot has replaced the state, which may have gone back. The member serves nothing until
    /// it is started again.
    Replaced,
    /// Its data differs from the cluster's, and no quorum confirms either. It keeps its own.
    Disputed,
    /// It is the cluster's state, or nothing was inherited.
    #[default]
    Settled,
}

/// What is wrong with an inherited state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rejection {
    /// The entry at this index is one that only the predecessor can execute.
    UnknownEntry(Index),
    /// See [`Replica::reject_state`].
    DiffersFromPredecessor,
    /// Its [data](crate::Digest::data_hash) differs from a quorum's.
    DataDiffers,
    /// Something else differs from the state that was chosen.
    RestDiffers,
}

/// What a member knows of the settlement, besides the replicated [`Inheritance`].
#[derive(Clone, Default, Debug)]
pub(super) struct Settling {
    pub(super) status: Settlement,
    /// See [`Replica::has_seen_candidate`].
    pub(super) has_candidate: bool,
    /// For the members that have reported after an unconfirmed choice, the term in which they did,
    /// and whether their data agrees.
    pub(super) examined: BTreeMap<NodeId, (Term, bool)>,
    /// The term and the leader that the other fields are for.
    round: (Term, Option<NodeId>),
    /// When the leader stops waiting for reports that it can do without.
    wait_until: Time,
    /// When this member reports next. The leader tries to choose as often.
    next_at: Option<Time>,
    reports: BTreeMap<NodeId, StateReport>,
    is_proposed: bool,
}

impl Settling {
    pub(super) fn new(inheritance: Inheritance) -> Settling {
        let is_pending = matches!(inheritance, Inheritance::Unsettled { .. });
        Settling {
            status: if is_pending { Settlement::Pending } else { Settlement::Settled },
            ..Settling::default()
        }
    }

    pub(super) fn next_deadline(&self) -> Time {
        self.next_at.unwrap_or(Time::NEVER)
    }

    pub(super) fn is_rejected(&self) -> bool {
        matches!(self.status, Settlement::Rejected(_))
    }

    /// Whether not even a stale read may be served.
    pub(super) fn is_unusable(&self) -> bool {
        self.is_rejected() || self.status == Settlement::Replaced
    }
}

impl<M: StateMachine> Replica<M> {
    /// How far the inherited state is settled.
    pub fn settlement(&self) -> Settlement {
        self.settling.status
    }

    /// Whether the member follows a predecessor, or has or may still get an inherited state that is
    /// not settled.
    pub fn is_inheriting(&self) -> bool {
        let is_empty = self.options.raft.inherits_log && self.node.log().last_applied() == Index(0);
        let is_settled = matches!(self.settling.status, Settlement::Settled | Settlement::Disputed);
        self.node.follows_predecessor() || is_empty || !is_settled
    }

    /// Whether another member has asked for a pre-vote to switch.
    pub fn has_seen_candidate(&self) -> bool {
        self.settling.has_candidate
    }

    /// While the inherited state is not settled, the member whose database it descends from.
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

    /// The caller has found that the state differs from the predecessor's. Unless the state is
    /// settled, the member stops applying entries. It needs a snapshot, from the predecessor or
    /// after the switch.
    pub fn reject_state(&mut self) {
        if self.settling.status == Settlement::Pending {
            self.settling.status = Settlement::Rejected(Rejection::DiffersFromPredecessor);
        }
    }

    /// Whether commands and linearizable reads have to wait.
    pub(super) fn is_settling(&self) -> bool {
        self.settling.is_unusable() || self.origin().is_some() && !self.node.follows_predecessor()
    }

    /// Whether no snapshot is sent now. A state is compared before it is copied, unless the
    /// comparison needs the receiver.
    pub(super) fn withholds_snapshots(&self) -> bool {
        self.settling.is_rejected()
            || self.origin().is_some() && self.now < self.settling.wait_until
    }

    /// The first entry of the log is about to be applied. A member that executes all of the
    /// predecessor's log is its own origin.
    pub(super) fn inherit_empty_state(&mut self) {
        if let Some(state) = self.slot.state_mut().filter(|_| self.options.raft.inherits_log) {
            state.cluster.inheritance =
                Inheritance::Unsettled { origin: self.node.id(), last: EntryId::ZERO };
            self.settling.status = Settlement::Pending;
        }
    }

    /// A command of the cluster is the next entry, at `index`. Returns whether it may be applied to
    /// this member's state.
    pub(super) fn admits(&mut self, index: Index, command: &ClusterCommand) -> bool {
        let own = self.own_report();
        self.settling.status = match (command, own) {
            (ClusterCommand::Unknown, _) => Settlement::Rejected(Rejection::UnknownEntry(index)),
            (&ClusterCommand::Settle { hash, data_hash, is_confirmed }, Some(own)) => {
                // So that a restart without a quorum finds a settled state.
                self.checkpoint.ask();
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

    /// A snapshot is about to replace the state by one with this inheritance.
    pub(super) fn on_state_replaced(&mut self, inheritance: Inheritance) {
        self.settling.status = match self.settling.status {
            Settlement::Pending | Settlement::Rejected(_) | Settlement::Replaced => {
                Settlement::Replaced
            }
            Settlement::Disputed | Settlement::Settled => Settling::new(inheritance).status,
        };
    }

    /// Reports this member's state and, as the leader, chooses one. Returns whether Raft may have
    /// something to do.
    pub(super) fn settle(&mut self) -> bool {
        // An incremental snapshot would keep whatever is wrong with this member's own.
        self.node.require_whole_snapshots(self.origin().is_some());
        if self.origin().is_none() || self.node.follows_predecessor() {
            self.settling.next_at = None;
            return false;
        }
        let round = (self.node.current_term(), self.node.leader_id());
        let log = self.node.log();
        if self.settling.round != round {
            let wait_until = self.now.after(WAIT_TIMEOUTS * self.options.raft.election_timeout_us);
            self.settling =
                Settling { status: self.settling.status, round, wait_until, ..Settling::default() };
        }
        // Before an entry of this term is applied, there may be further inherited entries, or an
        // earlier leader's choice.
        if log.term_at(log.last_applied()) != Some(round.0) || self.settling.is_unusable() {
            self.settling.next_at = None;
            return false;
        }
        if self.settling.next_at.is_some_and(|at| at > self.now) {
            return false;
        }
        self.settling.next_at = Some(self.now.after(self.options.raft.heartbeat_interval_us));
        let Some(own) = self.own_report() else { return false };
        if self.node.role() == RoleKind::Leader {
            self.settling.reports.insert(self.node.id(), own);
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
        match self.node.leader_id() {
            Some(to) if to == self.node.id() => self.on_state_report(to, Some(report)),
            Some(to) => {
                self.jobs
                    .push_back(Job::Send { to, message: PeerMessage::StateReport(Some(report)) });
            }
            None => {}
        }
    }

    /// As the leader, proposes its own state, or hands over to a member with the right one.
    fn choose_state(&mut self, own: StateReport) -> bool {
        let Settling { reports, wait_until, is_proposed: false, .. } = &self.settling else {
            return false;
        };
        let choice =
            choose(reports, self.node.configuration(), self.node.id(), *wait_until <= self.now);
        let Some(Choice { source, is_confirmed }) = choice else { return false };
        if source != self.node.id() {
            // It reports again if it still runs.
            self.settling.reports.remove(&source);
            return self.node.transfer_leadership(self.now, source).is_ok();
        }
        let hash = own.digest.hash;
        let data_hash = own.digest.data_hash;
        let is_disputed =
            !is_confirmed && reports.values().any(|it| it.digest.data_hash != data_hash);
        if self
            .propose_for_cluster(ClusterCommand::Settle { hash, data_hash, is_confirmed })
            .is_none()
        {
            return false;
        }
        self.settling.is_proposed = true;
        if is_disputed {
            self.propose_for_cluster(ClusterCommand::Disagreement);
        }
        true
    }

    pub(super) fn on_state_report(&mut self, from: NodeId, report: Option<StateReport>) {
        if self.origin().is_none() {
            self.on_late_report(from, report);
        } else if let Some(report) = report.filter(|_| self.node.role() == RoleKind::Leader)
            && self.settling.reports.insert(from, report) != Some(report)
        {
            self.settling.next_at = None;
        }
    }
}
