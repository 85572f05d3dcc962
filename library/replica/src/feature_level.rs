//! What a member understands, as one number, and the level that the cluster has agreed to use.
//!
//! While a cluster is upgraded, one member after the other, members of two versions run side by
//! side. All of them execute every entry, so none may be written that one of them cannot execute.
//! Each member publishes the level that it understands. When all of them have published a level,
//! the leader raises the cluster to it, by an entry; only then are commands of that level proposed.
//! The cluster's level never falls: a member that does not understand it stops with a message. A
//! new cluster begins with the level of its first leader, so its founders should have one version.

use std::fmt;

use crate::machine::schema::Schema;
use crate::machine::{Codec, StateMachine};

/// A feature level. Each one includes those below it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct FeatureLevel(pub u8);

impl FeatureLevel {
    /// No limit: everything that the state machine implements.
    pub const MAX: FeatureLevel = FeatureLevel(u8::MAX);
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Why a release cannot be a member of a cluster.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Incompatible {
    /// It does not understand the cluster's feature level.
    #[error(
        "the cluster uses feature level {cluster}, this member understands {own}: start it with a newer version"
    )]
    TooOld {
        /// The cluster's level.
        cluster: FeatureLevel,
        /// What this member understands.
        own: FeatureLevel,
    },
    /// Its types are not compatible with those of the cluster's feature level.
    #[error(
        "this release is incompatible with the cluster's feature level {cluster}: {why}. Start a release that the other members run"
    )]
    Types {
        /// The cluster's level.
        cluster: FeatureLevel,
        /// The first difference.
        why: String,
    },
}

/// The paths of the opaque types in a machine's commands and state, such as `Command::Put.link`.
///
/// A type is opaque if serde does not reveal its fields and variants: tagged and untagged enums,
/// structs with a flattened field, dynamic values such as JSON, and strings and integers that
/// accept only unusual values, such as an enum that is written as its name or number. So are the
/// elements of a tuple after an opaque type, and types beyond 32 levels of nesting or 48 KiB of
/// schema. See [`StateMachine::command_level`] for the effect on an upgrade.
pub fn opaque_paths<M: StateMachine>() -> Vec<String> {
    [M::Command::shape().opaque_paths("Command"), M::state_shape().opaque_paths("Self")].concat()
}

/// What this program understands.
#[derive(Clone, Debug)]
pub(crate) struct Release {
    /// The state machine's level, or the lower one that the options set.
    level: FeatureLevel,
    machine_level: u8,
    pub(crate) schema: Schema,
}

impl Release {
    pub(crate) fn of<M: StateMachine>(level: FeatureLevel) -> Release {
        let command = M::Command::shape().into();
        let state = M::state_shape().into();
        let schema = Schema { command, state, has_sessions: M::CAPABILITIES.has_sessions() };
        Release { level, machine_level: M::FEATURE_LEVEL, schema }
    }

    /// Whether it can be a member of a cluster with this level and schema. Level 0 is that of a
    /// cluster before its first leader.
    pub(crate) fn check(&self, level: u8, schema: &Schema) -> Result<(), Incompatible> {
        let cluster = FeatureLevel(level);
        if cluster > self.level {
            return Err(Incompatible::TooOld { cluster, own: self.level });
        }
        self.schema
            .check_extends(schema, self.machine_level > level)
            .map_err(|why| Incompatible::Types { cluster, why })
    }
}
