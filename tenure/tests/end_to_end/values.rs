//! Large values in files: every way to read them, reclaimed space, repairs, and the memory budget.

use std::fs;
use std::os::unix::fs::{FileExt, PermissionsExt, symlink};
use std::path::PathBuf;

use tenure_api::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use tenure_api::pb::etcdserverpb::range_request::{SortOrder, SortTarget};
use tenure_api::pb::etcdserverpb::request_op::Request;
use tenure_api::pb::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    WatchCreateRequest,
};
use tokio::task::JoinSet;
use tonic::Code;

use crate::backups::{restore, run};
use crate::client::{Client, retried};
use crate::cluster::{Cluster, Member};
use crate::eventually;
use crate::members::{add, await_voter};
use crate::watches::{Watcher, prefix};

/// The flag for the smallest allowed memory budget. With it, a member takes a checkpoint, which
/// moves large values from memory to files, after 512 KiB of such values.
pub(crate) const SMALL_BUDGET: &[&str] = &["--memory-budget-bytes=16777216"];
pub(crate) const KEYS: u64 = 60;
const VALUE_BYTES: usize = 32 << 10;

pub(crate) fn key(number: u64) -> String {
    format!("k/{number:03}")
}

/// Returns a pseudo-random value of `VALUE_BYTES` hex digits, which cannot be compressed to less
/// than half its size.
pub(crate) fn value(seed: u64) -> String {
    let next = |state: &u64| Some(state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1));
    let words =
        std::iter::successors(Some(seed), next).skip(2).map(|word| format!("{:08x}", word >> 32));
    words.take(VALUE_BYTES / 8).collect()
}

/// Puts `KEYS` keys with large values, and waits until each member has moved most of the values
/// from memory to files. Returns the last revision.
pub(crate) async fn fill(cluster: &Cluster, seed: u64) -> i64 {
    let client = cluster.members[0].client();
    let mut revision = 0;
    for number in 0..KEYS {
        revision = client.put(&key(number), &value(seed + number)).await.expect("a put");
    }
    for member in &cluster.members {
        member.client().get("caught up").await.expect("a read");
        let unsaved = async || member.metric("tenure_memory_bytes", "unsaved").await;
        eventually("the values are saved", async || (unsaved().await < 512 << 10).then_some(()))
            .await;
    }
    revision
}

pub(crate) async fn assert_filled(client: &Client, seed: u64) {
    let pairs = client.range("k/", "k0").await.expect("a list");
    assert_eq!(pairs.len() as u64, KEYS);
    assert!(pairs.iter().zip(seed..).all(|(pair, seed)| pair.value == value(seed)));
}

/// Returns the paths of the files in which a member stores large values, oldest first.
pub(crate) fn files(member: &Member) -> Vec<PathBuf> {
    let entries = fs::read_dir(member.data_dir.join("member/snap")).expect("a directory");
    let paths = entries.map(|entry| entry.expect("an entry").path());
    let mut files: Vec<_> =
        paths.filter(|path| path.extension().is_some_and(|it| it == "data")).collect();
    files.sort();
    files
}

/// Flips a bit in a member's oldest file of large values, which corrupts the value of `key(0)`.
/// Returns the file's path.
pub(crate) fn flip_a_bit(member: &Member) -> PathBuf {
    let path = files(member).remove(0);
    let file = fs::File::options().read(true).write(true).open(&path).expect("a file");
    let mut byte = [0];
    file.read_exact_at(&mut byte, 1000)
        .and_then(|()| file.write_all_at(&[byte[0] ^ 4], 1000))
        .expect("I/O");
    path
}

/// Overwrites `key(0)` if its value is `expected`, and returns whether it did.
pub(crate) async fn swap(client: &Client, expected: String) -> bool {
    let compare = Compare {
        key: key(0).into(),
        result: CompareResult::Equal.into(),
        target: CompareTarget::Value.into(),
        target_union: Some(TargetUnion::Value(expected.into())),
        ..Compare::default()
    };
    let put = PutRequest { key: key(0).into(), value: "swapped".into(), ..PutRequest::default() };
    let success = vec![RequestOp { request: Some(Request::RequestPut(put)) }];
    let request = TxnRequest { compare: vec![compare], success, failure: Vec::new() };
    retried(|| async { client.kv.clone().txn(request.clone()).await })
        .await
        .expect("a result")
        .get_ref()
        .succeeded
}

