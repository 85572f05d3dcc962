//! The four-letter word `mntr`, with the keys that probes and dashboards read. The keys about
//! ZooKeeper's internal queues and its JVM have no counterpart.

use std::collections::BTreeMap;
use std::fmt::Display;

use tenure_service::AuthReadiness;
use tenure_service::admission::fd_budget;

use super::public_paths::{Port, PublicPaths};
use super::shared::Server;
use super::statistics::{MAX_NAMESPACES, Statistics, Summary, namespace};

/// The version that the server reports. Clients choose features by its number, and go-zookeeper can
/// parse the date only in this format.
pub(super) const VERSION: &str =
    concat!("3.10.0-tenure-", env!("CARGO_PKG_VERSION"), ", built on 01/01/1970 00:00 UTC");

/// The lag, in entries, below which a connected follower counts as synced.
const MAX_SYNCED_LAG: u64 = 1_000;

/// The maximum number of quotas that are summed up, which bounds the time of a report.
const MAX_QUOTAS: usize = 100_000;

/// Returns the member's role, in ZooKeeper's terms.
pub(super) fn mode(server: &Server) -> &'static str {
    if server.is_read_only() {
        return "read-only";
    }
    let leadership = *server.service.leadership().borrow();
    match (leadership.is_leader, leadership.is_learner) {
        (true, _) if server.service.member().members().len() == 1 => "standalone",
        (true, _) => "leader",
        (false, true) => "observer",
        (false, false) => "follower",
    }
}

/// Returns the minimum, average and maximum latency in milliseconds, and the number of outstanding
/// requests.
pub(super) fn load(server: &Server) -> (u64, f64, u64, usize) {
    let state = server.lock();
    let latency_us = state.statistics.latency_us;
    let outstanding = state.peers.keys().map(|&id| state.processor.usage(id).requests).sum();
    (latency_us.min / 1000, latency_us.average() as f64 / 1e3, latency_us.max / 1000, outstanding)
}

/// Returns the keys of `mntr`, without their prefix, and their values.
pub(super) async fn values(server: &Server, port: Port) -> Vec<(String, String)> {
    let statistics = server.lock().statistics.clone();
    let mode = mode(server);
    let mut report = Report(Vec::new());
    report.put("version", VERSION);
    report.put("server_state", mode);
    if !["standalone", "read-only"].contains(&mode) {
        report.put_peer(server, mode);
    }
    report.put_clients(server, &statistics);
    report.put_log(server, &statistics);
    if PublicPaths::new(server, port).has_top_level() {
        report.put_quotas(server, &statistics);
        report.put_namespaces(&statistics);
    }
    if mode == "leader" {
        report.put_leader(server, &statistics).await;
    }
    report.0
}

struct Report(Vec<(String, String)>);

impl Report {
    fn put_peer(&mut self, server: &Server, mode: &str) {
        let member = server.service.member();
        let activity = match mode {
            "leader" => "leading",
            "observer" => "observing",
            _ => "following",
        };
        // A rolling restart waits for `broadcast` before it stops the next server.
        let has_caught_up = *server.service.auth_readiness().borrow() == AuthReadiness::Yes;
        let phase = if has_caught_up { "broadcast" } else { "synchronization" };
        self.put("peer_state", format_args!("{activity} - {phase}"));
        // Despite its name, this key is the number of all voters.
        self.put("quorum_size", member.members().iter().filter(|it| !it.is_learner).count());
    }

    fn put_clients(&mut self, server: &Server, statistics: &Statistics) {
        let metrics = &server.service.metrics().zookeeper;
        let connections = &server.service.metrics().connections;
        let (min, average, max, outstanding) = load(server);
        self.put("avg_latency", format_args!("{average:.3}"));
        self.put("min_latency", min);
        self.put("max_latency", max);
        self.put("packets_received", statistics.received);
        self.put("packets_sent", statistics.sent);
        self.put("num_alive_connections", metrics.connections.get());
        self.put("outstanding_requests", outstanding);
        self.put("znode_count", metrics.znodes.get());
        self.put("watch_count", metrics.watches.get());
        self.put("ephemerals_count", metrics.ephemerals.get());
        self.put("approximate_data_size", metrics.size_bytes.get());
        self.put("global_sessions", metrics.sessions.get());
        self.put("stale_sessions_expired", metrics.expired_sessions.get());
        self.put("local_sessions", 0);
        self.put("uptime", server.started.elapsed().as_millis());
        self.put("connection_rejected", connections.over_limit.get());
        let slow_watchers = server.service.metrics().zookeeper.slow_watchers.get();
        self.put("connection_drop_count", connections.memory_evictions.get() + slow_watchers);
        self.put("auth_failed_count", statistics.failed_logins);
        self.put("response_bytes", statistics.response_bytes.sum);
        self.put_sizes("client_response_size", statistics.response_bytes);
        self.put_times("readlatency", statistics.read_latency_us);
        self.put_times("updatelatency", statistics.update_latency_us);
        if let Some((open, max)) = fd_budget::descriptors() {
            self.put("open_file_descriptor_count", open);
            self.put("max_file_descriptor_count", max);
        }
    }

