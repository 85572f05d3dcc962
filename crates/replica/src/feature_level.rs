//! What a member understands, as one number, and the level that the cluster has agreed to use.
//!
//! While a cluster is upgraded, one member after the other, members of two versions run side by side. All of them
//! execute every entry, so none may be written that one of them cannot execute. Each member publishes the level that it
//! understands. When all of them have published a level, the leader raises the cluster to it, by an entry; only then
//! are commands of that level proposed. The cluster's level never falls: a member that does not understand it stops
//! with a message. A new cluster begins with the level of its first leader, so its founders should have one version.

use std::fmt;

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
