//! `tenure bench failover`: starts three-member clusters of Tenure and etcd in turn on this
//! machine, and measures both under the same faults.
//!
//! All members use the loopback interface, and new directories on one disk. Every started process
//! is stopped at the end, even after an error or Ctrl-C.

mod compare;
pub(crate) mod figures;
mod gap;
mod members;
pub(crate) mod table;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum};
use tokio::signal::unix::{SignalKind, signal};

use self::compare::Plan;
use self::figures::Figures;
use self::members::System;
use tenure_ctl::stdout::print_line;

/// How the result is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Output {
    /// As text
    Table,
    /// As a Markdown table
    Markdown,
    /// As JSON, with all measurements
    Json,
}

/// The arguments of `bench failover`.
#[derive(Debug, Args)]
pub struct FailoverArguments {
    /// Repetitions of each leader fault in a round
    #[arg(
        long,
        value_name = "N",
        default_value_t = 3,
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    gaps: u32,
    /// An etcd server to compare with; without it only Tenure is measured
    #[arg(long, value_name = "PATH")]
    etcd_binary: Option<PathBuf>,
    /// Path of the Tenure binary [default: this program]
    #[arg(long, value_name = "PATH")]
    tenure_binary: Option<PathBuf>,
    /// Number of rounds; each one starts and measures every system
    #[arg(
        long,
        value_name = "N",
        default_value_t = 2,
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    rounds: u32,
    /// Delay each fsync by this much, to model a slower disk (needs strace)
    #[arg(
        long,
        value_name = "MILLISECONDS",
        default_value_t = 0,
        value_parser = clap::value_parser!(u32).range(..=1000)
    )]
    sync_delay_ms: u32,
    /// Where the members keep their data, in a new directory that is removed at the end
    #[arg(long, value_name = "DIR", default_value = "tenure-bench")]
    data: PathBuf,
    /// The first of six ports on loopback
    #[arg(
        long,
        value_name = "PORT",
        default_value_t = 25_400,
        value_parser = clap::value_parser!(u16).range(20_001..65_500)
    )]
    base_port: u16,
    /// How to print the result
    #[arg(long, short, value_name = "FORMAT", default_value = "table")]
    write_out: Output,
}

impl FailoverArguments {
    fn systems(&self) -> Result<Vec<System>, String> {
        let tenure = tenure_program(self.tenure_binary.as_deref())?;
        let etcd = self.etcd_binary.as_deref().map(program).transpose()?.map(System::Etcd);
        Ok([Some(System::Tenure(tenure)), etcd].into_iter().flatten().collect())
    }

    fn plan(&self) -> Result<Plan, String> {
        Ok(Plan {
            systems: self.systems()?,
            rounds: self.rounds,
            base_port: self.base_port,
            sync_delay: Duration::from_millis(self.sync_delay_ms.into()),
            gaps: self.gaps,
        })
    }
}

/// Runs `bench failover`, and prints the results. After an error, prints the results up to that
/// point.
pub(crate) async fn failover(arguments: &FailoverArguments) -> Result<(), String> {
    let plan = &arguments.plan()?;
    let mut figures = Figures::new(plan.systems.iter().map(System::name).collect());
    let measure = async |directory: &Path| compare::run(plan, directory, &mut figures).await;
    let done = in_new_directory(&arguments.data, measure).await;
    match arguments.write_out {
        Output::Table => print_line(table::text(&figures).trim_end()),
        Output::Markdown => print_line(table::markdown(&figures).trim_end()),
        Output::Json => print_line(&table::json(&figures).to_string()),
    }
    done
}

/// Checks that a server's binary exists, so that a run fails at once, and not after another system
/// has been measured for minutes. Returns its absolute path.
pub(crate) fn program(path: &Path) -> Result<PathBuf, String> {
    let found = std::path::absolute(path).ok().filter(|path| path.is_file());
    found.ok_or_else(|| format!("there is no program at {}", path.display()))
}

/// Returns the Tenure binary to measure: the one at `path`, or else this program.
pub(crate) fn tenure_program(path: Option<&Path>) -> Result<PathBuf, String> {
    if let Some(path) = path {
        return program(path);
    }
    // A build may replace the file during a run, whose rounds must all measure the same program.
    // The link has this process's id, because `self` would be strace if that starts the member.
    let link = fs::canonicalize("/proc/self").map(|process| process.join("exe"));
    Ok(link.unwrap_or_else(|_| tenure_launcher::own_program()))
}

/// Runs `measure` with a new directory in `data`, until it ends or this process is interrupted.
/// The directory is kept only after an error.
pub(crate) async fn in_new_directory(
    data: &Path,
    measure: impl AsyncFnOnce(&Path) -> Result<(), String>,
) -> Result<(), String> {
    let directory = data.join(format!("run-{}", std::process::id()));
    fs::create_dir_all(&directory)
        .map_err(|error| format!("cannot create {}: {error}", directory.display()))?;
    let done = tokio::select! {
        done = measure(&directory) => done,
        interrupted = interrupted() => Err(interrupted),
    };
    match &done {
        Ok(()) => remove(data, &directory),
        Err(_) => eprintln!("the members' logs are in {}", directory.display()),
    }
    done
}

/// Waits for SIGINT or SIGTERM, and returns the error message with which the run ends.
async fn interrupted() -> String {
    let (Ok(mut interrupt), Ok(mut terminate)) =
        (signal(SignalKind::interrupt()), signal(SignalKind::terminate()))
    else {
        return "cannot listen for signals".to_owned();
    };
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    "interrupted".to_owned()
}

/// Removes the run's `directory`, and also its parent `data` if that is then empty.
fn remove(data: &Path, directory: &Path) {
    if let Err(error) = fs::remove_dir_all(directory) {
        eprintln!("cannot remove {}: {error}", directory.display());
    }
    // This fails if `data` still contains the directories of other runs.
    let _ = fs::remove_dir(data);
}
