//! Measures how soon a follower that was paused catches up, with narrow links between three real members.
//!
//! Each link carries a limited number of bytes per second. The measured times are compared with the ideal: the time that
//! the link needs to carry the missing data, in addition to the writes meanwhile. (crates/raft/tests/integration/links.rs does the
//! same with the core alone, where nothing else takes time.)

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use rustix::process::Signal;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

use crate::client;
use crate::cluster::{Cluster, Settings};
use crate::disk::Disk;
use crate::network::Link;
use crate::program;
use tenure_workload::Client;

const USAGE: &str = "tests/faults/links [--rates MIB_PER_S,…] [--data DIR] [-- FLAGS OF SERVE]

  --rates N,…  links of so many MiB/s (1,10,100)
  --data DIR   where the members keep their data (a directory for temporary files)

TENURE names another binary than the one of this tree.";

const MEMBERS: usize = 3;
const START_BOUND: Duration = Duration::from_secs(30);
const MIB: u64 = 1 << 20;
/// The size of one put of the load.
const PUT_BYTES: usize = 16 << 10;
/// The part of a link that the load uses.
const LOAD: f64 = 0.4;
/// How long a follower is paused.
const AWAY: Duration = Duration::from_secs(5);
/// A follower that is at most this many puts behind has caught up: they are in flight.
const ON_THE_WAY: u64 = 8;
/// A burst: the number of simultaneous puts, and their size.
const BURST_PUTS: u64 = 512;
const BURST_BYTES: usize = 64 << 10;
/// The allowed factor over the ideal time.
const TOLERANCE: f64 = 1.5;
/// And the allowed addition, for polling and wake-ups.
const MOMENT: Duration = Duration::from_millis(500);
/// In addition to its value, a put carries its key, its proposal id, and frames.
const OVERHEAD: f64 = 1.1;
/// The time limit of all measurements.
const GIVE_UP: Duration = Duration::from_mins(2);
const LOOK: Duration = Duration::from_millis(20);

/// The arguments.
struct Arguments {
    rates: Vec<u64>,
    data: PathBuf,
    flags: Vec<String>,
}

/// Runs all measurements.
pub(crate) fn main(words: impl Iterator<Item = String>) -> ExitCode {
    program::run(parse(words), USAGE, async |arguments| run(&arguments).await)
}

fn parse(mut words: impl Iterator<Item = String>) -> Result<Arguments, String> {
    let mut arguments = Arguments { rates: vec![1, 10, 100], data: std::env::temp_dir(), flags: Vec::new() };
    while let Some(option) = words.next() {
        let mut value = || words.next().ok_or_else(|| format!("{option} needs a value"));
        match option.as_str() {
            "--rates" => {
                let rate = |word: &str| crate::number(&option, word, 1..=10_000);
                arguments.rates = value()?.split(',').map(rate).collect::<Result<_, _>>()?;
            }
            "--data" => arguments.data = value()?.into(),
            "--" => {
                arguments.flags = words.collect();
                break;
            }
            _ => return Err(format!("there is no option {option}")),
        }
    }
    Ok(arguments)
}

async fn run(arguments: &Arguments) -> Result<bool, String> {
    println!("| link | what | ideal | took | carried of ideal | term | |");
    println!("|---|---|---|---|---|---|---|");
    let mut is_clean = true;
    for &rate in &arguments.rates {
        let play = async |directory: &Path| play(arguments, directory, rate * MIB).await;
        is_clean &= program::in_directory(&arguments.data, "links", play).await?;
    }
    println!("\n{}", if is_clean { "within half as much again as the ideal" } else { "NOT AS IT MUST BE" });
    Ok(is_clean)
}

/// Three members, and narrow links between all of them.
struct Scene {
    cluster: Cluster,
    clients: Vec<Client>,
    leader: usize,
    bytes_per_s: u64,
}

/// The result of a row.
struct Row {
    what: &'static str,
    ideal: Duration,
    took: Duration,
    ideal_bytes: u64,
    carried_bytes: u64,
    terms: (u64, u64),
}

impl Row {
    fn is_good(&self) -> bool {
        let is_in_time = self.took <= self.ideal.mul_f64(TOLERANCE) + MOMENT;
        // A window of this size may always be in flight.
        let is_sent_once = self.carried_bytes as f64 <= self.ideal_bytes as f64 * OVERHEAD + 4.0 * MIB as f64;
        is_in_time && is_sent_once && self.terms.0 == self.terms.1
    }

