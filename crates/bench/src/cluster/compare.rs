//! Measures the systems alternately, A B B A, each time in a new directory.

use std::path::Path;
use std::time::Duration;

use tokio::task::JoinSet;

use super::super::pace::Pace;
use super::super::tally::Tally;
use super::super::target::Target;
use super::figures::{Book, Figures};
use super::gap::{self, Blow, Noticed};
use super::members::{Cluster, MEMBERS, Origin, System};
use super::{loads, many_keys};

const IDLE: &str = "idle";
const IDLE_CPU: &str = "CPU of a member, ms a second";
const IDLE_MEMORY: &str = "memory of a member, MiB";
pub(crate) const GAP: &str = "longest time without a write, ms";

/// What is measured.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) systems: Vec<System>,
    pub(crate) rounds: u32,
    pub(crate) base_port: u16,
    pub(crate) sync_delay: Duration,
    pub(crate) loads: Option<Loads>,
    /// How often each fault is applied to the leader.
    pub(crate) gaps: u32,
    /// With how many keys members are restarted; 0: not at all.
    pub(crate) keys: u32,
}

/// The loads, and for how long each is measured.
#[derive(Clone, Debug)]
pub(crate) struct Loads {
    pub(crate) seconds: u32,
    pub(crate) warm_up_seconds: u32,
    pub(crate) connections: usize,
    /// Only loads whose names contain this.
    pub(crate) only: Option<String>,
}

/// Runs the plan. `running` always holds the cluster that runs, so that the caller can stop it.
pub(crate) async fn run(
    plan: &Plan,
    directory: &Path,
    running: &mut Option<Cluster>,
    figures: &mut Figures,
) -> Result<(), String> {
    for round in 0..plan.rounds {
        let mut order: Vec<usize> = (0..plan.systems.len()).collect();
        // Neither is always the first.
        if round % 2 == 1 {
            order.reverse();
        }
        for number in order {
            let system = &plan.systems[number];
            eprintln!("round {} of {}: {}", round + 1, plan.rounds, system.name());
            let directory = directory.join(format!("{}-{round}", system.name()));
            let mut book = figures.book(number, round);
            if plan.loads.is_some() || plan.gaps > 0 {
                let cluster = start(plan, system, &directory.join("loads"), running).await?;
                if let Some(loads) = &plan.loads {
                    run_loads(loads, cluster, &mut book).await?;
                }
                run_gaps(plan.gaps, cluster, &mut book).await?;
                stop(running).await;
            }
            if plan.keys > 0 {
                let cluster = start(plan, system, &directory.join("keys"), running).await?;
                let target = target(cluster, MEMBERS, 0, 0);
                many_keys::measure(cluster, target, plan.keys, &mut book).await?;
                stop(running).await;
            }
        }
    }
    Ok(())
}

async fn start<'a>(
    plan: &Plan,
    system: &System,
    directory: &Path,
    running: &'a mut Option<Cluster>,
) -> Result<&'a mut Cluster, String> {
    let origin = Origin {
        system: system.clone(),
        directory: directory.to_owned(),
        base_port: plan.base_port,
        sync_delay: plan.sync_delay,
    };
    let cluster = running.insert(Cluster::start(origin)?);
    cluster.ready().await?;
    Ok(cluster)
}

async fn stop(running: &mut Option<Cluster>) {
    if let Some(mut cluster) = running.take() {
        cluster.kill_members().await;
    }
}

fn target(cluster: &Cluster, connections: usize, warm_up_seconds: u32, seconds: u32) -> Target {
    Target {
        endpoints: cluster.endpoints(),
        connections,
        pids: cluster.pids(),
        warm_up: Duration::from_secs(warm_up_seconds.into()),
        duration: Duration::from_secs(seconds.into()),
    }
}

async fn run_loads(loads: &Loads, cluster: &Cluster, book: &mut Book<'_>) -> Result<(), String> {
    let target = target(cluster, loads.connections, loads.warm_up_seconds, loads.seconds);
    if loads.only.is_none() {
        run_idle(&target, book).await?;
    }
    loads::measure(&target, loads.only.as_deref(), book).await
}

/// What members need that have nothing to do.
async fn run_idle(target: &Target, book: &mut Book<'_>) -> Result<(), String> {
    let [measurement] = target.measure(&Pace::start(None)?, [&Tally::new()], JoinSet::new()).await?;
    let servers = measurement.servers.unwrap_or_default();
    let cpu_ms = measurement.cores(servers.cpu_us) * 1e3 / MEMBERS as f64;
    eprintln!("  {IDLE}: {cpu_ms:.1} ms a second");
    book.add(IDLE, IDLE_CPU, cpu_ms);
    book.add(IDLE, IDLE_MEMORY, (servers.memory_bytes >> 20) as f64 / MEMBERS as f64);
    Ok(())
}

async fn run_gaps(gaps: u32, cluster: &mut Cluster, book: &mut Book<'_>) -> Result<(), String> {
    for _ in 0..gaps {
        for blow in Blow::ALL {
            let Noticed { gap, longest_wait } = gap::measure(cluster, blow).await?;
            let [gap_ms, wait_ms] = [gap, longest_wait].map(|time| time.as_secs_f64() * 1e3);
            eprintln!("  {}: {gap_ms:.0} ms without a write; longest wait: {wait_ms:.0} ms", blow.name());
            book.add(blow.name(), GAP, gap_ms);
            book.add(blow.name(), "longest wait of a request, ms", wait_ms);
        }
    }
    Ok(())
}
