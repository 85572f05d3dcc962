//! `tenure dev`: a cluster of three members on this machine, for trying things out.
//!
//! The members are separate processes, started as `tenure serve`, so that you can kill one and
//! watch. This process starts them, shows their status, and stops them. It is not a supervisor for
//! production: three processes on one machine do not survive a failure of that machine.

mod members;
mod plan;
mod status;

use std::env;
use std::future::Future;
use std::io;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail};
use plan::Plan;
use status::{StatusPoller, StatusPrinter};
use tenure_console::Console;
use tenure_ctl::options::Options;
use tenure_launcher::Member;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{MissedTickBehavior, interval};

use crate::stderr;

/// Interval between status updates, and between restarts of dead members, while there is a leader.
const TICK: Duration = Duration::from_secs(1);
/// Interval between status updates, and between restarts of dead members, while there is no leader.
const FIRST_TICK: Duration = Duration::from_millis(100);

/// The arguments of `tenure dev`.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct DevArguments {
    /// Where the members keep their data and logs
    #[arg(long, value_name = "DIR", default_value = "./tenure-data")]
    data: PathBuf,
    /// The first of nine ports: for each member, one each for etcd's clients, peers and ZooKeeper's
    /// clients
    #[arg(long, value_name = "PORT", default_value_t = tenure_connection::DEV_PORT,
          value_parser = clap::value_parser!(u16).range(1..=i64::from(plan::LAST_BASE_PORT)))]
    base_port: u16,
    /// Restart a member when it dies
    #[arg(long)]
    restart: bool,
}

/// Runs the cluster until it is interrupted.
pub(crate) fn main(arguments: &DevArguments) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    match runtime.context("cannot start").and_then(|runtime| runtime.block_on(run(arguments))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            stderr::print_line(&format!("Error: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

async fn run(arguments: &DevArguments) -> anyhow::Result<()> {
    let plan = Plan::new(&arguments.data, arguments.base_port);
    plan.check_base_port()?;
    plan.check_ports()?;
    let interrupted = interrupted().context("cannot listen for signals")?;
    let mut interrupted = std::pin::pin!(interrupted);
    let mut cluster = members::cluster(&plan);
    let endpoints = cluster.endpoints();
    let started = members::start_missing(&mut cluster)?;
    let console = Console::open(
        Options::from_defaults(),
        endpoints.split(',').map(str::to_owned).collect(),
        0,
    );
    let console = console.await?;
    let mut display = StatusPrinter::new();
    let started = started.join("\n");
    display.note(&greeting(&plan, &started, &endpoints, &console.address(), arguments.restart));
    let zookeeper =
        plan.connect_string().split(',').filter_map(|address| address.parse().ok()).collect();
    tokio::spawn(console.serve(crate::zk::for_console(zookeeper)));

    let mut watcher = StatusPoller::new(&cluster.members);
    let mut tick = interval(FIRST_TICK);
    loop {
        tokio::select! {
            () = &mut interrupted => break,
            death = members::next_death(&mut cluster) => {
                display.note(&death);
                if !cluster.members.iter().any(Member::is_running) && !arguments.restart {
                    let data = arguments.data.display();
                    bail!("all members have exited: see their logs in {data}");
                }
            }
            _ = tick.tick() => {
                let had_leader = watcher.has_leader();
                display.show(&watcher.poll().await);
                if watcher.has_leader() != had_leader {
                    tick = interval(if had_leader { FIRST_TICK } else { TICK });
                    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
                    tick.reset();
                } else if arguments.restart {
                    for line in members::start_missing(&mut cluster)? {
                        display.note(&line);
                    }
                }
            }
        }
    }
    display.note("Stopping. The data is kept for the next start.");
    members::stop(cluster).await
}

/// Returns a future that resolves on SIGINT, SIGTERM or SIGHUP.
fn interrupted() -> io::Result<impl Future<Output = ()>> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hang_up = signal(SignalKind::hangup())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hang_up.recv() => {}
        }
    })
}

/// Returns the text printed at startup: the members, commands to paste into a shell, and the
/// console's address.
fn greeting(plan: &Plan, members: &str, endpoints: &str, console: &str, restarts: bool) -> String {
    let tenure = program();
    let zookeeper = plan.connect_string();
    let data = plan.data.display();
    let deaths = if restarts { "is restarted" } else { "stays down (see --restart)" };
    format!(
        "Three members, with data and logs in {data}:\n\
         \n\
         {members}\n\
         \n\
         In another shell (etcdctl works too):\n\
         \n  \
         export ETCDCTL_ENDPOINTS={endpoints}\n  \
         {tenure} put greeting hello\n  \
         {tenure} get greeting\n  \
         {tenure} status -w table\n\
         \n\
         For ZooKeeper's clients, the connect string:\n\
         \n  \
         export ZOOKEEPER_SERVERS={zookeeper}\n  \
         {tenure} zk ls /\n\
         \n\
         In a browser, all of that and more:\n\
         \n  \
         {console}\n\
         \n\
         Ctrl-C stops them. A member that is killed {deaths}.\n"
    )
}

/// Returns the name or path by which a shell in the current directory can run this program.
fn program() -> String {
    let called = env::args_os().next().unwrap_or_default();
    if !called.to_string_lossy().contains('/') {
        return "tenure".to_owned();
    }
    let here = env::current_dir().unwrap_or_default();
    let path = PathBuf::from(called);
    path.strip_prefix(here).unwrap_or(&path).display().to_string()
}
