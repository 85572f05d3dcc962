//! Users and roles: each member lets a caller do what its roles allow, and nothing else.

use std::time::Duration;

use tenure_api::ApiError;
use tenure_api::pb::authpb::permission::Type;
use tenure_api::pb::authpb::{Permission, UserAddOptions};
use tenure_api::pb::etcdserverpb as pb;
use tenure_api::pb::etcdserverpb::auth_client::AuthClient;
use tenure_api::pb::etcdserverpb::cluster_client::ClusterClient;
use tenure_api::pb::etcdserverpb::kv_client::KvClient;
use tenure_api::pb::etcdserverpb::watch_client::WatchClient;
use tenure_api::pb::etcdserverpb::watch_request::RequestUnion;
use tenure_client::{Change, Credentials, Session};
use tenure_connection::{Token, authenticate};
use tonic::codegen::tokio_stream;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use crate::client::{Client, stream_channel};
use crate::cluster::{Cluster, Member};
use crate::eventually;
use crate::grpc::refusal;

/// The flags that select the lowest bcrypt cost, to keep the tests fast.
pub(crate) const FLAGS: [&str; 2] = ["--bcrypt-cost", "4"];

pub(crate) fn auth(port: u16) -> AuthClient<Channel> {
    AuthClient::new(stream_channel(port))
}

/// Wraps `message` in a request that carries `token`.
pub(crate) fn with<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("token", token.parse().expect("plain text"));
    request
}

pub(crate) async fn sign_in(port: u16, name: &str, password: &str) -> Result<String, Status> {
    let connection = Token::ANONYMOUS.attach(stream_channel(port));
    Ok(authenticate(connection, name, password).await?.into_inner())
}

/// Adds the users `root` and `ann`, and enables authentication. `ann` may read and write the keys
/// from `a` to `m`. The passwords are `root's` and `ann's`.
pub(crate) async fn enable(port: u16) {
    let mut auth = auth(port);
    for (name, role) in [("root", "root"), ("ann", "some")] {
        let user = pb::AuthUserAddRequest {
            name: name.into(),
            password: format!("{name}'s"),
            options: Some(UserAddOptions::default()),
            ..pb::AuthUserAddRequest::default()
        };
        auth.user_add(user).await.expect("a user");
        auth.role_add(pb::AuthRoleAddRequest { name: role.into() }).await.expect("a role");
        let grant = pb::AuthUserGrantRoleRequest { user: name.into(), role: role.into() };
        auth.user_grant_role(grant).await.expect("a grant");
    }
    let perm =
        Permission { perm_type: Type::Readwrite.into(), key: "a".into(), range_end: "m".into() };
    let permission = pb::AuthRoleGrantPermissionRequest { name: "some".into(), perm: Some(perm) };
    auth.role_grant_permission(permission).await.expect("a permission");
    auth.auth_enable(pb::AuthEnableRequest {}).await.expect("users are enabled");
}

pub(crate) fn put(key: &'static str) -> pb::PutRequest {
    pb::PutRequest { key: key.into(), value: "value".into(), ..pb::PutRequest::default() }
}

pub(crate) fn get(
    key: &'static str,
    range_end: &'static str,
    serializable: bool,
) -> pb::RangeRequest {
    let key = key.into();
    let range_end = range_end.into();
    pb::RangeRequest { key, range_end, serializable, ..pb::RangeRequest::default() }
}

