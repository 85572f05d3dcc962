//! Prometheus metrics. Those that etcd has keep etcd's names, so that its dashboards and alerts
//! work; the rest have the prefix `tenure_`.
//!
//! Events are counted as they happen, in [`calls`], the service and the runtime. The member's
//! current state is read at each scrape, in [`gauges`] and [`process`]. docs/reference/metrics.md
//! lists all metrics, and a test keeps that list up to date.

mod calls;
mod certificates;
mod exposition;
mod gauges;
mod process;
mod quotas;
mod space;
mod threads;

use std::sync::Arc;

use prometheus_client::registry::Registry;
use tenure_runtime::metrics::Metrics as MemberMetrics;
use tenure_service::Service;

use self::calls::CallMetrics;
pub(crate) use self::calls::{Call as MeteredCall, Metered};
use self::certificates::CertificateMetrics;
pub(crate) use self::exposition::CONTENT_TYPE;
pub(crate) use self::gauges::ScrapeInput;
use self::process::ProcessMetrics;
pub(crate) use self::quotas::PublicNames;
use self::space::Volumes;
use self::threads::ThreadMetrics;
use crate::options::Options;

/// The registry of a member's metrics, as served at `/metrics`.
pub(crate) struct Metrics {
    registry: Registry,
    pub(crate) calls: CallMetrics,
    service: tenure_service::Metrics,
    /// The member's volumes; `None` on a simulated machine.
    volumes: Option<Volumes>,
}

impl Metrics {
    pub(crate) fn new(service: &Service, options: &Options) -> Arc<Metrics> {
        let member = service.member().metrics();
        let mut registry = Registry::default();
        registry.register_collector(Box::new(CertificateMetrics(options.read_validity.clone())));
        if !service.host().is_simulated() {
            registry.register_collector(Box::new(ProcessMetrics::new()));
            registry.register_collector(Box::new(ThreadMetrics::default()));
        }
        let mut all = Metrics {
            volumes: (!service.host().is_simulated())
                .then(|| Volumes::new(options.data_dir.clone(), options.log_dir.clone())),
            calls: CallMetrics::register(&mut registry, options.extensive_metrics),
            registry,
            service: service.metrics().clone(),
        };
        all.register(member);
        all.register_activity(service);
        all.register_cluster(member.clone());
        Arc::new(all)
    }

    /// Returns the number of bytes by which the member's files can still grow, if that is known.
    pub(crate) async fn disk_headroom(&self) -> Option<u64> {
        self.volumes.as_ref()?.headroom().await
    }

    fn register(&mut self, member: &MemberMetrics) {
        let tenure_service::Metrics { connections, zookeeper, .. } = &self.service;
        for (name, help, gauge) in [
            ("tenure_clients", "Connections of clients", &connections.open),
            (
                "tenure_max_clients",
                "Client connection limit; further connections wait",
                &connections.limit,
            ),
            (
                "tenure_zookeeper_connections",
                "Connections at the ZooKeeper port",
                &zookeeper.connections,
            ),
            ("tenure_zookeeper_watches", "Watches of ZooKeeper connections", &zookeeper.watches),
            ("tenure_zookeeper_sessions", "ZooKeeper sessions in the cluster", &zookeeper.sessions),
            ("tenure_zookeeper_znodes", "Znodes", &zookeeper.znodes),
            ("tenure_zookeeper_ephemerals", "Ephemeral znodes", &zookeeper.ephemerals),
            (
                "tenure_zookeeper_size_bytes",
                "Size of the znodes and sessions",
                &zookeeper.size_bytes,
            ),
            ("tenure_zookeeper_zxid", "The last zxid that was applied", &zookeeper.zxid),
        ] {
            self.registry.register(name, help, gauge.clone());
        }
        for (name, help, counter) in [
            (
                "etcd_server_proposals_failed",
                "Writes that were refused or timed out",
                &member.proposals_failed,
            ),
            (
                "etcd_server_read_indexes_failed",
                "Reads that were refused or timed out",
                &member.reads_failed,
            ),
            (
                "etcd_debugging_lease_renewed",
                "Renewals that this member has answered",
                &self.service.renewals,
            ),
            ("tenure_zookeeper_requests", "Requests at the ZooKeeper port", &zookeeper.requests),
            (
                "tenure_zookeeper_responses",
                "Responses and watch events at the ZooKeeper port",
                &zookeeper.responses,
            ),
            (
                "tenure_zookeeper_slow_watchers",
                "ZooKeeper connections closed because of their unsent watch events",
                &zookeeper.slow_watchers,
            ),
            ("tenure_disk_stalls", "WAL writes that took a second or more", &member.disk_stalls),
            (
                "tenure_client_connections_over_limit",
                "Client connections that were queued or refused at the limit",
                &connections.over_limit,
            ),
            (
                "tenure_client_memory_evictions",
                "Client connections that were closed at the client memory limit",
                &connections.memory_evictions,
            ),
            (
                "tenure_snapshots_installed",
                "Snapshots that were received from a leader and installed",
                &member.snapshots_installed,
            ),
        ] {
            self.registry.register(name, help, counter.clone());
        }
        let fsync = &member.fsync_seconds;
        let checkpoint = &member.snapshot_seconds;
        for (name, help, histogram) in [
            (
                "etcd_disk_wal_fsync_duration_seconds",
                "Latency of WAL writes, including fsync",
                fsync,
            ),
            (
                "etcd_disk_backend_commit_duration_seconds",
                "Same as the WAL fsync latency: there is no backend commit",
                fsync,
            ),
            (
                "etcd_debugging_snap_save_total_duration_seconds",
                "Duration of background checkpoints",
                checkpoint,
            ),
        ] {
            self.registry.register(name, help, histogram.clone());
        }
    }

