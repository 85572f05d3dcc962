//! The cluster's feature level (see [`FeatureLevel`]): raising it, restricting proposals to it, and
//! halting members that do not support it.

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
    /// The highest feature level of a command that may be proposed. Until the cluster has a level,
    /// this is the member's own level, because a new cluster adopts the level of its first leader.
    pub(super) fn allowed_level(&self) -> FeatureLevel {
        match self.slot.cluster().level {
            0 => self.shared.options.feature_level,
            level => FeatureLevel(level).min(self.shared.options.feature_level),
        }
    }

    /// Whether the cluster's feature level is known well enough to [re-encode commands for
    /// it](Self::fit_to_level).
    ///
    /// After a start, the entry that raised the level may not be applied yet. A member that is
    /// still inheriting does not wait, because the predecessor's log has no levels.
    pub(super) fn knows_level(&self) -> bool {
        let level = self.slot.cluster().level;
        M::FEATURE_LEVEL == 1
            || level >= self.shared.options.feature_level.0
            || level > 0 && self.start.has_caught_up
            || self.is_inheriting()
    }

    /// Re-encodes a command for the cluster's feature level, so that every member can execute it.
    /// The error explains why the command needs a higher level.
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

    /// Re-encodes the writes that were accepted before the cluster's feature level was known, once
    /// it is. Writes that need a higher level fail.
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

    /// As the leader, proposes to raise the cluster's feature level to the level that all members
    /// have published. Returns whether an entry was appended.
    pub(super) fn raise_level(&mut self) -> bool {
        // A restored cluster already has a level, but needs such an entry too, to get its history
        // id.
        let current = self.feature_level();
        let has_history = self.slot.cluster().history_id.is_some();
        if current >= self.shared.options.feature_level.0 && has_history {
            return false;
        }
        let term = self.shared.node.current_term();
        let log = self.shared.node.log();
        // Published levels and the current level must be known as of this term.
        let is_settled =
            log.term_at(log.last_applied()) == Some(term) && log.last_applied() >= self.raised_at;
        if self.shared.node.role() != RoleKind::Leader || !is_settled {
            return false;
        }
        let level =
            if current == 0 { self.shared.options.feature_level } else { self.published_level() };
        let level = level.max(FeatureLevel(current));
        if level.0 == current && has_history {
            return false;
        }
        let history_id = HistoryId::first(self.record().incarnation().id).0.get();
        let schema =
            if level.0 == current { &self.slot.cluster().schema } else { &self.release.schema };
        let command =
            ClusterCommand::RaiseLevel { level: level.0, history_id, schema: schema.clone() };
        let Some(entry) = self.shared.propose_for_cluster(command) else {
            return false;
        };
        self.raised_at = entry.index;
        true
    }

    /// The highest feature level that every member has published; 0 if a member has published none.
    ///
    /// The schema of a new level is taken from the leader's release. If that release has a schema,
    /// only members that run the same release count, because two builds may have the same level and
    /// different types.
    fn published_level(&self) -> FeatureLevel {
        let configuration = self.shared.node.configuration();
        let own_hash = self.own_info().and_then(|info| info.schema_hash);
        let published = |id: NodeId| {
            let info = MemberInfo::from_configuration(configuration, id);
            let is_own_release = info.schema_hash == own_hash
                && info.feature_level == Some(FeatureLevel(M::FEATURE_LEVEL));
            if is_own_release || self.release.schema.is_empty() { info.feature_level } else { None }
        };
        let lowest = configuration.members().map(published).min().flatten();
        lowest.unwrap_or(FeatureLevel(0)).min(self.shared.options.feature_level)
    }

    /// Halts this member if its release is incompatible with the cluster's feature level.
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
