//! Metrics that are computed from the member's status at each scrape.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use tenure_raft::NodeId;
use tenure_runtime::metrics::BackupMetrics;
use tenure_service::admission::memory_budget::Usage;
use tenure_service::{Limit, WatchGauges};
use tenure_store::{OperationCounts, Snapshot};

use super::{quotas, space};
use crate::version::{API_VERSION, CLUSTER_VERSION, VERSION};

/// The member's status at the time of a scrape, from which the gauges are computed.
pub(crate) struct ScrapeInput {
    /// The size of the value cache, in bytes.
    pub(crate) cached_bytes: usize,
    /// The number of bytes by which the member's files can still grow, if that is known.
    pub(crate) disk_headroom_bytes: Option<u64>,
    pub(crate) status: tenure_kv::Status,
    /// The member's state; `None` until it has caught up.
    pub(crate) state: Option<Snapshot>,
    pub(crate) public_names: quotas::PublicNames,
    pub(crate) auth_revision: u64,
    pub(crate) feature_level: u8,
    /// The number of remembered idempotency keys, and their memory in bytes.
    pub(crate) idempotency_keys: (i64, i64),
    pub(crate) backup: BackupMetrics,
    pub(crate) unix_time: Duration,
    /// The bytes of writes in flight, and their limit.
    pub(crate) writes: Usage,
    /// The usage and the limit of the memory budget that all clients share, in bytes. A small
    /// allowance for each connection is not counted.
    pub(crate) clients: Usage,
    pub(crate) refusals: Vec<(Limit, u64)>,
}

/// The gauges of one scrape. They are rebuilt for every scrape, so a removed member leaves no stale
/// sample.
#[derive(Default)]
struct Gauges(Registry);

pub(super) fn collect(moment: &ScrapeInput, watches: &WatchGauges, local_ranges: u64) -> Registry {
    let mut gauges = Gauges::default();
    gauges.identity(&moment.status);
    gauges.one("tenure_feature_level", moment.feature_level, "The cluster's feature level");
    let (keys, key_bytes) = moment.idempotency_keys;
    gauges.one("tenure_idempotency_keys", keys, "The remembered idempotency keys");
    gauges.one("tenure_idempotency_key_bytes", key_bytes, "The memory of the idempotency keys");
    gauges.consensus(&moment.status);
    gauges.placement(&moment.status.replica);
    gauges.space(moment);
    gauges.state(moment);
    gauges.storage(&moment.status);
    gauges.operations(moment.status.operations, local_ranges);
    gauges.load(moment, watches);
    gauges.refusals(&moment.refusals);
    gauges.backup(moment);
    if let Some(state) = &moment.state {
        quotas::register(&mut gauges.0, state, moment.public_names);
    }
    gauges.0
}

impl Gauges {
    fn one(&mut self, name: &str, value: impl TryInto<i64>, help: &str) {
        self.0.register(name, help, ConstGauge::new(value.try_into().unwrap_or(i64::MAX)));
    }

    /// Registers a gauge with one sample for each value of `label`.
    fn by<T: ToString>(
        &mut self,
        name: &str,
        label: &'static str,
        samples: impl IntoIterator<Item = (T, u64)>,
        help: &str,
    ) {
        let family = Family::<[(&str, String); 1], Gauge>::default();
        for (text, value) in samples {
            family
                .get_or_create(&[(label, text.to_string())])
                .set(value.try_into().unwrap_or(i64::MAX));
        }
        self.0.register(name, help, family);
    }

    /// Registers the gauges of the continuous backup, if this member has one.
    fn backup(&mut self, ScrapeInput { backup, unix_time, .. }: &ScrapeInput) {
        let Some(ages) = backup.ages(*unix_time) else { return };
        if let verified_s @ 1.. = backup.verified_us.get() / 1_000_000 {
            self.one(
                "tenure_backup_restorable_timestamp_seconds",
                verified_s,
                "The time of the newest state that is verified to be restorable",
            );
        }
        self.one(
            "tenure_backup_age_seconds",
            ages.verified.as_secs(),
            "The age of the newest state that is verified to be restorable",
        );
        self.one(
            "tenure_backup_uploaded_age_seconds",
            ages.uploaded.as_secs(),
            "The age of the newest state that was uploaded",
        );
        self.one(
            "tenure_backup_replayed_age_seconds",
            ages.replayed.as_secs(),
            "The time since the last successful replay of the whole backup",
        );
        let problems = Family::<[(&str, &str); 1], Gauge>::default();
        for (kind, gauge) in backup.problems() {
            problems.get_or_create(&[("kind", kind)]).set(gauge.get());
        }
        self.0.register(
            "tenure_backup_problem",
            "Whether the continuous backup needs an operator",
            problems,
        );
    }

