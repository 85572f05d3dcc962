//! An operator with a password can compare and save the members that survive the loss of a quorum.

use std::time::Duration;

use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::maintenance_client::MaintenanceClient;
use tenure_api::pb::etcdserverpb::{HashKvRequest, SnapshotRequest, StatusRequest};
use tokio::time::sleep;

use crate::client::{retried, stream_channel};
use crate::cluster::{Cluster, Member};
use crate::users::{enable, get, put, refused, sign_in, with};

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_login_without_a_quorum_only_reads_that_member() {
    let mut cluster = Cluster::in_process(5, |config| config.bcrypt_cost = 4).await;
    let [port, other_port] = [0, 1].map(|at| cluster.members[at].client_port);
    let client = cluster.members[0].client();
    client.put("b", "kept").await.expect("a put");
    enable(port).await;
    // A member stores its commit index with the next entry.
    let root = sign_in(port, "root", "root's").await.expect("a token");
    client.kv.clone().put(with(&root, put("c"))).await.expect("a put");
    cluster.members[2..].iter_mut().for_each(Member::kill);
    sleep(Duration::from_secs(6)).await;

    assert_eq!(refused(sign_in(port, "root", "wrong").await), ApiError::NoLeader);
    let root = sign_in(port, "root", "root's").await.expect("a local token");
    let ann = sign_in(port, "ann", "ann's").await.expect("a local token");
    let mut maintenance = MaintenanceClient::new(stream_channel(port));
    let mut kv = client.kv.clone();
    maintenance.status(with(&root, StatusRequest {})).await.expect("the status");
    maintenance.hash_kv(with(&root, HashKvRequest::default())).await.expect("a hash");
    let snapshot = maintenance.snapshot(with(&root, SnapshotRequest {})).await.expect("a snapshot");
    assert!(snapshot.into_inner().message().await.expect("a chunk").is_some());
    let found = kv.range(with(&ann, get("b", "", true))).await.expect("a read").into_inner();
    assert_eq!(found.kvs[0].value, "kept");

    assert!(kv.range(with(&ann, get("z", "", true))).await.is_err(), "her role forbids it");
    assert!(maintenance.snapshot(with(&ann, SnapshotRequest {})).await.is_err());
    assert_eq!(refused(kv.put(with(&root, put("b"))).await), ApiError::NoLeader);
    let mut other = MaintenanceClient::new(stream_channel(other_port));
    let elsewhere = other.status(with(&root, StatusRequest {})).await;
    assert_eq!(refused(elsewhere), ApiError::InvalidAuthToken);

    cluster.members[1].kill();
    cluster.launch(1);
    sleep(Duration::from_secs(6)).await;
    let token = sign_in(other_port, "root", "root's").await.expect("also after a restart");
    let mut other = MaintenanceClient::new(stream_channel(other_port));
    other.status(with(&token, StatusRequest {})).await.expect("the status");

    cluster.launch(2);
    sleep(Duration::from_secs(10)).await;
    let afterwards = kv.range(with(&root, get("b", "", true))).await;
    assert_eq!(refused(afterwards), ApiError::InvalidAuthToken);
    let ordinary = retried(|| sign_in(port, "root", "root's")).await.expect("an ordinary token");
    kv.put(with(&ordinary, put("b"))).await.expect("a put");

    cluster.members[2].kill();
    sleep(Duration::from_secs(8)).await;
    let in_next_outage = kv.range(with(&root, get("b", "", true))).await;
    assert_eq!(refused(in_next_outage), ApiError::InvalidAuthToken);
}
