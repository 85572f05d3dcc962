//! Values that no member can read: the alarm, writes, backups, new members, and `tenure salvage`.

use std::fs;

use tenure_api::pb::etcdserverpb::alarm_request::AlarmAction;
use tenure_api::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use tenure_api::pb::etcdserverpb::request_op::Request;
use tenure_api::pb::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, Compare, PutRequest, RequestOp, TxnRequest,
};
use tonic::{Code, Status};

use crate::backups::{restore, run};
use crate::client::Client;
use crate::cluster::Cluster;
use crate::eventually;
use crate::members::{add, await_voter};
use crate::values::{KEYS, SMALL_BUDGET, assert_filled, files, fill, flip_a_bit, key, swap, value};

/// Returns a transaction that compares the value of `key(0)` with `operand`, and on success writes
/// another key.
fn comparison(result: CompareResult, operand: String) -> TxnRequest {
    let compare = Compare {
        key: key(0).into(),
        result: result.into(),
        target: CompareTarget::Value.into(),
        target_union: Some(TargetUnion::Value(operand.into())),
        ..Compare::default()
    };
    let put = PutRequest { key: "other".into(), ..PutRequest::default() };
    let success = vec![RequestOp { request: Some(Request::RequestPut(put)) }];
    TxnRequest { compare: vec![compare], success, failure: Vec::new() }
}

async fn txn(client: &Client, request: TxnRequest) -> Result<bool, Status> {
    Ok(client.kv.clone().txn(request).await?.into_inner().succeeded)
}

async fn touch(client: &Client, number: u64) -> Result<(), Status> {
    let request =
        PutRequest { key: key(number).into(), ignore_value: true, ..PutRequest::default() };
    client.kv.clone().put(request).await.map(drop)
}

async fn await_alarms(client: &Client, expected: &[AlarmType]) {
    let alarms = async || client.alarm(AlarmRequest::default()).await.expect("a list");
    let are_expected =
        async || alarms().await.iter().map(AlarmMember::alarm).eq(expected.iter().copied());
    eventually("the alarms", async || are_expected().await.then_some(())).await;
}

async fn restored(file: &str) -> Cluster {
    let mut cluster = Cluster::new(1, SMALL_BUDGET);
    restore(&cluster, &[file]).await;
    cluster.start().await;
    cluster
}

