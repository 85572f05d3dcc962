//! Injects the faults of a real machine into real Tenure processes, and checks every response that
//! the clients receive.
//!
//! docs/internals/faults.md describes the faults and the checkers. Exits with 1 if there was a
//! violation.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod address;
mod attack;
mod client;
mod cluster;
mod disk;
mod garbage;
mod hello;
mod network;
mod operator;
mod plan;
mod program;
mod report;

use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tenure_workload::{
    GENERATION, Intensity, Load, MAX_TIMEOUT, Operation, Random, Recorder, Violation,
    generation_at, groups_of, verdict_of,
};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::Instant;

use attack::Attack;
use cluster::{Cluster, Settings};
use disk::Disk;
use plan::{Kind, Plan};
use report::Tally;

const USAGE: &str = "tests/faults/run [OPTION…]

  --minutes N     duration of the run; may be a fraction, such as 0.5 (default: 15)
  --seed N        seed that determines the faults (default: taken from the clock)
  --members N     number of members (default: 3)
  --threads N     worker threads of each member (default: alternately 4 and 1)
  --only WORDS,…  inject only the faults whose name in the report contains one of these words

Set TENURE to test a different binary from the one built in this tree.";
/// Maximum time that a member may take to serve a read after its first start.
const START_BOUND: Duration = Duration::from_secs(20);

/// The command-line arguments.
#[derive(Clone, Debug)]
struct Arguments {
    minutes: f64,
    seed: u64,
    members: usize,
    worker_threads: Option<u16>,
    kinds: Vec<Kind>,
    /// Whether the program runs in a private mount namespace, so that it may mount a small tmpfs
    /// for disk-full faults.
    may_mount: bool,
}

fn main() -> ExitCode {
    program::run(parse(std::env::args().skip(1)), USAGE, run)
}

fn parse(mut words: impl Iterator<Item = String>) -> Result<Arguments, String> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_err(|error| error.to_string())?;
    let seed = now.as_micros() as u64;
    let kinds = Kind::ALL.to_vec();
    let mut arguments = Arguments {
        minutes: 15.0,
        seed,
        members: 3,
        worker_threads: None,
        kinds,
        may_mount: false,
    };
    while let Some(option) = words.next() {
        let mut value = || words.next().ok_or_else(|| format!("{option} needs a value"));
        match option.as_str() {
            "--minutes" => arguments.minutes = number(&option, &value()?, 0.0..=1e6)?,
            "--seed" => arguments.seed = number(&option, &value()?, 0..=u64::MAX)?,
            "--members" => arguments.members = number(&option, &value()?, 1..=9)?,
            "--threads" => arguments.worker_threads = Some(number(&option, &value()?, 1..=1024)?),
            "--only" => {
                let wanted = value()?;
                arguments
                    .kinds
                    .retain(|kind| wanted.split(',').any(|words| kind.name().contains(words)));
                if arguments.kinds.is_empty() {
                    return Err(format!("no fault has any of these in its name: {wanted}"));
                }
            }
            "--may-mount" => arguments.may_mount = true,
            _ => return Err(format!("there is no option {option}")),
        }
    }
    Ok(arguments)
}

fn number<T: FromStr + PartialOrd>(
    option: &str,
    word: &str,
    range: RangeInclusive<T>,
) -> Result<T, String> {
    let number = word.parse().ok().filter(|number| range.contains(number));
    number.ok_or_else(|| format!("{option} {word}: not a number in the allowed range"))
}

/// Returns the path of the binary that the members run.
fn binary() -> PathBuf {
    std::env::var_os("TENURE").map_or_else(|| "target/release/tenure".into(), PathBuf::from)
}

