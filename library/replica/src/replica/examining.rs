//! Compares the inherited state of a member that missed the settlement, before a snapshot
//! overwrites that state.
//!
//! If the chosen state is unconfirmed, a member that was down may have the only correct state. The
//! member normally compares its state when it applies `Settle`, but the leader may have compacted
//! that entry. Before the leader sends a snapshot, it therefore requests the digest of the member's
//! state after the last inherited entry, and sends no snapshot if the data differs.

use tenure_raft::{Envelope, LogSlice, Message, NodeId};

use super::Replica;
use super::settling::Settlement;
use crate::machine::StateMachine;
use crate::membership::cluster_state::{ClusterCommand, Inheritance};
use crate::message::{PeerMessage, StateQuery};
use crate::settlement::StateReport;

impl<M: StateMachine> Replica<M> {
    /// Returns whether this leader may send the follower `to` a snapshot now. If the follower's
    /// inherited state must be compared first, sends it a query and returns false.
    pub(super) fn may_send_snapshot(&mut self, to: NodeId) -> bool {
        let Inheritance::Unconfirmed { data_hash, last } = self.slot.cluster().inheritance else {
            return !self.withholds_snapshots();
        };
        let term = self.shared.node.current_term();
        if let Some(&(_, agrees)) =
            self.settling.examined.get(&to).filter(|(examined_in, _)| *examined_in == term)
        {
            return agrees;
        }
        self.shared.send(to, PeerMessage::StateQuery(StateQuery { term, last, data_hash }));
        false
    }

    /// Handles the leader's query for this member's inherited state. The leader repeats the query
    /// until it gets a report, so the response may be skipped while entries are still being
    /// applied.
    pub(super) fn on_state_query(
        &mut self,
        from: NodeId,
        StateQuery { term, last, data_hash }: StateQuery,
    ) {
        let log = self.shared.node.log();
        if (self.shared.node.current_term(), self.shared.node.leader_id()) != (term, Some(from)) {
            return;
        }
        let has_entries = log.last_applied() >= last.index || log.matches(last);
        if self.origin().is_none() || self.settling.is_unusable() || !has_entries {
            return self.shared.send(from, PeerMessage::StateReport(None));
        }
        if log.last_applied() < last.index {
            // The entry `last` is committed, but the leader has compacted it, and cannot send an
            // append that commits it here. So the append is made up locally.
            let slice = LogSlice::parse(last, Vec::new()).expect("no entries are contiguous");
            let message = Message::AppendEntries { slice, leader_commit: last.index };
            return self.shared.node.step(
                self.shared.now,
                Envelope { from, to: self.shared.node.id(), term, message },
            );
        }
        let Some(own) = self.own_report() else { return };
        if own.digest.data_hash != data_hash {
            self.settling.status = Settlement::Disputed;
        }
        self.send_report(own);
    }

    /// Handles a member's report that arrives after a state was chosen. `None` means that the
    /// member has no state to compare. If the reported data differs from an unconfirmed choice,
    /// proposes `Disagreement`.
    pub(super) fn on_late_report(&mut self, from: NodeId, report: Option<StateReport>) {
        let Inheritance::Unconfirmed { data_hash, .. } = self.slot.cluster().inheritance else {
            return;
        };
        let result = (
            self.shared.node.current_term(),
            report.is_none_or(|it| it.digest.data_hash == data_hash),
        );
        let is_known = self.settling.examined.get(&from) == Some(&result);
        if is_known
            || result.1
            || self.shared.propose_for_cluster(ClusterCommand::Disagreement).is_some()
        {
            self.settling.examined.insert(from, result);
        }
    }
}
