//! The space quota, automatic compaction and alarms.

use std::process::Output;

use tenure_api::pb::etcdserverpb::alarm_request::AlarmAction;
use tenure_api::pb::etcdserverpb::request_op::Request;
use tenure_api::pb::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, PutRequest, RequestOp, TxnRequest,
};

use crate::cluster::Cluster;
use crate::eventually;
use crate::process::tenure;

const VALUE_BYTES: usize = 10_000;

/// Runs a client command against the member at `port`. Returns its standard output, or its standard
/// error if it fails.
async fn run(port: u16, words: &[&str]) -> Result<String, String> {
    let mut command = tenure();
    command.args(words).arg(format!("--endpoints=127.0.0.1:{port}"));
    let output = tokio::task::spawn_blocking(move || command.output()).await.expect("no panic");
    let Output { status, stdout, stderr } = output.expect("it starts");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    if status.success() { Ok(text(stdout)) } else { Err(text(stderr)) }
}

#[tokio::test]
async fn a_full_quota_refuses_only_puts_and_recovers_automatically() {
    let cluster = Cluster::with_flags(3, &["--quota-backend-bytes", "100000"]).await;
    let ports: Vec<u16> = cluster.members.iter().map(|member| member.client_port).collect();
    let value = "v".repeat(VALUE_BYTES);
    let mut number = 0;
    let error = eventually("the quota is full", async || {
        number += 1;
        run(ports[0], &["put", &format!("k{number}"), &value]).await.err()
    })
    .await;
    assert!(error.contains("etcdserver: mvcc: database space exceeded"), "{error}");
    assert!((8..20).contains(&number), "after {number} puts");
    let status = run(ports[1], &["status", "-w", "json"]).await.expect("a status");
    assert!(status.contains("\"dbSizeQuota\":100000"), "{status}");
    eventually("each member says so", async || {
        let status = run(ports[1], &["status", "-w", "json"]).await.ok()?;
        status.contains("alarm:NOSPACE").then_some(())
    })
    .await;
    let disarmed = run(ports[1], &["alarm", "disarm"]).await.expect("it is accepted");
    assert!(disarmed.contains("alarm:NOSPACE"), "{disarmed}");
    // Reads, deletes and compactions still work, so that an operator can free space.
    run(ports[2], &["get", "k1"]).await.expect("it is read");
    run(ports[2], &["del", "k", "--prefix"]).await.expect("they are deleted");
    let revision = cluster.members[2].client().put("r", "").await;
    revision.expect_err("the quota is still full of history");
    let status = cluster.members[2].client().status().await.expect("a status");
    let revision = status.header.expect("a header").revision;
    run(ports[2], &["compact", &revision.to_string()]).await.expect("it is compacted");
    eventually("puts are accepted again", async || run(ports[0], &["put", "k", "1"]).await.ok())
        .await;
    cluster.members[0].await_log("quota nearly exceeded").await;
}

#[tokio::test]
async fn the_leader_compacts_what_is_older_than_the_retention() {
    let cluster = Cluster::with_flags(3, &["--auto-compaction-retention", "2s"]).await;
    let port = cluster.members[0].client_port;
    run(port, &["put", "a", "1"]).await.expect("a put");
    run(port, &["put", "a", "2"]).await.expect("a put");
    eventually("the first value is gone", async || {
        let error = run(port, &["get", "a", "--rev", "2"]).await.err()?;
        error.contains("required revision has been compacted").then_some(())
    })
    .await;
    assert_eq!(run(port, &["get", "a"]).await.as_deref(), Ok("a\n2\n"));
}

