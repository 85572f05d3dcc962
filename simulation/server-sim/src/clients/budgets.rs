//! A greedy client that consumes as many server resources as it can, and the checks that a server
//! stays within its budgets and releases all resources afterwards.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tenure_api::pb::etcdserverpb::RangeResponse;
use tenure_workload::{Client, Environment, RETRY_DELAY, Rule, TIMEOUT, list, put};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Response, Status};

use crate::cluster::{Cluster, Dialer, LIVENESS_BOUND};
use crate::server::{CLIENT_PORT, METRICS_PORT};

/// The number of idle connections that a client opens to exhaust a server. It exceeds the
/// descriptor limit of a simulated server.
const IDLE_CONNECTIONS: usize = 70;
/// The number of large values that a client writes, and then reads with one request. Together they
/// are too large for the server to encode the response in one piece.
const LARGE_VALUES: usize = 10;
const LARGE_VALUE_BYTES: usize = 30_000;

/// The metrics of the resources that a server holds for its clients.
const HELD: [&str; 10] = [
    "tenure_clients",
    "tenure_queue_bytes{queue=\"writes\"}",
    "tenure_queue_bytes{queue=\"clients\"}",
    "tenure_reads_pending",
    "tenure_watch_deleted_file_bytes",
    "tenure_zookeeper_connections",
    "tenure_zookeeper_watches",
    "etcd_debugging_mvcc_watcher_total",
    "etcd_debugging_mvcc_watch_stream_total",
    "etcd_server_proposals_pending",
];

/// Fetches a member's metrics, and returns the samples by name. Returns `None` if the request fails
/// or the response is incomplete.
pub(crate) async fn scrape(cluster: &Cluster, member: usize) -> Option<BTreeMap<String, f64>> {
    let mut socket = cluster.dialer.socket(member, METRICS_PORT).await?;
    socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await.ok()?;
    let mut text = String::new();
    timeout(TIMEOUT, socket.read_to_string(&mut text)).await.ok()?.ok()?;
    let samples = text.lines().filter_map(|line| line.rsplit_once(' '));
    let samples: BTreeMap<_, _> =
        samples.filter_map(|(name, value)| Some((name.to_owned(), value.parse().ok()?))).collect();
    // The response may have been cut off.
    HELD.into_iter()
        .chain(["tenure_max_clients"])
        .all(|name| samples.contains_key(name))
        .then_some(samples)
}

/// Runs a client that tries to exhaust the servers' resources, until `is_epoch_over` is set. It
/// opens connections without using them, and requests large responses without reading them.
pub(super) async fn be_greedy(cluster: Rc<Cluster>) {
    let dialer = Dialer::new(&cluster.simulation.machine([10, 0, 1, 2]), &cluster.plan);
    for number in 0..LARGE_VALUES {
        let request = put(&format!("large/{number}"), &"x".repeat(LARGE_VALUE_BYTES));
        cluster
            .retry(async |client: Client| {
                client.with_timeout(client.kv().put(request.clone())).await.ok()
            })
            .await;
    }
    while !cluster.is_epoch_over.get() {
        let member = cluster.any_member();
        let mut sockets = Vec::new();
        let mut calls = Vec::new();
        if cluster.percent(50) {
            while sockets.len() < IDLE_CONNECTIONS
                && let Some(socket) = dialer.socket(member, CLIENT_PORT).await
            {
                sockets.push(socket);
            }
        } else if let Some(client) = dialer.root(member, TIMEOUT).await {
            for _ in 0..5 {
                let mut kv = client.kv();
                let mut call = Box::pin(async move { kv.range(list("large")).await });
                calls.extend(
                    timeout(Duration::from_millis(1), &mut call).await.is_err().then_some(call),
                );
            }
        }
        cluster.pause(5000).await;
        if let Some(samples) = scrape(&cluster, member).await {
            let clients = samples["tenure_clients"];
            let limit = samples["tenure_max_clients"];
            cluster.report.require(clients <= limit, Rule::Budgets, || {
                format!("{clients} clients, with a limit of {limit}")
            });
        }
        // Read one of the delayed responses after all, to check that it is intact.
        if let Some(call) = calls.pop()
            && let Ok(result) = timeout(TIMEOUT, call).await
        {
            check_large_response(&cluster, result.map(Response::into_inner));
        }
    }
    // A fault may cut off any of those responses, but now one must arrive.
    let read = cluster.retry(async |client: Client| {
        let client = client.waiting_for(LIVENESS_BOUND / 6);
        check_large_response(&cluster, client.with_timeout(client.kv().range(list("large"))).await)
    });
    cluster.report.within(LIVENESS_BOUND / 2, Rule::LargeResponses, "a large response", read).await;
}

/// Checks the response to a read of all large values. Returns `None` if no response has arrived.
fn check_large_response(cluster: &Cluster, result: Result<RangeResponse, Status>) -> Option<()> {
    match result {
        Ok(response) => {
            let lengths: Vec<usize> = response.kvs.iter().map(|pair| pair.value.len()).collect();
            let is_complete = lengths == [LARGE_VALUE_BYTES; LARGE_VALUES];
            cluster.report.require(is_complete, Rule::LargeResponses, || {
                format!("a large response has values of {lengths:?} bytes")
            });
        }
        Err(status) if status.message().contains("failed to decode") => {
            cluster.report.fail(Rule::LargeResponses, status.message().to_owned());
        }
        Err(_) => return None,
    }
    Some(())
}

/// Changes the servers' memory limits until the run is over, and then waits until the smallest
/// limit is the one in force.
pub(crate) async fn resize_memory(cluster: Rc<Cluster>) {
    let mut random = cluster.split_random();
    while !cluster.is_over.get() {
        let server = &cluster.servers[cluster.any_member()];
        server.memory_bytes.store(random.between(16, 64) << 20, Ordering::Relaxed);
        cluster.pause(5000).await;
    }
    let limits = cluster.servers.iter().map(|server| server.memory_bytes.load(Ordering::Relaxed));
    let expected = limits.min().map(|bytes| bytes / 3 * 2);
    let in_force = async || {
        Some(*scrape(&cluster, cluster.any_member()).await?.get("tenure_index_limit_bytes")? as u64)
    };
    let follows = async {
        while in_force().await != expected {
            sleep(TIMEOUT).await;
        }
    };
    cluster.report.within(LIVENESS_BOUND / 2, Rule::Budgets, "the budget follows", follows).await;
}

/// Checks that every server releases all client resources after the clients have disconnected.
pub(crate) async fn check_released(cluster: &Cluster) {
    let give_up = Instant::now() + LIVENESS_BOUND;
    for server in &cluster.servers {
        loop {
            sleep(RETRY_DELAY).await;
            let samples = scrape(cluster, server.index).await;
            let held = samples.map(|samples| HELD.into_iter().find(|name| samples[*name] > 0.0));
            if held == Some(None) {
                cluster.report.pass(Rule::Budgets);
                break;
            }
            if Instant::now() > give_up {
                let what = held.flatten().unwrap_or("no metrics");
                return cluster.report.fail(
                    Rule::Budgets,
                    format!("{} has no clients, and still has {what}", server.name()),
                );
            }
            sleep(TIMEOUT).await;
        }
    }
}
