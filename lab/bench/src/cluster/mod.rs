//! `tenure bench failover`: starts three-member clusters of Tenure and etcd in turn on this
//! machine, and measures both under the same faults.
//!
//! All members use the loopback interface, and new directories on one disk. Every started process
//! is stopped at the end, even after an error or Ctrl-C.

mod compare;
mod figures;
mod gap;
mod members;
mod table;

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
enum Output {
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
        let own = || {
            std::env::current_exe().map_err(|error| format!("cannot find this program: {error}"))
        };
        let tenure = self.tenure_binary.clone().map_or_else(own, Ok)?;
        // Fail now, and not after the first system has been measured for minutes.
        for binary in [Some(&tenure), self.etcd_binary.as_ref()].into_iter().flatten() {
            if !binary.is_file() {
                return Err(format!("there is no program at {}", binary.display()));
            }
        }
        let etcd = self.etcd_binary.clone().map(System::Etcd);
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
    let directory = arguments.data.join(format!("run-{}", std::process::id()));
    fs::create_dir_all(&directory)
        .map_err(|error| format!("cannot create {}: {error}", directory.display()))?;
    let mut figures = Figures::new(plan.systems.iter().map(System::name).collect());
    let done = tokio::select! {
        done = compare::run(plan, &directory, &mut figures) => done,
        interrupted = interrupted() => Err(interrupted),
    };
    match &done {
        Ok(()) => remove(&arguments.data, &directory),
        Err(_) => eprintln!("the members' logs are in {}", directory.display()),
    }
    match arguments.write_out {
        Output::Table => print_line(table::text(&figures).trim_end()),
        Output::Markdown => print_line(table::markdown(&figures).trim_end()),
        Output::Json => print_line(&table::json(&figures).to_string()),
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
