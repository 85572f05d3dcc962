//! A read replica. It usually takes the place of a voter, so it suffers the same faults, and the
//! clients' checkers hold it to the same guarantees. Where no voter can be taken away, it runs on
//! the spare machine.

use std::rc::Rc;
use std::sync::atomic::Ordering;

use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::cluster_client::ClusterClient;
use tenure_api::pb::etcdserverpb::{MemberAddRequest, MemberPromoteRequest};
use tenure_workload::{Client, Environment, RETRY_DELAY, Rule, TIMEOUT, error_of};
use tokio::time::sleep;
use tonic::Request;
use tonic::metadata::MetadataValue;

use super::{add, let_members_meet, retire};
use crate::clients::scrape;
use crate::cluster::{Cluster, LIVENESS_BOUND};
use crate::faults;
use crate::server::{MEMORY_BYTES, PEER_PORT, Server, url};

/// The memory limit of the replica, which is below any that a voter has.
const SMALL_BYTES: u64 = 15 << 20;

/// Adds a small read replica, injects faults, checks the replica, and restores the former members.
pub(crate) async fn run_read_replica(cluster: &Cluster) {
    let is_spare = cluster.plan.is_declared || cluster.servers.len() == 1;
    let server = if is_spare { &cluster.spare } else { &cluster.servers[cluster.any_member()] };
    make_read_replica(cluster, server).await;
    server.stop().await;
    server.memory_bytes.store(SMALL_BYTES, Ordering::Relaxed);
    server.start();
    faults::inject_and_check(cluster, cluster.time_up_to(8000)).await;
    await_service(cluster, server).await;
    cluster
        .report
        .within(LIVENESS_BOUND, Rule::ReadReplica, "a promotion is refused", async {
            while try_promotion(cluster, server).await.is_none() {
                sleep(RETRY_DELAY).await;
            }
        })
        .await;
    check_budget(cluster, server).await;

    let restore = async {
        retire(cluster, server).await;
        server.is_read_replica.set(false);
        server.memory_bytes.store(MEMORY_BYTES, Ordering::Relaxed);
        if !is_spare {
            add(cluster, server).await;
        }
    };
    cluster.report.within(LIVENESS_BOUND, Rule::AdviceWorks, "a replica is removed", restore).await;
}

/// Replaces the member on `server`, if there is one, by a read replica, and waits until it serves.
pub(super) async fn make_read_replica(cluster: &Cluster, server: &Rc<Server>) {
    let_members_meet(cluster).await;
    let replace = async {
        retire(cluster, server).await;
        cluster.retry(async |client| announce(&client, server).await).await;
        server.is_read_replica.set(true);
        // This finds the member announced already, and starts it.
        add(cluster, server).await;
    };
    cluster.report.within(LIVENESS_BOUND, Rule::AdviceWorks, "a replica is added", replace).await;
    await_service(cluster, server).await;
}

async fn announce(client: &Client, server: &Server) -> Option<()> {
    let peer_urls = vec![url(server.index, PEER_PORT).to_string()];
    let mut request = Request::new(MemberAddRequest { peer_urls, is_learner: true });
    request.metadata_mut().insert("tenure-read-replica", MetadataValue::from_static("true"));
    match client.with_timeout(ClusterClient::new(client.grpc()).member_add(request)).await {
        Ok(_) => Some(()),
        Err(status) => (error_of(&status) == Some(ApiError::PeerUrlExist)).then_some(()),
    }
}

async fn await_service(cluster: &Cluster, server: &Server) {
    let wait = async {
        while !cluster.serves(server).await {
            sleep(RETRY_DELAY).await;
        }
    };
    cluster.report.within(LIVENESS_BOUND, Rule::ServiceResumes, "a replica serves", wait).await;
}

/// Requests the replica's promotion, as a tool for etcd would. Returns `Some` if that is refused.
async fn try_promotion(cluster: &Cluster, server: &Server) -> Option<()> {
    let client = cluster.dialer.root(server.index, TIMEOUT).await?;
    let status = client.status().await.ok()?;
    cluster
        .report
        .require(status.is_learner, Rule::ReadReplica, || format!("{} votes", server.name()));
    let request = MemberPromoteRequest { id: status.header?.member_id };
    let result =
        client.with_timeout(ClusterClient::new(client.grpc()).member_promote(request)).await;
    (error_of(&result.err()?) == Some(ApiError::MemberNotLearner)).then_some(())
}

async fn check_budget(cluster: &Cluster, replica: &Server) {
    for voter in cluster.servers.iter().filter(|it| it.index != replica.index) {
        let samples = scrape(cluster, voter.index).await.unwrap_or_default();
        let Some(&limit) = samples.get("tenure_index_limit_bytes") else {
            cluster.report.skip(Rule::ReadReplica, "a voter reports no memory limit");
            continue;
        };
        cluster.report.require(limit as u64 != SMALL_BYTES / 3 * 2, Rule::ReadReplica, || {
            format!("{} is limited by the memory of {}", voter.name(), replica.name())
        });
    }
}
