//! Token expiry: an expired token grants no access, and does not keep its client from getting a new
//! token.

use std::time::Duration;

use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb as pb;
use tenure_api::pb::etcdserverpb::watch_client::WatchClient;
use tenure_api::pb::etcdserverpb::watch_request::RequestUnion;
use tenure_client::Credentials;
use tokio::sync::mpsc;
use tokio::time::sleep;
use tonic::codegen::tokio_stream;
use tonic::codegen::tokio_stream::wrappers::ReceiverStream;

use crate::client::stream_channel;
use crate::cluster::Cluster;
use crate::eventually;
use crate::users::{FLAGS, auth, enable, get, put, refused, sign_in, with};

/// Starts one member with authentication enabled, which issues JWTs with the lifetime `ttl`.
async fn with_jwt(ttl: &str) -> Cluster {
    let secret = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&secret, "a secret for this test").expect("it is written");
    let flag = format!(
        "--auth-token=jwt,sign-method=HS256,ttl={ttl},priv-key={}",
        secret.path().display()
    );
    let cluster = Cluster::with_flags(1, &[&FLAGS[..], &[&flag]].concat()).await;
    enable(cluster.members[0].client_port).await;
    cluster
}

/// `Authenticate` must succeed even if the call carries an invalid token, because etcd's Go client
/// sends its old token with every call.
#[tokio::test]
async fn authenticate_ignores_a_stale_token() {
    let own = Cluster::with_flags(1, &FLAGS).await;
    enable(own.members[0].client_port).await;
    for cluster in [own, with_jwt("5m").await] {
        let request = pb::AuthenticateRequest { name: "ann".into(), password: "ann's".into() };
        let mut auth = auth(cluster.members[0].client_port);
        let token = auth
            .authenticate(with("an.old.token", request))
            .await
            .expect("a token")
            .into_inner()
            .token;
        cluster.members[0].client().kv.put(with(&token, put("b"))).await.expect("she may");
    }
}

/// A watch that is created with an invalid token must get a response with `canceled` set, not a
/// stream error. jetcd 0.8.7 authenticates again after such a response, but abandons a watch whose
/// stream fails.
#[tokio::test]
async fn a_new_stream_with_an_invalid_token_cancels_its_watches() {
    let cluster = Cluster::with_flags(1, &FLAGS).await;
    let port = cluster.members[0].client_port;
    enable(port).await;
    let create = pb::WatchCreateRequest { key: "b".into(), ..pb::WatchCreateRequest::default() };
    let creates = tokio_stream::once(pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    });
    let watching =
        WatchClient::new(stream_channel(port)).watch(with("an.old.token", creates)).await;
    let response = watching
        .expect("a stream")
        .into_inner()
        .message()
        .await
        .expect("it goes on")
        .expect("a response");
    assert_eq!((response.created, response.canceled, response.watch_id), (true, true, -1));
    assert_eq!(
        response.cancel_reason,
        "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"
    );
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_restart_does_not_revive_an_expired_token() {
    let mut cluster =
        Cluster::in_process(1, |config| config.auth_token_ttl = Duration::from_secs(2)).await;
    let port = cluster.members[0].client_port;
    enable(port).await;
    let ann = sign_in(port, "ann", "ann's").await.expect("a token");
    // The token must expire without any new entry in the log.
    sleep(Duration::from_millis(2500)).await;
    cluster.members[0].kill();
    cluster.launch(0);
    eventually("it serves", async || sign_in(port, "root", "root's").await.ok()).await;
    let read = cluster.members[0].client().kv.range(with(&ann, get("b", "", false))).await;
    assert_eq!(refused(read), ApiError::InvalidAuthToken);
}

