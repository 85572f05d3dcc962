//! The clients that have granted or renewed leases, or opened sessions, through this member.
//!
//! Addresses are not replicated. A client may have used several members, so each entry says when
//! its client was here, and the replicated state shows whether it has been elsewhere since.

use hashbrown::HashMap;
use tenure_kv::Owner;
use tenure_store::Snapshot;

use super::origin::Origin;

/// The number of the most recently renewed leases and sessions whose client is certainly known.
const CAPACITY: usize = 50_000;

/// The client of a lease or session.
#[derive(Clone)]
pub(crate) struct Holder {
    pub(crate) origin: Origin,
    /// The cluster time of a lease's renewal in microseconds, or the generation of a session.
    pub(crate) stamp: u64,
}

impl Holder {
    /// Whether `owner` exists in `state`, and has not been renewed or resumed elsewhere.
    pub(crate) fn is_current(&self, owner: Owner, state: &Snapshot) -> bool {
        match owner {
            Owner::Lease(id) => state.lease(id).is_some_and(|it| !it.is_renewed_after(self.stamp)),
            Owner::Session(id) => {
                state.tree().session(id).is_some_and(|it| it.generation as u64 <= self.stamp)
            }
        }
    }
}

/// A bounded map from leases and sessions to their clients, which forgets the oldest entries.
#[derive(Default)]
pub(crate) struct Holders {
    newer: HashMap<Owner, Holder>,
    older: HashMap<Owner, Holder>,
}

impl Holders {
    pub(super) fn set(&mut self, owner: Owner, holder: Holder) {
        if self.newer.len() >= CAPACITY {
            self.older = std::mem::take(&mut self.newer);
        }
        if self.newer.insert(owner, holder).is_none() {
            self.older.remove(&owner);
        }
    }

    pub(super) fn remove(&mut self, owner: Owner) -> Option<Holder> {
        self.newer.remove(&owner).or_else(|| self.older.remove(&owner))
    }

    pub(crate) fn get(&self, owner: Owner) -> Option<&Holder> {
        self.newer.get(&owner).or_else(|| self.older.get(&owner))
    }

    /// Returns a copy of all entries, in no particular order.
    pub(crate) fn to_vec(&self) -> Vec<(Owner, Holder)> {
        self.newer.iter().chain(&self.older).map(|(owner, it)| (*owner, it.clone())).collect()
    }
}
