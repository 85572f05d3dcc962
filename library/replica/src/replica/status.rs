//! The getters of a replica, and the status that a member reports about itself.

use tenure_raft::{ClusterTime, Configuration, EntryId, Index, Node, NodeId, Status, Time};

use super::{Halt, Replica};
use crate::health::report::LatencyReport;
use crate::identity::{Hello, HistoryId, Incarnation, LogDigest};
use crate::machine::{AnyMachine, MachineType, StateMachine};
use crate::message::{BackupProgress, PeerMessage};
use crate::state::Position;
use crate::{Identity, MemberInfo, MemberRecord};

/// A member's status, for display.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ReplicaStatus {
    /// The Raft status.
    pub raft: Status,
    /// The configuration as of the last applied entry, or the latest configuration in the log while
    /// the member has not caught up.
    /// [`MemberInfo::from_configuration`](crate::MemberInfo::from_configuration) reads each
    /// member's attributes from it.
    pub configuration: Configuration,
    /// The index of the last entry that the newest checkpoint includes.
    pub checkpoint_index: Index,
    /// The replication lag of each follower; empty unless this member leads.
    pub lags: Vec<Lag>,
    /// This member's round-trip times, disk latency and scheduling delay.
    pub latencies: LatencyReport,
    /// Whether this member leads, and lets its followers [commit early](crate::EarlyCommit).
    pub has_early_commit: bool,
    /// The approximate size of the state in bytes: see
    /// `StateMachine::size_bytes`.
    pub state_bytes: u64,
    /// The quota on the size of the state, in bytes.
    pub quota_bytes: Option<u64>,
    /// The size of the log entries that are held in memory, in bytes.
    pub recent_log_bytes: usize,
    /// The members that are known to be low on disk space, or to have a state above the quota. A
    /// read replica is listed only in its own status.
    pub short: Vec<NodeId>,
    /// Whether commands that need space are rejected, because no quorum has space.
    pub refuses_puts: bool,
    /// The number of pending client writes.
    pub pending_writes: usize,
    /// The number of pending client reads.
    pub pending_reads: usize,
    /// The reason why the feature level does not rise, if this member has tried the migration as
    /// the leader, and that has failed.
    pub upgrade_failure: Option<String>,
    /// The reason why no timer fires, if a database cannot read its timers from its data.
    pub timer_failure: Option<String>,
}

/// A follower's replication lag.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Lag {
    /// The id of the follower.
    pub follower: NodeId,
    /// The number of the leader's entries that the follower has not acknowledged.
    pub entries: u64,
    /// The approximate size of the entries that the follower has not acknowledged, in bytes. Only
    /// entries that the leader has applied and still has in its log are counted.
    pub bytes: u64,
}

impl Replica {
    /// Returns the member's current status.
    pub fn status(&self) -> ReplicaStatus {
        let (pending_writes, pending_reads) = self.pending();
        let log = self.shared.node.log();
        let lag = |(follower, matched): (NodeId, Index)| Lag {
            follower,
            entries: log.last_index().0.saturating_sub(matched.0),
            bytes: self.storage.log_bytes_after(matched),
        };
        let configuration = if self.has_caught_up() {
            self.shared.applied_configuration()
        } else {
            self.shared.node.configuration()
        };
        ReplicaStatus {
            raft: self.shared.node.status(),
            configuration: configuration.clone(),
            checkpoint_index: log.snapshot().last_included.index,
            lags: self.shared.node.match_indexes().map(lag).collect(),
            has_early_commit: self.node().role() == tenure_raft::RoleKind::Leader
                && self.node().has_early_commit(),
            latencies: self.health.parts(),
            state_bytes: self.slot.size_bytes(),
            quota_bytes: self.shared.options.quota_bytes,
            recent_log_bytes: log.recent_bytes(),
            short: self.storage.space().short_members(&self.shared.node),
            refuses_puts: self.storage.space().refuses_puts(&self.shared.node),
            pending_writes,
            pending_reads,
            upgrade_failure: self.upgrade_failure().map(str::to_owned),
            timer_failure: self.timer_failure().map(str::to_owned),
        }
    }

    /// See [`ReplicaStatus::timer_failure`].
    pub fn timer_failure(&self) -> Option<&str> {
        self.slot.timer_failure()
    }

    /// See [`ReplicaStatus::upgrade_failure`].
    pub fn upgrade_failure(&self) -> Option<&str> {
        let is_behind = self.feature_level() < self.shared.options.feature_level.0;
        self.upgrade_trial.failure().filter(|_| is_behind)
    }

    /// The numbers of pending client writes and of pending client reads, in that order.
    pub fn pending(&self) -> (usize, usize) {
        self.requests.pending()
    }

    // ---- Raft -----------------------------------------------------------------------------------

    /// The Raft node.
    pub fn node(&self) -> &Node {
        &self.shared.node
    }

    /// The cluster time, as this member estimated it at its last input.
    pub fn cluster_time(&self) -> ClusterTime {
        self.shared.cluster_time()
    }

