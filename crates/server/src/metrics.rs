//! The metrics: under etcd's names, so that its dashboards and alerts work, and under `tenure_` what etcd does not have.

use std::sync::Arc;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use tenure_raft::Event;
use tenure_replica::ReplicaStatus;

use crate::batches::Answer;
use crate::call_metrics::CallMetrics;
use crate::exposition;
use crate::process_metrics::ProcessMetrics;

/// etcd's buckets: from one millisecond, doubled 13 times.
const FSYNC_BUCKETS: usize = 14;

/// A handle to all metrics.
#[derive(Clone)]
pub(crate) struct Metrics {
    inner: Arc<Inner>,
}

struct Inner {
    registry: Registry,
    all: All,
    calls: CallMetrics,
}

/// The metrics themselves; the registry knows them by name.
#[derive(Clone, Default)]
struct All {
    has_leader: Gauge,
    is_leader: Gauge,
    leader_changes: Counter,
    proposals_committed: Gauge,
    proposals_applied: Gauge,
    proposals_pending: Gauge,
    proposals_failed: Counter,
    fsync_seconds: FsyncSeconds,
    store_bytes: Gauge,
    store_bytes_in_use: Gauge,
    revision: Gauge,
    quota_bytes: Gauge,
    refuses_puts: Gauge,
    members_without_room: Gauge,
    clients: Gauge,
    max_clients: Gauge,
    watches: Gauge,
}

/// How long the log's writes take.
#[derive(Clone)]
struct FsyncSeconds(Histogram);

impl Default for FsyncSeconds {
    fn default() -> Self {
        Self(Histogram::new(exponential_buckets(0.001, 2.0, FSYNC_BUCKETS as u16)))
    }
}

impl All {
    fn register(&self, registry: &mut Registry) {
        for (name, help, gauge) in [
            ("etcd_server_has_leader", "Whether a leader is known", &self.has_leader),
            ("etcd_server_is_leader", "Whether this member leads", &self.is_leader),
            (
                "etcd_server_proposals_committed_total",
                "The index of the last committed entry",
                &self.proposals_committed,
            ),
            (
                "etcd_server_proposals_applied_total",
                "The index of the last applied entry",
                &self.proposals_applied,
            ),
            (
                "etcd_server_proposals_pending",
                "Clients' writes that wait to be committed",
                &self.proposals_pending,
            ),
            ("etcd_mvcc_db_total_size_in_bytes", "What the store takes in memory, about", &self.store_bytes),
            (
                "etcd_mvcc_db_total_size_in_use_in_bytes",
                "The same: there is nothing to defragment",
                &self.store_bytes_in_use,
            ),
            ("etcd_debugging_mvcc_current_revision", "The store's revision", &self.revision),
            ("etcd_server_quota_backend_bytes", "How much the store may take", &self.quota_bytes),
            ("tenure_refuses_puts", "Whether puts are refused for lack of room", &self.refuses_puts),
            (
                "tenure_members_without_room",
                "Members with a full disk, or a state above the quota",
                &self.members_without_room,
            ),
            ("tenure_clients", "Connections of clients", &self.clients),
            ("tenure_max_clients", "Most connections that clients may have; others wait", &self.max_clients),
            ("etcd_debugging_mvcc_watcher_total", "Watches that are open at this member", &self.watches),
        ] {
            registry.register(name, help, gauge.clone());
        }
        for (name, help, counter) in [
            ("etcd_server_leader_changes_seen", "How often another leader was seen", &self.leader_changes),
            (
                "etcd_server_proposals_failed",
                "Clients' requests that were not answered in time or not taken",
                &self.proposals_failed,
            ),
        ] {
            registry.register(name, help, counter.clone());
        }
        registry.register(
            "etcd_disk_wal_fsync_duration_seconds",
            "How long writes of the log take, with their sync",
            self.fsync_seconds.0.clone(),
        );
    }
}