/// Creates the cluster. The seed determines the checkpoint interval, and which members get a small
/// tmpfs for disk-full faults.
fn set_up(arguments: &Arguments, directory: &Path, random: &mut Random) -> Result<Cluster, String> {
    let binary = binary();
    let snapshot_count = random.pick(&[200, 500, 2_000]);
    // The number of members with a small disk. The other members use the real disk, with real
    // fsyncs.
    let small = random.between(1, 1.max(arguments.members as u64 - 1)) as usize;
    let order = random.shuffled(arguments.members);
    if !arguments.may_mount {
        println!(
            "NO DISK WILL BE FILLED: this machine lets nobody mount a small one (tests/faults/run)"
        );
    }
    let mut disks = Vec::new();
    for at in 0..arguments.members {
        let place = directory.join(format!("n{}", at + 1));
        let is_small = arguments.may_mount && order[..small].contains(&at);
        let disk =
            if is_small { Disk::small(place.clone()) } else { Disk::directory(place.clone()) };
        disks.push(disk.or_else(|error| {
            eprintln!("cannot mount a small file system: {error}");
            Disk::directory(place).map_err(|error| error.to_string())
        })?);
    }
    let small = disks.iter().filter(|disk| disk.is_small()).count();
    println!(
        "{} members, {small} on a small disk, a checkpoint every {snapshot_count} entries",
        arguments.members
    );
    let snapshot_catchup_entries = snapshot_count / 4;
    let settings = Settings {
        binary,
        snapshot_count,
        snapshot_catchup_entries,
        worker_threads: arguments.worker_threads,
    };
    Cluster::new(settings, directory, disks).map_err(|error| error.to_string())
}

async fn run(arguments: Arguments) -> Result<bool, String> {
    let Arguments { minutes, seed, .. } = arguments;
    println!("seed {seed}: {minutes} min of faults");
    let directory =
        std::env::temp_dir().join(format!("tenure-faults-{seed}-{}", std::process::id()));
    fs::create_dir(&directory).map_err(|error| format!("{}: {error}", directory.display()))?;
    let mut random = Random::new(seed);
    let mut cluster = set_up(&arguments, &directory, &mut random)?;
    let recorder = Arc::new(Recorder::start());
    let mut tally = Tally::default();
    let mut interrupted = signal(SignalKind::interrupt()).map_err(|error| error.to_string())?;
    let mut terminated = signal(SignalKind::terminate()).map_err(|error| error.to_string())?;
    let end = tokio::select! {
        end = play(&mut cluster, &recorder, &mut tally, &mut random, &arguments) => end,
        _ = interrupted.recv() => {
            return clean_up(cluster, &directory).and(Err("interrupted".to_owned()));
        }
        _ = terminated.recv() => {
            return clean_up(cluster, &directory).and(Err("terminated".to_owned()));
        }
    };
    let operations = recorder.operations(|_| true);
    tally.count(&operations);
    println!("\n{tally}");
    let missing = tally.missing(&arguments.kinds);
    if !missing.is_empty() {
        println!("NOT SHOWN in this run: {}", missing.join(", "));
    }
    match end {
        Ok(()) => {
            println!(
                "seed {seed}: no violation in {} operations and {minutes} min",
                operations.len()
            );
            clean_up(cluster, &directory).map(|()| true)
        }
        Err(violation) => {
            println!("seed {seed}: VIOLATION of \"{}\": {}", violation.checker, violation.what);
            keep(&violation, &operations, &mut cluster, &directory)
                .map_err(|error| error.to_string())?;
            println!("the history, the logs and the data are in {}", directory.display());
            println!("the same faults again: tests/faults/run --minutes {minutes} --seed {seed}");
            Ok(false)
        }
    }
}