/// A member must fail to start if it lacks the permission to read a file of large values. It must
/// not report those intact values as lost, because that report advises the operator to overwrite
/// them.
#[tokio::test]
async fn a_value_file_without_read_permission_stops_the_start() {
    let mut cluster = Cluster::with_flags(1, SMALL_BUDGET).await;
    fill(&cluster, 0).await;
    cluster.members[0].kill();
    let path = files(&cluster.members[0]).remove(0);
    fs::set_permissions(&path, fs::Permissions::from_mode(0o000)).expect("it is ours");
    if fs::File::open(&path).is_ok() {
        // Root ignores the mode, so link to a write-only Linux file that not even root can read.
        fs::remove_file(&path)
            .and_then(|()| symlink("/proc/sys/vm/drop_caches", &path))
            .expect("a link");
    }
    cluster.launch(0);
    assert!(!cluster.members[0].ended().await.success());
    let log = cluster.members[0].log();
    assert!(log.contains(&format!("cannot open {}: Permission denied", path.display())), "{log}");
}

#[tokio::test]
async fn every_kind_of_read_finds_its_values_after_a_crash() {
    let mut cluster = Cluster::with_flags(1, SMALL_BUDGET).await;
    let first = fill(&cluster, 0).await;
    fill(&cluster, 100).await;
    let hash = cluster.members[0].client().hash_kv(0).await.expect("a hash");
    cluster.members[0].kill();
    cluster.launch(0);
    cluster.healthy().await;
    let member = &cluster.members[0];
    let client = cluster.members[0].client();
    assert!(member.metric("tenure_memory_bytes", "index").await < 100_000);
    assert_filled(&client, 100).await;
    assert_eq!(client.hash_kv(0).await.expect("a hash"), hash);

    let sort_target = SortTarget::Value.into();
    let sort_order = SortOrder::Descend.into();
    let start = "k/".into();
    let range_end = "k0".into();
    let request = RangeRequest {
        key: start,
        range_end,
        revision: first,
        sort_target,
        sort_order,
        limit: 1,
        ..RangeRequest::default()
    };
    let highest =
        client.kv.clone().range(request).await.expect("a list").into_inner().kvs.remove(0);
    assert!(highest.value == (0..KEYS).map(value).max().expect("some"));

    let cached = member.metric("tenure_memory_bytes", "cache").await;
    let mut watcher = Watcher::open(member.client_port).await.expect("a stream");
    watcher.create(WatchCreateRequest { prev_kv: true, ..prefix("k", first + 1) });
    let mut events = Vec::new();
    while (events.len() as u64) < KEYS {
        events.extend(watcher.expect().await.events);
    }
    for (event, number) in events.into_iter().zip(0..) {
        assert!(event.kv.expect("a pair").value == value(100 + number));
        assert!(event.prev_kv.expect("a pair").value == value(number));
    }
    assert_eq!(member.metric("tenure_memory_bytes", "cache").await, cached, "it is for reads");

    assert!(!swap(&client, value(0)).await && swap(&client, value(100)).await);
    let touch = PutRequest {
        key: key(1).into(),
        ignore_value: true,
        prev_kv: true,
        ..PutRequest::default()
    };
    let previous = client.kv.clone().put(touch).await.expect("a put").into_inner().prev_kv;
    assert!(previous.expect("a pair").value == value(101));
    assert!(client.get(&key(1)).await.expect("a read") == Some(value(101)));
}

#[tokio::test]
async fn a_compaction_frees_the_files_of_an_idle_cluster() {
    let cluster = Cluster::with_flags(3, SMALL_BUDGET).await;
    fill(&cluster, 0).await;
    let client = cluster.members[0].client();
    let all_but_one =
        DeleteRangeRequest { key: key(1).into(), range_end: "k0".into(), prev_kv: true };
    let deleted = client.kv.clone().delete_range(all_but_one).await.expect("a delete").into_inner();
    assert!(deleted.prev_kvs.iter().zip(1..).all(|(pair, seed)| pair.value == value(seed)));
    client.compact(client.put("last", "").await.expect("a put")).await.expect("a compaction");
    for member in &cluster.members {
        let bytes = || {
            files(member)
                .iter()
                .filter_map(|path| fs::metadata(path).ok())
                .map(|it| it.len())
                .sum::<u64>()
        };
        eventually("one value is left", async || (bytes() < 2 * VALUE_BYTES as u64).then_some(()))
            .await;
        assert!(member.client().get(&key(0)).await.expect("a read") == Some(value(0)));
    }
}

