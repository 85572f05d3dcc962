//! Injects the faults of a real machine into real Tenure processes, and checks every response that
//! the clients receive.
//!
//! docs/internals/faults.md describes the faults and the checkers. Exits with 1 if there was a
//! violation.

#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod address;
mod attack;
mod backup;
mod bank;
mod client;
mod cluster;
mod disk;
mod epoch;
mod garbage;
mod hello;
mod network;
mod operator;
mod plan;
mod program;
mod report;
mod run;
mod volatile;

use std::fs;
use std::ops::RangeInclusive;
use std::path::Path;
use std::process::ExitCode;
use std::str::FromStr;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use tenure_workload::{Operation, Random, Recorder, Report, Violation};
use tokio::signal::unix::{SignalKind, signal};

use cluster::{Cluster, Program, Settings};
use disk::Disk;
use plan::Kind;
use report::Tally;
use run::{Length, Run};

const USAGE: &str = "tests/faults/run [OPTION…]

  --minutes N     duration of the run; may be a fraction, such as 0.5 (default: 15)
  --cuts N        run until the power has been cut N times, instead
  --seed N        seed that determines the faults (default: taken from the clock)
  --members N     number of members (default: 3)
  --threads N     worker threads of each member (default: alternately 4 and 1)
  --only WORDS,…  inject only the faults whose name in the report contains one of these words
  --sqlite        test the SQLite example, with the faults of processes and of power

Set TENURE to test a different binary from the one built in this tree.";