#[tokio::test]
async fn an_alarm_that_an_operator_raises_holds_on_all_members_until_it_is_disarmed() {
    let cluster = Cluster::start_three().await;
    let [one, two, three] = [0, 1, 2].map(|position: usize| cluster.members[position].client());
    let request = |action: AlarmAction, alarm: AlarmType, member_id| AlarmRequest {
        action: action.into(),
        member_id,
        alarm: alarm.into(),
    };
    for (alarm, said, delete) in [
        (AlarmType::Nospace, "etcdserver: mvcc: database space exceeded", Ok(())),
        (AlarmType::Corrupt, "etcdserver: corrupt cluster", Err("etcdserver: corrupt cluster")),
    ] {
        let raised = vec![AlarmMember { member_id: 7, alarm: alarm.into() }];
        let response =
            one.alarm(request(AlarmAction::Activate, alarm, 7)).await.expect("it is raised");
        assert_eq!(response, raised);
        assert_eq!(three.alarm(AlarmRequest::default()).await.expect("a list"), raised);
        let refused = two.put("key", "").await.expect_err("it is refused");
        assert_eq!(refused.message(), said);
        let deleted = run(cluster.members[1].client_port, &["del", "key"]).await;
        match delete {
            Ok(()) => assert!(deleted.is_ok(), "{deleted:?}"),
            Err(said) => assert!(deleted.expect_err("it is refused").contains(said)),
        }
        three.get("key").await.expect("it is read");
        // As in etcd, 0 does not stand for all members.
        assert_eq!(
            one.alarm(request(AlarmAction::Deactivate, alarm, 0)).await.expect("a response"),
            []
        );
        two.put("key", "").await.expect_err("it is still refused");
        let response =
            one.alarm(request(AlarmAction::Deactivate, alarm, 7)).await.expect("it is disarmed");
        assert_eq!(response, raised);
        two.put("key", "").await.expect("it is accepted again");
    }
}

#[tokio::test]
async fn a_possibly_stale_member_does_not_report_an_empty_alarm_list() {
    let mut cluster = Cluster::with_default_timeout().await;
    cluster.members[2].kill();
    let raise = AlarmRequest {
        action: AlarmAction::Activate.into(),
        member_id: 7,
        alarm: AlarmType::Corrupt.into(),
    };
    eventually("it is raised", async || cluster.members[0].client().alarm(raise).await.ok()).await;
    (0..2).for_each(|position| cluster.members[position].kill());
    cluster.launch(2);
    eventually("it listens", async || cluster.members[2].client().status().await.ok()).await;
    let list = ["alarm", "list", "--command-timeout=1s"];
    let port = cluster.members[2].client_port;
    run(port, &list).await.expect_err("it cannot know");
    cluster.launch(0);
    let listed = eventually("it has a leader", async || run(port, &list).await.ok()).await;
    assert_eq!(listed, "memberID:7 alarm:CORRUPT\n");
}

/// Concurrent puts with `ignore_value` must be rejected before the store exceeds its space quota.
/// Such a put takes only about ten bytes in the log, but adds a whole value to the store.
#[tokio::test(flavor = "local", start_paused = true)]
async fn small_writes_in_flight_do_not_take_the_state_beyond_its_quota() {
    const QUOTA_BYTES: i64 = 4 << 20;
    let cluster = Cluster::in_process(3, |config| {
        config.quota_backend_bytes = Some(QUOTA_BYTES.unsigned_abs());
    })
    .await;
    let client = cluster.members[0].client();
    let keys = ["a", "b", "c", "d"];
    for key in keys {
        client.put(key, &"v".repeat(200_000)).await.expect("a put");
    }
    let keep = |key: &'static str| {
        let put = PutRequest { key: key.into(), ignore_value: true, ..PutRequest::default() };
        RequestOp { request: Some(Request::RequestPut(put)) }
    };
    let mut writes = tokio::task::JoinSet::new();
    for _ in 0..100 {
        let mut kv = client.kv.clone();
        let success = keys.map(keep).into();
        writes.spawn(async move { kv.txn(TxnRequest { success, ..TxnRequest::default() }).await });
    }
    let refusals: Vec<_> = writes.join_all().await.into_iter().filter_map(Result::err).collect();
    assert!(
        refusals.iter().all(|error| error.message().contains("database space exceeded")),
        "{refusals:?}"
    );
    assert_eq!(refusals.len(), 96);
    cluster.assert_equal().await;
    assert!(client.status().await.expect("a status").db_size <= QUOTA_BYTES);
}
