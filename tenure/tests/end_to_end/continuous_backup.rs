//! The continuous backup to a directory, and the commands that read it.

use std::fs;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;

use tempfile::TempDir;

use crate::backups::run;
use crate::cluster::Cluster;
use crate::eventually;
use crate::metrics::reaches;
use crate::process::tenure;

pub(crate) struct Backup {
    directory: TempDir,
    flags: [String; 2],
}

impl Backup {
    pub(crate) fn new() -> Backup {
        let directory = TempDir::new().expect("a directory");
        let key = directory.path().join("key");
        let bucket = directory.path().join("bucket");
        fs::create_dir(&bucket).expect("a directory");
        fs::write(&key, "0123456789abcdef".repeat(4)).expect("a file");
        let flags = [
            format!("--backup-url=file://{}", bucket.display()),
            format!("--backup-key-file={}", key.display()),
        ];
        Backup { directory, flags }
    }

    pub(crate) fn cluster(&self, count: u16) -> Cluster {
        Cluster::new(
            count,
            &[
                &self.flags[0],
                &self.flags[1],
                "--backup-interval=100ms",
                "--snapshot-count=5",
                "--snapshot-catchup-entries=1",
            ],
        )
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.directory.path().join(name).to_str().expect("text").to_owned()
    }

    pub(crate) async fn run(&self, words: &[&str]) -> Result<String, String> {
        run(&[&["backup"], words, &[&self.flags[0], &self.flags[1]]].concat()).await
    }

    pub(crate) async fn await_revision(&self, revision: i64) -> String {
        let has_it = |list: &String| list.contains(&format!(" to {revision}\n"));
        eventually("the backup has the revision", async || {
            self.run(&["list"]).await.ok().filter(has_it)
        })
        .await
    }

    /// Restores a cluster of three to `target`, and starts it. Returns the cluster and the restore
    /// point, as `TIMELINE@INDEX`.
    pub(crate) async fn restore(&self, mut target: String) -> (Cluster, String) {
        let mut cluster = self.cluster(3);
        let all = cluster.initial_cluster();
        for member in &cluster.members {
            let data_dir = member.data_dir.to_str().expect("text");
            let url = member.peer_url();
            let flags = [
                "--data-dir",
                data_dir,
                "--name",
                &member.name,
                "--initial-cluster",
                &all,
                "--initial-advertise-peer-urls",
                &url,
            ];
            let said = self
                .run(&[&["restore", "--to", &target], &flags[..]].concat())
                .await
                .expect("it is restored");
            said.trim()
                .rsplit(' ')
                .next()
                .expect("the point for the others")
                .clone_into(&mut target);
        }
        cluster.start().await;
        (cluster, target)
    }

    fn objects(&self, kind: &str) -> Vec<PathBuf> {
        let timelines = fs::read_dir(self.path("bucket"))
            .expect("the bucket")
            .map(|it| it.expect("an entry").path());
        let objects = timelines
            .flat_map(|it| fs::read_dir(it).expect("a timeline"))
            .map(|it| it.expect("an entry").path());
        let mut objects: Vec<_> = objects
            .filter(|path| {
                path.file_name().is_some_and(|it| it.to_string_lossy().starts_with(kind))
            })
            .collect();
        objects.sort();
        objects
    }
}

