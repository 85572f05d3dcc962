//! One member of the benchmark's cluster. `bench/benchmarks/database.py` describes its arguments
//! and requests.
#![forbid(unsafe_code)]

mod counters;

use std::error::Error;
use std::path::Path;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use tenure_runtime::{Member, Options};
use tenure_sqlite::Sqlite;
use tokio::task::JoinSet;

use crate::counters::Counters;

const WRITERS: usize = 64;
const ROWS: u64 = 1000;
const RETRY_PAUSE: Duration = Duration::from_millis(5);

/// The number of increments that the writers have yet to begin.
static REMAINING: AtomicI64 = AtomicI64::new(0);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [action, name, port] = &arguments[..] else {
        return Err("usage: database start|join NUMBER FIRST_PORT".into());
    };
    let port: u16 = port.parse()?;
    let url = |number: u16| format!("http://127.0.0.1:{}", port + number);
    let cluster: Vec<_> = (0..=name.parse()?).map(|it| format!("{it}={}", url(it))).collect();
    // The writers must stay on the leader.
    let options = Options::new(name, "raft", &cluster.join(",")).leader_placement(false);
    if action == "start" && !Path::new("raft").exists() {
        tenure_runtime::import(&options, Counters::open()?).await?;
    }
    let member = Member::start(options.join_existing(action == "join"), Counters::open()?).await?;
    let watched = member.clone();
    tokio::spawn(async move {
        eprintln!("the member has stopped: {:?}", watched.stopped().await);
        std::process::exit(1);
    });

    let mut writers = None;
    for line in std::io::stdin().lines() {
        match line?.split(' ').collect::<Vec<_>>()[..] {
            ["sum"] => print!("{}", retry(|| member.read(Counters::sum)).await.0),
            ["leads"] => {
                print!("{}", u8::from(member.leadership().borrow().is_leader));
            }
            ["add", number] => {
                let url = url(number.parse()?);
                retry(|| member.add_member(&url)).await;
            }
            ["write", count] => {
                REMAINING.store(count.parse()?, Ordering::Relaxed);
                writers = Some(tokio::spawn(run_writers(member.clone())));
            }
            ["stop"] => REMAINING.store(0, Ordering::Relaxed),
            ["wait"] => print!("{}", writers.take().ok_or("no writers were started")?.await?),
            _ => return Err("unknown request".into()),
        }
        println!();
    }
    Ok(())
}

/// Returns the result of the first attempt that succeeds, and the number of failed attempts.
async fn retry<T, E, F: Future<Output = Result<T, E>>>(attempt: impl Fn() -> F) -> (T, u64) {
    let mut failures = 0;
    loop {
        if let Ok(result) = attempt().await {
            return (result, failures);
        }
        failures += 1;
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

#[derive(Default)]
struct Tally {
    count: u64,
    failures: u64,
    longest: Duration,
}

/// Returns the response to `wait`.
async fn run_writers(member: Member<Sqlite<Counters>>) -> String {
    let start = Instant::now();
    let writers: JoinSet<_> = std::iter::repeat_n(member, WRITERS).map(write).collect();
    let tallies = writers.join_all().await;
    let count: u64 = tallies.iter().map(|it| it.count).sum();
    let failures: u64 = tallies.iter().map(|it| it.failures).sum();
    let longest = tallies.iter().map(|it| it.longest).max().unwrap_or_default();
    format!("{count} {failures} {} {}", start.elapsed().as_secs_f64(), longest.as_secs_f64())
}

async fn write(member: Member<Sqlite<Counters>>) -> Tally {
    let mut tally = Tally::default();
    while let number @ 1.. = REMAINING.fetch_sub(1, Ordering::Relaxed) {
        let start = Instant::now();
        tally.failures += retry(|| member.propose(number as u64 % ROWS)).await.1;
        tally.count += 1;
        tally.longest = tally.longest.max(start.elapsed());
    }
    tally
}