    fn identity(&mut self, status: &tenure_kv::Status) {
        let cluster = status.downgrade.unwrap_or(CLUSTER_VERSION);
        let cluster = format!("{}.{}", cluster.major, cluster.minor);
        self.by("etcd_server_id", "server_id", [(hex(status.replica.raft.id), 1)], "This member");
        self.by(
            "etcd_server_version",
            "server_version",
            [(API_VERSION, 1)],
            "The version of the API",
        );
        self.by(
            "etcd_cluster_version",
            "cluster_version",
            [(cluster, 1)],
            "The cluster's version of the API",
        );
        self.by("tenure_version", "version", [(VERSION, 1)], "The version of Tenure");
    }

    fn placement(&mut self, status: &tenure_replica::ReplicaStatus) {
        let seconds = |us: u32| f64::from(us) / 1e6;
        let own =
            tenure_replica::MemberInfo::from_configuration(&status.configuration, status.raft.id);
        self.one(
            "tenure_election_priority",
            own.election_priority,
            "This member's election priority",
        );
        self.one(
            "tenure_early_commit",
            u32::from(status.has_early_commit),
            "Whether this member leads, and lets its followers commit early",
        );
        let round_trips = Family::<[(&str, String); 1], Gauge<f64, AtomicU64>>::default();
        for &(peer, us) in &status.latencies.round_trips_us {
            round_trips.get_or_create(&[("To", hex(peer))]).set(seconds(us));
        }
        self.0.register(
            "tenure_peer_round_trip_seconds",
            "Median of the latest round trips to a member that responds",
            round_trips,
        );
        self.0.register(
            "tenure_scheduling_delay_seconds",
            "Median of the latest waits for a CPU",
            ConstGauge::new(seconds(status.latencies.scheduling_us)),
        );
    }

    fn consensus(&mut self, status: &tenure_kv::Status) {
        let tenure_replica::ReplicaStatus { raft, lags, .. } = &status.replica;
        let is_learner = status.replica.configuration.learners.contains_key(&raft.id);
        self.one("etcd_server_has_leader", raft.leader_id.is_some(), "Whether a leader is known");
        self.one(
            "etcd_server_is_leader",
            raft.leader_id == Some(raft.id),
            "Whether this member leads",
        );
        self.one("etcd_server_is_learner", is_learner, "Whether this member is a learner");
        let is_replica = status.replica.configuration.is_read_replica(raft.id);
        self.one("tenure_is_read_replica", is_replica, "Whether this member is a read replica");
        self.one("etcd_server_proposals_committed_total", raft.commit_index.0, "The commit index");
        self.one(
            "etcd_server_proposals_applied_total",
            raft.last_applied.0,
            "The last applied index",
        );
        self.one("tenure_term", raft.hard_state.current_term.0, "The current term");
        let stages = [
            ("appended", raft.last.index.0),
            ("persisted", raft.persisted_index.0),
            ("committed", raft.commit_index.0),
            ("applied", raft.last_applied.0),
            ("checkpointed", status.replica.checkpoint_index.0),
        ];
        self.by("tenure_log_index", "stage", stages, "The last entry that has reached a stage");
        let entries = lags.iter().map(|lag| (hex(lag.follower), lag.entries));
        self.by(
            "tenure_follower_lag_entries",
            "To",
            entries,
            "Follower lag in entries (leader only)",
        );
        let bytes = lags.iter().map(|lag| (hex(lag.follower), lag.bytes));
        self.by(
            "tenure_follower_lag_bytes",
            "To",
            bytes,
            "Estimated follower lag in bytes (leader only)",
        );
    }

    fn space(&mut self, ScrapeInput { status, disk_headroom_bytes, .. }: &ScrapeInput) {
        // With a size of zero, its ratio to the quota could not show a full disk.
        let bytes = status.replica.state_bytes.max(1);
        let limits = space::limits(status, *disk_headroom_bytes);
        self.one(
            "etcd_mvcc_db_total_size_in_bytes",
            bytes,
            "The size of keys and values with their history, before compression",
        );
        self.one("etcd_mvcc_db_total_size_in_use_in_bytes", bytes, "Same as the total size");
        self.one(
            "etcd_server_quota_backend_bytes",
            space::effective_quota(bytes, &limits),
            "The total size at which the quota, the memory budget or the disk is used up",
        );
        let used = limits.iter().map(|space| (space.name, space.used_bytes));
        self.by("tenure_space_used_bytes", "limit", used, "The usage of each limit on puts");
        let all = limits.iter().map(|space| (space.name, space.limit_bytes));
        self.by(
            "tenure_space_limit_bytes",
            "limit",
            all,
            "The limits on puts: quota, memory, disk",
        );
    }

