//! A member that stays a learner for a while. The clients do not know that, so their checkers hold
//! the learner to the same guarantees as a voter.

use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::cluster_client::ClusterClient;
use tenure_api::pb::etcdserverpb::{MemberAddRequest, MemberPromoteRequest};
use tenure_workload::{Client, Environment, RETRY_DELAY, Rule, TIMEOUT, error_of};
use tokio::time::sleep;

use super::{add, let_members_meet, retire};
use crate::cluster::{Cluster, LIVENESS_BOUND};
use crate::server::{PEER_PORT, Server, url};

/// Replaces a member by a learner, runs `faults`, and then promotes the learner.
pub(crate) async fn with_learner(cluster: &Cluster, faults: impl Future<Output = ()>) {
    let_members_meet(cluster).await;
    let server = &cluster.servers[cluster.any_member()];
    let replace = async {
        retire(cluster, server).await;
        cluster.retry(async |client| announce_learner(&client, server).await).await;
        // This finds the member announced already, and starts it.
        add(cluster, server).await;
    };
    cluster.report.within(LIVENESS_BOUND, Rule::AdviceWorks, "a learner is added", replace).await;
    faults.await;
    let promote = async {
        while !cluster.serves(server).await || promote_itself(cluster, server).await.is_none() {
            sleep(RETRY_DELAY).await;
        }
    };
    cluster.report.within(LIVENESS_BOUND, Rule::ServiceResumes, "a learner serves", promote).await;
}

async fn announce_learner(client: &Client, server: &Server) -> Option<()> {
    let peer_urls = vec![url(server.index, PEER_PORT).to_string()];
    let request = MemberAddRequest { peer_urls, is_learner: true };
    match client.with_timeout(ClusterClient::new(client.grpc()).member_add(request)).await {
        Ok(_) => Some(()),
        Err(status) => (error_of(&status) == Some(ApiError::PeerUrlExist)).then_some(()),
    }
}

/// Sends a learner the request for its own promotion, which it has to forward.
async fn promote_itself(cluster: &Cluster, server: &Server) -> Option<()> {
    tracing::info!("operator: promotes {}", server.name());
    let client = cluster.dialer.root(server.index, TIMEOUT).await?;
    let request = MemberPromoteRequest { id: client.status().await.ok()?.header?.member_id };
    match client.with_timeout(ClusterClient::new(client.grpc()).member_promote(request)).await {
        Ok(_) => Some(()),
        Err(status) => (error_of(&status) == Some(ApiError::MemberNotLearner)).then_some(()),
    }
}
