//! Saving snapshots, and restoring clusters from them.

use std::fs;
use std::path::Path;
use std::process::Output;
use std::time::Duration;

use tempfile::TempDir;
use tenure_api::pb::etcdserverpb::SnapshotRequest;
use tenure_api::pb::etcdserverpb::maintenance_client::MaintenanceClient;

use crate::client::stream_channel;
use crate::cluster::Cluster;
use crate::eventually;
use crate::http;
use crate::process::tenure;

/// Runs the binary with these arguments. Returns its standard output, or its standard error if it
/// fails.
pub(crate) async fn run(words: &[&str]) -> Result<String, String> {
    let mut command = tenure();
    command.args(words);
    let output = tokio::task::spawn_blocking(move || command.output()).await.expect("no panic");
    let Output { status, stdout, stderr } = output.expect("it starts");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    if status.success() { Ok(text(stdout)) } else { Err(text(stderr)) }
}

/// Creates the data directories of a new cluster, each from the snapshot at the same position in
/// `files`. Members beyond the end of `files` get no directory.
pub(crate) async fn restore(cluster: &Cluster, files: &[&str]) {
    restore_with(cluster, files, &[]).await;
}

pub(crate) async fn restore_with(cluster: &Cluster, files: &[&str], flags: &[&str]) {
    let all = cluster.initial_cluster();
    for (member, file) in cluster.members.iter().zip(files) {
        let data_dir = member.data_dir.to_str().expect("text");
        let url = member.peer_url();
        let restore = ["snapshot", "restore", file, "--data-dir", data_dir, "--name", &member.name];
        let cluster = ["--initial-cluster", &all, "--initial-advertise-peer-urls", &url];
        run(&[&restore[..], &cluster, flags].concat()).await.expect("it is restored");
        let again = run(&[&restore[..], &cluster].concat()).await.expect_err("it is there already");
        assert!(again.contains("is not empty"), "{again}");
    }
}

/// Saves a snapshot of a new member with some keys, history and users. Returns the member's
/// `HashKV` hash and compaction revision.
async fn save(file: &Path) -> (u32, i64) {
    let cluster = Cluster::with_flags(1, &["--bcrypt-cost", "4"]).await;
    let endpoint = format!("127.0.0.1:{}", cluster.members[0].client_port);
    let client = cluster.members[0].client();
    for number in 0..20 {
        client.put(&format!("key{}", number % 7), &number.to_string()).await.expect("a put");
    }
    client.compact(10).await.expect("a compaction");
    let hash = client.hash_kv(0).await.expect("a hash");
    for words in
        ["user add root:secret", "role add root", "user grant-role root root", "auth enable"]
    {
        let words: Vec<&str> = words.split(' ').chain(["--endpoints", &endpoint]).collect();
        run(&words).await.expect("it is done");
    }
    let file = file.to_str().expect("text");
    run(&["snapshot", "save", file, "--endpoints", &endpoint, "--user", "root:secret"])
        .await
        .expect("a snapshot");
    hash
}

#[tokio::test]
async fn a_restored_cluster_has_the_snapshots_keys_history_and_users() {
    let directory = TempDir::new().expect("a directory");
    let file = directory.path().join("saved.db");
    let hash = save(&file).await;
    let file = file.to_str().expect("text");
    // Seven keys: users are not counted as keys.
    let status = run(&["snapshot", "status", file, "-w", "json"]).await.expect("a status");
    assert!(status.contains("\"revision\":21,\"totalKey\":7,"), "{status}");
    let mut cluster = Cluster::new(3, &["--bcrypt-cost", "4"]);
    restore_with(&cluster, &[file; 3], &["--keep-revisions"]).await;
    for position in 0..3 {
        cluster.launch(position);
    }
    let endpoints = cluster.endpoints();
    let at = ["--endpoints", &endpoints, "--user", "root:secret"];
    let old = eventually("the user can log in", async || {
        run(&[&["get", "key0", "--rev", "15"][..], &at].concat()).await.ok()
    })
    .await;
    assert_eq!(old, "key0\n7\n");
    let hashes = eventually("all members have started", async || {
        run(&[&["endpoint", "hashkv"][..], &at].concat()).await.ok()
    })
    .await;
    assert_eq!(hashes.matches(&format!(", {}", hash.0)).count(), 3, "{hashes}, not {hash:?}");
    assert_eq!(run(&[&["put", "key0", "new"][..], &at].concat()).await.as_deref(), Ok("OK\n"));

    // A follower that was waiting to generate the token secret must not enable authentication again
    // when it becomes leader.
    run(&[&["auth", "disable"][..], &at].concat()).await.expect("it is disabled");
    let leader = cluster.leader().await;
    assert!(cluster.members[leader].terminate().await.success());
    let survivor = cluster.members[(leader + 1) % 3].client();
    eventually("a put needs no user", async || survivor.put("key0", "newer").await.ok()).await;
    for _ in 0..10 {
        survivor.put("key0", "newest").await.expect("auth stays disabled");
    }
}

