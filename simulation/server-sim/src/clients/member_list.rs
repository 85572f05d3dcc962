//! A client that reads the member list as soon as a new member serves, as clients do that discover
//! their endpoints.

use std::rc::Rc;
use std::time::Duration;

use tenure_api::pb::etcdserverpb::cluster_client::ClusterClient;
use tenure_api::pb::etcdserverpb::{MemberListRequest, MemberListResponse};
use tenure_workload::{RETRY_DELAY, Rule, get};
use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;
use crate::plan::Feature;

/// The time from the start of a run in which no member can have given up on publishing its URLs.
const LIMIT: Duration = Duration::from_secs(2);

/// Checks that a member lists its own client URLs once it serves. Call it at the start of a run.
pub(crate) async fn check_published(cluster: Rc<Cluster>, member: usize) {
    let began = Instant::now();
    let list = loop {
        // A login would delay the first request, so it is left out while that is possible.
        let logs_in = cluster.plan.has(Feature::RootPassword) || began.elapsed() > LIMIT;
        match list_after_read(&cluster, member, logs_in).await {
            Some(list) => break list,
            None => sleep(RETRY_DELAY).await,
        }
    };
    let id = list.header.unwrap_or_default().member_id;
    let lacks_urls = list.members.iter().any(|it| it.id == id && it.client_urls.is_empty());
    let excuse = (began.elapsed() > LIMIT).then_some("the member may have given up publishing");
    cluster.report.require_unless(excuse, !lacks_urls, Rule::ServingMemberListed, || {
        format!("n{} serves, but lists no client URL for itself", member + 1)
    });
}

async fn list_after_read(
    cluster: &Cluster,
    member: usize,
    logs_in: bool,
) -> Option<MemberListResponse> {
    let dialer = &cluster.dialer;
    let client = if logs_in {
        dialer.root(member, LIMIT).await
    } else {
        dialer.anonymous(member, LIMIT).await
    }?;
    client.with_timeout(client.kv().range(get("health"))).await.ok()?;
    let request = MemberListRequest::default();
    client.with_timeout(ClusterClient::new(client.grpc()).member_list(request)).await.ok()
}
