//! Closed-loop loads, with measurements of their latency and of the servers' CPU time.

use std::fs;
use std::str::FromStr;
use std::time::{Duration, Instant};

use etcd_client::{Client, Compare, CompareOp, GetOptions, KvClient, Txn, TxnOp, WatchOptions};
use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until};

use crate::{PREFIX, Result, bulk, key, random_value};

const KEYS: usize = 10_240;
const WARM_UP: Duration = Duration::from_secs(1);
/// The number of watches in the Kubernetes load, one for each of two API servers.
///
/// That load also lists ten pages per second, and one in four of its writes is a small heartbeat.
const WATCHES: usize = 2;
const PAGE_PAUSE: Duration = Duration::from_millis(100);
const HEARTBEAT_BYTES: usize = 400;

#[derive(Clone, Copy, PartialEq)]
pub enum Kind {
    Put,
    Get,
    Serializable,
    /// A mix of 80% gets and 20% puts.
    Mixed,
    CompareAndPut,
    Kubernetes,
}

impl FromStr for Kind {
    type Err = String;

    fn from_str(text: &str) -> std::result::Result<Kind, String> {
        match text {
            "put" => Ok(Kind::Put),
            "get" => Ok(Kind::Get),
            "serializable" => Ok(Kind::Serializable),
            "mixed" => Ok(Kind::Mixed),
            "compare-and-put" => Ok(Kind::CompareAndPut),
            "kubernetes" => Ok(Kind::Kubernetes),
            _ => Err(format!("unknown load {text}")),
        }
    }
}

#[derive(Clone, Copy)]
pub struct Load {
    pub kind: Kind,
    pub clients: usize,
    pub value_bytes: usize,
    pub seconds: u64,
}

impl Load {
    pub async fn run(self, clients: &[Client], pids: &str) -> Result<()> {
        if self.kind != Kind::Put {
            bulk::fill(clients, KEYS, || random_value(self.value_bytes)).await?;
        }
        let start = Instant::now() + WARM_UP;
        let end = start + Duration::from_secs(self.seconds);
        let mut loops = JoinSet::new();
        let mut readers = JoinSet::new();
        for number in 0..self.clients {
            // A single client uses the members in turn.
            let kvs = clients.iter().map(Client::kv_client);
            let kvs = if self.clients == 1 {
                kvs.take(6).collect()
            } else {
                vec![clients[number % clients.len()].kv_client()]
            };
            loops.spawn(self.repeat(kvs, number, start, end));
        }
        if self.kind == Kind::Kubernetes {
            clients[..WATCHES].iter().for_each(|client| drop(readers.spawn(watch(client.clone()))));
            readers.spawn(list(clients[WATCHES].clone()));
        }
        sleep_until(start.into()).await;
        let before = cpu_times(pids)?;
        sleep(end - start).await;
        let used = cpu_times(pids)?
            .into_iter()
            .zip(before)
            .map(|(now, then)| (now.0 - then.0, now.1 - then.1));
        let (cpu_us, event_loop_us) =
            used.fold((0.0, 0.0_f64), |sum, it| (sum.0 + it.0, sum.1.max(it.1)));
        let mut latencies =
            loops.join_all().await.into_iter().collect::<Result<Vec<_>>>()?.concat();
        readers.try_join_next().transpose()?.transpose()?;
        latencies.sort();
        let count = latencies.len() as f64;
        let percentile = |it: usize| latencies[latencies.len() * it / 100].as_micros();
        let rate = count / self.seconds as f64;
        let p50 = percentile(50);
        let p99 = percentile(99);
        println!("{rate:.0} {p50} {p99} {:.1} {:.1}", cpu_us / count, event_loop_us / count);
        Ok(())
    }

