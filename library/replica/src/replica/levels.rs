//! The cluster's [`FeatureLevel`] and [`LibraryLevel`]: knowing them, raising them, and checking
//! that this release supports them.

use std::num::NonZeroU32;

use bytes::Bytes;
use tenure_raft::{Configuration, Index, NodeId, RoleKind};

use super::shared::Shared;
use crate::feature_level::Release;
use crate::identity::HistoryId;
use crate::machine::MachineType;
use crate::machine::schema::Schema;
use crate::membership::cluster_state::{ClusterCommand, ClusterState};
use crate::proposal::command::{self, Conditions};
use crate::{FeatureLevel, Incompatible, LibraryLevel, MemberInfo, MemberRecord};

/// An entry that raises the cluster's levels, or only sets its history id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Raise {
    pub(super) payload: Bytes,
    /// Whether the entry migrates a state that a cluster has already run with.
    pub(super) migrates: bool,
}

/// The feature level and schema of this release, and the progress of raising the cluster's level.
#[derive(Clone, Debug)]
pub(super) struct Levels {
    /// The highest level that this member supports.
    own: FeatureLevel,
    release: Release,
    /// The cluster's levels and number of checksums when this release's compatibility was last
    /// checked.
    checked: (u8, LibraryLevel, usize),
    /// The index of the last entry with which this leader raised the feature level.
    raised_at: Index,
}

impl Levels {
    pub(super) fn new(
        machine_type: &MachineType,
        own: FeatureLevel,
        library_level: LibraryLevel,
    ) -> Levels {
        Levels {
            own,
            release: Release::new(machine_type, own).limited_to(library_level),
            checked: (0, LibraryLevel::FIRST, 0),
            raised_at: Index(0),
        }
    }

    /// The schema of this release's commands and state.
    pub(super) fn schema(&self) -> &Schema {
        &self.release.schema
    }

    /// The checksum that this member publishes as [`MemberInfo::schema_hash`].
    pub(super) fn published_hash(&self) -> Option<NonZeroU32> {
        let Release { library_level, schema, checksums, .. } = &self.release;
        let hash = library_level.mix_into(schema.hash());
        if *library_level == LibraryLevel::FIRST {
            return hash;
        }
        let mix = |hash: NonZeroU32, checksum: &u64| {
            NonZeroU32::MIN | crc32c::crc32c_append(hash.get(), &checksum.to_le_bytes())
        };
        hash.map(|hash| checksums.iter().fold(hash, mix))
    }

    /// The library level to which this member lets the cluster rise. A member that is limited to an
    /// older feature level may be rolled back, to a release with an older library.
    fn wanted_library_level(&self) -> LibraryLevel {
        let is_limited = self.own.0 < self.release.machine_level;
        if is_limited { LibraryLevel::FIRST } else { self.release.library_level }
    }

    /// The highest feature level of a command that may be proposed. Until the cluster has a level,
    /// this is the member's own level, because a new cluster adopts the level of its first leader.
    pub(super) fn allowed_level(&self, cluster: &ClusterState) -> FeatureLevel {
        match cluster.level {
            0 => self.own,
            level => FeatureLevel(level).min(self.own),
        }
    }

    /// Whether this member knows the cluster's feature level, and so can encode commands that older
    /// members understand. A member that is still catching up after its start may not have applied
    /// the entry that raised the level yet.
    pub(super) fn knows_level(
        &self,
        machine_type: &MachineType,
        cluster: &ClusterState,
        has_caught_up: bool,
    ) -> bool {
        let knows_feature_level = self.release.machine_level == 1 || cluster.level >= self.own.0;
        // Only the commands with a session or a wall-clock time depend on the library level.
        let knows_library_level = !(machine_type.has_sessions() || machine_type.has_wall_clock)
            || cluster.library_level >= self.release.library_level;
        knows_feature_level && knows_library_level || cluster.level > 0 && has_caught_up
    }