/// The command-line arguments.
#[derive(Clone, Debug)]
struct Arguments {
    program: Program,
    length: Length,
    seed: u64,
    members: usize,
    worker_threads: Option<u16>,
    kinds: Vec<Kind>,
    /// Whether the program runs in a private mount namespace, so that it may mount file systems.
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
        program: Program::Server,
        length: Length::Minutes(15.0),
        seed,
        members: 3,
        worker_threads: None,
        kinds,
        may_mount: false,
    };
    while let Some(option) = words.next() {
        let mut value = || words.next().ok_or_else(|| format!("{option} needs a value"));
        match option.as_str() {
            "--minutes" => {
                arguments.length = Length::Minutes(number(&option, &value()?, 0.0..=1e6)?);
            }
            "--cuts" => arguments.length = Length::Cuts(number(&option, &value()?, 1..=u64::MAX)?),
            "--sqlite" => {
                arguments.program = Program::Bank;
                arguments.kinds.retain(|kind| kind.suits_any_program());
            }
            "--seed" => arguments.seed = number(&option, &value()?, 0..=u64::MAX)?,
            "--members" => arguments.members = number(&option, &value()?, 1..=9)?,
            "--threads" => arguments.worker_threads = Some(number(&option, &value()?, 1..=1024)?),
            "--only" => {
                let wanted = value()?;
                arguments
                    .kinds
                    .retain(|kind| wanted.split(',').any(|words| kind.name().contains(words)));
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

/// Creates the disks of the members, and that of the backup. The seed determines which members get
/// a small disk, for disk-full faults.
fn create_disks(
    arguments: &Arguments,
    directory: &Path,
    random: &mut Random,
) -> std::io::Result<(Vec<Disk>, Disk)> {
    let small = random.between(1, 1.max(arguments.members as u64 - 1)) as usize;
    let order = random.shuffled(arguments.members);
    let bucket = directory.join("bucket");
    let volatile = arguments.may_mount.then(|| Disk::volatile(bucket.clone(), false));
    let bucket = match volatile {
        Some(Ok(disk)) => disk,
        Some(Err(error)) => {
            println!("NO POWER WILL BE CUT, which needs root, e2fsprogs and xfsprogs: {error}");
            Disk::directory(bucket)?
        }
        None => {
            println!("NO POWER WILL BE CUT, AND NO DISK FILLED: this program may mount nothing");
            Disk::directory(bucket)?
        }
    };
    let disk = |at| {
        let place = directory.join(format!("n{}", at + 1));
        let is_small = arguments.may_mount && order[..small].contains(&at);
        match (bucket.volatile.is_some(), is_small) {
            (true, _) => Disk::volatile(place, is_small),
            (false, true) => Disk::tmpfs(place),
            (false, false) => Disk::directory(place),
        }
    };
    let disks = (0..arguments.members).map(disk).collect::<Result<_, _>>()?;
    Ok((disks, bucket))
}

/// Creates the cluster. The seed determines the checkpoint interval.
fn set_up(arguments: &Arguments, directory: &Path, random: &mut Random) -> Result<Cluster, String> {
    let &Arguments { program, members, worker_threads, .. } = arguments;
    let binary = std::env::var_os("TENURE").ok_or("TENURE must name the members' binary")?;
    // The example runs in the directory of its disk.
    let binary = fs::canonicalize(binary).map_err(|error| format!("TENURE: {error}"))?;
    let intervals: &[u64] = if program == Program::Server { &[200, 500, 2_000] } else { &[200] };
    let snapshot_count = random.pick(intervals);
    let created = create_disks(arguments, directory, random);
    let (disks, bucket) = created.map_err(|error| format!("cannot create a disk: {error}"))?;
    let small = disks.iter().filter(|disk| disk.is_small()).count();
    println!(
        "{members} members, {small} on a small disk, a checkpoint every {snapshot_count} entries"
    );
    let settings = Settings { program, binary, snapshot_count, worker_threads };
    Cluster::new(settings, directory, disks, bucket).map_err(|error| error.to_string())
}

async fn run(arguments: Arguments) -> Result<bool, String> {
    let Arguments { length, seed, .. } = arguments;
    println!("seed {seed}");
    let directory =
        std::env::temp_dir().join(format!("tenure-faults-{seed}-{}", std::process::id()));
    fs::create_dir(&directory).map_err(|error| format!("{}: {error}", directory.display()))?;
    let mut random = Random::new(seed);
    let mut cluster = set_up(&arguments, &directory, &mut random).inspect_err(|_| {
        // The error of the set-up is the one to report.
        let _ = fs::remove_dir_all(&directory);
    })?;
    let mut kinds = arguments.kinds.clone();
    kinds.retain(|kind| cluster.bucket.volatile.is_some() || !kind.is_power_loss());
    let cuts_power = kinds.iter().any(|kind| kind.is_power_loss());
    if kinds.is_empty() || matches!(length, Length::Cuts(_)) && !cuts_power {
        let why = "no fault that fits these options can be injected";
        return clean_up(cluster, &directory).and(Err(why.to_owned()));
    }
    let recorder = &Arc::new(Recorder::start());
    let report = &Report::new(None);
    let mut tally = Tally::default();
    let run = Run {
        cluster: &mut cluster,
        recorder,
        report,
        tally: &mut tally,
        random,
        length,
        directory: &directory,
    };
    let Some(end) = unless_interrupted(run.play(kinds)).await else {
        return clean_up(cluster, &directory).and(Err("interrupted".to_owned()));
    };
    let operations = recorder.operations(|_| true);
    tally.count(&operations);
    tally.count_checks(report);
    println!("\n{tally}");
    let missing = tally.missing(&arguments.kinds);
    if !missing.is_empty() {
        println!("NOT SHOWN in this run: {}", missing.join(", "));
    }
    let Err(violation) = end else {
        let minutes = recorder.now_us() as f64 / 60e6;
        let cuts: u64 = tally.cuts.values().sum();
        println!("seed {seed}: no violation in {minutes:.1} min, with {cuts} power cuts");
        return clean_up(cluster, &directory).map(|()| true);
    };
    println!("seed {seed}: VIOLATION of \"{}\": {}", violation.checker, violation.what);
    keep(&violation, &operations, &mut cluster, &directory).map_err(|error| error.to_string())?;
    println!("the history, the logs and the data are in {}", directory.display());
    println!("for the same faults, repeat the command with --seed {seed}");
    Ok(false)
}

/// Awaits `work`, or returns `None` at SIGINT or SIGTERM.
async fn unless_interrupted<T>(work: impl Future<Output = T>) -> Option<T> {
    let mut interrupted = signal(SignalKind::interrupt()).ok()?;
    let mut terminated = signal(SignalKind::terminate()).ok()?;
    tokio::select! {
        result = work => Some(result),
        _ = interrupted.recv() => None,
        _ = terminated.recv() => None,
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
    cluster.bucket.keep(&directory.join("bucket-data"))
}

/// Kills all members and deletes their files.
fn clean_up(cluster: Cluster, directory: &Path) -> Result<(), String> {
    drop(cluster);
    fs::remove_dir_all(directory).map_err(|error| format!("{}: {error}", directory.display()))
}
