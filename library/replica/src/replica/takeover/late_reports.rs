//! Compares the inherited state of a member that missed the settlement, before a snapshot
//! overwrites that state.
//!
//! If the chosen state is unconfirmed, a member that was down may have the only correct state. The
//! member normally compares its state when it applies `Settle`, but the leader may have compacted
//! that entry. Before the leader sends a snapshot, it therefore requests the digest of the member's
//! state after the last inherited entry, and sends no snapshot if the data differs.

use std::collections::BTreeMap;

use tenure_raft::{NodeId, Term};

use crate::machine::StateMachine;
use crate::membership::cluster_state::{ClusterCommand, ClusterState, Inheritance};
use crate::replica::shared::Shared;
use crate::settlement::StateReport;

/// The leader's record of the members that have reported after an unconfirmed choice.
#[derive(Clone, Default, Debug)]
pub(super) struct LateReports {
    /// For each member, the term of its report and whether its data agrees.
    examined: BTreeMap<NodeId, (Term, bool)>,
}

impl LateReports {
    /// Whether the data of `member` agrees with the choice; `None` unless it has reported in
    /// `term`.
    pub(super) fn agrees(&self, member: NodeId, term: Term) -> Option<bool> {
        let &(examined_in, agrees) = self.examined.get(&member)?;
        (examined_in == term).then_some(agrees)
    }

    /// Handles a member's report that arrives after a state was chosen. `None` means that the
    /// member has no state to compare. If the reported data differs from an unconfirmed choice,
    /// proposes `Disagreement`.
    pub(super) fn on_late_report<M: StateMachine>(
        &mut self,
        shared: &mut Shared<M>,
        cluster: &ClusterState,
        from: NodeId,
        report: Option<StateReport>,
    ) {
        let Inheritance::Unconfirmed { data_hash, .. } = cluster.inheritance else {
            return;
        };
        let result =
            (shared.node.current_term(), report.is_none_or(|it| it.digest.data_hash == data_hash));
        let is_known = self.examined.get(&from) == Some(&result);
        if is_known
            || result.1
            || shared.propose_for_cluster(ClusterCommand::Disagreement).is_some()
        {
            self.examined.insert(from, result);
        }
    }
}
