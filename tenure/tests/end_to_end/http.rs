//! The HTTP endpoints for probes and dashboards.

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::cluster::Cluster;
use crate::eventually;
use crate::in_process::dial;

/// Sends `GET path`, and returns the status and the body of the response.
pub(crate) async fn get(port: u16, path: &str) -> (u16, String) {
    let mut stream = dial(port).await.expect("the member listens");
    let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.expect("it reads");
    let mut response = String::new();
    stream.read_to_string(&mut response).await.expect("it answers");
    let (head, body) = response.split_once("\r\n\r\n").expect("a head and a body");
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    (status.expect("a status"), body.to_owned())
}

async fn get_json(port: u16, path: &str) -> (u16, serde_json::Value) {
    let (status, body) = get(port, path).await;
    (status, serde_json::from_str(&body).unwrap_or_else(|error| panic!("{path}: {error}: {body}")))
}

#[tokio::test]
#[ignore = "slow"]
async fn probes_and_dashboards_get_their_responses() {
    let mut cluster = Cluster::with_default_timeout().await;
    let leader = cluster.leader().await;
    let port = cluster.members[leader].client_port;
    let revision = cluster.members[leader].client().put("k", "v").await.expect("a put");
    let (status, version) = get_json(port, "/version").await;
    assert_eq!((status, &version["etcdserver"]), (200, &"3.7.3".into()));
    let healthy = serde_json::json!({ "health": "true", "reason": "" });
    assert_eq!(get_json(port, "/health").await, (200, healthy.clone()));
    for (name, value) in [
        ("etcd_server_has_leader", 1),
        ("etcd_server_is_leader", 1),
        ("etcd_debugging_mvcc_current_revision", revision as u64),
    ] {
        assert_eq!(cluster.members[leader].metric(name, "").await, value, "{name}");
    }
    assert_eq!(get(port, "/nothing").await.0, 404);

    for (_, member) in
        cluster.members.iter_mut().enumerate().filter(|(position, _)| *position != leader)
    {
        member.kill();
    }
    let sick = serde_json::json!({ "health": "false", "reason": "RAFT NO LEADER" });
    eventually("the leader gives up", async || {
        (get_json(port, "/health").await == (503, sick.clone())).then_some(())
    })
    .await;
    assert_eq!(
        get_json(port, "/health?serializable=true").await,
        (200, healthy),
        "alone, it is well"
    );
    assert!(get(port, "/metrics").await.1.contains("\netcd_server_has_leader 0\n"));
}
