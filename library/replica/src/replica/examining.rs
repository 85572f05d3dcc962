//! Compares the state of a late member before a snapshot overwrites it.
//!
//! If the chosen state is unconfirmed, a member that was down may have the only right one. It
//! compares itself when it applies `Settle`, but the leader may have discarded that entry. So the
//! leader first asks a member that needs a snapshot for its state after the last inherited entry,
//! and sends none if the data differs.

use tenure_raft::{Envelope, LogSlice, Message, NodeId};

use super::{Replica, Settlement};
use crate::job::Job;
use crate::machine::StateMachine;
use crate::membership::cluster_state::{ClusterCommand, Inheritance};
use crate::message::{PeerMessage, StateQuery};
use crate::settlement::StateReport;

impl<M: StateMachine> Replica<M> {
    /// As the leader, whether it may send this follower a snapshot. If that is not known yet, the
    /// follower is asked.
    pub(super) fn may_send_snapshot(&mut self, to: NodeId) -> bool {
        let Inheritance::Unconfirmed { data_hash, last } = self.slot.cluster().inheritance else {
            return !self.withholds_snapshots();
        };
        let term = self.node.current_term();
        if let Some(&(_, agrees)) =
            self.settling.examined.get(&to).filter(|(examined_in, _)| *examined_in == term)
        {
            return agrees;
        }
        self.jobs.push_back(Job::Send {
            to,
            message: PeerMessage::StateQuery(StateQuery { term, last, data_hash }),
        });
        false
    }

    /// The leader is about to send a snapshot. It asks until it has a response.
    pub(super) fn on_state_query(
        &mut self,
        from: NodeId,
        StateQuery { term, last, data_hash }: StateQuery,
    ) {
        let log = self.node.log();
        if (self.node.current_term(), self.node.leader_id()) != (term, Some(from)) {
            return;
        }
        let has_entries = log.last_applied() >= last.index || log.matches(last);
        if self.origin().is_none() || self.settling.is_unusable() || !has_entries {
            return self
                .jobs
                .push_back(Job::Send { to: from, message: PeerMessage::StateReport(None) });
        }
        if log.last_applied() < last.index {
            // The entry is committed, which the leader cannot tell by an append of its own any
            // more.
            let slice = LogSlice::parse(last, Vec::new()).expect("no entries are contiguous");
            let message = Message::AppendEntries { slice, leader_commit: last.index };
            return self.node.step(self.now, Envelope { from, to: self.node.id(), term, message });
        }
        let Some(own) = self.own_report() else { return };
        if own.digest.data_hash != data_hash {
            self.settling.status = Settlement::Disputed;
        }
        self.send_report(own);
    }

    /// A member has reported its state after the choice, or that it has none to compare.
    pub(super) fn on_late_report(&mut self, from: NodeId, report: Option<StateReport>) {
        let Inheritance::Unconfirmed { data_hash, .. } = self.slot.cluster().inheritance else {
            return;
        };
        let result =
            (self.node.current_term(), report.is_none_or(|it| it.digest.data_hash == data_hash));
        let is_known = self.settling.examined.get(&from) == Some(&result);
        if is_known || result.1 || self.propose_for_cluster(ClusterCommand::Disagreement).is_some()
        {
            self.settling.examined.insert(from, result);
        }
    }
}
