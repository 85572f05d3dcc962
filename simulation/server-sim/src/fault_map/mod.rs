//! The fault map: single faults and operations, enumerated, and judged only by what clients see.
//!
//! Each [`Cell`] runs on two fresh clusters: one with the default flags, and a control without the
//! adaptive mechanisms. No mechanism may leave clients worse off than they are without it.
//!
//! The modules, from the bottom up, are `verdict` (figures and their comparison), `channel` (gRPC
//! as etcd's Go client speaks it), `client`, `load`, `operation` and `cell`.

mod cell;
mod channel;
mod client;
mod load;
mod operation;
mod verdict;

use std::ops::Range;
use std::rc::Rc;
use std::sync::atomic::Ordering;

use tenure_workload::{Environment, Rule, Violation};

pub use self::cell::Cell;
use self::load::Load;
pub use self::verdict::{Comparison, Figures, GroupFigures, Verdict};
use crate::cluster::{Cluster, LIVENESS_BOUND};
use crate::faults;
use crate::plan::Plan;
use crate::run::simulate;
use crate::server::Server;

/// The memory of each machine: enough that no limit derived from it affects the load.
const MEMORY_BYTES: u64 = 1 << 30;

/// Runs a cell with the defaults and as the control, once for each of `seeds`, or until the verdict
/// is level. A loss is checked with four times as many of the following seeds.
///
/// # Errors
///
/// Fails if a server panics or exits, or if the cluster does not start.
pub fn compare(cell: Cell, seeds: Range<u64>) -> Result<Comparison, Violation> {
    let mut comparison = Comparison::default();
    for seed in seeds.clone() {
        comparison.defaults.push(run(cell, seed, false)?);
        comparison.control.push(run(cell, seed, true)?);
        if comparison.verdict() == Verdict::Level {
            break;
        }
    }
    if comparison.verdict() == Verdict::Worse {
        for seed in (seeds.end..).take(4 * seeds.count()) {
            comparison.confirmations.push([run(cell, seed, false)?, run(cell, seed, true)?]);
        }
    }
    Ok(comparison)
}

fn run(cell: Cell, seed: u64, is_control: bool) -> Result<Figures, Violation> {
    let side = if is_control { "the control" } else { "the defaults" };
    tracing::info!("map: {cell} with seed {seed} and {side}");
    let mut plan = Plan::empty(seed, cell.members);
    cell.operation.inspect(|it| it.adjust(&mut plan));
    let (outcome, figures) = simulate(&plan, None, |cluster| script(cluster, cell, is_control));
    if let Some(mut violation) = outcome.violation {
        violation.what = format!("{} (seed {seed}, {side})", violation.what);
        return Err(violation);
    }
    let figures = figures.expect("only a violation ends a run early");
    tracing::info!("map: {side}: {figures}");
    Ok(figures)
}

async fn script(cluster: Rc<Cluster>, cell: Cell, is_control: bool) -> Figures {
    for server in cluster.servers.iter().chain([&cluster.spare]) {
        server.is_plain.set(is_control);
        server.memory_bytes.store(MEMORY_BYTES, Ordering::Relaxed);
        cell.operation.inspect(|it| it.configure(&cluster, server));
    }
    cluster.servers.iter().for_each(Server::start);
    cluster.settle().await;
    let start = cluster.retry(async |_| {
        // The roles follow the election, because move-leader would suspend leader placement.
        let mut servers = cluster.servers.clone();
        servers.rotate_left(faults::leader(&cluster).await?.index);
        let indexes: Vec<_> = servers.iter().map(|server| server.index).collect();
        Some((servers, Load::start(&cluster.dialer.host, &indexes).await.ok()?))
    });
    let (servers, load) =
        cluster.report.within(LIVENESS_BOUND, Rule::ServiceResumes, "clients start", start).await;
    let faults = cell.play(&cluster, &servers);
    Box::pin(load.run(cell.traffic(), cluster.split_random(), faults)).await
}
