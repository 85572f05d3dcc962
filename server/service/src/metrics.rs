//! What the service counts. A front end exports it under its own names.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use tenure_store::watch::Watches;
use tenure_store::znodes::Tree;

/// The metrics of the service. Clones share their values.
#[derive(Clone, Default)]
pub struct Metrics {
    /// The watches.
    pub watches: WatchGauges,
    /// Lease renewals that have succeeded.
    pub renewals: Counter,
    /// Ranges that did not go through the log.
    pub local_ranges: Counter,
    /// The connections of clients.
    pub connections: ConnectionMetrics,
    /// The znodes, and their clients.
    pub zookeeper: ZooKeeperMetrics,
}

/// The connections of all front ends.
#[derive(Clone, Default)]
pub struct ConnectionMetrics {
    /// How many are open.
    pub open: Gauge,
    /// How many may be.
    pub limit: Gauge,
    /// Those that were queued or refused at that limit.
    pub over_limit: Counter,
    /// Those that were closed at the memory limit.
    pub memory_evictions: Counter,
}

/// The tree, on every member; and what the ZooKeeper front end counts.
#[derive(Clone, Default)]
pub struct ZooKeeperMetrics {
    /// The znodes; 0 while the tree was never used.
    pub znodes: Gauge,
    /// The ephemeral ones.
    pub ephemerals: Gauge,
    /// The sessions.
    pub sessions: Gauge,
    /// The size of all these.
    pub size_bytes: Gauge,
    /// The last transaction.
    pub zxid: Gauge,
    /// The connections with a handshake.
    pub connections: Gauge,
    /// Their watches.
    pub watches: Gauge,
    /// Their requests.
    pub requests: Counter,
    /// Their responses and events.
    pub responses: Counter,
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

/// What the watch dispatcher has last reported.
#[derive(Clone, Default)]
pub struct WatchGauges {
    /// All watches.
    pub watches: Gauge,
    /// Their streams.
    pub streams: Gauge,
    /// Watches that read from the history.
    pub cursors: Gauge,
    /// The size of the queued events.
    pub queued_bytes: Gauge,
    /// The size of the deleted value files that unsent events keep open.
    pub deleted_file_bytes: Gauge,
}

impl WatchGauges {
    /// Sets those that cost nothing.
    pub(crate) fn set(&self, watches: &Watches) {
        self.watches.set(watches.len() as i64);
        self.streams.set(watches.streams() as i64);
        self.queued_bytes.set(watches.queued_bytes() as i64);
    }

    /// Sets the one that costs a look at every stream.
    pub(crate) fn count_cursors(&self, watches: &Watches) {
        self.cursors.set(watches.cursors() as i64);
    }
}
