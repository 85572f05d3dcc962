//! What a member tells of itself.

use tenure_raft::{Configuration, NodeId, Status};
use tenure_store::{Alarm, AlarmKind, ApiVersion};

use super::Replica;

/// A member's status, for display.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicaStatus {
    /// Consensus.
    pub raft: Status,
    /// The members as of the last applied entry; [`MemberInfo::of`](crate::MemberInfo::of) reads what is known about
    /// each.
    pub configuration: Configuration,
    /// The store's revision.
    pub revision: i64,
    /// What the cluster is to be downgraded to.
    pub downgrade: Option<ApiVersion>,
    /// The approximate size of the store in memory.
    pub store_bytes: u64,
    /// The members whose disks are short of room, or whose state is larger than allowed, as far as is known here.
    pub short: Vec<NodeId>,
    /// The alarms in force.
    pub alarms: Vec<Alarm>,
    /// Whether clients' puts are refused for lack of room.
    pub refuses_puts: bool,
    /// How many writes of clients are pending.
    pub pending_writes: usize,
    /// How many reads of clients are pending.
    pub pending_reads: usize,
}

impl Replica {
    /// How much the state takes of what is allowed, in percent; none without a limit.
    pub fn quota_percent(&self) -> Option<u64> {
        let quota = self.options.quota_bytes?;
        Some(self.store.size_bytes().saturating_mul(100) / quota.max(1))
    }

    /// How many writes and how many reads of clients are pending.
    pub fn pending(&self) -> (usize, usize) {
        (self.writes.len(), self.reads.len())
    }

    /// The current status.
    pub fn status(&self) -> ReplicaStatus {
        let (pending_writes, pending_reads) = self.pending();
        ReplicaStatus {
            raft: self.node.status(),
            configuration: self.applied_configuration().clone(),
            revision: self.store.revision(),
            downgrade: self.store.downgrade(),
            store_bytes: self.store.size_bytes(),
            short: self.short_members(),
            alarms: self.store.alarms().collect(),
            refuses_puts: self.refuses_puts()
                || self.store.alarms().any(|alarm| alarm.kind == AlarmKind::NoSpace),
            pending_writes,
            pending_reads,
        }
    }
}