/// A member that was restored from a different snapshot than its peers must exit before it serves
/// clients. Its data would differ from theirs, even though all agree on the later log entries.
#[tokio::test]
async fn a_member_restored_from_a_different_snapshot_stops_before_serving() {
    let directory = TempDir::new().expect("a directory");
    let path = |name: &str| directory.path().join(name).to_str().expect("text").to_owned();
    let one = path("one.db");
    let other = path("other.db");
    for file in [&one, &other] {
        let cluster = Cluster::with_flags(1, &[]).await;
        cluster.members[0].client().put("key", file).await.expect("a put");
        let endpoint = format!("127.0.0.1:{}", cluster.members[0].client_port);
        run(&["snapshot", "save", file, "--endpoints", &endpoint]).await.expect("a snapshot");
    }
    let mut cluster = Cluster::new(3, &[]);
    restore(&cluster, &[&one, &one, &other]).await;
    (0..3).for_each(|position| cluster.launch(position));
    let mut differing = cluster.members.pop().expect("three members");
    assert!(!differing.ended().await.success());
    let log = differing.log();
    assert!(
        log.contains("restored from the same snapshot") && !log.contains("ready to serve client"),
        "{log}"
    );
    cluster.healthy().await;
    assert_eq!(cluster.members[0].client().get("key").await.expect("a read"), Some(one));
    // The other two must report healthy, or a load balancer would send them no requests.
    for path in ["/health", "/readyz"] {
        let (status, body) = http::get(cluster.members[0].client_port, path).await;
        assert_eq!(status, 200, "{path}: {body}");
    }
}

#[tokio::test]
async fn empty_members_do_not_outvote_the_one_that_was_restored() {
    let directory = TempDir::new().expect("a directory");
    let file = directory.path().join("saved.db");
    save(&file).await;
    let mut cluster = Cluster::new(3, &[]);
    restore(&cluster, &[file.to_str().expect("text")]).await;
    (0..3).for_each(|position| cluster.launch(position));
    for member in &mut cluster.members[1..] {
        assert!(!member.ended().await.success());
        assert!(member.log().contains("restored from the same snapshot"), "{}", member.log());
    }
}

#[tokio::test]
async fn a_damaged_snapshot_is_refused_and_nothing_is_created() {
    let directory = TempDir::new().expect("a directory");
    let saved = directory.path().join("saved.db");
    save(&saved).await;
    let good = fs::read(&saved).expect("a file");
    let mut altered = good.clone();
    altered[20_000] ^= 1;
    for (bytes, said) in [
        (&altered[..], "its checksum is wrong"),
        (&good[..good.len() - 32], "snapshot missing hash but --skip-hash-check=false"),
        (&good[..good.len() / 2 / 512 * 512 + 32], "its checksum is wrong"),
        (b"", "snapshot missing hash"),
    ] {
        let file = directory.path().join("bad.db");
        let data = directory.path().join("data");
        fs::write(&file, bytes).expect("a file");
        let paths = [&file, &data].map(|path| path.to_str().expect("text"));
        let error =
            run(&["snapshot", "restore", paths[0], "--data-dir", paths[1]]).await.expect_err(said);
        assert!(error.contains(said), "{error}");
        assert!(!data.exists(), "{said}");
    }
}

