//! The feature level that the log may use (see [`FeatureLevel`]): how it is raised, what may be
//! proposed until then, and which members must stop.

use bytes::Bytes;
use tenure_raft::{NodeId, RoleKind};

use super::{Halt, Replica};
use crate::identity::HistoryId;
use crate::machine::StateMachine;
use crate::membership::cluster_state::{ClusterCommand, ClusterState};
use crate::proposal::command;
use crate::request::Failure;
use crate::{FeatureLevel, MemberInfo};

impl<M: StateMachine> Replica<M> {
    /// The highest level of a command that may be proposed. A new cluster uses everything that its
    /// first leader understands.
    pub(super) fn allowed_level(&self) -> FeatureLevel {
        match self.slot.cluster().level {
            0 => self.options.feature_level,
            level => FeatureLevel(level).min(self.options.feature_level),
        }
    }

    /// Whether commands can be [fitted](Self::fit_to_level). After a start the level may still be
    /// in the part of the log that is not applied. A predecessor's log has no levels.
    pub(super) fn knows_level(&self) -> bool {
        let level = self.slot.cluster().level;
        M::FEATURE_LEVEL == 1
            || level >= self.options.feature_level.0
            || level > 0 && self.start.has_caught_up
            || self.is_inheriting()
    }

    /// An encoded command as every member can execute it, or the reason why some cannot.
    pub(super) fn fit_to_level(&self, command: Bytes) -> Result<Bytes, String> {
        let (_, conditions) = command::decode_header(&command, self.allowed_level())
            .map_err(|error| error.to_string())?;
        let ClusterState { level, schema, .. } = self.slot.cluster();
        if *level == 0 || *level >= M::FEATURE_LEVEL {
            return Ok(command);
        }
        if conditions.session.is_some() && !schema.has_sessions {
            return Err("sessions are new".to_owned());
        }
        command::restrict::<M>(command, &schema.command).map_err(|error| error.to_string())
    }

    /// Fits the writes that were taken before the level was known.
    pub(super) fn fit_early_writes(&mut self) {
        if self.early_writes.is_empty() || !self.knows_level() {
            return;
        }
        for request in std::mem::take(&mut self.early_writes) {
            let Some(command) = self.writes.command(request) else { continue };
            match self.fit_to_level(command.clone()) {
                Ok(fitted) => self.writes.replace_parked(request, fitted),
                Err(reason) => {
                    let failure = self.explain(request, Failure::Unsupported, reason);
                    self.fail_write(request, failure);
                }
            }
        }
    }

    /// The cluster's feature level, as of the last applied entry; 0 before the first leader has set
    /// it.
    pub fn feature_level(&self) -> u8 {
        self.slot.cluster().level
    }

    /// As the leader, raises the level to the one that all members have published. Returns whether
    /// the core may have something to do.
    pub(super) fn raise_level(&mut self) -> bool {
        // A restored cluster has a level, and gets the id of its history from such an entry too.
        let current = self.feature_level();
        let has_history = self.slot.cluster().history_id.is_some();
        if current >= self.options.feature_level.0 && has_history {
            return false;
        }
        let term = self.node.current_term();
        let log = self.node.log();
        // Published levels and the current level must be known as of this term.
        let is_settled =
            log.term_at(log.last_applied()) == Some(term) && log.last_applied() >= self.raised_at;
        if self.node.role() != RoleKind::Leader || !is_settled {
            return false;
        }
        let level = if current == 0 { self.options.feature_level } else { self.published_level() };
        let level = level.max(FeatureLevel(current));
        if level.0 == current && has_history {
            return false;
        }
        let history_id = HistoryId::first(self.record().incarnation().id).0.get();
        let schema =
            if level.0 == current { &self.slot.cluster().schema } else { &self.release.schema };
        let command =
            ClusterCommand::RaiseLevel { level: level.0, history_id, schema: schema.clone() };
        let Some(entry) = self.propose_for_cluster(command) else {
            return false;
        };
        self.raised_at = entry.index;
        true
    }

    /// The highest level that every member has published; 0 if there is none. A level's schema is
    /// that of the leader's release. So if there is one, all members must run that release: two
    /// builds may have the same level and different types.
    fn published_level(&self) -> FeatureLevel {
        let configuration = self.node.configuration();
        let own_hash = self.own_info().and_then(|info| info.schema_hash);
        let published = |id: NodeId| {
            let info = MemberInfo::of(configuration, id);
            let is_own_release = info.schema_hash == own_hash
                && info.feature_level == Some(FeatureLevel(M::FEATURE_LEVEL));
            info.feature_level.filter(|_| is_own_release || self.release.schema.is_empty())
        };
        let lowest = configuration.members().map(published).min().flatten();
        lowest.unwrap_or(FeatureLevel(0)).min(self.options.feature_level)
    }

    /// A member whose release does not fit the cluster's level must stop.
    pub(super) fn check_level(&mut self) {
        let ClusterState { level, schema, .. } = self.slot.cluster();
        if *level > self.checked_level {
            self.checked_level = *level;
            if let Err(incompatible) = self.release.check(*level, schema) {
                self.halt = Some(Halt::Incompatible(incompatible));
            }
        }
    }
}
