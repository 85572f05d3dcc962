//! Partial partitions: lasting failures of links, which leave a majority connected through one
//! member, the hub.

use std::rc::Rc;
use std::time::Duration;

use tenure_runtime::simulation::LinkFault;
use tenure_workload::{Environment, RETRY_DELAY, Rule};
use tokio::time::sleep;

use crate::cluster::{Cluster, LIVENESS_BOUND};
use crate::plan::Feature;
use crate::server::Server;

/// A partial partition that is in effect. Dropping it repairs the links.
pub(super) struct PartialPartition<'a> {
    cluster: &'a Cluster,
    /// The hub, and the servers that have a link with it.
    connected: Vec<Rc<Server>>,
}

impl PartialPartition<'_> {
    /// Breaks links, if the plan has partial partitions. With `isolates`, a minority of the voters
    /// loses its links with the hub too.
    pub(super) fn begin(cluster: &Cluster, isolates: bool) -> Option<PartialPartition<'_>> {
        if !cluster.uses(Feature::PartialPartitions) {
            return None;
        }
        let mut random = cluster.split_random();
        let mut servers = cluster.shuffled();
        let has_learner =
            cluster.plan.has(Feature::Learner) || cluster.plan.has(Feature::ReadReplica);
        let voters = servers.len() - usize::from(has_learner);
        // Three servers stay, so that there is something to relay.
        let spare = ((voters - 1) / 2).min(servers.len() - 3) as u64;
        let outside = if isolates { random.between(spare.min(1), spare) as usize } else { 0 };
        let connected = servers.len() - outside;
        let percent = random.pick(&[70, 100]);
        for second in 0..servers.len() {
            // A server outside may keep one link, and lead from three links away. Leadership does
            // not move for a learner.
            let keeps_link = second >= connected && !has_learner && random.percent(60);
            let neighbor = keeps_link.then(|| random.between(1, second as u64 - 1) as usize);
            for first in (0..second).filter(|&first| Some(first) != neighbor) {
                if second >= connected || first > 0 && random.percent(percent) {
                    let ends = random.pick(&[[first, second], [second, first]]);
                    let [from, to] = ends.map(|at| &servers[at]);
                    let fault =
                        random.pick(&[LinkFault::Refused, LinkFault::Dropped, LinkFault::Stalled]);
                    tracing::info!("fault: from {} to {}: {fault:?}", from.name(), to.name());
                    cluster.simulation.set_link_fault(&from.machine, &to.machine, Some(fault));
                }
            }
        }
        servers.truncate(connected);
        Some(PartialPartition { cluster, connected: servers })
    }

    /// Checks that each connected server serves writes and reads. No other faults may be active.
    pub(super) async fn check(&self) {
        await_service(self.cluster, &self.connected, LIVENESS_BOUND / 2, Rule::AnyPathServes).await;
    }
}

impl Drop for PartialPartition<'_> {
    fn drop(&mut self) {
        tracing::info!("fault: the partial partition ends");
        let Cluster { servers, simulation, .. } = self.cluster;
        for from in servers {
            for to in servers {
                simulation.set_link_fault(&from.machine, &to.machine, None);
            }
        }
    }
}

/// Waits until each of `servers` has served, as a voter or a learner. Reports a violation of
/// `rule` if one takes longer than `bound`.
pub(super) async fn await_service(
    cluster: &Cluster,
    servers: &[Rc<Server>],
    bound: Duration,
    rule: Rule,
) {
    for server in servers {
        let service = async {
            while !cluster.serves(server).await {
                sleep(RETRY_DELAY).await;
            }
        };
        cluster.report.within(bound, rule, &format!("{} serves", server.name()), service).await;
    }
}
