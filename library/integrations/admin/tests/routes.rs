//! Tests of all routes, on a simulated cluster.

use std::time::Duration;

use http::Request;
use http_body_util::{BodyExt, Full};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tenure_admin::Admin;
use tenure_runtime::testing::Cluster;
use tenure_runtime::{Bytes, Context, Member, StateMachine};
use tokio::time::sleep;
use tower_service::Service;

#[derive(Default, Serialize, Deserialize)]
struct Text(String);

impl StateMachine for Text {
    type Command = String;
    type Output = ();
    type Event = ();

    fn apply(&mut self, _: &mut Context, text: &String) {
        self.0.push_str(text);
    }

    tenure_runtime::serde_snapshots!();
}

/// Sends a request such as `GET /health`, or `PUT /leader {}`.
async fn send(member: &Member<Text>, request: &str) -> (u16, Bytes) {
    let mut parts = request.splitn(3, ' ');
    let request = Request::builder()
        .method(parts.next().unwrap())
        .uri(parts.next().unwrap())
        .header("content-type", "application/json")
        .body(Full::<Bytes>::from(parts.next().unwrap_or_default().to_owned()));
    let response = Admin::new(member.clone()).call(request.unwrap()).await.unwrap();
    (response.status().as_u16(), response.into_body().collect().await.unwrap().to_bytes())
}

async fn ok(member: &Member<Text>, request: &str) -> Value {
    let (status, body) = send(member, request).await;
    assert_eq!(status, 200, "{request}: {body:?}");
    serde_json::from_slice(&body).unwrap()
}

async fn start(cluster: &Cluster) -> Vec<Member<Text>> {
    let members = cluster.start_all(Text::default).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    members
}

#[tokio::test(start_paused = true)]
async fn members_are_added_changed_and_removed() {
    let cluster = Cluster::new(1, 3);
    let members = start(&cluster).await;
    let addition = json!({ "peer_url": cluster.url(3), "role": "learner" });
    let id = ok(&members[0], &format!("POST /members {addition}")).await["id"].clone();
    let promote = format!("POST /members/{}/promote {{}}", id.as_str().unwrap());
    assert_eq!(send(&members[1], &format!("POST /members {addition}")).await.0, 409);
    assert_eq!(send(&members[0], &promote).await.0, 409);
    let _added = cluster.start(3, Text::default()).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    ok(&members[1], &promote).await;
    let list = ok(&members[2], r#"PATCH /members/m3 {"election_priority": 7}"#).await;
    let added = list["members"].as_array().unwrap().iter().find(|it| it["id"] == id).unwrap();
    assert_eq!([&added["role"], &added["election_priority"]], [&json!("voter"), &json!(7)]);
    let list = ok(&members[0], "DELETE /members/m3").await;
    assert_eq!(list["members"].as_array().unwrap().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn leadership_is_transferred_by_the_leader() {
    let members = start(&Cluster::new(1, 3)).await;
    let number = members.iter().position(|it| it.leadership().borrow().is_leader).unwrap();
    let next = (number + 1) % 3;
    let request = format!(r#"PUT /leader {{"member": "m{next}"}}"#);
    assert_eq!(send(&members[next], &request).await.0, 421);
    assert_eq!(ok(&members[number], &request).await["leader"]["name"], format!("m{next}"));
    assert_eq!(ok(&members[next], "GET /status").await["is_leader"], true);
    assert_ne!(ok(&members[next], "PUT /leader {}").await["leader"]["name"], format!("m{next}"));
}

#[tokio::test(start_paused = true)]
async fn a_member_without_a_quorum_is_unhealthy_and_has_no_backup() {
    let cluster = Cluster::new(1, 3);
    let members = start(&cluster).await;
    assert_eq!(ok(&members[0], "GET /health").await["healthy"], true);
    cluster.isolate(0);
    for request in ["GET /health", "GET /backup"] {
        assert_eq!(send(&members[0], request).await.0, 503);
    }
    let metrics = send(&members[0], "GET /metrics").await.1;
    assert!(String::from_utf8_lossy(&metrics).contains("raft_has_leader 0"));
    assert_eq!(ok(&members[0], "GET /leader").await["leader"], Value::Null);
}

#[tokio::test(start_paused = true)]
async fn a_backup_restores() {
    let members = start(&Cluster::new(1, 3)).await;
    members[0].propose("x".repeat(1 << 20)).await.unwrap();
    let backup = send(&members[1], "GET /backup").await.1;
    let cluster = Cluster::new(2, 1);
    tenure_runtime::restore(&cluster.options(0), Text::default(), &backup[..]).await.unwrap();
    let restored = cluster.start(0, Text::default()).await.unwrap();
    assert_eq!(restored.read(|text| text.0.len()).await, Ok(1 << 20));
}

#[tokio::test(start_paused = true)]
async fn bad_requests_get_errors() {
    let members = start(&Cluster::new(1, 1)).await;
    for (request, status) in [
        ("GET /", 404),
        ("POST /health", 405),
        ("DELETE /members/nobody", 404),
        ("DELETE /members/m0", 409),
        ("POST /members {", 400),
        (r#"POST /members {"peer_url": "nowhere"}"#, 400),
        (r#"PATCH /members/m0 {"priority": 1}"#, 400),
        (&format!("PUT /leader {}{{}}", " ".repeat(1 << 20)), 400),
    ] {
        let response = send(&members[0], request).await;
        assert_eq!(response.0, status, "{request:.50}");
        assert!(serde_json::from_slice::<Value>(&response.1).unwrap()["error"].is_string());
    }
}