    fn print(&self, rate: u64) {
        println!(
            "| {} MiB/s | {} | {:.2} s | {:.2} s | {:.2} | {} | {} |",
            rate / MIB,
            self.what,
            self.ideal.as_secs_f64(),
            self.took.as_secs_f64(),
            self.carried_bytes as f64 / self.ideal_bytes.max(1) as f64,
            if self.terms.0 == self.terms.1 { self.terms.0.to_string() } else { format!("{:?}", self.terms) },
            if self.is_good() { "" } else { "TOO MUCH" },
        );
    }
}

async fn play(arguments: &Arguments, directory: &Path, bytes_per_s: u64) -> Result<bool, String> {
    let mut scene = Scene::start(arguments, directory, bytes_per_s).await?;
    let mut is_clean = true;
    let away = scene.follower_away().await?;
    away.print(bytes_per_s);
    let burst = scene.burst().await?;
    burst.print(bytes_per_s);
    is_clean &= away.is_good() && burst.is_good();
    for member in &mut scene.cluster.members {
        if let Some(how) = member.ended().map_err(|error| error.to_string())? {
            println!("{} ended by itself, {how}:\n{}", member.name, member.log_tail());
            return Ok(false);
        }
    }
    Ok(is_clean)
}

impl Scene {
    async fn start(arguments: &Arguments, directory: &Path, bytes_per_s: u64) -> Result<Scene, String> {
        let disk =
            |number| Disk::directory(directory.join(format!("n{number}"))).map_err(|error| error.to_string());
        let disks = (1..=MEMBERS).map(disk).collect::<Result<_, _>>()?;
        let settings = Settings {
            binary: crate::binary(),
            directory: directory.to_owned(),
            // The missing entries are sent from the log.
            snapshot_count: 1_000_000,
            snapshot_catchup_entries: 1_000_000,
            has_proxies: true,
            flags: arguments.flags.clone(),
        };
        let mut cluster = Cluster::new(settings, disks).map_err(|error| error.to_string())?;
        for at in 0..MEMBERS {
            cluster.start(at).map_err(|error| error.to_string())?;
        }
        let mut clients = Vec::new();
        for at in 0..MEMBERS {
            cluster.serves(at, START_BOUND).await?;
            let client = client::connect(cluster.members[at].client_port, GIVE_UP).await;
            clients.push(client.ok_or("a member does not take connections")?);
        }
        for (from, to) in (0..MEMBERS).flat_map(|from| (0..MEMBERS).map(move |to| (from, to))) {
            cluster.network.set(from, to, Link::Narrow { bytes_per_s });
        }
        let leader = leader(&clients).await?;
        Ok(Scene { cluster, clients, leader, bytes_per_s })
    }

    fn follower(&self) -> usize {
        (self.leader + 1) % MEMBERS
    }

    async fn term(&self) -> Result<u64, String> {
        Ok(self.clients[self.leader].status().await.map_err(|status| status.to_string())?.raft_term)
    }

    /// A follower is paused while the load continues, and is then resumed.
    async fn follower_away(&mut self) -> Result<Row, String> {
        let before = self.term().await?;
        let follower = self.follower();
        let load = Load::start(&self.clients[self.leader], self.bytes_per_s as f64 * LOAD);
        tokio::time::sleep(Duration::from_secs(2)).await;
        self.cluster.members[follower].signal(Signal::STOP);
        let (written, carried) =
            (load.written_bytes(), self.cluster.network.carried_bytes(self.leader, follower));
        tokio::time::sleep(AWAY).await;
        let missing = load.written_bytes() - written;
        // The data that the system has buffered for the paused follower needs no more time.
        let ahead = self.cluster.network.carried_bytes(self.leader, follower) - carried;
        let missing = missing.saturating_sub(ahead);
        let carried = carried + ahead;
        let woken = Instant::now();
        self.cluster.members[follower].signal(Signal::CONT);
        let written = load.written_bytes();
        self.await_level(woken).await?;
        let took = woken.elapsed();
        let meanwhile = load.written_bytes() - written;
        let carried_bytes = self.cluster.network.carried_bytes(self.leader, follower) - carried;
        load.end().await;
        let rest = self.bytes_per_s as f64 - meanwhile as f64 / took.as_secs_f64();
        Ok(Row {
            what: "a follower away for 5 s, at 40 % load",
            ideal: Duration::from_secs_f64(missing as f64 / rest.max(1.0)),
            took,
            ideal_bytes: missing + meanwhile,
            carried_bytes,
            terms: (before, self.term().await?),
        })
    }

