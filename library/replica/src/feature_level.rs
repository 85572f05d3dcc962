//! Feature levels: the level that a release supports, and the level that the cluster has agreed on.
//!
//! During a rolling upgrade, members of two releases run side by side. All members execute every
//! entry, so no entry may be written that one of them cannot execute. Each member publishes the
//! level that it supports. When all members have published a level, the leader raises the cluster's
//! level with a log entry. Only then are commands of that level proposed. The cluster's level never
//! decreases, and a member that does not support it stops with an error. A new cluster begins with
//! the level of its first leader, so its founders should all run the same release.

use std::fmt;

use crate::LibraryLevel;
use crate::machine::schema::Schema;
use crate::machine::{MachineType, StateMachine};
use crate::membership::cluster_state::ClusterState;

/// A feature level: the version of a state machine's commands and state. Each level includes all
/// lower levels.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct FeatureLevel(pub u8);

impl FeatureLevel {
    /// The highest possible level. As a limit, it allows everything that the state machine
    /// implements.
    pub const MAX: FeatureLevel = FeatureLevel(u8::MAX);

    /// Returns the level of the state machine, or the artificial level that follows it.
    pub(crate) fn of(machine_type: &MachineType, imitates_next_release: bool) -> FeatureLevel {
        FeatureLevel(machine_type.feature_level.saturating_add(imitates_next_release.into()))
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The reason why a release cannot run as a member of a cluster.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Incompatible {
    /// The release does not support the cluster's feature level.
    #[error(
        "the cluster uses feature level {cluster}, this member understands {own}: start it with a \
         newer version"
    )]
    TooOld {
        /// The cluster's feature level.
        cluster: FeatureLevel,
        /// The highest feature level that this member supports.
        own: FeatureLevel,
    },
    /// The member does not support the cluster's library level.
    #[error(
        "the cluster uses library level {cluster}, this member understands {own}: start it with a \
         newer version, and without a lower limit on that level"
    )]
    LibraryTooOld {
        /// The cluster's library level.
        cluster: LibraryLevel,
        /// The highest library level that this member supports.
        own: LibraryLevel,
    },
    /// The release's command or state types are incompatible with the schema of the cluster's
    /// feature level.
    #[error(
        "this release is incompatible with the cluster's feature level {cluster}: {why}. Start a \
         release that the other members run"
    )]
    Types {
        /// The cluster's feature level.
        cluster: FeatureLevel,
        /// A description of the first incompatible difference.
        why: String,
    },
    /// The release defines the initial state, or a migration that the cluster has run, differently.
    #[error(
        "this release has edited the {} of feature level {level}, which the cluster has reached. \
         Undo that edit, and make the change in the migration to a new level",
        if level.0 == 1 { "schema" } else { "migration" }
    )]
    Edited {
        /// The first level with another [checksum](StateMachine::migration_checksums).
        level: FeatureLevel,
    },
    /// A field is skipped when it has a default that the schema cannot record. A release with
    /// another default would change the stored values unnoticed.
    #[error(
        "`{path}` is skipped when it has its default, and that value cannot be compared between \
         releases: remove `skip_serializing_if` from the field, or from the field that contains it"
    )]
    SkippedDefault {
        /// The path of the field.
        path: String,
    },
}

/// Returns the paths of the opaque types in a state machine's commands and state, such as
/// `Command::Put.link`.
///
/// A type is opaque if serde does not reveal its fields and variants: tagged and untagged enums,
/// structs with a flattened field, dynamic values such as JSON, and strings and integers that
/// accept only unusual values, such as an enum that is written as its name or number. So are the
/// elements of a tuple after an opaque type, and types beyond 32 levels of nesting or 48 KiB of
/// schema. See [`StateMachine::command_level`] for the effect on an upgrade.
pub fn opaque_paths<M: StateMachine>() -> Vec<String> {
    MachineType::of::<M>().opaque_paths()
}

/// Checks a release's `own` checksums of migrations against those that its cluster has recorded.
pub(crate) fn check_migrations(own: &[u64], recorded: &[u64]) -> Result<(), Incompatible> {
    match own.iter().zip(recorded).position(|(own, recorded)| own != recorded) {
        Some(position) => Err(Incompatible::Edited { level: FeatureLevel(position as u8 + 1) }),
        None => Ok(()),
    }
}

/// The feature level and the schema that the running program supports.
#[derive(Clone, Debug)]
pub(crate) struct Release {
    /// The state machine's feature level, or the limit in the options if that is lower.
    level: FeatureLevel,
    pub(crate) machine_level: u8,
    pub(crate) library_level: LibraryLevel,
    pub(crate) schema: Schema,
    pub(crate) checksums: Vec<u64>,
}

impl Release {
    pub(crate) fn new(machine_type: &MachineType, level: FeatureLevel) -> Release {
        let command = machine_type.command_shape().into();
        let state = machine_type.state_shape().into();
        let has_sessions = machine_type.has_sessions();
        let session_limits = machine_type.session_limits;
        let schema = Schema { command, state, has_sessions, session_limits };
        let machine_level = machine_type.feature_level;
        let checksums = machine_type.migration_checksums();
        Release { level, machine_level, library_level: LibraryLevel::LATEST, schema, checksums }
    }

    /// Limits the library level that the release supports.
    pub(crate) fn limited_to(self, limit: LibraryLevel) -> Release {
        Release { library_level: self.library_level.min(limit), ..self }
    }

    /// Checks that this release can run in a cluster with this state.
    pub(crate) fn check_cluster(&self, cluster: &ClusterState) -> Result<(), Incompatible> {
        self.check(cluster.level, cluster.library_level, &cluster.schema)?;
        check_migrations(&self.checksums, &cluster.checksums)
    }

    /// Checks that this release can run in a cluster with the given levels and schema. A cluster
    /// has feature level 0 until its first leader sets the level.
    pub(crate) fn check(
        &self,
        level: u8,
        library_level: LibraryLevel,
        schema: &Schema,
    ) -> Result<(), Incompatible> {
        let cluster = FeatureLevel(level);
        if cluster > self.level {
            return Err(Incompatible::TooOld { cluster, own: self.level });
        }
        if library_level > self.library_level {
            let own = self.library_level;
            return Err(Incompatible::LibraryTooOld { cluster: library_level, own });
        }
        self.schema
            .check_skipped_defaults()
            .map_err(|path| Incompatible::SkippedDefault { path })?;
        self.schema
            .check_extends(schema, self.machine_level > level)
            .map_err(|why| Incompatible::Types { cluster, why })
    }
}