#[tokio::test]
async fn restoring_twice_never_reuses_a_revision_or_term() {
    let backup = Backup::new();
    let mut cluster = backup.cluster(3);
    cluster.start().await;
    backup.await_revision(1).await;
    let leader = cluster.leader().await;
    let client = cluster.members[(leader + 1) % 3].client();
    for number in 0..30 {
        if number == 20 {
            cluster.members[leader].kill();
        }
        eventually("a put", async || {
            client.put(&format!("key{number}"), &"v".repeat(100 * number)).await.ok()
        })
        .await;
    }
    let wanted = client.put("key0", "wanted").await.expect("a put");
    let list = backup.await_revision(client.put("key0", "too late").await.expect("a put")).await;
    assert_eq!(list.lines().count(), 2, "the election has left no gap:\n{list}");
    assert!(cluster.members[(leader + 1) % 3].metric("tenure_backup_age_seconds", "").await < 30);
    let keys = client.range("key1", "kez").await.expect("the keys");
    let status = client.status().await.expect("a status");
    let mut highest = (wanted + 1, status.raft_term);
    let mut target = wanted.to_string();
    for _ in 0..2 {
        drop(cluster);
        (cluster, target) = backup.restore(target).await;
        let client = cluster.members[0].client();
        assert_eq!(client.get("key0").await.expect("a read").as_deref(), Some("wanted"));
        assert_eq!(client.range("key1", "kez").await.expect("the keys"), keys);
        let shown = (
            client.put("key0", "again").await.expect("a put"),
            client.status().await.expect("a status").raft_term,
        );
        assert!(shown.0 > highest.0 && shown.1 > highest.1, "{shown:?} after {highest:?}");
        highest = shown;
        backup.await_revision(shown.0).await;
    }
    assert_eq!(backup.run(&["verify"]).await.expect("it is intact").lines().count(), 3);
    let error = backup
        .run(&["restore", "--to=latest", "--output", &backup.path("out")])
        .await
        .expect_err("three timelines");
    assert!(error.contains("--timeline"), "{error}");
}

#[tokio::test]
async fn an_unrestorable_target_reports_the_nearest_point_and_leaves_no_files() {
    let backup = Backup::new();
    let mut cluster = backup.cluster(1);
    cluster.start().await;
    backup.await_revision(1).await;
    for value in ["first secret", "second secret"] {
        backup
            .await_revision(cluster.members[0].client().put("key", value).await.expect("a put"))
            .await;
    }
    drop(cluster);
    let has_secret =
        |path: &PathBuf| fs::read(path).expect("an object").windows(6).any(|it| it == b"secret");
    assert!(!backup.objects("").iter().any(has_secret));
    let data_dir = backup.path("data");
    let other_key = backup.path("other");
    let fails = async |flags: &[&str], expected: &str| {
        let error = run(&[
            &["backup", "restore", "--data-dir", &data_dir, &backup.flags[0], &backup.flags[1]],
            flags,
        ]
        .concat())
        .await;
        let error = error.expect_err(expected);
        assert!(error.contains(expected), "{error}");
        assert_eq!(
            fs::read_dir(backup.directory.path()).expect("a directory").count(),
            3,
            "{error}"
        );
        error
    };
    fs::write(&other_key, "f".repeat(64)).expect("a file");
    fails(
        &["--to=latest", "--backup-key-file", &other_key],
        "encrypted with a key that was not given",
    )
    .await;
    fails(&["--to=2020-01-01T00:00:00Z"], "The nearest point after it is").await;
    fails(&["--to=4"], "The nearest point before it is").await;
    fails(&["--to=0"], "revisions begin at 1").await;
    fails(&["--to=ab@1", "--timeline=cd"], "is not in --timeline").await;

    let is_of_the_last_put =
        |path: &&PathBuf| path.to_string_lossy().contains("-0000000000000003000");
    let object = backup.objects("log").iter().find(is_of_the_last_put).expect("an object").clone();
    let mut bytes = fs::read(&object).expect("an object");
    bytes[70] ^= 1;
    fs::write(&object, bytes).expect("an object");
    let error = fails(&["--to=latest"], "it is damaged. The nearest point before it is ").await;
    assert!(backup.run(&["verify"]).await.is_err());
    let nearest = error.split(' ').find(|word| word.contains('@')).expect("a point");
    let said = backup
        .run(&["restore", "--to", nearest, "--output", &backup.path("out.db")])
        .await
        .expect("that one is intact");
    assert!(said.contains("revision 2, 1 keys"), "{said}");
    assert!(run(&["snapshot", "status", &backup.path("out.db")]).await.is_ok());
}

