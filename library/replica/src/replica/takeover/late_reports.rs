//! Checks the state of a member that was absent when the cluster chose among the states imported
//! from etcd, before a snapshot overwrites that member's state.
//!
//! If no quorum has confirmed the chosen state, a member that was down may have the only correct
//! state. The member normally compares its state when it applies `Settle`, but the leader may have
//! compacted that entry. Before the leader sends a snapshot, it therefore requests the digest of
//! the member's state after etcd's last entry, and sends no snapshot if the data differs.

use std::collections::BTreeMap;

use tenure_raft::{NodeId, Term};

use crate::membership::cluster_state::{ClusterCommand, ClusterState, Inheritance};
use crate::replica::shared::Shared;
use crate::settlement::StateReport;

/// The leader's results of comparing each member's data, as imported from etcd, with the data that
/// the cluster has already chosen. Used only while no quorum has confirmed that choice.
#[derive(Clone, Default, Debug)]
pub(super) struct LateReports {
    /// For each member, the term in which it reported the data that it imported from etcd, and
    /// whether that data matches the data that the cluster has chosen.
    examined: BTreeMap<NodeId, (Term, bool)>,
}

impl LateReports {
    /// Whether the data that `member` imported from etcd matches the data that the cluster has
    /// chosen; `None` unless the member has reported in `term`.
    pub(super) fn agrees(&self, member: NodeId, term: Term) -> Option<bool> {
        let &(examined_in, agrees) = self.examined.get(&member)?;
        (examined_in == term).then_some(agrees)
    }

    /// Handles a member's report on the state that it imported from etcd, after the cluster has
    /// already chosen a state. `None` means that the member has no state to compare. Proposes
    /// `Disagreement` if the data differs, and no quorum has confirmed the choice.
    pub(super) fn on_late_report(
        &mut self,
        shared: &mut Shared,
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