/// Starts the members, runs the clients under faults, and then runs the final checks.
async fn play(
    cluster: &mut Cluster,
    recorder: &Arc<Recorder>,
    tally: &mut Tally,
    random: &mut Random,
    arguments: &Arguments,
) -> Result<(), Violation> {
    let process = |what| Violation::new("no process ends by itself", what);
    for at in 0..cluster.members().len() {
        cluster.start(at).map_err(|error| process(error.to_string()))?;
    }
    for at in 0..cluster.members().len() {
        cluster.serves(at, START_BOUND).await.map_err(process)?;
    }
    let until = Instant::now() + Duration::from_secs_f64(arguments.minutes * 60.0);
    let (reports, mut violations) = mpsc::unbounded_channel();
    let ports = cluster.client_ports();
    let members = client::members(&ports);
    let intensity = Intensity { clients: 12, pace: Duration::from_millis(35), kept_revisions: 500 };
    let load = Load::start(recorder, &members, intensity, random, &reports);
    let checker = tokio::spawn(assess_as_it_goes(recorder.clone(), reports));
    let places = cluster.disks.iter().enumerate().filter(|(_, disk)| disk.is_small());
    let small_disks = places.map(|(at, _)| at).collect();
    let mut plan = Plan::new(random.split(), ports.len(), small_disks, arguments.kinds.clone());
    let mut attack = Attack::new(cluster, recorder, tally, random.split());
    tokio::select! {
        end = attack.run(&mut plan, until) => end?,
        Some(violation) = violations.recv() => return Err(violation),
    }
    drop(attack);
    checker.abort();
    load.finish().await.map_err(|what| Violation::new("this program", what))?;
    if let Ok(violation) = violations.try_recv() {
        return Err(violation);
    }
    tenure_workload::read_everything(recorder, &members).await?;
    tenure_workload::compare(&members).await?;
    for member in cluster.members() {
        if member.log().is_ok_and(|log| log.contains("panicked at")) {
            return Err(process(format!("{} has panicked:\n{}", member.name, member.log_tail())));
        }
    }
    let operations = recorder.operations(|_| true);
    let verdict = tokio::task::spawn_blocking(move || verdict_of(&operations)).await;
    verdict.unwrap_or_else(|error| Err(Violation::new("this program", error.to_string())))
}

/// Checks the recorded client operations during the run, so that a violation ends it early. The
/// clients periodically move on to a fresh set of keys, and each set is checked once they have left
/// it.
async fn assess_as_it_goes(recorder: Arc<Recorder>, reports: mpsc::UnboundedSender<Violation>) {
    for generation in 0.. {
        let over_us =
            (GENERATION * (generation + 1) + MAX_TIMEOUT + GENERATION / 2).as_micros() as u64;
        let wait_us = over_us.saturating_sub(recorder.now_us());
        tokio::time::sleep(Duration::from_micros(wait_us)).await;
        assert!(generation_at(recorder.now_us()) > generation, "its time is over");
        let operations = recorder.operations(|group| groups_of(generation).contains(&group));
        let verdict = tokio::task::spawn_blocking(move || verdict_of(&operations)).await;
        if let Ok(Err(violation)) = verdict {
            // The receiver is gone if the run has ended.
            let _ = reports.send(violation);
        }
    }
}

/// Saves the violation, the history of client operations and the members' data in `directory`, for
/// debugging. Kills the members first.
fn keep(
    violation: &Violation,
    operations: &[Operation],
    cluster: &mut Cluster,
    directory: &Path,
) -> std::io::Result<()> {
    fs::write(
        directory.join("violation.txt"),
        format!("{}: {}\n", violation.checker, violation.what),
    )?;
    let lines = operations.iter().map(|operation| format!("{operation}\n"));
    fs::write(directory.join("history.txt"), lines.collect::<String>())?;
    for at in 0..cluster.disks.len() {
        let member = cluster.member(at);
        member.kill();
        let copy = directory.join(format!("{}-data", member.name));
        cluster.disks[at].keep(&copy)?;
    }
    Ok(())
}

/// Kills all members and deletes their files.
fn clean_up(cluster: Cluster, directory: &Path) -> Result<(), String> {
    drop(cluster);
    fs::remove_dir_all(directory).map_err(|error| format!("{}: {error}", directory.display()))
}
