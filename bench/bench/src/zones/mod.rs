//! `tenure bench zones`: measures clusters whose members are far apart, whose leader is slow, or
//! whose network is partly cut.
//!
//! Each scenario starts a new cluster of unmodified servers with default settings on loopback
//! (`cluster`). Their traffic passes through proxies (`tenure_proxy`), while the clients
//! connect directly, as if each were in its member's zone. Nothing needs root.

mod faults;
mod latency;
mod report;
mod writers;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, ValueEnum, value_parser};
use tenure_ctl::stdout::print_line;
use tenure_launcher::Ports;

use self::faults::Fault;
use crate::cluster::figures::{Figures, RoundRecorder};
use crate::cluster::members::Cluster;
use crate::cluster::system::{Disk, Setup, System};
use crate::cluster::{Output, in_new_directory, program, table, tenure_program};

/// A group of the report's rows that is measured on one cluster.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Scenario {
    /// Latency at a follower and at the leader of three members
    #[value(name = "latency-3")]
    Latency3,
    /// The same with five members
    #[value(name = "latency-5")]
    Latency5,
    /// Throughput without a fault, which shows the noise of the following scenarios
    NoFault,
    /// The leader runs for 10 ms in every 100
    SlowCpu,
    /// The leader's links take 50 ms each way instead of 1
    SlowLinks,
    /// The leader's fsync takes 200 ms (needs a C compiler)
    SlowFsync,
    /// A follower is cut off from the leader alone
    CutLink,
    /// The leader of five is isolated, and three members reach only the fourth, whose log is behind
    Star,
    /// All links carry 400 kbit/s, and a follower without clients is cut off from the leader
    ThinCut,
    /// The followers' uplinks carry 400 kbit/s, and the leader's links take 50 ms instead of 1
    ThinFollowers,
}

impl Scenario {
    /// The number of members, and the fault. Without one, the scenario measures latency.
    fn plan(self) -> (usize, Option<Fault>) {
        match self {
            Scenario::Latency3 => (3, None),
            Scenario::Latency5 => (5, None),
            Scenario::NoFault => (3, Some(Fault::None)),
            Scenario::SlowCpu => (3, Some(Fault::SlowCpu)),
            Scenario::SlowLinks => (3, Some(Fault::SlowLinks)),
            Scenario::SlowFsync => (3, Some(Fault::SlowFsync)),
            Scenario::CutLink => (3, Some(Fault::CutLink)),
            Scenario::Star => (5, Some(Fault::Star)),
            Scenario::ThinCut => (3, Some(Fault::ThinCut)),
            Scenario::ThinFollowers => (3, Some(Fault::ThinFollowers)),
        }
    }
}

/// The arguments of `bench zones`.
#[derive(Debug, Args)]
pub struct ZonesArguments {
    /// The scenarios to measure [default: all]
    #[arg(value_name = "SCENARIO")]
    scenarios: Vec<Scenario>,
    /// Path of the Tenure binary [default: the installed one]
    #[arg(long, value_name = "PATH")]
    tenure_binary: Option<PathBuf>,
    /// An etcd server to compare with
    #[arg(long, value_name = "PATH")]
    etcd_binary: Option<PathBuf>,
    /// The Java class path of a ZooKeeper server to compare with, such as 'zookeeper/lib/*'
    #[arg(long, value_name = "PATH")]
    zookeeper_classpath: Option<PathBuf>,
    /// The systems to measure, separated by commas [default: tenure; etcd with --etcd-binary;
    /// tenure-zk and zookeeper with --zookeeper-classpath]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    systems: Vec<System>,
    /// Use mutual TLS, for clients and between members
    #[arg(long)]
    tls: bool,
    /// Number of rounds; each one measures every system in every scenario
    #[arg(
        long,
        value_name = "N",
        default_value_t = 1,
        value_parser = value_parser!(u32).range(1..)
    )]
    rounds: u32,
    /// Number of writing clients at each member
    #[arg(
        long,
        value_name = "N",
        default_value_t = 2,
        value_parser = value_parser!(u32).range(1..=100)
    )]
    clients: u32,
    /// How long to write to a new cluster before measuring [default: 3; for ZooKeeper 15]
    #[arg(long, value_name = "SECONDS")]
    warm_up_seconds: Option<u32>,
    /// The round-trip time between members in the latency scenarios
    #[arg(
        long,
        value_name = "MILLISECONDS",
        default_value_t = 40,
        value_parser = value_parser!(u32).range(1..=300)
    )]
    round_trip_ms: u32,
    /// Number of requests for each median latency
    #[arg(
        long,
        value_name = "N",
        default_value_t = 21,
        value_parser = value_parser!(u32).range(1..)
    )]
    samples: u32,
    /// How long to count puts, before a fault and again after it
    #[arg(
        long,
        value_name = "SECONDS",
        default_value_t = 6,
        value_parser = value_parser!(u32).range(1..)
    )]
    seconds: u32,
    /// How long after a fault the second count begins
    #[arg(long, value_name = "SECONDS", default_value_t = 6)]
    settle_seconds: u32,
    /// Where the members keep their data, in a new directory that is removed at the end
    #[arg(long, value_name = "DIR", default_value = "tenure-bench")]
    data: PathBuf,
    /// Write the members' logs to this directory, and keep them
    #[arg(long, value_name = "DIR")]
    logs: Option<PathBuf>,
    /// The first of 15 ports on loopback
    #[arg(
        long,
        value_name = "PORT",
        default_value_t = 25_400,
        value_parser = value_parser!(u16).range(20_001..65_500)
    )]
    base_port: u16,
    /// How to print the result
    #[arg(long, short, value_name = "FORMAT", default_value = "table")]
    write_out: Output,
}