    /// The member's current term, and the index up to which its log is durable.
    pub fn durable(&self) -> EntryId {
        self.shared.durable()
    }

    /// The number of times that this member has [suspected](crate::Options::suspect_silent_leader)
    /// its leader since its start.
    pub fn suspicions(&self) -> u64 {
        self.peers.suspicions()
    }

    /// The time for which this member has lacked an entry that another member has applied, in
    /// microseconds. Its writes and linearizable reads take at least that long.
    pub fn lag_us(&self) -> u64 {
        self.health.lag_us(&self.shared)
    }

    /// Whether the [lag](Self::lag_us) has reached the request timeout, so that this member
    /// completes no writes or linearizable reads in time.
    pub fn is_lagging(&self) -> bool {
        self.lag_us() >= self.shared.options.request_timeout_us
    }

    /// The time for which a call of the state machine on a worker has kept commands, reads and
    /// timers waiting, in microseconds.
    pub fn machine_busy_us(&self) -> u64 {
        self.slot.lent_since().map_or(0, |since| self.shared.now.since_us(since))
    }

    /// Whether the state machine has been [busy](Self::machine_busy_us) for the request timeout.
    pub fn is_stalled(&self) -> bool {
        self.stalls_at() <= self.shared.now
    }

    /// The time after which a request fails, in microseconds.
    pub fn request_timeout_us(&self) -> u64 {
        self.shared.options.request_timeout_us
    }

    pub(super) fn stalls_at(&self) -> Time {
        let timeout_us = self.shared.options.request_timeout_us;
        self.slot.lent_since().map_or(Time::NEVER, |since| since.after(timeout_us))
    }

    /// Whether this member's writes now wait for its own disk or state machine, and not for the
    /// network.
    pub fn waits_for_itself(&self) -> bool {
        self.health.waits_for_itself(&self.shared)
    }

    /// Whether no leader is known only because a leadership transfer is in progress. That lasts for
    /// at most an election timeout, and requests wait for the new leader.
    pub fn awaits_successor(&self) -> bool {
        self.placement.awaits_successor(&self.shared)
    }

    /// An upper estimate of the time in which a write at this member is committed if it waits in no
    /// queue of the network, in microseconds. It is 0 if the member measures no latencies.
    pub fn unqueued_latency_us(&self) -> u64 {
        self.health.unqueued_latency_us()
    }

    /// Like [`Self::unqueued_latency_us`], but without what the load adds at the disks and CPUs.
    pub fn idle_latency_us(&self) -> u64 {
        self.health.idle_latency_us()
    }

    // ---- State ----------------------------------------------------------------------------------

    /// Returns the state machine, or `None` while a worker thread has it. That happens only to a
    /// machine that does not implement [fork](StateMachine::fork).
    ///
    /// Until the member [has caught up](Self::has_caught_up), the state may be older than it was
    /// before a restart.
    ///
    /// Panics if the state machine is not an `M`.
    pub fn machine<M: StateMachine>(&self) -> Option<&M> {
        Some(self.any_machine()?.downcast_ref())
    }

    /// The state machine, as [`Self::machine`] returns it, but with its type erased.
    pub fn any_machine(&self) -> Option<&AnyMachine> {
        // A failed upgrade may have left half of its changes.
        if matches!(self.halt, Some(Halt::Apply(_))) { None } else { self.slot.machine() }
    }