#[tokio::test]
async fn damaged_and_missing_files_are_repaired_from_the_other_members() {
    let mut cluster = Cluster::with_flags(3, SMALL_BUDGET).await;
    fill(&cluster, 0).await;
    // Damage that a read detects.
    let damaged = flip_a_bit(&cluster.members[0]);
    let client = cluster.members[0].client();
    assert!(eventually("a read", async || client.get(&key(0)).await.ok()).await == Some(value(0)));
    eventually("the file is replaced", async || (!damaged.exists()).then_some(())).await;

    // Missing files, which are detected at startup.
    assert!(cluster.members[1].terminate().await.success());
    files(&cluster.members[1]).into_iter().try_for_each(fs::remove_file).expect("they are removed");
    cluster.launch(1);
    cluster.healthy().await;
    let member = &cluster.members[1];
    let client = cluster.members[1].client();
    let repaired = async || member.metric("tenure_repaired_values_total", "").await;
    eventually("repairs without a read", async || (repaired().await >= KEYS / 2).then_some(()))
        .await;
    eventually("a list", async || client.range("k/", "k0").await.ok()).await;
    assert_filled(&client, 0).await;

    // Damage that is detected while an entry is applied.
    flip_a_bit(&cluster.members[2]);
    assert!(swap(&cluster.members[0].client(), value(0)).await);
    let client = cluster.members[2].client();
    assert_eq!(
        eventually("a read", async || client.get(&key(0)).await.ok()).await.as_deref(),
        Some("swapped")
    );
    cluster.assert_equal().await;
}

#[tokio::test]
async fn the_scrub_repairs_what_nobody_reads() {
    let cluster = Cluster::with_flags(3, &[SMALL_BUDGET[0], "--corrupt-check-time=1s"]).await;
    fill(&cluster, 0).await;
    let damaged = flip_a_bit(&cluster.members[1]);
    eventually("the file is replaced", async || (!damaged.exists()).then_some(())).await;
    assert_eq!(cluster.members[1].metric("tenure_repaired_values_total", "").await, 1);
    assert_filled(&cluster.members[1].client(), 0).await;
}

#[tokio::test]
async fn the_error_for_a_lost_value_names_its_file_and_revision() {
    let cluster = Cluster::with_flags(1, SMALL_BUDGET).await;
    fill(&cluster, 0).await;
    let damaged = flip_a_bit(&cluster.members[0]);
    let client = cluster.members[0].client();
    let request = RangeRequest { key: key(0).into(), ..RangeRequest::default() };
    let error = client.kv.clone().range(request).await.expect_err("the value is lost");
    let name = damaged.file_name().and_then(|name| name.to_str()).expect("a name");
    assert_eq!(error.code(), Code::Unavailable);
    assert!(error.message().contains(&format!("revision 2 from {name}")), "{error}");
    // The remedy: overwrite the key, and compact the lost revision away.
    assert!(client.get(&key(1)).await.expect("a read") == Some(value(1)));
    client
        .compact(client.put(&key(0), &value(0)).await.expect("a put"))
        .await
        .expect("a compaction");
    eventually("the file is replaced", async || (!damaged.exists()).then_some(())).await;
    assert_filled(&client, 0).await;
}

#[tokio::test]
async fn values_reach_a_restored_cluster_and_its_new_member() {
    let cluster = Cluster::with_flags(1, SMALL_BUDGET).await;
    fill(&cluster, 0).await;
    let hash = cluster.members[0].client().hash_kv(0).await.expect("a hash");
    let file = cluster.members[0].data_dir.join("saved.db");
    let file = file.to_str().expect("text");
    run(&["snapshot", "save", file, "--endpoints", &cluster.endpoints()])
        .await
        .expect("a snapshot");
    let mut restored = Cluster::new(1, SMALL_BUDGET);
    restore(&restored, &[file]).await;
    restored.start().await;
    let (position, _) = add(&mut restored, 0, &[]).await;
    restored.launch_joining(position);
    await_voter(&restored, position).await;
    for member in &restored.members {
        assert_filled(&member.client(), 0).await;
        assert_eq!(member.client().hash_kv(0).await.expect("a hash").0, hash.0);
        assert!(!files(member).is_empty());
    }
}

#[tokio::test]
async fn the_smallest_memory_budget_limits_the_index_on_all_members() {
    let mut cluster = Cluster::start_three().await;
    assert!(cluster.members[2].terminate().await.success());
    let mut command = cluster.command(2);
    command.args(SMALL_BUDGET);
    cluster.members[2].launch(command);
    let member = &cluster.members[0];
    let client = cluster.members[0].client();
    let limit = async || member.metric("tenure_index_limit_bytes", "").await;
    eventually("the budget is published", async || {
        (limit().await == (16 << 20) / 3 * 2).then_some(())
    })
    .await;
    // Large values do not count towards the index limit, but keys count twice.
    for number in 0..10 {
        client.put(&key(number), &"v".repeat(1 << 20)).await.expect("a put");
    }
    let long = "k".repeat(1 << 20);
    let mut count = 0;
    let error = eventually("a put is refused", async || {
        count += 1;
        client.put(&format!("long/{count}{long}"), "").await.err()
    })
    .await;
    assert_eq!(error.message(), "etcdserver: mvcc: database space exceeded");
    assert!((6..=8).contains(&count), "after {count} puts");
    let quota = member.metric("etcd_server_quota_backend_bytes", "").await;
    assert!(quota <= member.metric("etcd_mvcc_db_total_size_in_bytes", "").await, "{quota}");
    client.get(&key(0)).await.expect("a read");
    let delete =
        DeleteRangeRequest { key: "long/".into(), range_end: "long0".into(), prev_kv: false };
    client.kv.clone().delete_range(delete).await.expect("a delete");
    let delete = DeleteRangeRequest { key: key(0).into(), ..DeleteRangeRequest::default() };
    let header =
        client.kv.clone().delete_range(delete).await.expect("a delete").into_inner().header;
    client.compact(header.expect("a header").revision).await.expect("a compaction");
    eventually("puts are accepted again", async || client.put("key", "").await.ok()).await;
}

