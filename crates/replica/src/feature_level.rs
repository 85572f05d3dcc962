//! What a member understands, as one number, and the level that the cluster has agreed to use.
//!
//! While a cluster is upgraded, one member after the other, members of two versions run side by side. All of them
//! execute every entry, so none may be written that one of them cannot execute. Each member publishes the level that it
//! understands. When all of them have published a level, the leader raises the cluster to it, by an entry; only then
//! are commands of that level proposed. The cluster's level never falls: a member that does not understand it stops
//! with a message.
//!
//! | level | brought |
//! |---|---|
//! | 1 | keys |
//! | 2 | leases |
//! | 3 | sessions: writes that are executed once |
//! | 4 | users and roles |
//! | 5 | announced downgrades |
//! | 6 | alarms |
//! | 7 | a quota that is part of the state |

use std::fmt;

use tenure_store::{CallerCommand, ClusterCommand, Command, SessionCommand};

/// A feature level. Each one includes those below it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct FeatureLevel(pub u8);

impl FeatureLevel {
    /// What every member understands; in force from the first entry on.
    pub const FIRST: FeatureLevel = FeatureLevel(1);
    /// What this version understands.
    pub const NEWEST: FeatureLevel = FeatureLevel(7);

    /// The level that brought a command.
    pub(crate) fn of(command: &Command) -> FeatureLevel {
        match command {
            Command::Keys(_) | Command::Cluster(ClusterCommand::RaiseLevel(_)) => FeatureLevel::FIRST,
            Command::Leases(_) => FeatureLevel(2),
            Command::Sessions(SessionCommand { command, .. }) => FeatureLevel(3).max(Self::of(command)),
            Command::Users(_) => FeatureLevel(4),
            Command::By(CallerCommand { command, .. }) => FeatureLevel(4).max(Self::of(command)),
            Command::Cluster(ClusterCommand::Downgrade(_)) => FeatureLevel(5),
            Command::Cluster(
                ClusterCommand::Raise(_) | ClusterCommand::Disarm(_) | ClusterCommand::NoSpace,
            ) => FeatureLevel(6),
            Command::Cluster(ClusterCommand::SetQuota(_)) => FeatureLevel(7),
        }
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
