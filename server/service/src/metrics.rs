//! The metrics of the service. A front end exports them under its own names.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use tenure_store::watch::Watches;
use tenure_store::znodes::Tree;

/// The metrics of the service. Clones share their values.
#[derive(Clone, Default)]
pub struct Metrics {
    /// The gauges of the watch dispatcher.
    pub watches: WatchGauges,
    /// The number of successful lease renewals.
    pub renewals: Counter,
    /// The number of leases that have expired while this member was the leader.
    pub expired_leases: Counter,
    /// The number of range reads that were served without going through the log.
    pub local_ranges: Counter,
    /// The metrics of client connections.
    pub connections: ConnectionMetrics,
    /// The metrics of the znodes and of ZooKeeper clients.
    pub zookeeper: ZooKeeperMetrics,
}

/// The metrics of client connections, across all front ends.
#[derive(Clone, Default)]
pub struct ConnectionMetrics {
    /// The number of open connections.
    pub open: Gauge,
    /// The maximum number of open connections.
    pub limit: Gauge,
    /// The number of connections that had to wait or were closed because the connection limit was
    /// reached.
    pub over_limit: Counter,
    /// The number of connections that were evicted because the memory budget was exhausted.
    pub memory_evictions: Counter,
}

/// The metrics of the znode tree, which every member maintains, and of this member's ZooKeeper
/// front end.
#[derive(Clone, Default)]
pub struct ZooKeeperMetrics {
    /// The number of znodes; 0 as long as the tree has never been used.
    pub znodes: Gauge,
    /// The number of ephemeral znodes.
    pub ephemerals: Gauge,
    /// The number of ZooKeeper sessions in the cluster.
    pub sessions: Gauge,
    /// The total size of the znodes and sessions.
    pub size_bytes: Gauge,
    /// The zxid of the last applied transaction.
    pub zxid: Gauge,
    /// The number of ZooKeeper connections to this member that have sent a handshake.
    pub connections: Gauge,
    /// The number of watches of this member's ZooKeeper connections.
    pub watches: Gauge,
    /// The number of requests received from ZooKeeper clients.
    pub requests: Counter,
    /// The number of responses and watch events sent to ZooKeeper clients.
    pub responses: Counter,
    /// The number of connections that were closed because of their unsent watch events.
    pub slow_watchers: Counter,
    /// The number of sessions that have expired while this member was the leader.
    pub expired_sessions: Counter,
    /// The latency of requests other than pings.
    pub seconds: Latencies,
    /// The number of failed requests, by the labels `call` and `code`.
    pub errors: Family<[(&'static str, &'static str); 2], Counter>,
}

/// Histograms of request latency, in seconds.
#[derive(Clone)]
pub struct Latencies {
    /// The latency of reads.
    pub read: Histogram,
    /// The latency of writes.
    pub update: Histogram,
}

impl Default for Latencies {
    fn default() -> Latencies {
        let histogram = || Histogram::new(exponential_buckets(0.000_25, 2.0, 16));
        Latencies { read: histogram(), update: histogram() }
    }
}

impl ZooKeeperMetrics {
    pub(crate) fn set(&self, tree: &Tree) {
        self.znodes.set(tree.node_count() as i64);
        self.ephemerals.set(tree.ephemeral_count() as i64);
        self.sessions.set(tree.session_count() as i64);
        self.size_bytes.set(tree.size_bytes() as i64);
        self.zxid.set(tree.zxid());
    }
}

/// The gauges that the watch dispatcher updates.
#[derive(Clone, Default)]
pub struct WatchGauges {
    /// The number of watches.
    pub watches: Gauge,
    /// The number of watch streams.
    pub streams: Gauge,
    /// The number of watches that are catching up on past revisions (unsynced watchers in etcd).
    pub cursors: Gauge,
    /// The total size of the events that are queued for sending.
    pub queued_bytes: Gauge,
    /// The total size of the deleted value files that unsent events keep open.
    pub deleted_file_bytes: Gauge,
}

impl WatchGauges {
    /// Updates the gauges that are cheap to compute.
    pub(crate) fn set(&self, watches: &Watches) {
        self.watches.set(watches.len() as i64);
        self.streams.set(watches.streams() as i64);
        self.queued_bytes.set(watches.queued_bytes() as i64);
    }

    /// Updates the `cursors` gauge, the number of watches that are catching up on past revisions.
    /// This takes a pass over all streams.
    pub(crate) fn count_cursors(&self, watches: &Watches) {
        self.cursors.set(watches.cursors() as i64);
    }
}