pub(crate) fn refused<T: std::fmt::Debug>(result: Result<T, Status>) -> ApiError {
    let status = result.expect_err("it is refused");
    let error = ApiError::from_message(status.message())
        .unwrap_or_else(|| panic!("no error of etcd's: {status}"));
    assert_eq!(status.code(), error.code());
    error
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_token_is_valid_on_every_member_and_survives_restarts() {
    let mut cluster = Cluster::in_process(3, |_| ()).await;
    let ports: Vec<u16> = cluster.members.iter().map(|member| member.client_port).collect();
    assert_eq!(refused(sign_in(ports[0], "root", "root's").await), ApiError::AuthNotEnabled);
    enable(ports[0]).await;
    assert_eq!(refused(sign_in(ports[0], "ann", "wrong").await), ApiError::AuthFailed);
    assert_eq!(refused(sign_in(ports[0], "nobody", "ann's").await), ApiError::AuthFailed);
    let ann = sign_in(ports[0], "ann", "ann's").await.expect("a token");
    for member in &cluster.members {
        let mut kv = member.client().kv;
        kv.put(with(&ann, put("b"))).await.expect("she may");
        assert_eq!(refused(kv.put(with(&ann, put("z"))).await), ApiError::PermissionDenied);
        assert_eq!(refused(kv.put(put("b")).await), ApiError::UserEmpty);
        assert_eq!(refused(kv.put(with("some.token", put("b"))).await), ApiError::InvalidAuthToken);
        for serializable in [false, true] {
            let found = kv.range(with(&ann, get("a", "m", serializable))).await.expect("she may");
            assert!(found.into_inner().count <= 1);
            let too_much = kv.range(with(&ann, get("a", "z", serializable))).await;
            assert_eq!(refused(too_much), ApiError::PermissionDenied);
            assert_eq!(refused(kv.range(get("b", "", serializable)).await), ApiError::UserEmpty);
        }
    }
    for member in &mut cluster.members {
        member.kill();
    }
    for position in 0..3 {
        cluster.launch(position);
    }
    for member in &cluster.members {
        let read = async || member.client().kv.range(with(&ann, get("b", "", false))).await.ok();
        assert_eq!(eventually("a read", read).await.into_inner().count, 1);
    }
    let root = sign_in(ports[1], "root", "root's").await.expect("a token");
    let change = pb::AuthUserChangePasswordRequest {
        name: "ann".into(),
        password: "new".into(),
        ..pb::AuthUserChangePasswordRequest::default()
    };
    assert_eq!(
        refused(auth(ports[1]).user_change_password(with(&ann, change.clone())).await),
        ApiError::PermissionDenied
    );
    auth(ports[1]).user_change_password(with(&root, change)).await.expect("root may");
    for member in &cluster.members {
        let read = member.client().kv.range(with(&ann, get("b", "", false))).await;
        assert_eq!(refused(read), ApiError::InvalidAuthToken);
    }
    auth(ports[2]).auth_disable(with(&root, pb::AuthDisableRequest {})).await.expect("root may");
    cluster.members[0].client().kv.put(with(&root, put("z"))).await.expect("a token does no harm");
    cluster.members[0].client().put("z", "").await.expect("nobody is asked for a user");
}

/// Every member accepts a JWT until the users or roles change. That includes a member with only the
/// public key, which can verify tokens but not issue them.
#[tokio::test]
async fn jwt_tokens_are_valid_on_every_member_until_users_change() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let key = rcgen::KeyPair::generate().expect("a key");
    for (name, pem) in [("priv-key", key.serialize_pem()), ("pub-key", key.public_key_pem())] {
        std::fs::write(directory.path().join(name), pem).expect("a file");
    }
    let flag = |key: &str| {
        format!("--auth-token=jwt,sign-method=ES384,{key}={}", directory.path().join(key).display())
    };
    let mut cluster = Cluster::new(3, &[&FLAGS[..], &[&flag("priv-key")]].concat());
    let mut checker = cluster.command(2);
    checker.arg(flag("pub-key"));
    cluster.members[2].launch(checker);
    cluster.start().await;
    let ports: Vec<u16> = cluster.members.iter().map(|member| member.client_port).collect();
    enable(ports[0]).await;
    let ann = sign_in(ports[0], "ann", "ann's").await.expect("a token");
    let unsigned = sign_in(ports[2], "ann", "ann's").await.expect_err("it cannot sign");
    assert_eq!(unsigned.message(), "auth: token signing attempted with verify-only key");
    for member in &cluster.members {
        let mut kv = member.client().kv;
        kv.put(with(&ann, put("b"))).await.expect("she may");
        assert_eq!(refused(kv.put(with(&ann, put("z"))).await), ApiError::PermissionDenied);
        assert_eq!(refused(kv.put(with(&ann[1..], put("b"))).await), ApiError::InvalidAuthToken);
    }
    let root = sign_in(ports[1], "root", "root's").await.expect("a token");
    let role = pb::AuthRoleAddRequest { name: "another".into() };
    auth(ports[1]).role_add(with(&root, role)).await.expect("root may");
    for member in &cluster.members {
        let mut kv = member.client().kv;
        assert_eq!(refused(kv.put(with(&ann, put("b"))).await), ApiError::AuthOldRevision);
        assert_eq!(
            refused(kv.range(with(&ann, get("b", "", false))).await),
            ApiError::AuthOldRevision
        );
    }
    let ann = sign_in(ports[1], "ann", "ann's").await.expect("another token");
    cluster.members[2].client().kv.put(with(&ann, put("b"))).await.expect("she may again");
    auth(ports[2]).auth_disable(with(&root, pb::AuthDisableRequest {})).await.expect("root may");
    cluster.members[0]
        .client()
        .kv
        .put(with("some.old.token", put("z")))
        .await
        .expect("nobody looks at it");
}