    fn state(&mut self, ScrapeInput { status, auth_revision, .. }: &ScrapeInput) {
        self.one("etcd_debugging_mvcc_current_revision", status.revision, "The store's revision");
        self.one(
            "etcd_debugging_mvcc_compact_revision",
            status.compact_revision,
            "The last compaction",
        );
        self.one("etcd_debugging_mvcc_keys_total", status.keys, "Keys that are present");
        self.one("etcd_debugging_auth_revision", *auth_revision, "The revision of users and roles");
        self.one("tenure_leases", status.leases, "Active leases");
        self.one("tenure_alarms", status.alarms.len(), "Alarms in the replicated state");
        self.one(
            "tenure_refuses_puts",
            status.refuses_puts,
            "Whether puts are refused for lack of space",
        );
        self.one(
            "tenure_members_low_on_space",
            status.replica.short.len(),
            "Members with a full disk or quota",
        );
    }

    fn storage(&mut self, status: &tenure_kv::Status) {
        let values = status.values;
        self.one(
            "tenure_live_bytes",
            status.live_bytes,
            "The part of the store that a compaction would leave",
        );
        self.one(
            "tenure_index_bytes",
            status.index_bytes,
            "The size of the store without the values that can be in files, \
             with room to delete all keys",
        );
        self.one(
            "tenure_index_limit_bytes",
            status.index_limit_bytes.unwrap_or(0),
            "Two thirds of the smallest memory budget",
        );
        self.one("tenure_value_files", values.files, "Files with values");
        self.one("tenure_value_file_bytes", values.file_bytes, "Size of the value files");
        self.one("tenure_damaged_values", values.damaged, "Values that wait for a repair");
        self.0.register(
            "tenure_repaired_values",
            "Values that were repaired from other members",
            ConstCounter::new(values.repaired),
        );
    }

    fn operations(&mut self, applied: OperationCounts, local_ranges: u64) {
        for (name, count, help) in [
            ("etcd_mvcc_put", applied.puts, "Puts that this member has applied"),
            ("etcd_mvcc_delete", applied.deletes, "Deletes that this member has applied"),
            ("etcd_mvcc_range", applied.ranges + local_ranges, "Ranges that this member has read"),
            ("etcd_mvcc_txn", applied.transactions, "Applied writes with more than one operation"),
        ] {
            self.0.register(name, help, ConstCounter::new(count));
        }
    }

    fn refusals(&mut self, refusals: &[(Limit, u64)]) {
        let family = Family::<[(&str, &str); 1], Counter>::default();
        for (limit, count) in refusals {
            family.get_or_create(&[("reason", limit.name())]).inc_by(*count);
        }
        self.0.register(
            "tenure_admission_refusals",
            "Requests that admission control has refused, by limit",
            family,
        );
    }

    fn load(
        &mut self,
        ScrapeInput { status, writes, clients, cached_bytes, .. }: &ScrapeInput,
        gauges: &WatchGauges,
    ) {
        let WatchGauges { watches, streams, cursors, queued_bytes, deleted_file_bytes } = gauges;
        self.one(
            "tenure_watch_deleted_file_bytes",
            deleted_file_bytes.get(),
            "The size of the deleted value files that unsent events keep open",
        );
        self.one(
            "etcd_server_proposals_pending",
            status.replica.pending_writes,
            "Writes that wait to be committed",
        );
        self.one(
            "tenure_reads_pending",
            status.replica.pending_reads,
            "Reads that wait for their read index",
        );
        self.one("etcd_debugging_mvcc_watcher_total", watches.get(), "Watches at this member");
        self.one("etcd_debugging_mvcc_watch_stream_total", streams.get(), "Streams of watches");
        self.one(
            "etcd_debugging_mvcc_slow_watcher_total",
            cursors.get(),
            "Watches that read the history",
        );
        let queues = [("writes", writes), ("clients", clients)];
        let reserved = queues.map(|(name, queue)| (name, queue.used as u64));
        self.by(
            "tenure_queue_bytes",
            "queue",
            reserved,
            "Bytes of in-flight writes and client buffers",
        );
        let limits = queues.map(|(name, queue)| (name, queue.limit as u64));
        self.by("tenure_queue_limit_bytes", "queue", limits, "Limit of each queue");
        let parts = [
            ("index", status.resident_bytes - status.values.unsaved_bytes),
            ("unsaved", status.values.unsaved_bytes),
            ("cache", *cached_bytes as u64),
            ("log", status.replica.recent_log_bytes as u64),
            ("events", queued_bytes.get() as u64),
            ("clients", clients.used as u64),
        ];
        self.by("tenure_memory_bytes", "part", parts, "Estimated memory usage by component");
    }
}

/// Formats a member id in hexadecimal, as etcd does.
fn hex(member: NodeId) -> String {
    format!("{:x}", member.as_u64())
}