impl ZonesArguments {
    /// The systems to measure, each with its binary or class path.
    fn servers(&self) -> Result<Vec<(System, PathBuf)>, String> {
        let is_selected = |system: &System| match system {
            _ if !self.systems.is_empty() => self.systems.contains(system),
            System::Tenure => true,
            System::Etcd => self.etcd_binary.is_some(),
            System::TenureZk | System::Zookeeper => self.zookeeper_classpath.is_some(),
        };
        let systems = System::value_variants().iter().copied().filter(is_selected);
        systems.map(|system| Ok((system, self.program(system)?))).collect()
    }

    fn round_trip(&self) -> Duration {
        Duration::from_millis(self.round_trip_ms.into())
    }

    fn program(&self, system: System) -> Result<PathBuf, String> {
        match system {
            System::Tenure | System::TenureZk => tenure_program(self.tenure_binary.as_deref()),
            System::Etcd => {
                program(self.etcd_binary.as_ref().ok_or("--systems etcd needs --etcd-binary")?)
            }
            System::Zookeeper => {
                let classpath = self.zookeeper_classpath.clone();
                Ok(classpath.ok_or("--systems zookeeper needs --zookeeper-classpath")?)
            }
        }
    }
}

/// Runs `bench zones`, and prints the results, even if some measurements have failed.
pub(crate) async fn run(arguments: &ZonesArguments) -> Result<(), String> {
    if !cfg!(target_os = "linux") {
        return Err("`bench zones` needs Linux".to_owned());
    }
    let servers = arguments.servers()?;
    let mut figures = Figures::new(servers.iter().map(|(system, _)| system.name()).collect());
    let all = async |directory: &Path| compare(arguments, &servers, directory, &mut figures).await;
    let done = in_new_directory(&arguments.data, all).await;
    let title = if arguments.tls { "with mutual TLS" } else { "without TLS" };
    print_line(&match arguments.write_out {
        Output::Table => report::text(title, &figures),
        Output::Markdown => report::markdown(title, &figures),
        Output::Json => table::json(&figures).to_string(),
    });
    done
}

async fn compare(
    arguments: &ZonesArguments,
    servers: &[(System, PathBuf)],
    directory: &Path,
    figures: &mut Figures,
) -> Result<(), String> {
    let selected = &arguments.scenarios[..];
    let scenarios = if selected.is_empty() { Scenario::value_variants() } else { selected };
    let mut order: Vec<_> = servers.iter().enumerate().collect();
    let mut failed = Vec::new();
    for round in 0..arguments.rounds {
        for scenario in scenarios {
            let (members, fault) = scenario.plan();
            let scenario = scenario.to_possible_value().expect("no scenario is hidden");
            for &(column, (system, program)) in &order {
                let name = format!("{}-{}-{}", scenario.get_name(), system.name(), round + 1);
                eprintln!("round {}, {}: {}", round + 1, scenario.get_name(), system.name());
                let setup = Setup {
                    system: *system,
                    program: program.clone(),
                    ports: Ports::localhost(arguments.base_port, members),
                    has_tls: arguments.tls,
                    link_delay: Some(fault.map_or(arguments.round_trip() / 2, |_| faults::DELAY)),
                    disk: fault.map_or(Disk::Normal, Fault::disk),
                    directory: directory.join(&name),
                    logs: arguments.logs.as_deref().unwrap_or(directory).join(&name),
                };
                let mut recorder = figures.recorder(column, round);
                if let Err(error) = measure(arguments, &setup, fault, &mut recorder).await {
                    eprintln!("  failed: {error}");
                    failed.push(name);
                } else {
                    // Preallocated logs add up to gigabytes. A failure is reported at the end,
                    // when the whole directory is removed.
                    let _ = fs::remove_dir_all(&setup.directory);
                }
            }
        }
        // No system always runs first.
        order.reverse();
    }
    if failed.is_empty() { Ok(()) } else { Err(format!("cannot measure {}", failed.join(", "))) }
}

async fn measure(
    arguments: &ZonesArguments,
    setup: &Setup,
    fault: Option<Fault>,
    recorder: &mut RoundRecorder<'_>,
) -> Result<(), String> {
    let ZonesArguments { clients, samples, seconds, settle_seconds, .. } = *arguments;
    // The JVM has to compile the server first.
    let default_warm_up = if setup.system == System::Zookeeper { 15 } else { 3 };
    let warm_up = Duration::from_secs(arguments.warm_up_seconds.unwrap_or(default_warm_up).into());
    let cluster = Cluster::start(setup).await?;
    if let Some(fault) = fault {
        let plan = faults::Plan { fault, clients, warm_up, seconds, settle_seconds };
        faults::measure(&cluster, &plan, recorder).await
    } else {
        let plan = latency::Plan { round_trip: arguments.round_trip(), clients, warm_up, samples };
        latency::measure(&cluster, &plan, recorder).await
    }
}
