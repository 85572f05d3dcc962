//! Slow members and election priorities, and the check that leadership follows them.

use std::time::Duration;

use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::cluster_client::ClusterClient;
use tenure_api::pb::etcdserverpb::{MemberUpdateRequest, StatusResponse};
use tenure_api::priority::SET_PRIORITY;
use tenure_workload::{Client, Environment, RETRY_DELAY, Rule, TIMEOUT, error_of, put};
use tokio::time::{sleep, timeout};
use tonic::Request;

use super::leader;
use crate::clients::scrape;
use crate::cluster::{Cluster, LIVENESS_BOUND};

use crate::server::Server;

/// The time within which leadership must move, and for which it must then stay. It includes the
/// time in which measurements from earlier faults are replaced.
const PLACEMENT_BOUND: Duration = Duration::from_secs(12);

/// The reason why a check of who leads cannot be judged.
pub(crate) const IMPEDED: &str = "lost values or a failing backup have moved leadership";

/// Slows a member down, usually the leader, and may change a priority. Returns after a random time,
/// so that the following faults hit before, during or after the transfer.
pub(super) async fn disturb(cluster: &Cluster) {
    let mut random = cluster.split_random();
    let leader = if random.percent(70) { leader(cluster).await } else { None };
    let server = leader.unwrap_or_else(|| cluster.servers[cluster.any_member()].clone());
    random.pick(&Slowdown::ALL).impose(&server);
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
        server.machine.set_cpu_throttle(Duration::ZERO, Duration::ZERO);
    }
}

/// Checks that a healed cluster moves its leadership to the member with the highest priority, keeps
/// it there while all members are slow, and moves it away when only that member is slow, but not
/// after an operator has moved it back.
pub(crate) async fn check(cluster: &Cluster) {
    // A leader that cannot reach the bucket gives way too.
    let _turn = cluster.bucket_turn.lock().await;
    // Connections that the faults have harmed may still break, and cause an ordinary election.
    sleep(PLACEMENT_BOUND).await;
    cluster.settle().await;
    let report = &cluster.report;
    let judge = Judge { cluster, impeded_before: impeded_transfers(cluster).await };
    let favourite = &cluster.servers[cluster.any_member()];
    let prefer = async |_| {
        let client = cluster.dialer.root(favourite.index, TIMEOUT).await?;
        set_own_priority(&client, u32::MAX).await
    };
    let id = report
        .within(LIVENESS_BOUND, Rule::ServiceResumes, "a priority is set", cluster.retry(prefer))
        .await;
    judge.moves("the highest priority leads", |leader| leader == id).await;

    // Members notice a change one after the other, but a transfer needs a lasting difference.
    let slowdown = cluster.split_random().pick(&Slowdown::ALL);
    cluster.servers.iter().for_each(|server| slowdown.impose(server));
    judge.stays("all members are slow").await;

    end_slowdowns(cluster);
    slowdown.impose(favourite);
    judge.moves("a slow leader is replaced", |leader| leader != id).await;

    let move_back = cluster.retry(async |client: Client| client.move_leader(id).await.ok());
    report.within(LIVENESS_BOUND, Rule::ServiceResumes, "move-leader succeeds", move_back).await;
    sleep(RETRY_DELAY).await;
    judge.stays("an operator has chosen the leader").await;
    end_slowdowns(cluster);
}

/// The checks of who leads, while clients write.
struct Judge<'a> {
    cluster: &'a Cluster,
    impeded_before: Vec<u64>,
}

impl Judge<'_> {
    async fn moves(&self, what: &str, is_wanted: impl Fn(u64) -> bool) {
        let has_moved = timeout(PLACEMENT_BOUND, self.write_until(is_wanted)).await.is_ok();
        self.require(has_moved, Rule::LeaderMoves, format!("not in {PLACEMENT_BOUND:?}: {what}"))
            .await;
    }

    async fn stays(&self, what: &str) {
        let before = status(self.cluster).await.raft_term;
        let _ = timeout(PLACEMENT_BOUND / 2, self.write_until(|_| false)).await;
        let after = status(self.cluster).await.raft_term;
        let what = format!("{what}, and term {after} follows term {before}");
        self.require(after == before, Rule::LeaderStays, what).await;
    }

    async fn require(&self, holds: bool, rule: Rule, what: String) {
        let is_excused = !holds && impeded_transfers(self.cluster).await != self.impeded_before;
        self.cluster.report.require_unless(is_excused.then_some(IMPEDED), holds, rule, || what);
    }

    /// Writes until a member knows a leader whose id `is_wanted`. No write may fail because of a
    /// transfer, although each requires a leader.
    async fn write_until(&self, is_wanted: impl Fn(u64) -> bool) {
        loop {
            let client = self.cluster.connect().await;
            let mut request = Request::new(put("placement", ""));
            request.metadata_mut().insert("hasleader", "true".parse().expect("ASCII"));
            let result = client.with_timeout(client.kv().put(request)).await;
            let error = result.as_ref().err().and_then(error_of);
            let has_failed = matches!(error, Some(ApiError::NoLeader | ApiError::LeaderChanged));
            if result.is_ok() || has_failed {
                self.require(!has_failed, Rule::TransferFailsNothing, format!("{error:?}")).await;
            } else {
                let reason = "a write has failed with another error";
                self.cluster.report.skip(Rule::TransferFailsNothing, reason);
            }
            // After a write, the member knows the current leader.
            if result.is_ok()
                && client.status().await.is_ok_and(|it| it.leader != 0 && is_wanted(it.leader))
            {
                return;
            }
            self.cluster.pause(200).await;
        }
    }
}

/// A way in which a member is clearly slower than its peers, and far from failing.
#[derive(Clone, Copy, Debug)]
enum Slowdown {
    Links,
    Disk,
    Cpu,
}

impl Slowdown {
    const ALL: [Slowdown; 3] = [Slowdown::Links, Slowdown::Disk, Slowdown::Cpu];

    fn impose(self, server: &Server) {
        tracing::info!("fault: {} is slow: {self:?}", server.name());
        let milliseconds = Duration::from_millis;
        match self {
            Slowdown::Links => server.machine.set_link_delay(milliseconds(30)),
            Slowdown::Disk => server.machine.set_disk_delay(milliseconds(100)),
            Slowdown::Cpu => server.machine.set_cpu_throttle(milliseconds(60), milliseconds(80)),
        }
    }
}

/// Returns the number of transfers that each server has started because of an impediment.
pub(crate) async fn impeded_transfers(cluster: &Cluster) -> Vec<u64> {
    let mut counts = Vec::new();
    for server in &cluster.servers {
        let metrics = scrape(cluster, server.index).await.unwrap_or_default();
        let impeded = metrics.iter().find(|(name, _)| name.contains(r#"cause="impeded""#));
        counts.push(impeded.map_or(0, |(_, &count)| count as u64));
    }
    counts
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