#[tokio::test]
async fn verify_fails_on_a_gap_between_two_ranges_and_the_leader_reports_it() {
    let backup = Backup::new();
    let mut cluster = backup.cluster(1);
    cluster.start().await;
    backup.await_revision(1).await;
    let member = &cluster.members[0];
    for value in ["lost", "kept"] {
        backup.await_revision(member.client().put("key", value).await.expect("a put")).await;
    }
    backup.run(&["verify", "--record"]).await.expect("it is intact");

    let has_first_put = |path: &&PathBuf| path.to_string_lossy().contains("-0000000000000002000");
    fs::remove_file(backup.objects("log").iter().find(has_first_put).expect("an object"))
        .expect("a file");
    // The leader notices the missing object, and begins a second range. The restart avoids the wait
    // for its next listing of the bucket.
    cluster.members[0].kill();
    cluster.start().await;
    assert!(backup.await_revision(3).await.contains("  gap\n"));
    assert!(backup.run(&["verify", "--record"]).await.is_err());
    // A new process, which has not seen the object disappear, must report the gap too.
    cluster.members[0].kill();
    cluster.start().await;
    reaches(cluster.members[0].client_port, "tenure_backup_has_gap", "", 1).await;
}

#[tokio::test]
async fn a_backup_needs_a_key_unless_explicitly_unencrypted() {
    let error =
        run(&["serve", "--backup-url=file:///nonexistent"]).await.expect_err("there is no key");
    assert!(
        error.contains("--backup-key-file") && error.contains("--backup-unencrypted"),
        "{error}"
    );
}

#[tokio::test]
async fn a_bucket_that_was_emptied_is_noticed_and_filled_again() {
    let backup = Backup::new();
    let mut cluster = backup.cluster(1);
    cluster.start().await;
    backup.await_revision(1).await;
    fs::rename(backup.path("bucket"), backup.path("gone")).expect("it is there");
    backup
        .await_revision(cluster.members[0].client().put("key", "value").await.expect("a put"))
        .await;
    assert!(cluster.members[0].metric("tenure_backup_gaps_total", "").await > 0);
}

#[tokio::test]
async fn a_value_at_the_size_limit_is_put_back_and_a_refused_key_is_named() {
    let backup = Backup::new();
    let flags = [&backup.flags[0], &backup.flags[1], "--backup-interval=100ms"];
    let source = Cluster::with_flags(1, &flags).await;
    let target = Cluster::with_flags(1, &["--max-request-bytes=4096"]).await;
    backup.await_revision(1).await;
    // The key and the framing of a put take 8 bytes.
    for (key, length) in [("a/1", 4088), ("a/2", 4089), ("a/3", 1)] {
        source.members[0].client().put(key, &"x".repeat(length)).await.expect("a put");
    }
    backup.await_revision(4).await;

    let endpoints = target.endpoints();
    let words = ["restore", "--to=4", "--prefix=a/", "--apply", "--endpoints", &endpoints];
    let error = backup.run(&words).await.expect_err("one value is too large");
    assert!(error.contains("failed: a/2: ") && error.contains("request is too large"), "{error}");
    assert!(error.contains("refuse 1 of") && error.contains("--skip-refused-keys"), "{error}");
    assert!(target.members[0].client().range("a", "b").await.expect("the keys").is_empty());

    backup.run(&[&words[..], &["--skip-refused-keys"]].concat()).await.expect("it is accepted");
    let pairs = target.members[0].client().range("a", "b").await.expect("the keys");
    assert_eq!(pairs.iter().map(|pair| pair.value.len()).collect::<Vec<_>>(), [4088, 1]);
}

