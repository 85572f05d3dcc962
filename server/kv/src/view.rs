//! Read access to a replica of the store: snapshots for reads, and the member's status.

use std::collections::BTreeSet;

use tenure_raft::{ClusterTime, NodeId};
use tenure_replica::{Replica, ReplicaStatus};
use tenure_store::{Alarm, AlarmKind, ApiVersion, OperationCounts, Revision, Snapshot, Store};

use crate::{Kv, ValueStatus};

/// An immutable view of the store for serving reads, with the time on the cluster's clock and the
/// Raft term at which it was taken.
#[derive(Clone, Debug)]
pub struct ReadPoint {
    /// The snapshot of the store.
    pub state: Snapshot,
    /// The time on the cluster's replicated clock when the snapshot was taken, as far as this
    /// member knows it.
    pub time: ClusterTime,
    /// This member's Raft term when the snapshot was taken.
    pub raft_term: u64,
}

/// The status of a member and its store, for status reports and metrics.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    /// The status of the replica, which is independent of the state machine.
    pub replica: ReplicaStatus,
    /// The store's revision; 0 until the member has caught up.
    pub revision: i64,
    /// The revision of the store's last compaction; -1 if it has never been compacted.
    pub compact_revision: i64,
    /// The number of keys at the current revision.
    pub keys: usize,
    /// The number of leases.
    pub leases: usize,
    /// Counts of the key operations that this member has applied since it started.
    pub operations: OperationCounts,
    /// The target version of a downgrade in progress.
    pub downgrade: Option<ApiVersion>,
    /// The approximate size of the current key-value pairs, without their history, in bytes.
    pub live_bytes: u64,
    /// The quota in force, in bytes: the smaller of this member's and the leader's.
    pub quota_bytes: Option<u64>,
    /// The size of the index in bytes. The index is the part of the store that cannot be moved to
    /// value files, and so must fit in memory.
    pub index_bytes: u64,
    /// The limit on `index_bytes`, the part of the store that must stay in memory, above which puts
    /// are rejected; `None` if there is no limit.
    pub index_limit_bytes: Option<u64>,
    /// The approximate memory that the store occupies on this member, in bytes.
    pub resident_bytes: u64,
    /// Statistics of the value files.
    pub values: ValueStatus,
    /// Whether this member has [lost values](KvReplica::lost_values): values that it cannot read,
    /// and that no other member has supplied in time.
    pub has_lost_values: bool,
    /// The active alarms.
    pub alarms: Vec<Alarm>,
    /// Whether puts are rejected, for lack of disk space or memory, or because of a NOSPACE alarm.
    pub refuses_puts: bool,
}

/// Extension methods that give access to the store of a [`Replica`].
///
/// The store is always available, because background workers operate on a copy-on-write clone of
/// it.
pub trait KvReplica {
    /// The store, with all entries that this member has applied.
    fn store(&self) -> &Store;

    /// Statistics of this member's value files.
    fn value_status(&self) -> ValueStatus;

    /// Returns the revisions of the values that this member can neither read from disk nor repair.
    /// The set stays empty until attempts to fetch the values from other members have failed for
    /// several seconds.
    fn lost_values(&self) -> BTreeSet<Revision>;

    /// Takes a snapshot of the store for serving reads.
    fn read_point(&self) -> ReadPoint;

    /// The store's revision and the cluster time, unless the member has shown a later revision
    /// before its start.
    fn own_position(&self) -> Option<(i64, ClusterTime)>;

    /// Returns the status of the member and its store.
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

    fn own_position(&self) -> Option<(i64, ClusterTime)> {
        self.has_caught_up().then(|| (self.store().revision(), self.cluster_time()))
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
        // Health checks fail at any alarm, and a read replica that has diverged harms no other.
        let is_of_replica = |alarm: &Alarm| {
            alarm.kind == AlarmKind::Diverged
                && NodeId::new(alarm.member)
                    .is_some_and(|id| replica.configuration.is_read_replica(id))
        };
        Status {
            revision: if self.has_caught_up() { store.revision() } else { 0 },
            compact_revision: store.compact_revision(),
            keys: store.key_count(),
            leases: store.lease_count(),
            operations: machine(self).operations(),
            downgrade: store.downgrade(),
            live_bytes: store.live_bytes(),
            quota_bytes: store.quota_bytes().into_iter().chain(replica.quota_bytes).min(),
            index_bytes: store.index_bytes(),
            index_limit_bytes: store.index_limit_bytes(),
            values: self.value_status(),
            has_lost_values: self.is_repair_overdue(),
            resident_bytes: store.resident_bytes(),
            alarms: store.alarms().filter(|alarm| !is_of_replica(alarm)).collect(),
            refuses_puts: replica.refuses_puts
                || store
                    .index_limit_bytes()
                    .is_some_and(|limit_bytes| store.index_bytes() > limit_bytes)
                || store.alarms().any(|alarm| alarm.kind == AlarmKind::NoSpace),
            replica,
        }
    }
}
