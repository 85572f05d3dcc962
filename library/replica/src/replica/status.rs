//! What a member tells of itself.

use tenure_raft::{Configuration, Index, NodeId, Status};

use super::Replica;
use crate::machine::StateMachine;

/// A member's status, for display.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ReplicaStatus {
    /// The Raft status.
    pub raft: Status,
    /// The members as of the last applied entry, or of the last one in the log until the member has
    /// caught up. [`MemberInfo::of`](crate::MemberInfo::of) reads what is known about each.
    pub configuration: Configuration,
    /// The last entry that is in a checkpoint.
    pub checkpoint_index: Index,
    /// At the leader: how far each follower is behind.
    pub lags: Vec<Lag>,
    /// See [`Space::size_bytes`](crate::capability::Space::size_bytes).
    pub state_bytes: u64,
    /// The quota on the size of the state, in bytes.
    pub quota_bytes: Option<u64>,
    /// The size of the entries that are in memory.
    pub recent_log_bytes: usize,
    /// The members whose disks are low on space, or whose state is larger than allowed, as far as
    /// is known here.
    pub short: Vec<NodeId>,
    /// Whether clients' puts are refused for lack of space.
    pub refuses_puts: bool,
    /// How many writes of clients are pending.
    pub pending_writes: usize,
    /// How many reads of clients are pending.
    pub pending_reads: usize,
}

/// A follower's replication lag.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lag {
    /// The follower.
    pub follower: NodeId,
    /// The number of entries that it lacks.
    pub entries: u64,
    /// The approximate size of those that the leader has applied, and still has in its log.
    pub bytes: u64,
}

impl<M: StateMachine> Replica<M> {
    /// Checks what must hold whenever [`Replica::poll_job`] has returned none. It takes time for
    /// each pending request, and is for tests.
    ///
    /// # Panics
    ///
    /// With the invariant that is broken.
    pub fn check_invariants(&self) {
        self.writes.check_invariants();
        self.reads.check_invariants();
        let record = self.record();
        assert_eq!(record.identity, self.identity, "the record is that of this start");
        assert!(
            !record.pins.contains_key(&self.identity.member_id),
            "a member does not pin itself"
        );
        assert!(
            record.fault.is_none() || self.halt.is_some(),
            "a member that was refused has halted"
        );
        assert!(
            self.start.bootstrap.is_none() || self.is_new(),
            "a founder takes no part in Raft while it waits for the others"
        );
    }

    /// The size of the state as a percentage of the quota; none without a quota.
    pub fn quota_percent(&self) -> Option<u64> {
        let quota = self.options.quota_bytes?;
        Some(self.slot.size_bytes().saturating_mul(100) / quota.max(1))
    }

    /// How many writes and how many reads of clients are pending.
    pub fn pending(&self) -> (usize, usize) {
        (self.writes.len(), self.reads.len())
    }

    /// The current status.
    pub fn status(&self) -> ReplicaStatus {
        let (pending_writes, pending_reads) = self.pending();
        let log = self.node.log();
        let lag = |(follower, Index(matched))| Lag {
            follower,
            entries: log.last_index().0.saturating_sub(matched),
            bytes: self.log_size.bytes_after(matched),
        };
        let configuration = if self.has_caught_up() {
            self.applied_configuration()
        } else {
            self.node.configuration()
        };
        ReplicaStatus {
            raft: self.node.status(),
            configuration: configuration.clone(),
            checkpoint_index: log.snapshot().last_included.index,
            lags: self.node.match_indexes().map(lag).collect(),
            state_bytes: self.slot.size_bytes(),
            quota_bytes: self.options.quota_bytes,
            recent_log_bytes: log.recent_bytes(),
            short: self.short_members(),
            refuses_puts: self.refuses_puts(),
            pending_writes,
            pending_reads,
        }
    }
}
