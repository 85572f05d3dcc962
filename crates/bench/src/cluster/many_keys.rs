//! Members with many keys: what putting them costs, one answer with all of them, and how long a restart takes.

use std::time::{Duration, Instant};

use tenure_api::pb::etcdserverpb as pb;
use tokio::task::JoinSet;

use super::super::connection::{Connection, Rpc, frame};
use super::super::load::{self, Load};
use super::super::target::Target;
use super::super::usage::{self, Usage};
use super::super::workload::{Distribution, Operation};
use super::figures::Book;
use super::loads::{CPU, THROUGHPUT, VALUE_BYTES};
use super::members::Cluster;

/// What is done, and the names of its figures.
pub(crate) const PUTS: &str = "puts over many keys";
pub(crate) const PEAK_MEMORY: &str = "peak memory of all members, MiB";
pub(crate) const RANGE: &str = "one range of all keys";
pub(crate) const RANGE_TIME: &str = "time, ms";
pub(crate) const RANGE_MEMORY: &str = "memory of the member for it, MiB";
pub(crate) const RESTART: &str = "all members killed";
pub(crate) const RESTART_TIME: &str = "time to the first linearizable read, ms";

/// How often a read is tried after a restart.
const READ_INTERVAL: Duration = Duration::from_millis(10);
/// How long a restart may take.
const RESTART_TIMEOUT: Duration = Duration::from_mins(5);

/// Measures all of it on a new cluster.
pub(crate) async fn measure(
    cluster: &mut Cluster,
    target: Target,
    keys: u32,
    book: &mut Book<'_>,
) -> Result<(), String> {
    put(target, keys, book).await?;
    range(cluster, keys, book).await?;
    let first_read = restart(cluster).await?.as_secs_f64() * 1e3;
    eprintln!("  {RESTART}, {keys} keys: read after {first_read:.0} ms");
    book.add(RESTART, RESTART_TIME, first_read);
    cluster.ready().await
}

/// Puts each key once, and a fifth of them a second time.
async fn put(target: Target, keys: u32, book: &mut Book<'_>) -> Result<(), String> {
    let load = Load {
        operation: Operation::Put,
        target,
        clients: 0,
        value_bytes: VALUE_BYTES.into(),
        key_space: keys,
        distribution: Distribution::Uniform,
        rate: None,
    };
    let filled = load::fill(&load, Some(u64::from(keys) * 6 / 5)).await?;
    let servers = filled.servers.unwrap_or_default();
    eprintln!("  {PUTS}: {:.0} /s", filled.throughput());
    book.add(PUTS, THROUGHPUT, filled.throughput());
    book.add(PUTS, CPU, filled.per_operation(servers.cpu_us));
    book.add(PUTS, PEAK_MEMORY, (servers.peak_memory_bytes >> 20) as f64);
    Ok(())
}

/// Reads all keys with one unary request, and sees how much memory the member takes for it.
async fn range(cluster: &Cluster, keys: u32, book: &mut Book<'_>) -> Result<(), String> {
    let asked = *cluster.pids().first().ok_or("no member runs")?;
    let connection = Connection::open(&cluster.endpoint(0)).await?;
    usage::reset_peak_memory(asked)?;
    let before = Usage::of(&[asked])?;
    let everything =
        pb::RangeRequest { key: "bench/".into(), range_end: "bench0".into(), ..pb::RangeRequest::default() };
    let began = Instant::now();
    let response = connection.skim(Rpc::Range, frame(&everything)).await;
    let response = response.map_err(|error| format!("{RANGE}: {error}"))?;
    let time = began.elapsed();
    if response.bytes < keys as usize * VALUE_BYTES {
        return Err(format!("{RANGE}: only {} bytes", response.bytes));
    }
    let after = Usage::of(&[asked])?;
    let memory_bytes = after.peak_memory_bytes.saturating_sub(before.memory_bytes);
    eprintln!("  {RANGE}: {} MB in {:.0} ms", response.bytes / 1_000_000, time.as_secs_f64() * 1e3);
    book.add(RANGE, RANGE_TIME, time.as_secs_f64() * 1e3);
    book.add(RANGE, RANGE_MEMORY, (memory_bytes >> 20) as f64);
    Ok(())
}

/// Kills all members, starts them again, and waits until any of them answers a linearizable read.
async fn restart(cluster: &mut Cluster) -> Result<Duration, String> {
    cluster.kill_members().await;
    let began = Instant::now();
    cluster.start_members()?;
    let mut members = JoinSet::new();
    for endpoint in cluster.endpoints() {
        members.spawn_local(first_read(endpoint));
    }
    let read = tokio::time::timeout(RESTART_TIMEOUT, members.join_next()).await;
    read.map_err(|_| format!("no read within {RESTART_TIMEOUT:?} after a restart"))?;
    Ok(began.elapsed())
}

/// Resolves when the member has answered. A read that comes too early may hang for seconds, so there is always another one.
async fn first_read(endpoint: String) {
    let mut reads = JoinSet::new();
    let mut ticks = tokio::time::interval(READ_INTERVAL);
    loop {
        tokio::select! {
            _ = ticks.tick() => { reads.spawn_local(read(endpoint.clone())); }
            Some(done) = reads.join_next() => if matches!(done, Ok(true)) { return },
        }
    }
}

async fn read(endpoint: String) -> bool {
    let Ok(connection) = Connection::open(&endpoint).await else { return false };
    let get = pb::RangeRequest { key: "bench/00000000".into(), ..pb::RangeRequest::default() };
    connection.skim(Rpc::Range, frame(&get)).await.is_ok_and(|response| response.bytes >= VALUE_BYTES)
}
