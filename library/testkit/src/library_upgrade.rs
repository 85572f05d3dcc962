//! The upgrade of this library in a run: members that are limited to the first library level stand
//! in for those that were built with an earlier version.

use std::collections::BTreeSet;

use tenure_raft::{Index, NodeId};
use tenure_replica::{LibraryLevel, Replica};
use tenure_sim_cluster::history::History;

use crate::report::Violation;

/// The library levels that the members have run, and that of the cluster.
#[derive(Default)]
pub(crate) struct LibraryUpgrade {
    /// The members that have ever started without the limit.
    upgraded: BTreeSet<NodeId>,
    /// The highest applied index at which the cluster had its levels set, and was at the first.
    last_old_index: Option<Index>,
    /// Whether any member has reached the latest level.
    pub(crate) has_risen: bool,
}

impl LibraryUpgrade {
    /// Returns the limit with which `member` starts. It gets the old one if `prefers_old` is true,
    /// and a rollback is still possible.
    pub(crate) fn start(&mut self, member: NodeId, prefers_old: bool) -> LibraryLevel {
        if prefers_old && !self.has_risen {
            return LibraryLevel::FIRST;
        }
        self.upgraded.insert(member);
        LibraryLevel::LATEST
    }

    /// Whether `member` has ever started without the limit.
    pub(crate) fn was_upgraded(&self, member: NodeId) -> bool {
        self.upgraded.contains(&member)
    }

    /// Checks that the level of `replica` has risen only after all members were upgraded.
    pub(crate) fn check(&mut self, replica: &Replica, history: &History) -> Result<(), Violation> {
        if replica.library_level() == LibraryLevel::FIRST {
            let index = (replica.feature_level() > 0).then(|| replica.node().log().last_applied());
            self.last_old_index = self.last_old_index.max(index);
            return Ok(());
        }
        if std::mem::replace(&mut self.has_risen, true) {
            return Ok(());
        }
        // A new cluster adopts the level of its first leader, who may be elected after the upgrade.
        let Some(old_index) = self.last_old_index else { return Ok(()) };
        // The level has risen under one of these configurations.
        let later = history.configurations.partition_point(|(at, _)| *at <= old_index);
        let mut candidates = history.configurations[later - 1..].iter();
        if candidates.any(|(_, it)| it.members().all(|member| self.was_upgraded(member))) {
            return Ok(());
        }
        Err(Violation::Upgrade(format!(
            "the library level has risen, although only {:?} have it",
            self.upgraded
        )))
    }
}
