//! What can be read from a replica of the store.

use std::collections::BTreeSet;

use tenure_raft::ClusterTime;
use tenure_replica::ReplicaStatus;
use tenure_store::{Alarm, AlarmKind, ApiVersion, OperationCounts, Revision, Snapshot, Store};

use crate::{Kv, ValueStatus};

/// A member of the key-value service.
pub type Replica = tenure_replica::Replica<Kv>;

/// A state for reads, and when it was taken.
#[derive(Clone, Debug)]
pub struct ReadPoint {
    /// The state.
    pub state: Snapshot,
    /// The time of the cluster's clock, as this member knows it.
    pub time: ClusterTime,
    /// This member's term.
    pub raft_term: u64,
}

/// A member's status, for display.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    /// The part that every replica has.
    pub replica: ReplicaStatus,
    /// The store's revision; 0 until the member has caught up.
    pub revision: i64,
    /// The revision of its last compaction; -1 if there was none.
    pub compact_revision: i64,
    /// How many keys are present.
    pub keys: usize,
    /// How many leases there are.
    pub leases: usize,
    /// The operations on keys that were applied since the start.
    pub operations: OperationCounts,
    /// The target version of a downgrade in progress.
    pub downgrade: Option<ApiVersion>,
    /// The part of the store that a compaction would leave, in bytes.
    pub live_bytes: u64,
    /// The part that has to be in memory, in bytes.
    pub index_bytes: u64,
    /// The size of that part beyond which puts are refused.
    pub index_limit_bytes: Option<u64>,
    /// What this member has of the store in memory, in bytes.
    pub resident_bytes: u64,
    /// The value files.
    pub values: ValueStatus,
    /// Whether there are [lost values](KvReplica::lost_values).
    pub has_lost_values: bool,
    /// The alarms in force.
    pub alarms: Vec<Alarm>,
    /// Whether puts are refused, for lack of space or by an alarm.
    pub refuses_puts: bool,
}

/// The store of a [`Replica`]. It can be forked, so it is always present.
pub trait KvReplica {
    /// The store, as this member has applied it.
    fn store(&self) -> &Store;

    /// Its value files.
    fn value_status(&self) -> ValueStatus;

    /// The revisions of the values that it cannot read, and that no member has supplied for some
    /// seconds.
    fn lost_values(&self) -> BTreeSet<Revision>;

    /// A snapshot of the store.
    fn read_point(&self) -> ReadPoint;

    /// The status of the member and its store.
    fn kv_status(&self) -> Status;
}

fn machine(replica: &Replica) -> &Kv {
    replica.machine().expect("workers get a fork of the store")
}

impl KvReplica for Replica {
    fn store(&self) -> &Store {
        machine(self).store()
    }

    fn value_status(&self) -> ValueStatus {
        machine(self).value_status()
    }

    fn lost_values(&self) -> BTreeSet<Revision> {
        if self.is_repair_overdue() { machine(self).damaged_values() } else { BTreeSet::new() }
    }

    fn read_point(&self) -> ReadPoint {
        ReadPoint {
            state: self.store().snapshot(),
            time: self.cluster_time(),
            raft_term: self.node().current_term().0,
        }
    }

    fn kv_status(&self) -> Status {
        let replica = self.status();
        let store = self.store();
        Status {
            revision: if self.has_caught_up() { store.revision() } else { 0 },
            compact_revision: store.compact_revision(),
            keys: store.key_count(),
            leases: store.lease_count(),
            operations: machine(self).operations(),
            downgrade: store.downgrade(),
            live_bytes: store.live_bytes(),
            index_bytes: store.index_bytes(),
            index_limit_bytes: store.index_limit_bytes(),
            values: self.value_status(),
            has_lost_values: self.is_repair_overdue(),
            resident_bytes: store.resident_bytes(),
            alarms: store.alarms().collect(),
            refuses_puts: replica.refuses_puts
                || store
                    .index_limit_bytes()
                    .is_some_and(|limit_bytes| store.index_bytes() > limit_bytes)
                || store.alarms().any(|alarm| alarm.kind == AlarmKind::NoSpace),
            replica,
        }
    }
}