impl Metrics {
    pub(crate) fn new(version: &str) -> Metrics {
        let mut registry = Registry::default();
        let server_version = Family::<Vec<(&'static str, String)>, Gauge>::default();
        server_version.get_or_create(&vec![("server_version", version.to_owned())]).set(1);
        registry.register("etcd_server_version", "The version of the server", server_version);
        let all = All::default();
        all.register(&mut registry);
        registry.register_collector(Box::new(ProcessMetrics::new()));
        let calls = CallMetrics::register(&mut registry);
        Metrics { inner: Arc::new(Inner { registry, all, calls }) }
    }

    pub(crate) fn on_event(&self, event: &Event) {
        if matches!(event, Event::BecameLeader { .. } | Event::BecameFollower { leader_id: Some(_), .. }) {
            self.inner.all.leader_changes.inc();
        }
    }

    /// The counters of gRPC calls.
    pub(crate) fn calls(&self) -> &CallMetrics {
        &self.inner.calls
    }

    /// Sets the quota; without one it is 0.
    pub(crate) fn set_quota(&self, bytes: Option<u64>) {
        self.inner.all.quota_bytes.set(bytes.map_or(0, |bytes| i64::try_from(bytes).unwrap_or(i64::MAX)));
    }

    /// Sets how many clients may be connected.
    pub(crate) fn set_max_clients(&self, count: usize) {
        self.inner.all.max_clients.set(count as i64);
    }

    /// Counts a client's connection until the result is dropped.
    pub(crate) fn connected(&self) -> Connected {
        self.inner.all.clients.inc();
        Connected(self.inner.all.clients.clone())
    }

    /// The gauge of open watches, for the thread that has them.
    pub(crate) fn watches(&self) -> Gauge {
        self.inner.all.watches.clone()
    }

    pub(crate) fn on_answer(&self, answer: &Answer) {
        if answer.is_failure() {
            self.inner.all.proposals_failed.inc();
        }
    }

    pub(crate) fn on_fsync(&self, duration: Duration) {
        self.inner.all.fsync_seconds.0.observe(duration.as_secs_f64());
    }

    /// All metrics as text, with gauges set from `status`.
    pub(crate) fn text(&self, status: &ReplicaStatus) -> String {
        let set = |gauge: &Gauge, value: u64| gauge.set(value as i64);
        set(&self.inner.all.has_leader, u64::from(status.raft.leader_id.is_some()));
        set(&self.inner.all.is_leader, u64::from(status.raft.leader_id == Some(status.raft.id)));
        set(&self.inner.all.proposals_committed, status.raft.commit_index.0);
        set(&self.inner.all.proposals_applied, status.raft.last_applied.0);
        set(&self.inner.all.proposals_pending, status.pending_writes as u64);
        set(&self.inner.all.revision, status.revision as u64);
        set(&self.inner.all.refuses_puts, u64::from(status.refuses_puts));
        set(&self.inner.all.members_without_room, status.short.len() as u64);
        set(&self.inner.all.store_bytes, status.store_bytes);
        set(&self.inner.all.store_bytes_in_use, status.store_bytes);
        self.exposition()
    }

    /// All metrics as text, with the gauges as they were last set.
    pub(crate) fn exposition(&self) -> String {
        exposition::text(&self.inner.registry)
    }
}

/// A connection that is counted.
pub(crate) struct Connected(Gauge);

impl Drop for Connected {
    fn drop(&mut self) {
        self.0.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::exposition::tests::families;

    #[test]
    fn the_metrics_of_a_member_keep_the_rules_of_the_format_and_have_etcds_names_and_types() {
        let text = Metrics::new("3.7.3").exposition();
        let families = families(&text);
        for family in [
            ("etcd_server_has_leader", "gauge"),
            ("etcd_server_is_leader", "gauge"),
            ("etcd_server_leader_changes_seen_total", "counter"),
            ("etcd_server_proposals_committed_total", "gauge"),
            ("etcd_server_proposals_failed_total", "counter"),
            ("etcd_disk_wal_fsync_duration_seconds", "histogram"),
            ("etcd_server_version", "gauge"),
            ("process_cpu_seconds_total", "counter"),
        ] {
            assert!(families.contains(&family), "{family:?} is not in {families:?}");
        }
        assert!(text.contains("\netcd_server_version{server_version=\"3.7.3\"} 1\n"), "{text}");
        assert!(text.contains("\netcd_server_leader_changes_seen_total 0\n"), "{text}");
        assert!(!text.contains("EOF"), "{text}");
    }

    #[test]
    fn a_client_counts_as_long_as_it_is_connected() {
        let metrics = Metrics::new("3.7.3");
        let clients = || metrics.inner.all.clients.get();
        let (first, second) = (metrics.connected(), metrics.connected());
        assert_eq!(clients(), 2);
        drop(first);
        assert_eq!(clients(), 1);
        drop(second);
        assert_eq!(clients(), 0);
    }
}