/// Tenure's client gets a new token by itself when its token has expired. The test pauses between
/// requests for longer than the token's TTL of one second.
#[tokio::test]
#[ignore = "slow"]
async fn our_client_authenticates_automatically() {
    let cluster = Cluster::with_flags(3, &[&FLAGS[..], &["--auth-token-ttl", "1"]].concat()).await;
    enable(cluster.members[0].client_port).await;
    let ann = |password: &str| {
        let user = "ann".to_owned();
        let password = password.to_owned();
        let credentials = Credentials { user, password, ..Credentials::default() };
        tenure_client::Client::with_credentials(cluster.endpoints().split(','), credentials)
            .expect("a client")
    };
    let wrong = ann("x").get("a").await.expect_err("no password of hers");
    assert!(wrong.to_string().contains("authentication failed"), "{wrong}");
    let client = ann("ann's");
    let session = Session::begin(&client, Duration::from_secs(8)).await.expect("a session");
    let mut changes = client.watch("a", 1);
    for number in ["1", "2", "3"] {
        session.put("a", number).await.expect("she may");
        let change = changes.next().await.expect("she may watch it");
        assert!(matches!(change, Change::Put(pair) if pair.value == number));
        // Let the token expire. Polling would renew it.
        tokio::time::sleep(Duration::from_millis(1500)).await;
    }
    let refused = session.put("z", "1").await.expect_err("it is not hers");
    assert!(refused.to_string().contains("permission denied"), "{refused}");
}