#[tokio::test]
async fn a_restore_that_was_interrupted_does_not_start_empty() {
    let directory = TempDir::new().expect("a directory");
    let file = directory.path().join("backup.db");
    save(&file).await;
    // Simulates a kill before the log was written, and then a checkpoint that was never written or
    // was lost.
    for missing in [&["snap", "wal"][..], &["snap"]] {
        let mut cluster = Cluster::new(1, &[]);
        restore(&cluster, &[file.to_str().expect("text")]).await;
        for path in missing.iter().map(|name| cluster.members[0].data_dir.join("member").join(name))
        {
            fs::remove_dir_all(&path).or_else(|_| fs::remove_file(&path)).expect("it exists");
        }
        for (flags, times) in [(&[][..], 1), (&["--force-new-cluster"], 2)] {
            let mut command = cluster.command(0);
            command.args(flags);
            cluster.members[0].launch(command);
            assert!(!cluster.members[0].ended().await.success());
            assert_eq!(
                cluster.members[0].log().matches("is incomplete").count(),
                times,
                "{}",
                cluster.members[0].log()
            );
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_joined_member_rejects_a_founder_restored_from_a_different_snapshot() {
    let directory = TempDir::new().expect("a directory");
    let files = ["old.db", "new.db"]
        .map(|name| directory.path().join(name).to_str().expect("text").to_owned());
    let source = Cluster::with_flags(1, &[]).await;
    for file in &files {
        source.members[0].client().put("k", file).await.expect("a put");
        run(&["snapshot", "save", file, "--endpoints", &source.endpoints()])
            .await
            .expect("a snapshot");
    }
    let mut cluster = Cluster::new(5, &[crate::cluster::DEFAULT_TIMEOUT]);
    restore(&cluster, &[&files[1], &files[1], &files[1], &files[0]]).await;
    (0..3).for_each(|position| cluster.launch(position));
    cluster.healthy().await;
    cluster.launch_joining(4);
    cluster.healthy().await;
    cluster.members[..3].iter_mut().for_each(crate::cluster::Member::kill);
    cluster.launch(3);
    cluster.members[3].await_log("restored from the same snapshot").await;
}

#[tokio::test]
async fn force_new_cluster_after_a_restore_keeps_revisions_below_later_restores() {
    let directory = TempDir::new().expect("a directory");
    let file = directory.path().join("backup.db");
    let source = Cluster::with_flags(1, &[]).await;
    run(&["snapshot", "save", file.to_str().expect("text"), "--endpoints", &source.endpoints()])
        .await
        .expect("a snapshot");
    let mut revisions = Vec::new();
    for flags in [&["--force-new-cluster"][..], &[]] {
        let mut cluster = Cluster::new(1, flags);
        restore(&cluster, &[file.to_str().expect("text")]).await;
        cluster.start().await;
        revisions.push(cluster.members[0].client().put("key", "value").await.expect("a put"));
    }
    assert!(revisions[0] < revisions[1], "{revisions:?}");
}

#[tokio::test]
async fn a_lease_from_before_a_recovery_keeps_its_key_and_is_renewed_only_with_the_flag() {
    let directory = TempDir::new().expect("a directory");
    let file = directory.path().join("saved.db");
    let file = file.to_str().expect("text");
    let ask = async |cluster: &Cluster, words: &[&str]| {
        run(&[words, &["--endpoints", &cluster.endpoints()]].concat()).await
    };
    let lost = Cluster::with_flags(1, &[]).await;
    let granted = ask(&lost, &["lease", "grant", "600"]).await.expect("a lease");
    let lease = granted.split(' ').nth(1).expect("its id");
    ask(&lost, &["put", "lock", "held", "--lease", lease]).await.expect("a put");
    ask(&lost, &["snapshot", "save", file]).await.expect("a snapshot");

    for (restore_flags, serve_flags, is_renewed) in [
        (&[][..], &[][..], false),
        (&["--keep-leases"], &[], true),
        (&["--keep-leases"], &["--force-new-cluster"], false),
        (&["--keep-leases"], &["--force-new-cluster", "--keep-leases"], true),
    ] {
        let mut cluster = Cluster::new(1, serve_flags);
        restore_with(&cluster, &[file], restore_flags).await;
        cluster.start().await;
        let renewal = ask(&cluster, &["lease", "keep-alive", "--once", lease]).await;
        assert_eq!(renewal.is_ok(), is_renewed, "{restore_flags:?}, {serve_flags:?}: {renewal:?}");
        assert_eq!(ask(&cluster, &["get", "lock"]).await.as_deref(), Ok("lock\nheld\n"));
    }
}

#[tokio::test]
async fn a_member_without_a_quorum_replaces_a_snapshot_only_with_the_flag() {
    let mut cluster = Cluster::start_three().await;
    cluster.members[0].client().put("key", "").await.expect("a put");
    let directory = TempDir::new().expect("a directory");
    let file = directory.path().join("saved.db");
    fs::write(&file, "earlier").expect("a write");
    cluster.members[1].kill();
    cluster.members[2].kill();
    let endpoint = format!("--endpoints=127.0.0.1:{}", cluster.members[0].client_port);
    let save = ["snapshot", "save", file.to_str().expect("text"), &endpoint];
    let error = run(&save).await.expect_err("the others may have later writes");
    assert!(error.contains("--allow-stale"), "{error}");
    assert_eq!(fs::read(&file).expect("a file"), b"earlier");
    run(&[&save[..], &["--allow-stale"]].concat()).await.expect("a snapshot");
    run(&["snapshot", "status", save[2]]).await.expect("it is valid");
}

#[tokio::test]
async fn snapshots_that_are_not_read_delay_no_other() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let member = &cluster.members[0];
    // More than the buffers of a transfer hold.
    for number in 0..5 {
        member.client().put(&number.to_string(), &"v".repeat(1_000_000)).await.expect("a put");
    }
    let mut unread = Vec::new();
    for _ in 0..12 {
        let mut maintenance = MaintenanceClient::new(stream_channel(member.client_port));
        let call = maintenance.snapshot(SnapshotRequest {});
        let began = tokio::time::timeout(Duration::from_secs(20), call).await.expect("no wait");
        unread.push(began.expect("a stream").into_inner());
    }
    let mut last = unread.pop().expect("a stream");
    let mut bytes = 0;
    while let Some(chunk) = last.message().await.expect("a chunk") {
        bytes += chunk.blob.len();
    }
    assert!(bytes > 5_000_000, "{bytes}");
}