    /// Returns the entry with which this leader should raise the cluster's levels to those that all
    /// members have published. While a migration `has_failed`, neither level rises, so that the
    /// previous release can still be started.
    pub(super) fn next_raise(
        &self,
        shared: &Shared,
        cluster: &ClusterState,
        own_info: Option<&MemberInfo>,
        record: &MemberRecord,
        has_failed: bool,
    ) -> Option<Raise> {
        // A restored cluster already has a level, but needs such an entry too, to get its history
        // id.
        let current = cluster.level;
        let has_history = cluster.history_id.is_some();
        let wanted = self.wanted_library_level();
        let is_complete = current >= self.own.0 && cluster.library_level >= wanted;
        if (is_complete || has_failed) && has_history {
            return None;
        }
        let term = shared.node.current_term();
        let log = shared.node.log();
        // Published levels and the current level must be known as of this term.
        let is_settled =
            log.term_at(log.last_applied()) == Some(term) && log.last_applied() >= self.raised_at;
        if shared.node.role() != RoleKind::Leader || !is_settled {
            return None;
        }
        let level = if current == 0 {
            self.own
        } else if has_failed {
            FeatureLevel(current)
        } else {
            self.published_level(shared.node.configuration(), own_info)
        };
        let level = level.max(FeatureLevel(current));
        let is_supported = current == 0
            || !has_failed && self.is_library_published(shared.node.configuration(), own_info);
        let library_level = if is_supported { wanted } else { LibraryLevel::FIRST };
        let library_level = library_level.max(cluster.library_level);
        if level.0 == current && library_level == cluster.library_level && has_history {
            return None;
        }
        // A cluster's only founder may have been given its id in advance.
        let random_id = HistoryId::from_random(record.incarnation().id);
        let history_id = record.history.id.unwrap_or(random_id).0.get();
        let schema = if level.0 == current { &cluster.schema } else { &self.release.schema };
        let is_second_level = library_level >= LibraryLevel::SECOND;
        let known_levels = if is_second_level { level.0.into() } else { 0 };
        let command = ClusterCommand::RaiseLevel {
            level: level.0,
            library_level,
            history_id,
            schema: schema.clone(),
            checksums: self.release.checksums.iter().copied().take(known_levels).collect(),
        };
        let mut payload = command::encode_for_cluster(shared.own_proposal(), command);
        if is_second_level {
            let conditions = Conditions::default().for_machine(shared.machine_type);
            payload = command::with_conditions(&payload, conditions);
        }
        Some(Raise { payload, migrates: current > 0 && level.0 > current })
    }

    /// Appends the entry from [`Self::next_raise`]. Returns whether Raft has accepted it.
    pub(super) fn append(&mut self, shared: &mut Shared, raise: Raise) -> bool {
        shared.propose(raise.payload).map(|entry| self.raised_at = entry.index).is_ok()
    }

    /// The highest feature level that all members support, according to the attributes that they
    /// have published in the configuration; 0 if a member has published no level.
    ///
    /// The schema of a new level is taken from the leader's release. If that release has a schema,
    /// a member that runs another release counts as having published no level, because two builds
    /// may have the same level and different types.
    fn published_level(
        &self,
        configuration: &Configuration,
        own_info: Option<&MemberInfo>,
    ) -> FeatureLevel {
        let own_hash = own_info.and_then(|info| info.schema_hash);
        let published = |id: NodeId| {
            let info = MemberInfo::from_configuration(configuration, id);
            let is_own_release = info.schema_hash == own_hash
                && info.feature_level == Some(FeatureLevel(self.release.machine_level));
            if is_own_release || self.release.schema.is_empty() { info.feature_level } else { None }
        };
        let lowest = configuration.members().map(published).min().flatten();
        lowest.unwrap_or(FeatureLevel(0)).min(self.own)
    }

    /// Whether every member has published this release's library level, and is not limited to an
    /// older feature level.
    fn is_library_published(
        &self,
        configuration: &Configuration,
        own_info: Option<&MemberInfo>,
    ) -> bool {
        let Some(own_hash) = own_info.and_then(|info| info.schema_hash) else { return false };
        configuration.members().all(|id| {
            let info = MemberInfo::from_configuration(configuration, id);
            info.schema_hash == Some(own_hash)
                && info.feature_level >= Some(FeatureLevel(self.release.machine_level))
        })
    }

    /// Checks that this release is compatible with the cluster's levels, if they have changed.
    pub(super) fn check(&mut self, cluster: &ClusterState) -> Result<(), Incompatible> {
        let levels = (cluster.level, cluster.library_level, cluster.checksums.len());
        if levels <= self.checked {
            return Ok(());
        }
        self.checked = levels;
        self.release.check_cluster(cluster)
    }
}
