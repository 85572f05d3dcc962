//! What a member counts, as handles of the `prometheus-client` crate.

mod archive;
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

pub use self::archive::{ArchiveAges, ArchiveMetrics};
pub use self::elections::Elections;
pub use self::peers::PeerMetrics;
pub(crate) use self::peers::{Link, RoundTrips};

/// A write of the log that takes this long is a stall.
const STALL: Duration = Duration::from_secs(1);

/// The metrics of a member. A clone shares them.
#[derive(Clone)]
#[non_exhaustive]
pub struct Metrics {
    /// Traffic between the members.
    pub peers: PeerMetrics,
    /// Changes of the leader.
    pub elections: Elections,
    /// Whether a leader is known: 0 or 1.
    pub has_leader: Gauge,
    /// Whether this member is the leader.
    pub is_leader: Gauge,
    /// The index of the last entry that is known to be committed.
    pub commit_index: Gauge,
    /// The index of the last entry that is applied.
    pub applied_index: Gauge,
    /// The cluster's feature level as of that entry; 0 before the first leader has set it.
    pub feature_level: Gauge,
    /// Proposals and membership changes that were refused or timed out.
    pub proposals_failed: Counter,
    /// Linearizable reads that were refused or timed out.
    pub reads_failed: Counter,
    /// Snapshots that were received from a leader.
    pub snapshots_installed: Counter,
    /// Writes of the log that took a second or more.
    pub disk_stalls: Counter,
    /// The duration of log writes, including fsync.
    pub fsync_seconds: Histogram,
    /// How long snapshots take.
    pub snapshot_seconds: Histogram,
    /// The continuous backup, if there is one.
    pub archive: ArchiveMetrics,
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
            proposals_failed: Counter::default(),
            reads_failed: Counter::default(),
            snapshots_installed: Counter::default(),
            disk_stalls: Counter::default(),
            fsync_seconds: seconds(),
            snapshot_seconds: seconds(),
            archive: ArchiveMetrics::default(),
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
        raft.register("leader_changes", "Leaders that were seen", all.elections.leader_changes);
        raft.register("elections", "Elections that this member has begun", all.elections.campaigns);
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
        all.archive.register(raft.sub_registry_with_prefix("archive"));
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
