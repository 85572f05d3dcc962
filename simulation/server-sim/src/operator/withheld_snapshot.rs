//! The one stall of a connected quorum that is intended (docs/operate/storage.md, "Lost values").
//!
//! A leader sends no snapshot while an unreachable voter may have a value that the leader lacks. So
//! a quorum that needs a snapshot cannot commit until that voter returns.

use std::future::pending;
use std::rc::Rc;

use tenure_workload::Rule;
use tokio::time::sleep;

use crate::clients::scrape;
use crate::cluster::{Cluster, LIVENESS_BOUND};
use crate::server::Server;

/// Runs `work`, which needs `quorum` to serve while the other voters are unreachable. Returns
/// whether it has completed, or false if it was abandoned because of a withheld snapshot.
pub(super) async fn run_unless_withheld(
    cluster: &Cluster,
    quorum: &[Rc<Server>],
    work: impl Future<Output = ()>,
) -> bool {
    tokio::select! {
        biased;
        () = work => true,
        () = await_stall(cluster, quorum) => {
            cluster.report.skip(Rule::ServiceResumes, "damaged values withhold a snapshot");
            false
        }
    }
}

/// Returns, shortly before liveness is due, if the leader has damaged values, and a member of
/// `quorum` lacks entries that it has compacted.
async fn await_stall(cluster: &Cluster, quorum: &[Rc<Server>]) {
    sleep(LIVENESS_BOUND * 3 / 4).await;
    if awaits_snapshot(cluster, quorum).await != Some(true) {
        pending::<()>().await;
    }
}

/// Whether `servers` have a leader with damaged values, and one of them is too far behind for its
/// log.
async fn awaits_snapshot(cluster: &Cluster, servers: &[Rc<Server>]) -> Option<bool> {
    let mut applied = Vec::new();
    let mut of_leader = None;
    for server in servers {
        // Unlike a status request, this needs no token, and so no quorum.
        let samples = scrape(cluster, server.index).await?;
        let metric = |name: &str| samples.get(name).map(|&value| value as u64);
        let index = metric("etcd_server_proposals_applied_total")?;
        if metric("etcd_server_has_leader")? == 0 {
            return Some(false);
        }
        if metric("etcd_server_is_leader")? == 1 && metric("tenure_damaged_values")? > 0 {
            of_leader = Some(index.saturating_sub(server.catch_up_entries()));
        }
        applied.push(index);
    }
    Some(applied.into_iter().min()? < of_leader?)
}