    /// Waits until the follower has applied what the leader had committed a moment ago.
    async fn await_level(&self, since: Instant) -> Result<(), String> {
        let applied = async |at: usize| match self.clients[at].status().await {
            Ok(status) => Ok(status.raft_applied_index),
            Err(status) => Err(status.to_string()),
        };
        loop {
            let of_leader = applied(self.leader).await?;
            let of_follower = applied(self.follower()).await?;
            if of_leader <= of_follower + ON_THE_WAY {
                return Ok(());
            }
            if since.elapsed() > GIVE_UP {
                return Err(format!("at {of_follower} of {of_leader} after {GIVE_UP:?}"));
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Many large puts at once. Whatever their outcome, a small one is answered as soon as the link has carried them.
    async fn burst(&mut self) -> Result<Row, String> {
        let before = self.term().await?;
        let client = &self.clients[self.leader];
        let carried = self.carried_by_leader();
        let written = Arc::new(AtomicU64::new(0));
        let started = Instant::now();
        let mut puts = JoinSet::new();
        for _ in 0..BURST_PUTS {
            let (client, written) = (client.clone(), written.clone());
            puts.spawn(async move {
                // A put that is refused with "too many requests" was certainly not executed.
                let is_certain = |status: &tonic::Status| status.code() == tonic::Code::ResourceExhausted;
                if !client.weigh_down(BURST_BYTES).await.is_err_and(|status| is_certain(&status)) {
                    written.fetch_add(BURST_BYTES as u64, Ordering::Relaxed);
                }
            });
        }
        while puts.join_next().await.is_some() {}
        // On a slow link the burst takes longer than a request may, and requests behind it time out.
        while let Err(status) = client.weigh_down(1).await {
            if started.elapsed() > GIVE_UP {
                return Err(format!("after the burst: {status}"));
            }
        }
        // The slower follower need not answer, but it has an equal link.
        self.await_level(started).await?;
        let took = started.elapsed();
        let ideal_bytes = written.load(Ordering::Relaxed);
        Ok(Row {
            what: "512 puts of 64 KiB at once",
            ideal: Duration::from_secs_f64(ideal_bytes as f64 / self.bytes_per_s as f64),
            took,
            ideal_bytes: ideal_bytes * (MEMBERS as u64 - 1),
            carried_bytes: self.carried_by_leader() - carried,
            terms: (before, self.term().await?),
        })
    }

    fn carried_by_leader(&self) -> u64 {
        (0..MEMBERS).map(|to| self.cluster.network.carried_bytes(self.leader, to)).sum()
    }
}

async fn leader(clients: &[Client]) -> Result<usize, String> {
    let mut ids = Vec::new();
    let mut leader_id = 0;
    for client in clients {
        let status = client.status().await.map_err(|status| status.to_string())?;
        ids.push(status.header.map_or(0, |header| header.member_id));
        leader_id = status.leader;
    }
    ids.iter().position(|&id| id == leader_id).ok_or_else(|| "nobody leads".to_owned())
}

/// Puts at a steady rate.
struct Load {
    written_bytes: Arc<AtomicU64>,
    is_over: Arc<AtomicBool>,
    tasks: JoinSet<()>,
}

impl Load {
    fn start(client: &Client, bytes_per_s: f64) -> Load {
        let (written_bytes, is_over) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
        let mut ticks = tokio::time::interval(Duration::from_secs_f64(PUT_BYTES as f64 / bytes_per_s));
        // The request rate does not depend on the members.
        ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
        let mut tasks = JoinSet::new();
        let (client, written, over) = (client.clone(), written_bytes.clone(), is_over.clone());
        tasks.spawn(async move {
            let mut puts = JoinSet::new();
            while !over.load(Ordering::Relaxed) {
                ticks.tick().await;
                let (client, written) = (client.clone(), written.clone());
                puts.spawn(async move {
                    if client.weigh_down(PUT_BYTES).await.is_ok() {
                        written.fetch_add(PUT_BYTES as u64, Ordering::Relaxed);
                    }
                });
                while puts.try_join_next().is_some() {}
            }
            while puts.join_next().await.is_some() {}
        });
        Load { written_bytes, is_over, tasks }
    }

    fn written_bytes(&self) -> u64 {
        self.written_bytes.load(Ordering::Relaxed)
    }

    async fn end(mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        while self.tasks.join_next().await.is_some() {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_takes_too_long_is_sent_twice_or_costs_a_term_is_no_good() {
        let seconds = Duration::from_secs;
        let row = || Row {
            what: "",
            ideal: seconds(2),
            took: seconds(3),
            ideal_bytes: 100 * MIB,
            carried_bytes: 105 * MIB,
            terms: (2, 2),
        };
        assert!(row().is_good());
        assert!(!Row { took: seconds(4), ..row() }.is_good());
        assert!(!Row { carried_bytes: 200 * MIB, ..row() }.is_good());
        assert!(!Row { terms: (2, 3), ..row() }.is_good());
    }
}
