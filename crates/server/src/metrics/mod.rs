//! The metrics: under etcd's names, so that its dashboards and alerts work, and under `tenure_` what etcd does not have.
//!
//! What happens is counted when it happens: here, in [`calls`], [`peers`] and [`elections`]. What a member is at a moment is read
//! when a scraper asks: [`gauges`], [`process`]. docs/metrics.md lists them all, and a test keeps it true.

mod calls;
mod elections;
mod exposition;
mod gauges;
mod peers;
mod process;

use std::sync::Arc;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use tenure_raft::NodeId;

use self::calls::CallMetrics;
pub(crate) use self::calls::Metered;
pub(crate) use self::elections::Elections;
pub(crate) use self::exposition::CONTENT_TYPE;
pub(crate) use self::gauges::{Moment, WatchGauges};
pub(crate) use self::peers::{Link, PeerMetrics, RoundTrips};
use self::process::ProcessMetrics;
use crate::batches::Answer;
use crate::config::Config;

/// A write of the log that takes this long is a stall. etcd warns from the same time on.
const STALL: Duration = Duration::from_secs(1);

/// All metrics.
pub(crate) struct Metrics {
    registry: Registry,
    pub(crate) calls: CallMetrics,
    pub(crate) peers: PeerMetrics,
    pub(crate) elections: Elections,
    pub(crate) watches: WatchGauges,
    pub(crate) max_clients: Gauge,
    pub(crate) connections_over_limit: Counter,
    pub(crate) memory_evictions: Counter,
    pub(crate) snapshots_installed: Counter,
    /// Reads that did not go through the log.
    pub(crate) local_ranges: Counter,
    clients: Gauge,
    proposals_failed: Counter,
    reads_failed: Counter,
    renewals: Counter,
    stalls: Counter,
    fsync_seconds: Histogram,
    checkpoint_seconds: Histogram,
}

impl Metrics {
    pub(crate) fn new(member: NodeId, config: &Config) -> Arc<Metrics> {
        // etcd's buckets: from one millisecond, doubled 13 times.
        let seconds = || Histogram::new(exponential_buckets(0.001, 2.0, 14));
        let mut registry = Registry::default();
        registry.register_collector(Box::new(ProcessMetrics::new()));
        let mut all = Metrics {
            calls: CallMetrics::register(&mut registry, config.are_calls_timed, config.slow_request),
            peers: PeerMetrics::register(&mut registry, member),
            elections: Elections::register(&mut registry),
            registry,
            watches: WatchGauges::default(),
            max_clients: Gauge::default(),
            connections_over_limit: Counter::default(),
            memory_evictions: Counter::default(),
            snapshots_installed: Counter::default(),
            local_ranges: Counter::default(),
            clients: Gauge::default(),
            proposals_failed: Counter::default(),
            reads_failed: Counter::default(),
            renewals: Counter::default(),
            stalls: Counter::default(),
            fsync_seconds: seconds(),
            checkpoint_seconds: seconds(),
        };
        all.register();
        Arc::new(all)
    }

    fn register(&mut self) {
        for (name, help, gauge) in [
            ("tenure_clients", "Connections of clients", &self.clients),
            ("tenure_max_clients", "Most connections that clients may have; others wait", &self.max_clients),
        ] {
            self.registry.register(name, help, gauge.clone());
        }
        for (name, help, counter) in [
            ("etcd_server_proposals_failed", "Writes that were refused or timed out", &self.proposals_failed),
            ("etcd_server_read_indexes_failed", "Reads that were refused or timed out", &self.reads_failed),
            ("etcd_debugging_lease_renewed", "Renewals that this member has answered", &self.renewals),
            ("tenure_disk_stalls", "Writes of the log that took a second or more", &self.stalls),
            (
                "tenure_client_connections_over_limit",
                "Client connections that were queued or refused at the limit",
                &self.connections_over_limit,
            ),
            (
                "tenure_client_memory_evictions",
                "Client connections that were closed at the client memory limit",
                &self.memory_evictions,
            ),
            (
                "tenure_snapshots_installed",
                "Snapshots that were received from a leader and installed",
                &self.snapshots_installed,
            ),
        ] {
            self.registry.register(name, help, counter.clone());
        }
        let (fsync, checkpoint) = (&self.fsync_seconds, &self.checkpoint_seconds);
        for (name, help, histogram) in [
            ("etcd_disk_wal_fsync_duration_seconds", "Writes of the log, with their sync", fsync),
            (
                "etcd_disk_backend_commit_duration_seconds",
                "Writes of the log: nothing else is waited for",
                fsync,
            ),
            ("etcd_debugging_snap_save_total_duration_seconds", "Checkpoints, in the background", checkpoint),
        ] {
            self.registry.register(name, help, histogram.clone());
        }
    }

    /// Counts a client's connection until the result is dropped.
    pub(crate) fn connected(&self) -> Connected {
        self.clients.inc();
        Connected(self.clients.clone())
    }

    pub(crate) fn on_answer(&self, answer: &Answer) {
        match answer {
            Answer::Read(_, Err(_)) => self.reads_failed.inc(),
            Answer::KeepAlive(_, Ok(_)) => self.renewals.inc(),
            answer if answer.is_failure() => self.proposals_failed.inc(),
            _ => return,
        };
    }

    pub(crate) fn on_fsync(&self, took: Duration) {
        self.fsync_seconds.observe(took.as_secs_f64());
        if took >= STALL {
            self.stalls.inc();
            tracing::warn!(?took, "slow fdatasync");
        }
    }

    pub(crate) fn on_checkpoint(&self, took: Duration) {
        self.checkpoint_seconds.observe(took.as_secs_f64());
    }

    /// All metrics as text.
    pub(crate) fn text(&self, moment: &Moment) -> String {
        exposition::text(&gauges::of(moment, &self.watches, self.local_ranges.get()))
            + &exposition::text(&self.registry)
    }
}

/// A connection that is counted.
pub(crate) struct Connected(Gauge);

impl Drop for Connected {
    fn drop(&mut self) {
        self.0.dec();
    }
}
