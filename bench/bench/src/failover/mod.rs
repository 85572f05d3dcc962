//! `tenure bench failover`: starts three-member clusters of Tenure and etcd in turn on this
//! machine, and measures both under the same faults.
//!
//! All members use the loopback interface, and new directories on one disk. Every started process
//! is stopped at the end, even after an error or Ctrl-C.

mod compare;
mod gap;

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use tenure_ctl::stdout::print_line;

use self::compare::Plan;
use crate::cluster::figures::Figures;
use crate::cluster::system::{Disk, System};
use crate::cluster::{Output, in_new_directory, program, table, tenure_program};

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
    /// Path of the Tenure binary [default: the installed one]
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
    /// The first of nine ports on loopback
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
    fn systems(&self) -> Result<Vec<(System, PathBuf)>, String> {
        let tenure = tenure_program(self.tenure_binary.as_deref())?;
        let etcd = self.etcd_binary.as_deref().map(program).transpose()?;
        let etcd = etcd.map(|program| (System::Etcd, program));
        Ok([(System::Tenure, tenure)].into_iter().chain(etcd).collect())
    }

    fn plan(&self) -> Result<Plan, String> {
        let sync_delay = Duration::from_millis(self.sync_delay_ms.into());
        Ok(Plan {
            systems: self.systems()?,
            rounds: self.rounds,
            base_port: self.base_port,
            disk: if sync_delay.is_zero() { Disk::Normal } else { Disk::Slow(sync_delay) },
            gaps: self.gaps,
        })
    }
}

/// Runs `bench failover`, and prints the results. After an error, prints the results up to that
/// point.
pub(crate) async fn run(arguments: &FailoverArguments) -> Result<(), String> {
    let plan = &arguments.plan()?;
    let mut figures = Figures::new(plan.systems.iter().map(|(system, _)| system.name()).collect());
    let measure = async |directory: &Path| compare::run(plan, directory, &mut figures).await;
    let done = in_new_directory(&arguments.data, measure).await;
    match arguments.write_out {
        Output::Table => print_line(table::text(&figures).trim_end()),
        Output::Markdown => print_line(table::markdown(&figures).trim_end()),
        Output::Json => print_line(&table::json(&figures).to_string()),
    }
    done
}