#[tokio::test]
async fn keys_are_restored_in_transactions_within_the_clusters_limits() {
    let backup = Backup::new();
    let cluster = Cluster::with_flags(
        1,
        &[&backup.flags[0], &backup.flags[1], "--backup-interval=100ms", "--max-txn-ops=4"],
    )
    .await;
    let client = cluster.members[0].client();
    let endpoints = cluster.endpoints();
    backup.await_revision(1).await;
    for number in 0..10 {
        client.put(&format!("a/{number}"), "old").await.expect("a put");
    }
    run(&["del", "--prefix", "a/", "--endpoints", &endpoints]).await.expect("a delete");
    for key in ["a/5", "a/new", "b"] {
        client.put(key, "new").await.expect("a put");
    }
    backup.await_revision(15).await;
    let values = async |flags: &[&str]| {
        let words =
            [&["restore", "--to=11", "--prefix=a/", "--endpoints", &endpoints], flags].concat();
        backup.run(&words).await.expect("it is done");
        let pairs = client.range("a", "c").await.expect("the keys");
        ["old", "new"].map(|value| pairs.iter().filter(|pair| pair.value == value).count())
    };
    assert_eq!(values(&["--prune"]).await, [0, 3]);
    assert_eq!(values(&["--apply", "--only-missing"]).await, [9, 3]);
    assert_eq!(values(&["--apply"]).await, [10, 2]);
    assert_eq!(values(&["--apply", "--prune"]).await, [10, 1]);
}

#[tokio::test]
async fn no_key_is_restored_if_not_all_fit_into_their_quota() {
    let backup = Backup::new();
    let mut cluster = backup.cluster(1);
    cluster.start().await;
    let client = cluster.members[0].client();
    for key in ["a/1", "a/2"] {
        client.put(key, "value").await.expect("a put");
    }
    backup.await_revision(3).await;
    let endpoints = cluster.endpoints();
    run(&["del", "--prefix", "a/", "--endpoints", &endpoints]).await.expect("a delete");
    let restore = ["restore", "--to=3", "--prefix=a/", "--endpoints", &endpoints];
    for (limit, restored) in [("--keys=1", 0), ("--keys=2", 2)] {
        run(&["quota", "set", "a/", limit, "--endpoints", &endpoints]).await.expect("a quota");
        for flags in [&[][..], &["--apply"]] {
            let result = backup.run(&[&restore[..], flags].concat()).await;
            assert_eq!(result.is_err_and(|error| error.contains("quota")), restored == 0);
        }
        assert_eq!(client.range("a", "b").await.expect("the keys").len(), restored);
    }
}

#[tokio::test]
async fn the_log_fails_if_a_change_cannot_be_written() {
    let backup = Backup::new();
    let mut cluster = backup.cluster(1);
    cluster.launch(0);
    cluster.healthy().await;
    backup.await_revision(1).await;
    // A datagram has room for the heading, but not for this key, each byte of which is escaped.
    let key = "\x01".repeat(1 << 20);
    backup.await_revision(cluster.members[0].client().put(&key, "").await.expect("a put")).await;
    let (_reader, writer) = UnixDatagram::pair().expect("two sockets");
    let mut log = tenure();
    log.args(["backup", "log"]).args(&backup.flags).stdout(OwnedFd::from(writer));
    let error = String::from_utf8(log.output().expect("it starts").stderr).expect("text");
    assert!(error.contains("cannot write the output"), "{error}");
}

#[tokio::test]
async fn each_time_in_the_help_is_read() {
    let backup = Backup::new();
    let help = backup.run(&["restore", "--help"]).await.expect("the help");
    let (_, formats) = help.split_once("The formats are:\n").expect("a list");
    assert_eq!(formats.lines().count(), 7, "{formats}");
    for line in formats.lines() {
        let (time, _) = line.trim().split_once("  ").expect("an example and its source");
        for words in
            [["restore", "--prefix=/", "--to", time], ["log", "--prefix=/", "--from", time]]
        {
            let error = backup.run(&words).await.expect_err("the backup is empty");
            assert!(error.contains("has no complete backup"), "{time}: {error}");
        }
    }
}
