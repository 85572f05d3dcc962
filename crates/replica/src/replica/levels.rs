//! The feature level that the log may use (see [`FeatureLevel`]): how it is raised, and which members must stop.

use tenure_raft::{NodeId, RoleKind};

use super::{Halt, Replica};
use crate::identity::HistoryId;
use crate::machine::StateMachine;
use crate::membership::cluster_state::ClusterCommand;
use crate::{FeatureLevel, MemberInfo};

impl<M: StateMachine> Replica<M> {
    /// The highest level of a command that may be proposed. A new cluster uses everything that its first leader
    /// understands.
    pub(super) fn allowed_level(&self) -> FeatureLevel {
        match self.slot.cluster().level {
            0 => self.options.feature_level,
            level => FeatureLevel(level).min(self.options.feature_level),
        }
    }

    /// As the leader, raises the level to the one that all members have published. Returns whether the core may have
    /// something to do.
    pub(super) fn raise_level(&mut self) -> bool {
        if self.slot.cluster().level >= self.options.feature_level.0 {
            return false;
        }
        let (term, log) = (self.node.current_term(), self.node.log());
        // Published levels and the current level must be known as of this term.
        let is_settled =
            log.term_at(log.last_applied()) == Some(term) && log.last_applied() >= self.raised_at;
        if self.node.role() != RoleKind::Leader || !is_settled {
            return false;
        }
        let level = match self.slot.cluster().level {
            0 => self.options.feature_level,
            _ => self.published_level(),
        };
        if level.0 <= self.slot.cluster().level {
            return false;
        }
        let history_id = HistoryId::first(self.record().incarnation().id).0.get();
        let Some(entry) = self.propose_for_cluster(ClusterCommand::RaiseLevel { level: level.0, history_id })
        else {
            return false;
        };
        self.raised_at = entry.index;
        true
    }

    /// The highest level that every member has published.
    fn published_level(&self) -> FeatureLevel {
        let configuration = self.node.configuration();
        let published = |id: NodeId| MemberInfo::of(configuration, id).feature_level;
        let lowest = configuration.members().map(published).min().flatten();
        lowest.unwrap_or(FeatureLevel(0)).min(self.options.feature_level)
    }

    /// A member that does not understand the cluster's level must stop.
    pub(super) fn check_level(&mut self) {
        let (cluster, own) = (FeatureLevel(self.slot.cluster().level), self.options.feature_level);
        if cluster > own {
            self.halt = Some(Halt::TooOld { cluster, own });
        }
    }
}
