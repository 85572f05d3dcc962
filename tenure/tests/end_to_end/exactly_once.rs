//! Idempotency keys and sessions, through gRPC, the JSON gateway and the Rust client.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb as pb;
use tenure_api::session::{
    EXECUTION, IDEMPOTENCY_KEY, REVISION, SERIAL, SESSION, SessionError, TXN_PATH,
};
use tenure_client::{Client, ClientError, Session};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use crate::backups;
use crate::cluster::Cluster;
use crate::continuous_backup::Backup;
use crate::grpc::framed;
use crate::users::{self, put, with};

fn keyed<T>(key: &str, mut request: Request<T>) -> Request<T> {
    request.metadata_mut().insert(IDEMPOTENCY_KEY, key.parse().expect("plain text"));
    request
}

fn execution(metadata: &MetadataMap) -> &str {
    metadata.get(EXECUTION).map_or("none", |value| value.to_str().expect("plain text"))
}

/// Returns the confirmation of a response, or the message of an error.
fn outcome<T>(result: Result<Response<T>, Status>) -> String {
    result.map_or_else(|it| it.message().to_owned(), |it| execution(it.metadata()).to_owned())
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn each_kind_of_write_is_executed_once_at_any_member_and_after_restarts() {
    let mut cluster = Cluster::in_process(3, |config| config.snapshot_count = 2).await;
    let operation = pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put("b"))) };
    let txn = pb::TxnRequest { success: vec![operation], ..Default::default() };
    let delete = pb::DeleteRangeRequest { key: "a".into(), prev_kv: true, ..Default::default() };
    let mut results = Vec::new();
    for (position, expected) in ["first", "replay", "replay"].into_iter().enumerate() {
        let mut client = cluster.members[position].client();
        let put = client.kv.put(keyed("put", Request::new(put("a")))).await.unwrap();
        let delete = client.kv.delete_range(keyed("delete", Request::new(delete.clone()))).await;
        let txn = client.kv.txn(keyed("txn", Request::new(txn.clone()))).await.unwrap();
        let grant = Request::new(pb::LeaseGrantRequest { ttl: 600, id: 0 });
        let grant = client.lease.lease_grant(keyed("grant", grant)).await.unwrap();
        let revoke = Request::new(pb::LeaseRevokeRequest { id: grant.get_ref().id });
        let revoke = client.lease.lease_revoke(keyed("revoke", revoke)).await.unwrap();
        let delete = delete.unwrap();
        let all = [put.metadata(), delete.metadata(), txn.metadata(), grant.metadata()];
        assert_eq!((all.map(execution), execution(revoke.metadata())), ([expected; 4], expected));
        let revision = put.get_ref().header.unwrap().revision;
        results.push((revision, delete.into_inner().prev_kvs, grant.get_ref().id));
        cluster.members.iter_mut().for_each(crate::cluster::Member::kill);
        cluster.start().await;
    }
    assert!(results.iter().all(|result| *result == results[0] && result.1.len() == 1));
    let mut client = cluster.members[0].client();
    let other = client.kv.put(keyed("put", Request::new(put("c")))).await;
    assert_eq!(outcome(other), SessionError::Reused.to_string());
    assert_eq!(outcome(client.kv.put(put("d")).await), "none");
    assert_eq!(client.status().await.unwrap().header.unwrap().revision, 5);
    cluster.assert_equal().await;
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_rejection_is_replayed_and_a_large_response_is_reported_as_lost() {
    let cluster = Cluster::in_process(1, |_| ()).await;
    let mut client = cluster.members[0].client();
    for expected in ["first", "replay"] {
        let leased = Request::new(pb::PutRequest { lease: 7, ..put("a") });
        let status = client.kv.put(keyed("leased", leased)).await.unwrap_err();
        assert_eq!(execution(status.metadata()), expected);
        assert_eq!(ApiError::from_message(status.message()), Some(ApiError::LeaseNotFound));
        let _ = client.lease.lease_grant(pb::LeaseGrantRequest { ttl: 600, id: 7 }).await;
    }
    let large = pb::PutRequest { value: vec![1; 500_000].into(), ..put("a") };
    client.kv.put(large).await.unwrap();
    let delete = pb::DeleteRangeRequest { key: "a".into(), prev_kv: true, ..Default::default() };
    let delete = || keyed("delete", Request::new(delete.clone()));
    assert_eq!(outcome(client.kv.delete_range(delete()).await), "first");
    let status = client.kv.delete_range(delete()).await.unwrap_err();
    assert_eq!(SessionError::from_status(&status), Some(SessionError::ResponseNotKept));
    assert_eq!(execution(status.metadata()), "replay");
    assert_eq!(status.metadata().get(REVISION).unwrap(), "3");
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn keys_belong_to_their_user_who_has_a_share_and_needs_the_permission_again() {
    let cluster = Cluster::in_process(1, |config| {
        config.bcrypt_cost = 4;
        config.idempotency_keys.retention = Duration::from_mins(1);
        config.idempotency_keys.max_bytes = Some(10 * 160);
    })
    .await;
    let port = cluster.members[0].client_port;
    users::enable(port).await;
    let ann = users::sign_in(port, "ann", "ann's").await.unwrap();
    let root = users::sign_in(port, "root", "root's").await.unwrap();
    let kv = cluster.members[0].client().kv;
    let send = async |token: &str, key: usize| {
        outcome(kv.clone().put(keyed(&key.to_string(), with(token, put("a")))).await)
    };
    let mut count = 0;
    while send(&ann, count).await == "first" {
        count += 1;
    }
    assert_eq!(count, 9);
    assert_eq!(send(&ann, count).await, SessionError::TooManyKeys.to_string());
    assert_eq!([send(&root, 0).await, send(&ann, 0).await], ["first", "replay"]);
    sleep(Duration::from_secs(55)).await;
    assert_eq!(send(&ann, 0).await, "replay");
    sleep(Duration::from_secs(10)).await;
    assert_eq!([send(&ann, count).await, send(&ann, 0).await], ["first", "first"]);

    let revoke = pb::AuthUserRevokeRoleRequest { name: "ann".into(), role: "some".into() };
    users::auth(port).user_revoke_role(with(&root, revoke)).await.unwrap();
    assert_eq!(send(&ann, 0).await, ApiError::PermissionDenied.to_string());
}

#[tokio::test(flavor = "local", start_paused = true)]
async fn a_session_takes_1024_writes_in_any_order() {
    let cluster = Cluster::in_process(1, |_| ()).await;
    let mut client = cluster.members[0].client();
    client.lease.lease_grant(pb::LeaseGrantRequest { ttl: 600, id: 7 }).await.unwrap();
    for expected in ["first", "replay"] {
        let mut writes = JoinSet::new();
        for serial in (1..=1_024_u64).rev() {
            let (mut kv, mut request) = (client.kv.clone(), Request::new(put("a")));
            request.metadata_mut().insert(SESSION, 7.into());
            request.metadata_mut().insert(SERIAL, serial.into());
            writes.spawn_local(async move { outcome(kv.put(request).await) });
        }
        assert_eq!(writes.join_all().await, [expected; 1_024]);
    }
}

#[tokio::test]
async fn the_gateway_honours_and_confirms_a_key() {
    let cluster = Cluster::with_flags(1, &["--idempotency-key-retention", "1d"]).await;
    let port = cluster.members[0].client_port;
    let send = async |headers: &str, body: &str| {
        crate::gateway::exchange(port, "POST", "/v3/kv/put", headers, body).await
    };
    let (first, leased) = (r#"{"key":"aw=="}"#, r#"{"key":"aw==","lease":"7"}"#);
    for (headers, body, expected) in [
        ("Idempotency-Key: a\r\n", first, "tenure-execution: first"),
        (
            "Grpc-Metadata-Idempotency-Key: a\r\n",
            r#"{ "key": "aw==" }"#,
            "tenure-execution: replay",
        ),
        ("Idempotency-Key: a\r\n", leased, "was used for another request"),
        ("Idempotency-Key: b\r\n", leased, "tenure-execution: first"),
        ("Idempotency-Key: c\r\nIdempotency-Key: d\r\n", first, "invalid idempotency key"),
        ("Idempotency-Key:\r\n", first, "invalid idempotency key"),
    ] {
        let response = send(headers, body).await;
        assert!(response.contains(expected), "{headers}: {response}");
    }
    let status = cluster.members[0].client().status().await.unwrap();
    assert_eq!(status.header.unwrap().revision, 2);
}

/// Starts a server that grants leases, and drops the responses to transactions. Like etcd, it does
/// not know [`TXN_PATH`], except in the first `honoured` calls. Returns the transactions' paths.
async fn forgetful_server(honoured: usize) -> (Client, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = Client::new([listener.local_addr().unwrap().to_string()]).unwrap();
    let executed = Arc::new(Mutex::new(Vec::new()));
    let paths = executed.clone();
    tokio::spawn(async move {
        let mut connection =
            h2::server::handshake(listener.accept().await.unwrap().0).await.unwrap();
        while let Some(Ok((request, mut respond))) = connection.accept().await {
            let path = request.uri().path();
            let mut paths = paths.lock().unwrap();
            if path.ends_with("/LeaseGrant") {
                let mut body = respond.send_response(http::Response::new(()), false).unwrap();
                let granted = pb::LeaseGrantResponse { id: 7, ttl: 600, ..Default::default() };
                body.send_data(framed(&granted), false).unwrap();
                body.send_trailers(Status::ok("").into_http::<()>().into_parts().0.headers)
                    .unwrap();
            } else if path == TXN_PATH && paths.len() >= honoured {
                respond.send_response(Status::unimplemented("").into_http(), true).unwrap();
            } else {
                paths.push(path.to_owned());
                respond.send_response(Status::from(ApiError::Timeout).into_http(), true).unwrap();
            }
        }
    });
    (client.with_call_timeout(Duration::from_secs(1)), executed)
}

#[tokio::test]
async fn the_client_resends_only_to_a_server_that_honours_its_session() {
    for (honoured, expected) in [(0, &["/etcdserverpb.KV/Txn"][..]), (2, &[TXN_PATH; 2])] {
        let (client, executed) = forgetful_server(honoured).await;
        let session = Session::begin(&client, Duration::from_mins(10)).await.unwrap();
        let result = session.put("key", "value").await;
        assert!(matches!(result, Err(ClientError::NoResponse(_))), "{result:?}");
        assert_eq!(*executed.lock().unwrap(), expected);
    }
}

#[tokio::test]
async fn a_restored_cluster_has_the_keys_of_its_writes() {
    let send = async |cluster: &Cluster, key: &str| {
        outcome(cluster.members[0].client().kv.put(keyed(key, Request::new(put("a")))).await)
    };
    let backup = Backup::new();
    let mut old = backup.cluster(1);
    old.start().await;
    assert_eq!(send(&old, "saved").await, "first");
    let file = backup.path("saved.db");
    backups::run(&["snapshot", "save", &file, "--endpoints", &old.endpoints()]).await.unwrap();
    backup.await_revision(2).await;
    backup.run(&["restore", "--to=latest", "--output", &backup.path("replayed.db")]).await.unwrap();
    let (from_backup, _) = backup.restore("latest".to_owned()).await;
    assert_eq!(send(&old, "later").await, "first");

    let mut from_files = Cluster::new(2, &[]);
    backups::restore(&from_files, &[&file, &file]).await;
    from_files.start().await;
    let mut from_output = Cluster::new(1, &[]);
    backups::restore(&from_output, &[&backup.path("replayed.db")]).await;
    from_output.start().await;
    for cluster in [from_backup, from_files, from_output] {
        assert_eq!(
            [send(&cluster, "saved").await, send(&cluster, "later").await],
            ["replay", "first"]
        );
    }
}