/// Sends an empty message without a token to every method. Only the methods in `OPEN` may get past
/// authentication.
#[tokio::test(flavor = "local", start_paused = true)]
async fn no_call_is_served_without_a_token() {
    const OPEN: [&str; 2] = ["/etcdserverpb.Auth/AuthStatus", "/etcdserverpb.Auth/Authenticate"];
    /// The streaming methods, which this test skips: a call without a token is rejected only once a
    /// request is sent on the stream.
    const STREAMS: [&str; 2] = ["/etcdserverpb.Watch/Watch", "/etcdserverpb.Lease/LeaseKeepAlive"];
    let cluster = Cluster::in_process(1, |_| ()).await;
    let port = cluster.members[0].client_port;
    enable(port).await;
    let files = ["rpc", "auth", "lock", "election"].map(|name| {
        let path = format!("{}/../server/api/proto/{name}.proto", env!("CARGO_MANIFEST_DIR"));
        std::fs::read_to_string(path).expect("the interface")
    });
    let mut tried = 0;
    for file in &files {
        let mut package = "";
        let mut service = "";
        for line in file.lines() {
            let word = |prefix: &str| {
                let rest = line.trim_start().strip_prefix(prefix)?;
                rest.split(|end: char| !end.is_alphanumeric()).next()
            };
            package = word("package ").unwrap_or(package);
            service = word("service ").unwrap_or(service);
            let Some(method) = word("rpc ") else { continue };
            let path = format!("/{package}.{service}/{method}");
            if STREAMS.contains(&path.as_str()) {
                continue;
            }
            let status = refusal(port, &path).await;
            tried += 1;
            if OPEN.contains(&path.as_str()) {
                assert_ne!(status.message(), ApiError::UserEmpty.message(), "{path}");
                continue;
            }
            // A request may be rejected as invalid before its authentication is checked.
            let is_invalid = status.code() == Code::InvalidArgument
                || status.message() == "\"leader\" field must be provided"
                || status.message() == ApiError::LeaseNotFound.message()
                || status.message() == ApiError::EmptyKey.message();
            assert!(
                is_invalid || status.message() == ApiError::UserEmpty.message(),
                "{path}: {status:?}"
            );
            // As in etcd, the lock and election services report every error with the code
            // `Unknown`.
            let is_of_claims = ["v3lockpb", "v3electionpb"].contains(&package);
            assert_eq!(status.code() == Code::Unknown, is_of_claims, "{path}: {status:?}");
        }
    }
    assert_eq!(tried, 47);
    let create = pb::WatchCreateRequest { key: "b".into(), ..pb::WatchCreateRequest::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests =
        tokio_stream::StreamExt::chain(tokio_stream::once(create), tokio_stream::pending());
    let mut watch = WatchClient::new(stream_channel(port));
    let mut responses = watch.watch(requests).await.expect("a stream").into_inner();
    let response = responses.message().await.expect("it goes on").expect("a response");
    assert!(response.created && response.canceled);
    assert_eq!(
        response.cancel_reason,
        "rpc error: code = InvalidArgument desc = etcdserver: user name is empty"
    );
    let renewals = tokio_stream::once(pb::LeaseKeepAliveRequest { id: 7 });
    let mut lease = Client::new(port).lease;
    assert_eq!(refused(lease.lease_keep_alive(renewals).await), ApiError::UserEmpty);
}

/// As in etcd, a token expires when it has not been used for its TTL.
#[tokio::test(flavor = "local", start_paused = true)]
async fn an_unused_token_expires() {
    let cluster =
        Cluster::in_process(1, |config| config.auth_token_ttl = Duration::from_secs(3)).await;
    let port = cluster.members[0].client_port;
    enable(port).await;
    let ann = sign_in(port, "ann", "ann's").await.expect("a token");
    let mut kv = cluster.members[0].client().kv;
    let read = |token: &str| with(token, get("b", "", false));
    for _ in 0..20 {
        kv.range(read(&ann)).await.expect("it is used");
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
    tokio::time::sleep(Duration::from_millis(3100)).await;
    assert_eq!(refused(kv.range(read(&ann)).await), ApiError::InvalidAuthToken);
}

/// A member must not serve a request without a token even right after its restart, when it has not
/// yet applied the log entry that enables authentication.
#[tokio::test(flavor = "local", start_paused = true)]
async fn a_starting_member_admits_no_client_before_it_knows_its_users() {
    let mut cluster = Cluster::in_process(3, |_| ()).await;
    enable(cluster.members[0].client_port).await;
    for _ in 0..3 {
        cluster.members.iter_mut().for_each(Member::kill);
        (0..3).for_each(|position| cluster.launch(position));
        let port = cluster.members[0].client_port;
        // Poll from the start, to catch the first response that the member gives.
        let refusal = eventually("it answers", async || {
            let mut kv = KvClient::new(stream_channel(port));
            match kv.range(get("a", "z", true)).await {
                Err(status) if status.code() == Code::Unavailable => None,
                other => Some(other),
            }
        })
        .await;
        assert_eq!(refused(refusal), ApiError::UserEmpty);
        let members = pb::MemberListRequest::default();
        let mut other = ClusterClient::new(stream_channel(port));
        assert_eq!(refused(other.member_list(members).await), ApiError::UserEmpty);
    }
}
