//! A member's metrics, as types of the `prometheus-client` crate.

mod backup;
mod elections;
mod peers;

use std::time::Duration;

/// The metrics library, re-exported because its types appear in [`Metrics`].
pub use prometheus_client;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use tenure_raft::NodeId;

pub use self::backup::{BackupAges, BackupMetrics};
pub use self::elections::Elections;
pub use self::peers::PeerMetrics;
pub(crate) use self::peers::{Link, RoundTrips};

/// The duration from which a log write counts as a disk stall.
const STALL: Duration = Duration::from_secs(1);

/// The metrics of a member. Clones share the same values.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Metrics {
    /// Metrics of the traffic to and from each peer.
    pub peers: PeerMetrics,
    /// Metrics of elections and leader changes.
    pub elections: Elections,
    /// Whether a leader is known: 0 or 1.
    pub has_leader: Gauge,
    /// Whether this member is the leader: 0 or 1.
    pub is_leader: Gauge,
    /// The index of the last entry that is known to be committed.
    pub commit_index: Gauge,
    /// The index of the last applied entry.
    pub applied_index: Gauge,
    /// The cluster's feature level (the version of the state machine's behaviour that is in force)
    /// as of the last applied entry; 0 until the first leader has set the level.
    pub feature_level: Gauge,
    /// The cluster's [library level](crate::Options::max_library_level()), as of the last applied
    /// entry.
    pub library_level: Gauge,
    /// 1 if the feature level does not rise, because this member has tried the migration in vain.
    pub upgrade_failed: Gauge,
    /// 1 if no timer fires, because a database cannot read its timers from its data.
    pub timers_failed: Gauge,
    /// The number of idempotency keys that the cluster remembers.
    pub idempotency_keys: Gauge,
    /// The memory that these keys take with their outputs, in bytes.
    pub idempotency_key_bytes: Gauge,
    /// The number of proposals and membership changes that failed or timed out.
    pub proposals_failed: Counter,
    /// The number of linearizable reads that failed or timed out.
    pub reads_failed: Counter,
    /// The number of snapshots from a leader that this member has installed.
    pub snapshots_installed: Counter,
    /// The number of log writes that took a second or more.
    pub disk_stalls: Counter,
    /// The duration of log writes, including fsync.
    pub fsync_seconds: Histogram,
    /// The time that it takes to save a snapshot.
    pub snapshot_seconds: Histogram,
    /// The duration of the batches that are applied on a background thread, such as a database's
    /// transactions.
    pub apply_seconds: Histogram,
    /// The whole seconds for which the running call of the state machine has kept requests waiting.
    pub machine_busy_seconds: Gauge,
    /// Metrics of the continuous backup, if one is configured.
    pub backup: BackupMetrics,
}

impl Metrics {
    pub(crate) fn new(member: NodeId) -> Metrics {
        let seconds = || Histogram::new(exponential_buckets(0.001, 2.0, 14));
        Metrics {
            peers: PeerMetrics::new(member),
            elections: Elections::new(),
            has_leader: Gauge::default(),
            is_leader: Gauge::default(),
            commit_index: Gauge::default(),
            applied_index: Gauge::default(),
            feature_level: Gauge::default(),
            library_level: Gauge::default(),
            upgrade_failed: Gauge::default(),
            timers_failed: Gauge::default(),
            idempotency_keys: Gauge::default(),
            idempotency_key_bytes: Gauge::default(),
            proposals_failed: Counter::default(),
            reads_failed: Counter::default(),
            snapshots_installed: Counter::default(),
            disk_stalls: Counter::default(),
            fsync_seconds: seconds(),
            snapshot_seconds: seconds(),
            apply_seconds: seconds(),
            machine_busy_seconds: Gauge::default(),
            backup: BackupMetrics::default(),
        }
    }

    /// Registers all metrics, with the prefix `raft_`.
    pub fn register(&self, registry: &mut Registry) {
        let all = self.clone();
        let raft = registry.sub_registry_with_prefix("raft");
        raft.register("has_leader", "Whether a leader is known", all.has_leader);
        raft.register("is_leader", "Whether this member is the leader", all.is_leader);
        raft.register("commit_index", "The last committed index", all.commit_index);
        raft.register("applied_index", "The last applied index", all.applied_index);
        raft.register("feature_level", "The cluster's feature level", all.feature_level);
        raft.register("library_level", "The cluster's library level", all.library_level);
        raft.register("upgrade_failed", "Whether a migration has failed", all.upgrade_failed);
        raft.register("timers_failed", "Whether the timers cannot be read", all.timers_failed);
        raft.register("idempotency_keys", "Remembered idempotency keys", all.idempotency_keys);
        raft.register("idempotency_key_bytes", "Their memory", all.idempotency_key_bytes);
        raft.register("leader_changes", "Leaders that were seen", all.elections.leader_changes);
        raft.register("elections", "Elections that this member has begun", all.elections.campaigns);
        raft.register(
            "automatic_transfers",
            "Leadership transfers that this member has begun by itself",
            all.elections.automatic_transfers,
        );
        raft.register(
            "step_downs",
            "How often this member has stopped leading",
            all.elections.step_downs,
        );
        raft.register(
            "proposals_failed",
            "Proposals that were refused or timed out",
            all.proposals_failed,
        );
        raft.register("reads_failed", "Reads that were refused or timed out", all.reads_failed);
        raft.register(
            "snapshots_installed",
            "Snapshots received from a leader",
            all.snapshots_installed,
        );
        raft.register(
            "disk_stalls",
            "Writes of the log that took a second or more",
            all.disk_stalls,
        );
        raft.register(
            "fsync_duration_seconds",
            "Writes of the log, with their sync",
            all.fsync_seconds,
        );
        raft.register("snapshot_duration_seconds", "Saving a snapshot", all.snapshot_seconds);
        raft.register("apply_duration_seconds", "Applying a slow batch", all.apply_seconds);
        raft.register(
            "state_machine_busy_seconds",
            "The age of the running call of the state machine",
            all.machine_busy_seconds,
        );
        all.backup.register(raft.sub_registry_with_prefix("backup"));
        raft.register("peer_sent_bytes", "Bytes sent to a peer", all.peers.sent_bytes);
        raft.register(
            "peer_received_bytes",
            "Bytes received from a peer",
            all.peers.received_bytes,
        );
        raft.register(
            "peer_sent_failures",
            "Messages that could not be sent to a peer",
            all.peers.not_sent,
        );
        raft.register(
            "peer_relayed",
            "Whether messages to a peer go through a third member",
            all.peers.is_relayed,
        );
        raft.register(
            "peer_connected",
            "Whether there is a connection to a peer",
            all.peers.is_connected,
        );
        raft.register(
            "peer_round_trip_seconds",
            "From a heartbeat to its response",
            all.peers.round_trips,
        );
    }

    /// Encodes all metrics in the OpenMetrics text format, for a program without a registry of its
    /// own.
    pub fn encode(&self) -> String {
        let mut registry = Registry::default();
        let mut text = String::new();
        self.register(&mut registry);
        prometheus_client::encoding::text::encode(&mut text, &registry)
            .expect("writing to a String succeeds");
        text
    }

    pub(crate) fn on_fsync(&self, took: Duration) {
        self.fsync_seconds.observe(took.as_secs_f64());
        if took >= STALL {
            self.disk_stalls.inc();
            tracing::warn!(?took, "slow fdatasync");
        }
    }
}