#[tokio::test]
#[ignore = "slow"]
async fn a_write_that_needs_a_lost_value_is_refused_and_apply_continues() {
    let cluster = Cluster::with_flags(3, SMALL_BUDGET).await;
    fill(&cluster, 0).await;
    let client = cluster.members[0].client();
    // Read the value into the cache first: the cache must not hide the damage.
    assert!(client.get(&key(0)).await.expect("a read") == Some(value(0)));
    cluster.members.iter().for_each(|member| drop(flip_a_bit(member)));

    // The value's record in memory is enough to tell that it differs from these operands.
    assert!(
        !txn(&client, comparison(CompareResult::Equal, "short".into())).await.expect("a result")
    );
    assert!(txn(&client, comparison(CompareResult::NotEqual, value(1))).await.expect("a result"));

    // A branch that would not be taken now counts too: a concurrent write could change the choice.
    let nested = Request::RequestTxn(comparison(CompareResult::Less, "z".into()));
    let nested =
        TxnRequest { failure: vec![RequestOp { request: Some(nested) }], ..TxnRequest::default() };
    let (equal, greater, nested, touched) = tokio::join!(
        txn(&client, comparison(CompareResult::Equal, value(0))),
        txn(&client, comparison(CompareResult::Greater, String::new())),
        txn(&client, nested),
        touch(&client, 0),
    );
    for error in [equal.err(), greater.err(), nested.err(), touched.err()] {
        let error = error.expect("it is refused");
        assert!(
            error.code() == Code::Unavailable && error.message().contains("revision 2"),
            "{error}"
        );
    }
    touch(&client, 1).await.expect("that value is intact");
    cluster.assert_equal().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_lost_value_raises_an_alarm_and_backups_and_new_members_omit_it() {
    let mut cluster = Cluster::with_flags(1, &[SMALL_BUDGET[0], "--corrupt-check-time=1s"]).await;
    fill(&cluster, 0).await;
    flip_a_bit(&cluster.members[0]);
    let client = cluster.members[0].client();
    let endpoints = cluster.endpoints();
    await_alarms(&client, &[AlarmType::Corrupt]).await;
    let named = "lost the value of key \"k/000\" at revision 2";
    let is_named =
        async || client.status().await.expect("a status").errors.iter().any(|it| it == named);
    eventually("the status names the key", async || is_named().await.then_some(())).await;
    cluster.members[0].await_log("lost the value of key").await;

    let file = cluster.members[0].data_dir.join("saved.db");
    let save = ["snapshot", "save", file.to_str().expect("text"), "--endpoints", &endpoints];
    let error = run(&save).await.expect_err("it would lack a key");
    assert!(error.contains("k/000"), "{error}");
    let replace = PutRequest { key: key(0).into(), prev_kv: true, ..PutRequest::default() };
    assert_eq!(
        client.kv.clone().put(replace).await.expect_err("no previous value").code(),
        Code::DataLoss
    );
    let revision = client.put(&key(0), &value(0)).await.expect("the alarm refuses no writes");
    let error = run(&save).await.expect_err("it would lack history");
    assert!(error.contains("is lost") && error.contains("--skip-lost-history"), "{error}");
    assert!(!file.exists());
    run(&[&save[..], &["--skip-lost-history"]].concat()).await.expect("only history is lost");
    assert_filled(&restored(save[2]).await.members[0].client(), 0).await;

    let (position, _) = add(&mut cluster, 0, &[]).await;
    cluster.launch_joining(position);
    await_voter(&cluster, position).await;
    assert_filled(&cluster.members[position].client(), 0).await;

    client.compact(revision).await.expect("a compaction");
    for member in &cluster.members {
        await_alarms(&member.client(), &[]).await;
    }
    run(&save).await.expect("the cluster has no more history than the snapshot");
}

#[tokio::test]
#[ignore = "slow"]
async fn salvage_saves_all_other_keys_of_a_member_that_cannot_replay_its_log() {
    let mut cluster = Cluster::with_flags(1, SMALL_BUDGET).await;
    fill(&cluster, 0).await;
    let client = cluster.members[0].client();
    // The comparison in `swap` then needs a copy of the value that is lost below.
    touch(&client, 0).await.expect("a put");
    assert!(swap(&client, value(0)).await);
    touch(&client, 1).await.expect("a put");
    let last = client.put("last", "write").await.expect("a put");
    let directory = cluster.members[0].data_dir.to_str().expect("text").to_owned();
    let file = format!("{directory}/salvaged.db");
    let salvage = ["salvage", &directory, "--output", &file];
    run(&salvage).await.expect_err("the member runs");
    cluster.members[0].kill();
    fs::remove_file(files(&cluster.members[0]).remove(0)).expect("it is removed");

    // The replay of the log is paused, so the member never catches up.
    cluster.launch(0);
    let alarms = async || cluster.members[0].client().alarm(AlarmRequest::default()).await.ok();
    assert_eq!(eventually("an alarm", alarms).await[0].alarm(), AlarmType::Corrupt);
    let client = cluster.members[0].client();
    assert!(client.status().await.expect("a status").errors[0].contains("CORRUPT"));
    let disarm = AlarmRequest { action: AlarmAction::Deactivate.into(), ..AlarmRequest::default() };
    client.alarm(disarm).await.expect_err("the member cannot authorize that");
    cluster.members[0].kill();

    let error = run(&salvage).await.expect_err("it would lack keys");
    assert!(error.contains(&key(1)) && error.contains("--skip-lost-values"), "{error}");
    assert!(!fs::exists(&file).expect("a directory"));
    let salvage = [&salvage[..], &["--skip-lost-values"]].concat();
    let report = run(&salvage).await.expect("a snapshot");
    run(&salvage).await.expect_err("the file exists");
    let restored = restored(&file).await;
    let client = restored.members[0].client();
    assert_eq!(client.range("last", "last0").await.expect("a read")[0].mod_revision, last);
    assert_eq!(client.get(&key(0)).await.expect("a read").as_deref(), Some("swapped"));
    let is_deleted = |number| {
        report.lines().any(|line| line.contains(&key(number)) && line.ends_with("deleted the key"))
    };
    assert!(is_deleted(1) && !is_deleted(KEYS - 1), "{report}");
    for number in 1..KEYS {
        let expected = (!is_deleted(number)).then(|| value(number));
        assert!(client.get(&key(number)).await.expect("a read") == expected, "{number}: {report}");
    }
}
