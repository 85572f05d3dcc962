//! Runs the rounds of a comparison. The systems alternate in the order A B B A, and each run uses a
//! new directory.

use std::path::{Path, PathBuf};

use tenure_launcher::Ports;

use super::gap::{self, FaultImpact, LeaderFault};
use crate::cluster::figures::{Figures, RoundRecorder};
use crate::cluster::members::Cluster;
use crate::cluster::system::{Disk, Setup, System};

/// The number of members in a cluster.
const MEMBERS: usize = 3;
const GAP: &str = "longest time without a write, ms";

/// The parameters of a failover benchmark, which measures Tenure and optionally etcd.
#[derive(Debug)]
pub(crate) struct Plan {
    /// The systems, each with its binary.
    pub(crate) systems: Vec<(System, PathBuf)>,
    pub(crate) rounds: u32,
    pub(crate) base_port: u16,
    pub(crate) disk: Disk,
    /// The number of times that each kind of fault is applied to the leader, per system and
    /// benchmark round.
    pub(crate) gaps: u32,
}

/// Runs all rounds of the failover benchmark, and adds the measurements to `figures`. Dropping the
/// future kills the servers that it has started.
pub(crate) async fn run(
    plan: &Plan,
    directory: &Path,
    figures: &mut Figures,
) -> Result<(), String> {
    for round in 0..plan.rounds {
        let mut order: Vec<usize> = (0..plan.systems.len()).collect();
        // Alternate the order, so that no system always runs first.
        if round % 2 == 1 {
            order.reverse();
        }
        for number in order {
            let (system, program) = &plan.systems[number];
            eprintln!("round {} of {}: {}", round + 1, plan.rounds, system.name());
            let directory = directory.join(format!("{}-{round}", system.name()));
            let setup = Setup {
                system: *system,
                program: program.clone(),
                ports: Ports::localhost(plan.base_port, MEMBERS),
                has_tls: false,
                link_delay: None,
                disk: plan.disk,
                logs: directory.clone(),
                directory,
            };
            let mut cluster = Cluster::start(&setup).await?;
            run_gaps(plan.gaps, &mut cluster, &mut figures.recorder(number, round)).await?;
        }
    }
    Ok(())
}

async fn run_gaps(
    gaps: u32,
    cluster: &mut Cluster,
    book: &mut RoundRecorder<'_>,
) -> Result<(), String> {
    for _ in 0..gaps {
        for blow in LeaderFault::ALL {
            let FaultImpact { gap, longest_wait } = gap::measure(cluster, blow).await?;
            let [gap_ms, wait_ms] = [gap, longest_wait].map(|time| time.as_secs_f64() * 1e3);
            eprintln!(
                "  {}: {gap_ms:.0} ms without a write; longest wait: {wait_ms:.0} ms",
                blow.name()
            );
            book.add(blow.name(), GAP, gap_ms);
            book.add(blow.name(), "longest wait of a request, ms", wait_ms);
        }
    }
    Ok(())
}
