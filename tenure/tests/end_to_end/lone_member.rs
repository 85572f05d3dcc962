//! A member that starts without a quorum has only the state of its last checkpoint, and must not
//! serve that stale state.

use tenure_api::pb::etcdserverpb as pb;
use tenure_api::pb::etcdserverpb::maintenance_client::MaintenanceClient;
use tenure_api::pb::etcdserverpb::watch_client::WatchClient;
use tonic::codegen::tokio_stream;
use tonic::{Code, Status};

use crate::client::stream_channel;
use crate::cluster::{Cluster, Member};
use crate::eventually;
use crate::users::get;

/// Makes the calls that a member serves from its local state, and returns the error of each, if
/// any.
async fn local_reads(member: &Member) -> Vec<Option<Status>> {
    let mut maintenance = MaintenanceClient::new(stream_channel(member.client_port));
    let mut watch = WatchClient::new(stream_channel(member.client_port));
    vec![
        member.client().kv.range(get("k", "", true)).await.err(),
        maintenance.snapshot(pb::SnapshotRequest {}).await.err(),
        maintenance.hash(pb::HashRequest {}).await.err(),
        maintenance.hash_kv(pb::HashKvRequest::default()).await.err(),
        watch.watch(tokio_stream::pending::<pb::WatchRequest>()).await.err(),
    ]
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_lone_member_refuses_reads_backups_and_watches_until_caught_up() {
    let mut cluster =
        Cluster::in_process(3, |config| config.drain_without_leader = tenure_server::Draining::Off)
            .await;
    let client = cluster.members[0].client();
    eventually("a put", async || client.put("k", "v").await.ok()).await;
    cluster.members.iter_mut().for_each(Member::kill);
    cluster.launch(0);
    let status = eventually("it tells its status", async || client.status().await.ok()).await;
    assert_eq!(status.header.expect("a header").revision, 0, "it does not know");
    for error in local_reads(&cluster.members[0]).await {
        let error = error.expect("it is refused");
        assert!(
            error.code() == Code::Unavailable && error.message().contains("--force-new-cluster"),
            "{error}"
        );
    }
    cluster.launch(1);
    cluster.healthy().await;
    // Once the member has caught up, it keeps serving local reads without a quorum.
    cluster.members[1].kill();
    assert!(local_reads(&cluster.members[0]).await.iter().all(Option::is_none));
    assert_eq!(
        client.kv.clone().range(get("k", "", true)).await.expect("a read").into_inner().count,
        1
    );
}

/// A member that restarts while the other two are down must reject even local reads. Its checkpoint
/// covers its whole log, but it cannot know whether the other members have enabled authentication
/// in the meantime.
#[tokio::test(flavor = "local", start_paused = true)]
async fn a_lone_member_serves_no_keys_with_possibly_stale_auth_state() {
    let mut cluster = Cluster::in_process(3, |config| config.snapshot_count = 1).await;
    cluster.members[0].client().put("k", "v").await.expect("a put");
    let member = &cluster.members[0];
    let index =
        async |stage: &str| member.metric("tenure_log_index", &format!("stage=\"{stage}\"")).await;
    eventually("a checkpoint", async || {
        (index("checkpointed").await == index("appended").await).then_some(())
    })
    .await;
    cluster.members.iter_mut().for_each(Member::kill);
    cluster.launch(0);
    eventually("it tells its status", async || cluster.members[0].client().status().await.ok())
        .await;
    assert!(local_reads(&cluster.members[0]).await.iter().all(Option::is_some));
}