    fn register_activity(&mut self, service: &Service) {
        let tenure_service::Metrics { expired_leases, zookeeper, .. } = self.service.clone();
        let audit = service.recorder().options().audit.as_ref();
        let registry = &mut self.registry;
        registry.register(
            "etcd_debugging_server_lease_expired",
            "Expired leases (leader only)",
            expired_leases,
        );
        registry.register(
            "tenure_audit_lost_lines",
            "Lines that could not be written to the audit log",
            audit.map(|log| log.lost_lines.clone()).unwrap_or_default(),
        );
        let registry = registry.sub_registry_with_prefix("tenure_zookeeper");
        registry.register(
            "expired_sessions",
            "Expired ZooKeeper sessions (leader only)",
            zookeeper.expired_sessions,
        );
        registry.register("errors", "Failed requests at the ZooKeeper port", zookeeper.errors);
        registry.register(
            "read_duration_seconds",
            "Latency of reads at the ZooKeeper port",
            zookeeper.seconds.read,
        );
        registry.register(
            "update_duration_seconds",
            "Latency of writes at the ZooKeeper port",
            zookeeper.seconds.update,
        );
    }

    fn register_cluster(&mut self, MemberMetrics { elections, peers, backup, .. }: MemberMetrics) {
        let registry = &mut self.registry;
        registry.register(
            "etcd_server_leader_changes_seen",
            "Leader changes seen",
            elections.leader_changes,
        );
        registry.register(
            "tenure_backup_uploaded_bytes",
            "Bytes uploaded to the continuous backup",
            backup.uploaded_bytes,
        );
        registry.register(
            "tenure_backup_failures",
            "Requests to the backup's bucket that have failed",
            backup.failures,
        );
        registry.register(
            "tenure_backup_gaps",
            "How often writes were lost to the continuous backup",
            backup.gaps,
        );
        registry.register(
            "tenure_backup_has_gap",
            "Whether the backup's current timeline has a gap (leader only)",
            backup.has_gap,
        );
        registry.register(
            "tenure_elections",
            "Elections that this member has begun",
            elections.campaigns,
        );
        registry.register(
            "tenure_automatic_transfers",
            "Leadership transfers that this member has begun by itself",
            elections.automatic_transfers,
        );
        registry.register(
            "tenure_step_downs",
            "How often this member has stopped leading",
            elections.step_downs,
        );
        registry.register(
            "tenure_peer_relayed",
            "Whether messages to a member go through a third member",
            peers.is_relayed,
        );
        let network = registry.sub_registry_with_prefix("etcd_network");
        network.register("peer_sent_bytes", "Bytes sent to a member", peers.sent_bytes);
        network.register(
            "peer_received_bytes",
            "Bytes received from a member",
            peers.received_bytes,
        );
        network.register(
            "peer_sent_failures",
            "Messages that could not be sent to a member",
            peers.not_sent,
        );
        network.register(
            "active_peers",
            "Whether there is a connection to a member",
            peers.is_connected,
        );
        let help = "Round-trip time of heartbeats that confirm reads (leader only)";
        network.register("peer_round_trip_time_seconds", help, peers.round_trips);
    }

    /// Renders all metrics in the Prometheus text format, with gauges computed from `moment`.
    pub(crate) fn text(&self, moment: &ScrapeInput) -> String {
        exposition::text(&gauges::collect(
            moment,
            &self.service.watches,
            self.service.local_ranges.get(),
        )) + &exposition::text(&self.registry)
    }
}
