//! Slow members and election priorities, and the check that leadership follows them.

use std::time::Duration;

use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::cluster_client::ClusterClient;
use tenure_api::pb::etcdserverpb::{MemberUpdateRequest, StatusResponse};
use tenure_api::priority::SET_PRIORITY;
use tenure_workload::Client;
use tokio::time::sleep;
use tonic::Request;

use super::leader;
use crate::cluster::{Cluster, LIVENESS_BOUND, RETRY_DELAY, TIMEOUT, error_of, put};

use crate::rules::Rule;
use crate::server::Server;

/// The time within which leadership must move, and for which it must then stay. It includes the
/// time in which measurements from earlier faults are replaced.
const PLACEMENT_BOUND: Duration = Duration::from_secs(12);

/// Slows a member down, usually the leader, and may change a priority. Returns after a random time,
/// so that the following faults hit before, during or after the transfer.
pub(super) async fn disturb(cluster: &Cluster) {
    let mut random = cluster.split_random();
    let leader = if random.percent(70) { leader(cluster).await } else { None };
    slow_down(cluster, leader.as_ref().unwrap_or(&cluster.servers[cluster.any_member()]));
    if random.percent(60)
        && let Some(client) = cluster.dialer.root(cluster.any_member(), TIMEOUT).await
    {
        // The change may fail, like any request.
        let _ = set_own_priority(&client, random.below(3) as u32).await;
    }
    cluster.pause(5000).await;
}

pub(crate) fn end_slowdowns(cluster: &Cluster) {
    for server in &cluster.servers {
        server.machine.set_link_delay(Duration::ZERO);
        server.machine.set_disk_delay(Duration::ZERO);
    }
}

/// Checks that a healed cluster moves its leadership to the member with the highest priority, and
/// away from it when it becomes slow, but not after an operator has moved it back.
pub(crate) async fn check(cluster: &Cluster) {
    if cluster.plan.features.iter().any(|feature| feature.hides_placement()) {
        for rule in Rule::PLACEMENT {
            cluster.report.skip(rule, "a backup or damaged values move leadership too");
        }
        return;
    }
    // Connections that the faults have harmed may still break, and cause an ordinary election.
    sleep(PLACEMENT_BOUND).await;
    cluster.settle().await;
    let report = &cluster.report;
    let favourite = &cluster.servers[cluster.any_member()];
    let prefer = async |_| {
        let client = cluster.dialer.root(favourite.index, TIMEOUT).await?;
        set_own_priority(&client, u32::MAX).await
    };
    let id = report
        .within(LIVENESS_BOUND, Rule::ServiceResumes, "a priority is set", cluster.retry(prefer))
        .await;
    let moved = write_until(cluster, |leader| leader == id);
    report.within(PLACEMENT_BOUND, Rule::LeaderMoves, "the highest priority leads", moved).await;

    slow_down(cluster, favourite);
    let moved = write_until(cluster, |leader| leader != id);
    report.within(PLACEMENT_BOUND, Rule::LeaderMoves, "a slow leader is replaced", moved).await;

    let move_back = cluster.retry(async |client: Client| client.move_leader(id).await.ok());
    report.within(LIVENESS_BOUND, Rule::ServiceResumes, "move-leader succeeds", move_back).await;
    sleep(RETRY_DELAY).await;
    let before = status(cluster).await.raft_term;
    sleep(PLACEMENT_BOUND / 2).await;
    let after = status(cluster).await.raft_term;
    report.require(after == before, Rule::LeaderStays, || {
        format!("{} was chosen in term {before}, and now it is term {after}", favourite.name())
    });
    end_slowdowns(cluster);
}

fn slow_down(cluster: &Cluster, server: &Server) {
    if cluster.percent(50) {
        tracing::info!("fault: the links of {} are slow", server.name());
        server.machine.set_link_delay(Duration::from_millis(30));
    } else {
        tracing::info!("fault: the disk of {} is slow", server.name());
        server.machine.set_disk_delay(Duration::from_millis(100));
    }
}

/// Sets the priority of the member that `client` is connected to, and returns the member's id.
pub(crate) async fn set_own_priority(client: &Client, priority: u32) -> Option<u64> {
    let id = client.status().await.ok()?.header?.member_id;
    tracing::info!("operator: sets the priority of {id:x} to {priority}");
    let mut request = Request::new(MemberUpdateRequest { id, peer_urls: Vec::new() });
    request.metadata_mut().insert(SET_PRIORITY, priority.into());
    client.with_timeout(ClusterClient::new(client.grpc()).member_update(request)).await.ok()?;
    Some(id)
}

async fn status(cluster: &Cluster) -> StatusResponse {
    cluster.retry(async |client: Client| client.status().await.ok()).await
}

/// Writes until a member knows a leader whose id `is_wanted`. No write may fail because of the
/// transfer, although each requires a leader.
async fn write_until(cluster: &Cluster, is_wanted: impl Fn(u64) -> bool) {
    loop {
        let client = cluster.connect().await;
        let mut request = Request::new(put("placement", ""));
        request.metadata_mut().insert("hasleader", "true".parse().expect("ASCII"));
        let result = client.with_timeout(client.kv().put(request)).await;
        let error = result.as_ref().err().and_then(error_of);
        let has_failed = matches!(error, Some(ApiError::NoLeader | ApiError::LeaderChanged));
        if result.is_ok() || has_failed {
            cluster
                .report
                .require(!has_failed, Rule::TransferFailsNothing, || format!("{error:?}"));
        } else {
            cluster
                .report
                .skip(Rule::TransferFailsNothing, "a write has failed with another error");
        }
        // After a write, the member knows the current leader.
        if result.is_ok()
            && client.status().await.is_ok_and(|it| it.leader != 0 && is_wanted(it.leader))
        {
            return;
        }
        cluster.pause(100).await;
    }
}
