//! The state of the store: the tables, and the index of the last entry applied.

use crate::Cursor;
use crate::hash::{Hasher, StateHash};
use crate::tables::Tables;
use crate::tables::cluster::Cluster;
use crate::tables::keys::state::Keys;
use crate::tables::leases::Leases;
use crate::tables::users::Users;

const STATE_DOMAIN: u64 = 4;

/// The replicated state, which log entries change. A clone only increments a few reference counts.
#[derive(Debug, Clone, Default)]
pub(crate) struct State {
    pub(crate) tables: Tables,
    applied_index: u64,
}

impl State {
    pub(crate) fn keys(&self) -> &Keys {
        &self.tables.keys
    }

    pub(crate) fn leases(&self) -> &Leases {
        &self.tables.leases
    }

    pub(crate) fn users(&self) -> &Users {
        &self.tables.users
    }

    pub(crate) fn cluster(&self) -> &Cluster {
        &self.tables.cluster
    }

    pub(crate) fn applied_index(&self) -> u64 {
        self.applied_index
    }

    /// Advances the applied index to `index`. Panics unless it is the next index: entries are
    /// applied in order, each once.
    pub(crate) fn advance_applied_index(&mut self, index: u64) {
        let expected = self.applied_index + 1;
        assert!(
            index == expected,
            "entries are applied in order: {index} comes where {expected} should"
        );
        self.applied_index = index;
    }

    /// Sets the applied index from the header of a checkpoint part, before the part's items are
    /// restored.
    pub(crate) fn restore_applied_index(&mut self, index: u64) {
        self.applied_index = index;
    }

    pub(crate) fn hash(&self) -> StateHash {
        StateHash(self.tables.hash_into(Hasher::new(STATE_DOMAIN)).finish())
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.tables.size_bytes()
    }

    /// The approximate size of an incremental checkpoint of the changes after `since`, in bytes.
    pub(crate) fn part_bytes(&self, since: Cursor) -> u64 {
        self.tables.all().into_iter().map(|(_, table)| table.part_bytes(since)).sum()
    }

    /// The approximate size of a full (not incremental) checkpoint, in bytes; an overestimate
    /// rather than an underestimate.
    pub(crate) fn checkpoint_bytes(&self) -> u64 {
        self.tables.all().into_iter().map(|(_, table)| table.checkpoint_bytes()).sum()
    }

    /// Panics with a message if an invariant is violated.
    pub(crate) fn check_invariants(&self) {
        self.tables.all().into_iter().for_each(|(_, table)| table.check_invariants());
        self.tables.quotas.check_usage(self.keys());
    }
}