    /// Runs the client `number` on its own range of keys until `end`. Returns the latencies of the
    /// requests that it sent from `start` on.
    async fn repeat(
        self,
        mut kvs: Vec<KvClient>,
        number: usize,
        start: Instant,
        end: Instant,
    ) -> Result<Vec<Duration>> {
        let mut latencies = Vec::new();
        let own_keys = KEYS / self.clients;
        let first = number * own_keys;
        let mut revisions = vec![0; own_keys];
        if matches!(self.kind, Kind::CompareAndPut | Kind::Kubernetes) {
            let options = GetOptions::new().with_range(key(first + own_keys)).with_keys_only();
            revisions = kvs[0]
                .get(key(first), Some(options))
                .await?
                .kvs()
                .iter()
                .map(|it| it.mod_revision())
                .collect();
        }
        for turn in (0..kvs.len()).cycle() {
            let kv = &mut kvs[turn];
            let at = fastrand::usize(..own_keys);
            let sent = Instant::now();
            if sent >= end {
                break;
            }
            let key = key(first + at);
            let value = || random_value(self.value_bytes);
            match self.kind {
                Kind::Put => drop(kv.put(key, value(), None).await?),
                Kind::Mixed if fastrand::u8(..5) == 0 => drop(kv.put(key, value(), None).await?),
                Kind::Get | Kind::Mixed => drop(kv.get(key, None).await?),
                Kind::Serializable => {
                    drop(kv.get(key, Some(GetOptions::new().with_serializable())).await?)
                }
                Kind::Kubernetes if at % 4 == 0 => {
                    swap(kv, key, random_value(HEARTBEAT_BYTES), &mut revisions[at]).await?
                }
                Kind::CompareAndPut | Kind::Kubernetes => {
                    swap(kv, key, value(), &mut revisions[at]).await?
                }
            }
            if sent >= start {
                latencies.push(sent.elapsed());
            }
        }
        Ok(latencies)
    }
}

/// Runs linearizable gets of random existing keys with 64 clients, and prints the servers' CPU time
/// per get in microseconds.
pub async fn gets(clients: &[Client], keys: usize, seconds: u64, pids: &str) -> Result<()> {
    let before = cpu_us(pids)?;
    let end = Instant::now() + Duration::from_secs(seconds);
    let repeat = |mut kv: KvClient| async move {
        let mut count = 0;
        while Instant::now() < end {
            count += kv
                .get(key(fastrand::usize(..keys)), None)
                .await?
                .kvs()
                .first()
                .map(|_| 1)
                .ok_or("no key")?;
        }
        Result::<usize>::Ok(count)
    };
    let loops: JoinSet<_> =
        clients.iter().cycle().take(64).map(|client| repeat(client.kv_client())).collect();
    let count = loops.join_all().await.into_iter().sum::<Result<usize>>()?;
    println!("{:.1}", (cpu_us(pids)? - before) / count as f64);
    Ok(())
}

/// Updates a key as kube-apiserver does, with a transaction that compares its `mod_revision` with
/// `revision`. Stores the new revision in `revision`.
async fn swap(kv: &mut KvClient, key: String, value: Vec<u8>, revision: &mut i64) -> Result<()> {
    let txn = Txn::new().when([Compare::mod_revision(&*key, CompareOp::Equal, *revision)]);
    let response = kv
        .txn(txn.and_then([TxnOp::put(&*key, value, None)]).or_else([TxnOp::get(key, None)]))
        .await?;
    if !response.succeeded() {
        return Err("a conflict".into());
    }
    *revision = response.header().ok_or("a conflict")?.revision();
    Ok(())
}

async fn watch(client: Client) -> Result<()> {
    let options = WatchOptions::new().with_prefix().with_prev_key();
    let mut stream = client
        .watch_client()
        .max_decoding_message_size(usize::MAX)
        .watch(PREFIX, Some(options))
        .await?;
    while stream.message().await?.is_some_and(|response| !response.canceled()) {}
    Err("a watch has ended".into())
}

async fn list(client: Client) -> Result<()> {
    loop {
        bulk::list(&client, Some(PAGE_PAUSE)).await?;
    }
}

/// Returns the total CPU time of the processes `pids`, in microseconds.
pub fn cpu_us(pids: &str) -> Result<f64> {
    Ok(cpu_times(pids)?.iter().map(|times| times.0).sum())
}

/// Returns two CPU times for each process, in microseconds: of the whole process, and of Tenure's
/// event-loop thread in it.
fn cpu_times(pids: &str) -> Result<Vec<(f64, f64)>> {
    let read = |directory: &std::path::Path| -> Option<(String, f64)> {
        let stat = fs::read_to_string(directory.join("stat")).ok()?;
        let (name, rest) = stat.split_once('(')?.1.rsplit_once(") ")?;
        // User and system time, in ticks of 10 ms.
        let ticks = rest
            .split(' ')
            .skip(11)
            .take(2)
            .map(|it| it.parse::<f64>().ok())
            .sum::<Option<f64>>()?;
        Some((name.to_owned(), ticks * 1e4))
    };
    let of_process = |pid| {
        let directory = std::path::Path::new("/proc").join(pid);
        let threads =
            fs::read_dir(directory.join("task"))?.filter_map(|entry| read(&entry.ok()?.path()));
        let event_loop_us =
            threads.filter(|(name, _)| name == "event-loop").map(|(_, us)| us).sum();
        Ok((read(&directory).ok_or("a server has ended")?.1, event_loop_us))
    };
    pids.split(',').map(of_process).collect()
}
