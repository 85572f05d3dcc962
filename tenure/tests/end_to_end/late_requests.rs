//! A client controls when its request is complete. Its permissions must be checked at that time,
//! not when it sent the headers.

use std::time::Duration;

use bytes::Bytes;
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use http::Request;
use prost::Message;
use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb as pb;
use tonic::Status;

use crate::cluster::Cluster;
use crate::grpc::{connect, framed};
use crate::users::{auth, enable, get, put, sign_in, with};

/// Returns valid requests for a range of methods that read or change the cluster's state, each with
/// the name of its method.
fn requests() -> Vec<(&'static str, Bytes)> {
    fn encoded(path: &'static str, message: &impl Message) -> (&'static str, Bytes) {
        (path, framed(message))
    }
    let peer_urls = vec!["http://127.0.0.1:1".to_owned()];
    vec![
        encoded("KV/Range", &get("z", "", true)),
        encoded("KV/Put", &put("z")),
        encoded("KV/Compact", &pb::CompactionRequest { revision: 1, physical: false }),
        encoded("Lease/LeaseGrant", &pb::LeaseGrantRequest { id: 0, ttl: 60 }),
        encoded("Lease/LeaseLeases", &()),
        encoded(
            "Cluster/MemberAdd",
            &pb::MemberAddRequest { peer_urls: peer_urls.clone(), is_learner: true },
        ),
        encoded("Cluster/MemberRemove", &pb::MemberRemoveRequest { id: 7 }),
        encoded("Cluster/MemberUpdate", &pb::MemberUpdateRequest { id: 7, peer_urls }),
        encoded("Cluster/MemberPromote", &pb::MemberPromoteRequest { id: 7 }),
        encoded("Cluster/MemberList", &()),
        encoded("Maintenance/Alarm", &()),
        encoded("Maintenance/Status", &()),
        encoded("Maintenance/Defragment", &()),
        encoded("Maintenance/Hash", &()),
        encoded("Maintenance/HashKV", &()),
        encoded("Maintenance/Snapshot", &()),
        encoded("Maintenance/MoveLeader", &pb::MoveLeaderRequest { target_id: 7 }),
        encoded(
            "Maintenance/Downgrade",
            &pb::DowngradeRequest { action: 0, version: "3.6".into() },
        ),
        encoded("Auth/UserList", &()),
        encoded("Auth/RoleList", &()),
        encoded("Auth/AuthDisable", &()),
    ]
}

/// A call that has sent its message, but has not yet closed its request stream.
struct Unfinished {
    method: &'static str,
    request: SendStream<Bytes>,
    response: ResponseFuture,
}

async fn begin(
    connection: &SendRequest<Bytes>,
    method: &'static str,
    body: Bytes,
    token: &str,
) -> Unfinished {
    let mut head = Request::post(format!("http://localhost/etcdserverpb.{method}"));
    head = head.header("content-type", "application/grpc");
    if !token.is_empty() {
        head = head.header("token", token);
    }
    let mut connection = connection.clone().ready().await.expect("a stream");
    let (response, mut request) =
        connection.send_request(head.body(()).expect("a head"), false).expect("sent");
    request.send_data(body, false).expect("it is sent");
    Unfinished { method, request, response }
}

/// Begins a call for each request that `requests()` returns, without finishing it, and waits until
/// the member has seen all their headers.
async fn begin_all(port: u16, token: &str) -> Vec<Unfinished> {
    let connection = connect(port).await;
    let mut calls = Vec::new();
    for (method, body) in requests() {
        calls.push(begin(&connection, method, body, token).await);
    }
    finish(begin(&connection, "KV/Range", framed(&get("b", "", false)), token).await).await;
    calls
}

/// Closes the call's request stream. Returns the error, if the call was rejected.
async fn finish(mut call: Unfinished) -> Option<ApiError> {
    // Sending fails if the member has already responded.
    let _ = call.request.send_data(Bytes::new(), true);
    let response = call.response.await.expect("a response");
    ApiError::from_message(Status::from_header_map(response.headers())?.message())
}

async fn assert_all_fail(calls: Vec<Unfinished>, expected: ApiError) {
    for call in calls {
        let method = call.method;
        assert_eq!(finish(call).await, Some(expected), "{method}");
    }
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_call_started_before_auth_was_enabled_needs_authentication() {
    let cluster = Cluster::in_process(1, |_| ()).await;
    let port = cluster.members[0].client_port;
    let calls = begin_all(port, "").await;
    enable(port).await;
    assert_all_fail(calls, ApiError::UserEmpty).await;
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_call_does_not_outlast_its_user() {
    let cluster = Cluster::in_process(1, |_| ()).await;
    let port = cluster.members[0].client_port;
    enable(port).await;
    let root = sign_in(port, "root", "root's").await.expect("a token");
    let grant = pb::AuthUserGrantRoleRequest { user: "ann".into(), role: "root".into() };
    auth(port).user_grant_role(with(&root, grant)).await.expect("root may");
    let calls = begin_all(port, &sign_in(port, "ann", "ann's").await.expect("a token")).await;
    let delete = pb::AuthUserDeleteRequest { name: "ann".into() };
    auth(port).user_delete(with(&root, delete)).await.expect("root may");
    assert_all_fail(calls, ApiError::InvalidAuthToken).await;
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_token_that_expires_between_the_headers_and_the_message_is_refused() {
    let cluster =
        Cluster::in_process(1, |config| config.auth_token_ttl = Duration::from_secs(2)).await;
    let port = cluster.members[0].client_port;
    enable(port).await;
    let token = sign_in(port, "root", "root's").await.expect("a token");
    let mut connection = connect(port).await;
    let mut calls = Vec::new();
    for (method, message) in
        [("Range", framed(&get("z", "", true))), ("Put", framed(&put("z"))), ("Txn", framed(&()))]
    {
        let request = Request::post(format!("http://localhost/etcdserverpb.KV/{method}"));
        let request = request.header("content-type", "application/grpc").header("token", &token);
        connection = connection.ready().await.expect("a stream");
        calls.push((
            message,
            connection
                .send_request(request.body(()).expect("a request"), false)
                .expect("it is sent"),
        ));
    }
    // Any request with the token would renew it, so the test cannot poll for its expiry.
    tokio::time::sleep(Duration::from_secs(5)).await;
    for (message, (response, mut request)) in calls {
        request.send_data(message, true).expect("it is open");
        let status = Status::from_header_map(response.await.expect("a response").headers());
        assert_eq!(status.expect("a refusal").message(), ApiError::InvalidAuthToken.message());
    }
}
