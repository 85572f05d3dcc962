//! A client that reads the member list as soon as a new member serves, as clients do that discover
//! their endpoints.

use std::rc::Rc;
use std::time::Duration;

use tenure_api::pb::etcdserverpb::cluster_client::ClusterClient;
use tenure_api::pb::etcdserverpb::{MemberListRequest, MemberListResponse};
use tokio::time::{sleep, timeout};

use crate::cluster::{Cluster, RETRY_DELAY, get};
use crate::rules::Rule;

/// The time from the start of a run in which no member can have given up on publishing its URLs.
const LIMIT: Duration = Duration::from_secs(2);

/// Checks that a member lists its own client URLs once it serves. Call it at the start of a run.
pub(crate) async fn check_published(cluster: Rc<Cluster>, member: usize) {
    let first_list = async {
        loop {
            match list_after_read(&cluster, member).await {
                Some(list) => return list,
                None => sleep(RETRY_DELAY).await,
            }
        }
    };
    let Ok(list) = timeout(LIMIT, first_list).await else { return };
    let id = list.header.unwrap_or_default().member_id;
    let lacks_urls = list.members.iter().any(|it| it.id == id && it.client_urls.is_empty());
    cluster.report.require(!lacks_urls, Rule::ServingMemberListed, || {
        format!("n{} serves, but lists no client URL for itself", member + 1)
    });
}

async fn list_after_read(cluster: &Cluster, member: usize) -> Option<MemberListResponse> {
    let client = cluster.dialer.anonymous(member, LIMIT).await?;
    client.kv().range(get("health")).await.ok()?;
    let request = MemberListRequest::default();
    Some(ClusterClient::new(client.grpc()).member_list(request).await.ok()?.into_inner())
}