    fn put_log(&mut self, server: &Server, statistics: &Statistics) {
        let metrics = server.service.member().metrics();
        self.put("looking_count", statistics.election_us.count);
        self.put_times("election_time", statistics.election_us);
        self.put("commit_count", metrics.commit_index.get());
        // ZooKeeper's default threshold is a second too.
        self.put("fsync_threshold_exceed_count", metrics.disk_stalls.get());
        // A histogram reveals its totals only in its encoded form.
        let text = metrics.encode();
        for (key, histogram) in [("fsynctime", "fsync"), ("snapshottime", "snapshot")] {
            let total = |suffix| {
                let name = format!("raft_{histogram}_duration_seconds_{suffix} ");
                text.lines().find_map(|line| line.strip_prefix(&name)?.parse::<f64>().ok())
            };
            if let Some((count, sum_s)) = total("count").zip(total("sum")) {
                self.put_totals(key, count as u64, (sum_s * 1e6) as u64);
            }
        }
    }

    /// Adds the limits and the usage of the quotas, summed up for each top-level znode.
    fn put_quotas(&mut self, server: &Server, statistics: &Statistics) {
        const KEYS: [&str; 4] = ["count_limit", "bytes_limit", "count_usage", "bytes_usage"];
        let tree = server.lock().processor.tree().clone();
        let mut sums = BTreeMap::<&str, [Option<i64>; 4]>::new();
        for quota in tree.quotas().take(MAX_QUOTAS) {
            let Some(name) = namespace(&quota.path) else { continue };
            let values = [
                quota.count_limit.map(|limit| limit.max),
                quota.byte_limit.map(|limit| limit.max),
                Some(quota.usage.count),
                Some(quota.usage.bytes),
            ];
            for (sum, value) in sums.entry(name).or_default().iter_mut().zip(values) {
                *sum = sum.iter().copied().chain(value).reduce(i64::saturating_add);
            }
        }
        for (name, sums) in sums.into_iter().take(MAX_NAMESPACES) {
            for (key, sum) in KEYS.into_iter().zip(sums) {
                self.put(format_args!("{name}_quota_{key}_per_namespace"), sum.unwrap_or(-1));
            }
        }
        for (name, count) in &statistics.over_quota {
            self.put(format_args!("{name}_quota_exceeded_error_per_namespace"), count);
        }
    }

    /// Adds the writes to each top-level znode.
    fn put_namespaces(&mut self, statistics: &Statistics) {
        for (name, it) in BTreeMap::from_iter(&statistics.written) {
            let name = String::from_utf8_lossy(name);
            let values = [it.average(), it.min, it.max, it.count, it.sum];
            for (prefix, value) in ["avg", "min", "max", "cnt", "sum"].iter().zip(values) {
                self.put(format_args!("{prefix}_{name}_write_per_namespace"), value);
            }
        }
    }

    async fn put_leader(&mut self, server: &Server, statistics: &Statistics) {
        let Ok(status) = server.service.member().status().await else { return };
        let members = server.service.member().members();
        let peers = &server.service.member().metrics().peers;
        let connected =
            || members.iter().filter(|it| it.id != status.raft.id && peers.has_connection(it.id));
        let is_synced =
            |id| status.lags.iter().any(|lag| lag.follower == id && lag.entries < MAX_SYNCED_LAG);
        let synced = |is_learner| {
            connected().filter(|it| it.is_learner == is_learner && is_synced(it.id)).count()
        };
        // The name of `learners` before ZooKeeper 3.6, which many dashboards still use.
        self.put("followers", connected().count());
        self.put("learners", connected().count());
        self.put("synced_followers", synced(false));
        self.put("synced_observers", synced(true));
        // Every member without a vote is reported as an observer.
        self.put("synced_non_voting_followers", 0);
        self.put("pending_syncs", server.lock().processor.pending_syncs());
        self.put("leader_uptime", statistics.leader_since.map_or(0, |it| it.elapsed().as_millis()));
        self.put("proposal_count", status.raft.last.index.0);
        self.put_sizes("proposal_size", statistics.proposal_bytes);
    }

    /// Adds the last, the smallest and the largest of some sizes, which are -1 until there is one.
    fn put_sizes(&mut self, key: &str, bytes: Summary) {
        for (prefix, value) in [("last", bytes.last), ("min", bytes.min), ("max", bytes.max)] {
            self.put(
                format_args!("{prefix}_{key}"),
                if bytes.count == 0 { -1 } else { value as i64 },
            );
        }
    }

    /// Adds a summary of durations, in milliseconds.
    fn put_times(&mut self, key: &str, times_us: Summary) {
        self.put(format_args!("min_{key}"), times_us.min / 1000);
        self.put(format_args!("max_{key}"), times_us.max / 1000);
        self.put_totals(key, times_us.count, times_us.sum);
    }

    fn put_totals(&mut self, key: &str, count: u64, sum_us: u64) {
        let average_ms = (sum_us / count.max(1)) as f64 / 1e3;
        self.put(format_args!("avg_{key}"), format_args!("{average_ms:.3}"));
        self.put(format_args!("cnt_{key}"), count);
        self.put(format_args!("sum_{key}"), sum_us / 1000);
    }

    fn put(&mut self, key: impl Display, value: impl Display) {
        self.0.push((key.to_string(), value.to_string()));
    }
}