#[tokio::test]
#[ignore = "slow"]
async fn an_open_stream_takes_no_requests_after_its_token_has_expired() {
    let cluster = with_jwt("5s").await;
    let port = cluster.members[0].client_port;
    let mut client = cluster.members[0].client();
    let ann = sign_in(port, "ann", "ann's").await.expect("a token");
    let (creates, create_stream) = mpsc::channel(1);
    let (renewals, renewal_stream) = mpsc::channel(1);
    let mut watch = WatchClient::new(stream_channel(port));
    let watching =
        watch.watch(with(&ann, ReceiverStream::new(create_stream))).await.expect("a stream");
    let renewing =
        client.lease.lease_keep_alive(with(&ann, ReceiverStream::new(renewal_stream))).await;
    let renewing = renewing.expect("a stream");
    eventually("the token expires", async || {
        client.kv.range(with(&ann, get("b", "", false))).await.err()
    })
    .await;

    let create = pb::WatchCreateRequest { key: "b".into(), ..pb::WatchCreateRequest::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    creates.send(create).await.expect("it is open");
    let response = watching.into_inner().message().await.expect("it goes on").expect("a response");
    assert_eq!(
        response.cancel_reason,
        "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token"
    );
    renewals.send(pb::LeaseKeepAliveRequest { id: 7 }).await.expect("it is open");
    assert_eq!(refused(renewing.into_inner().message().await), ApiError::InvalidAuthToken);
}

#[tokio::test]
async fn a_change_of_roles_interrupts_neither_the_renewals_of_root_nor_our_own_client() {
    let cluster = with_jwt("5m").await;
    let port = cluster.members[0].client_port;
    let mut client = cluster.members[0].client();
    let credentials =
        Credentials { user: "ann".into(), password: "ann's".into(), ..Credentials::default() };
    let own = tenure_client::Client::with_credentials([cluster.endpoints()], credentials)
        .expect("a client");
    own.get("b").await.expect("she may");
    let root = sign_in(port, "root", "root's").await.expect("a token");
    client
        .lease
        .lease_grant(with(&root, pb::LeaseGrantRequest { id: 7, ttl: 600 }))
        .await
        .expect("a lease");
    client.kv.put(with(&root, pb::PutRequest { lease: 7, ..put("z") })).await.expect("a put");
    auth(port)
        .role_add(with(&root, pb::AuthRoleAddRequest { name: "new".into() }))
        .await
        .expect("a role");

    let renewal = tokio_stream::once(pb::LeaseKeepAliveRequest { id: 7 });
    let mut renewed =
        client.lease.lease_keep_alive(with(&root, renewal)).await.expect("a stream").into_inner();
    assert_eq!(
        renewed.message().await.expect("it is renewed").map(|response| response.ttl),
        Some(600)
    );
    own.get("b").await.expect("it logs in again");
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn listing_leases_needs_the_right_to_read_their_keys() {
    let cluster = Cluster::in_process(1, |_| ()).await;
    let port = cluster.members[0].client_port;
    let mut client = cluster.members[0].client();
    enable(port).await;
    let root = sign_in(port, "root", "root's").await.expect("a token");
    let ann = sign_in(port, "ann", "ann's").await.expect("a token");
    for (id, key, expected) in
        [(7, "b", Ok(1)), (8, "z", Err(ApiError::PermissionDenied.message()))]
    {
        client
            .lease
            .lease_grant(with(&root, pb::LeaseGrantRequest { id, ttl: 600 }))
            .await
            .expect("a lease");
        client.kv.put(with(&root, pb::PutRequest { lease: id, ..put(key) })).await.expect("a put");
        let listed = client.lease.lease_leases(with(&ann, pb::LeaseLeasesRequest {})).await;
        assert_eq!(
            listed.as_ref().map(|it| it.get_ref().leases.len()).map_err(tonic::Status::message),
            expected
        );
    }
    client.lease.lease_leases(with(&root, pb::LeaseLeasesRequest {})).await.expect("root may");
}

#[tokio::test]
async fn zero_ttl_means_the_default_and_an_empty_token_type_disables_tokens() {
    let mut cluster = Cluster::with_flags(1, &[&FLAGS[..], &["--auth-token-ttl=0"]].concat()).await;
    let port = cluster.members[0].client_port;
    let client = cluster.members[0].client();
    enable(port).await;
    let token = sign_in(port, "ann", "ann's").await.expect("a token");
    sleep(Duration::from_millis(1100)).await;
    client.kv.clone().range(with(&token, get("b", "", false))).await.expect("it is valid");

    cluster.members[0].kill();
    let mut command = cluster.command(0);
    command.arg("--auth-token=");
    cluster.members[0].launch(command);
    let is_refused = |status: tonic::Status| status.message().contains("authentication failed");
    eventually("the password is refused", async || {
        sign_in(port, "ann", "ann's").await.is_err_and(is_refused).then_some(())
    })
    .await;
    let mut kv = cluster.members[0].client().kv;
    assert_eq!(
        refused(kv.range(with(&token, get("b", "", false))).await),
        ApiError::InvalidAuthToken
    );
}
