//! A fleet of clients with one connection each, like the agents of Cilium or APISIX. All of them
//! list one prefix, and then watch it.

use std::time::{Duration, Instant};

use etcd_client::{Client, GetOptions, WatchOptions, WatchStream};
use tokio::task::JoinSet;
use tokio::time::{interval, sleep};

use crate::load::cpu_us;
use crate::{PREFIX, Result, bulk, connect, key, random_value};

const KEYS: usize = 1_000;
const VALUE_BYTES: usize = 700;
const WATCH_SECONDS: u32 = 8;

/// Has `agents` clients list the prefix at once, and then watch it while `writers` put `rate` keys
/// per second.
///
/// Prints the servers' CPU time for the lists in seconds, their CPU time per delivered event in µs,
/// and the p99 delay of an event in ms.
pub async fn run(
    writers: &[Client],
    endpoints: &str,
    agents: usize,
    rate: u32,
    pids: &str,
) -> Result<()> {
    bulk::fill(writers, KEYS, || random_value(VALUE_BYTES)).await?;
    let mut clients = Vec::new();
    for endpoint in endpoints.split(',').cycle().take(agents) {
        let mut client = connect(endpoint).await?;
        client.get(key(0), None).await?;
        clients.push(client);
    }
    sleep(Duration::from_secs(1)).await;

    let before = cpu_us(pids)?;
    let lists: JoinSet<_> = clients.iter().cloned().map(list).collect();
    lists.join_all().await.into_iter().collect::<Result<()>>()?;
    let list_s = (cpu_us(pids)? - before) / 1e6;

    let start = Instant::now();
    let puts = (WATCH_SECONDS * rate) as usize;
    let mut watchers = JoinSet::new();
    for client in &mut clients {
        let mut stream = client.watch(PREFIX, Some(WatchOptions::new().with_prefix())).await?;
        stream.message().await?.filter(|response| response.created()).ok_or("no watch")?;
        watchers.spawn(watch(stream, start, puts));
    }
    let before = cpu_us(pids)?;
    let mut ticks = interval(Duration::from_secs(1) / rate);
    let mut writes = JoinSet::new();
    for writer in writers.iter().cycle().take(puts) {
        // The load is open-loop: an event's delay is measured from the time at which its put was
        // due.
        let due = ticks.tick().await.into_std();
        let mut value = random_value(VALUE_BYTES);
        value[..8].copy_from_slice(&((due - start).as_micros() as u64).to_le_bytes());
        let mut kv = writer.kv_client();
        writes.spawn(
            async move { kv.put(key(fastrand::usize(..KEYS)), value, None).await.map(drop) },
        );
    }
    writes.join_all().await.into_iter().collect::<std::result::Result<(), _>>()?;
    let mut delays = watchers.join_all().await.into_iter().collect::<Result<Vec<_>>>()?.concat();
    let event_us = (cpu_us(pids)? - before) / delays.len() as f64;
    delays.sort();
    println!(
        "{list_s:.2} {event_us:.1} {:.1}",
        delays[delays.len() * 99 / 100].as_secs_f64() * 1e3
    );
    Ok(())
}

async fn list(mut client: Client) -> Result<()> {
    let response = client.get(PREFIX, Some(GetOptions::new().with_prefix())).await?;
    if response.kvs().len() == KEYS { Ok(()) } else { Err("keys are missing".into()) }
}

/// Receives `events` watch events, and returns the delay of each, measured from the scheduled time
/// of its put.
async fn watch(mut stream: WatchStream, start: Instant, events: usize) -> Result<Vec<Duration>> {
    let mut delays = Vec::with_capacity(events);
    while delays.len() < events {
        let response =
            stream.message().await?.filter(|it| !it.canceled()).ok_or("a watch has ended")?;
        for pair in response.events().iter().filter_map(|event| event.kv()) {
            let due = Duration::from_micros(u64::from_le_bytes(pair.value()[..8].try_into()?));
            delays.push(start.elapsed() - due);
        }
    }
    Ok(delays)
}