#[tokio::test]
async fn a_lost_value_fails_a_sort_in_a_transaction_and_apply_continues() {
    let cluster = Cluster::with_flags(1, SMALL_BUDGET).await;
    fill(&cluster, 0).await;
    flip_a_bit(&cluster.members[0]);
    let client = cluster.members[0].client();
    let sort_target = SortTarget::Value.into();
    let sorted = RangeRequest {
        key: "k/".into(),
        range_end: "k0".into(),
        sort_target,
        ..RangeRequest::default()
    };
    let put = PutRequest { key: "written".into(), value: "yes".into(), ..PutRequest::default() };
    let success = [Request::RequestPut(put), Request::RequestRange(sorted)];
    let success = success.map(|request| RequestOp { request: Some(request) }).into();
    let error = client
        .kv
        .clone()
        .txn(TxnRequest { success, ..TxnRequest::default() })
        .await
        .expect_err("no sort");
    assert!(error.message().contains("revision 2"), "{error}");
    assert_eq!(client.get("written").await.expect("a read").as_deref(), Some("yes"));
}

#[tokio::test]
#[ignore = "slow"]
async fn small_entries_that_copy_a_large_value_wait_for_checkpoints() {
    let cluster = Cluster::with_flags(1, SMALL_BUDGET).await;
    let member = &cluster.members[0];
    let client = cluster.members[0].client();
    client.put("large", &"v".repeat(1 << 20)).await.expect("a put");
    let touch = PutRequest { key: "large".into(), ignore_value: true, ..PutRequest::default() };
    let mut touches = JoinSet::new();
    for _ in 0..200 {
        let mut kv = client.kv.clone();
        let touch = touch.clone();
        // On a slow machine some puts time out, but are still applied.
        touches.spawn(async move { drop(kv.put(touch).await) });
    }
    let mut peak_bytes = 0;
    while !touches.is_empty() {
        peak_bytes = peak_bytes.max(member.metric("tenure_memory_bytes", "unsaved").await);
        while touches.try_join_next().is_some() {}
    }
    assert!(peak_bytes < 8 << 20, "{peak_bytes} bytes of values were in memory");
}

#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "slow"]
async fn a_stalled_watcher_is_forced_to_release_deleted_files() {
    let cluster = Cluster::with_flags(1, SMALL_BUDGET).await;
    // Write more than fits into the buffers of a stream.
    for round in 0..6 {
        fill(&cluster, round * KEYS).await;
    }
    let descriptors = format!("/proc/{}/fd", cluster.members[0].process().id());
    let member = &cluster.members[0];
    let client = cluster.members[0].client();
    let mut watcher = Watcher::open(member.client_port).await.expect("a stream");
    watcher.create(prefix("k", 1));
    assert!(watcher.expect().await.created);
    let mut next = 2 + watcher.expect().await.events.len() as i64;
    let all = DeleteRangeRequest { key: "k/".into(), range_end: "k0".into(), prev_kv: false };
    client.kv.clone().delete_range(all).await.expect("a delete");
    client.compact(client.put("last", "").await.expect("a put")).await.expect("a compaction");

    let held_bytes = async || member.metric("tenure_watch_deleted_file_bytes", "").await;
    eventually("the files are deleted", async || files(member).is_empty().then_some(())).await;
    eventually("the metric shows them", async || (held_bytes().await > 0).then_some(())).await;
    let has_deleted_file = || {
        let entries = fs::read_dir(&descriptors).expect("a process").flatten();
        let mut targets = entries.filter_map(|entry| fs::read_link(entry.path()).ok());
        targets.any(|target| target.to_string_lossy().ends_with(".data (deleted)"))
    };
    assert!(has_deleted_file());
    eventually("they are closed", async || {
        (!has_deleted_file() && held_bytes().await == 0).then_some(())
    })
    .await;

    // The watcher gets its events without a gap, until the stream ends.
    while let Ok(response) = watcher.next().await {
        for pair in response.events.into_iter().filter_map(|event| event.kv) {
            assert!(pair.mod_revision == next && pair.value == value(next as u64 - 2));
            next += 1;
        }
    }
    assert!(!member.log().contains("damaged"), "{}", member.log());
}