    /// The description of the state machine's type.
    pub fn machine_type(&self) -> &'static MachineType {
        self.shared.machine_type
    }

    /// The last entry that [`machine`](Self::machine) reflects. After a start, a database may be
    /// ahead of the entries that Raft knows to be applied.
    pub fn machine_index(&self) -> Option<Index> {
        self.slot.state().map(|state| state.applied_index.max(state.database.stamp.index))
    }

    /// Whether the state certainly contains everything that this member exposed to clients before
    /// this start. After a crash, the stored commit index can be behind the applied entries, so
    /// the member may need a leader to catch up.
    pub fn has_caught_up(&self) -> bool {
        self.applier.has_caught_up() && !self.takeover.is_unusable()
    }

    /// Returns the index, ids and hashes that identify the applied state, and the current cluster
    /// time. Returns `None` while a worker has the state machine, and until the cluster has a
    /// history id.
    pub fn position(&self) -> Option<(Position, ClusterTime)> {
        Some((self.slot.state()?.position()?, self.shared.cluster_time()))
    }

    /// The digest of the applied entries; `None` until the cluster has a history id.
    pub fn log_digest(&self) -> Option<&LogDigest> {
        self.slot.cluster().log.as_ref()
    }

    /// The cluster's feature level, as of the last applied entry; 0 before the first leader has set
    /// it.
    pub fn feature_level(&self) -> u8 {
        self.slot.cluster().level
    }

    /// The cluster's library level, as of the last applied entry.
    pub fn library_level(&self) -> crate::LibraryLevel {
        self.slot.cluster().library_level
    }

    /// The space that the remembered idempotency keys take; `None` while a worker has the state.
    pub fn key_usage(&self) -> Option<crate::KeyUsage> {
        self.slot.state().map(|state| state.sessions.key_usage())
    }

    /// Returns the idempotency keys of the entries up to `last`; `None` while a worker has the
    /// state.
    #[doc(hidden)]
    pub fn saved_keys(&self, last: Index) -> Option<crate::SavedKeys> {
        self.slot.state().map(|state| crate::SavedKeys::new(&state.sessions, last))
    }

    // ---- Storage --------------------------------------------------------------------------------

    /// The size of the state as a percentage of the quota; `None` if there is no quota.
    pub fn quota_percent(&self) -> Option<u64> {
        let quota = self.shared.options.quota_bytes?;
        Some(self.slot.size_bytes().saturating_mul(100) / quota.max(1))
    }

    /// Whether this member's disk is low on space.
    pub fn is_low_on_space(&self) -> bool {
        self.storage.space().is_short()
    }

    /// The progress of the continuous backup, as far as this member knows.
    pub fn archived(&self) -> &BackupProgress {
        self.storage.archived()
    }

    /// Whether an extra checkpoint is needed to replace damaged files or delete obsolete files, or
    /// because the state machine asks for one.
    pub fn needs_upkeep(&self) -> bool {
        self.storage.needs_upkeep(&self.slot)
    }

    /// Whether the state machine's repair requests
    /// have repaired nothing for several seconds.
    pub fn is_repair_overdue(&self) -> bool {
        self.integrity.is_repair_overdue()
    }

    // ---- Membership -----------------------------------------------------------------------------

    /// The configuration as of the last entry that this member has applied.
    pub fn applied_configuration(&self) -> &Configuration {
        self.shared.applied_configuration()
    }

    /// A counter that increases whenever the configuration or the cluster's metadata may have
    /// changed.
    pub fn membership_version(&self) -> u64 {
        self.membership.version()
    }

    /// The attributes that this member publishes about itself; `None` until
    /// [`publish`](Self::publish) is called.
    pub fn own_info(&self) -> Option<&MemberInfo> {
        self.membership.own_info()
    }

    /// Whether this member has applied its own removal from the cluster, and has not been added
    /// again since, as [`Replica::change_membership`] allows.
    pub fn is_removed(&self) -> bool {
        self.shared.is_removed(self.slot.cluster())
    }

    /// The most recently removed members.
    pub fn removed_members(&self) -> &[NodeId] {
        self.slot.cluster().removed()
    }

    // ---- Peers ----------------------------------------------------------------------------------

    /// The member's identity, as stored in its data directory.
    pub fn identity(&self) -> &Identity {
        &self.shared.identity
    }

    /// The member's persistent metadata, including changes that are not saved yet.
    pub fn record(&self) -> &MemberRecord {
        self.peers.record()
    }

    /// The id that distinguishes this cluster's log from that of other clusters with the same
    /// cluster id, once this member knows it.
    pub fn history_id(&self) -> Option<HistoryId> {
        self.peers.record().history.id
    }

    /// Returns this member's handshake message for a connection with `to`, in either direction.
    pub fn hello(&self, to: NodeId) -> Hello {
        self.peers.hello(&self.shared, self.slot.cluster(), to)
    }

    /// The latest process start of `peer` that this member [has recorded](Self::on_connected).
    pub fn pinned_incarnation(&self, peer: NodeId) -> Option<Incarnation> {
        self.record().pins.get(&peer)?.incarnation
    }

    /// Whether messages may be sent to `peer`. They must wait while the data directory id and
    /// incarnation (process start) from the peer's handshake are still to be saved to disk.
    pub fn is_pinned(&self, peer: NodeId) -> bool {
        self.peers.is_pinned(peer)
    }

    /// The initial members that this member must hear from before it helps to begin an empty
    /// cluster: see [`Options::bootstrap_with_majority`](crate::Options::bootstrap_with_majority).
    pub fn awaited_founders(&self) -> Vec<NodeId> {
        self.peers.awaited_founders(&self.shared)
    }

    /// Whether a message from `from` would be accepted.
    ///
    /// The sender must be a member, or possibly a member that this one does not know yet because
    /// its log is too far behind (thesis §4.2.2). A member that has a leader learns of new members
    /// from that leader. So an unknown server is accepted only while this member is joining or
    /// after a long time without a leader, and only its Raft messages.
    pub fn listens_to(&self, now: Time, from: NodeId, message: &PeerMessage) -> bool {
        self.peers.listens_to(&self.shared.node, &self.shared.options, now, from, message)
    }

    /// Returns the latest term in which the peer `member` is known to have acknowledged entries,
    /// and the last index that it acknowledged in that term.
    pub fn acknowledged_by(&self, member: NodeId) -> EntryId {
        self.peers.acknowledged_by(&self.shared.node, member)
    }
}
