//! Rolling upgrades with members of two releases, and the data files of earlier builds.
//!
//! The next release is this same binary: in test builds, `TENURE_TEST_NEXT_RELEASE` adds an
//! artificial peer protocol version and feature level. `tests/upgrade` upgrades under load.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;
use tenure_launcher::free_ports;
use tenure_peer::VERSIONS;

use crate::backups::run;
use crate::cluster::{Cluster, Member};
use crate::eventually;

async fn upgrade(cluster: &mut Cluster, position: usize) {
    assert!(cluster.members[position].terminate().await.success());
    let mut command = cluster.command(position);
    command.env("TENURE_TEST_NEXT_RELEASE", "1");
    cluster.members[position].launch(command);
    cluster.healthy().await;
}

async fn feature_level(member: &Member) -> u64 {
    member.client().put("key", "value").await.expect("a put");
    member.metric("tenure_feature_level", "").await
}

#[tokio::test]
async fn a_rollback_is_possible_until_all_members_are_upgraded() {
    let mut cluster = Cluster::start_three().await;
    let next_protocol = format!("protocol={}", VERSIONS.newest + 1);
    upgrade(&mut cluster, 0).await;
    assert!(!cluster.members[0].log().contains(&next_protocol), "no peer supports it");
    upgrade(&mut cluster, 1).await;
    cluster.members[0].await_log(&next_protocol).await;
    assert!(cluster.members[1].terminate().await.success());
    cluster.start().await;
    for position in 1..3 {
        assert_eq!(feature_level(&cluster.members[0]).await, 2);
        upgrade(&mut cluster, position).await;
    }
    eventually("the level is raised", async || {
        (feature_level(&cluster.members[0]).await == 3).then_some(())
    })
    .await;
    cluster.assert_equal().await;

    assert!(cluster.members[0].terminate().await.success());
    cluster.launch(0);
    assert!(!cluster.members[0].ended().await.success());
    cluster.members[0].await_log("start it with a newer version").await;
}

/// Extracts a recording of `tests/upgrade/freeze.py`.
fn unpack(recording: &Path) -> TempDir {
    let directory = tempfile::tempdir().expect("a directory");
    let unpacked = Command::new("tar").arg("-xzf").arg(recording).current_dir(&directory).status();
    assert!(unpacked.expect("there is tar").success(), "{}", recording.display());
    directory
}

fn development_build() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases/development.tar.gz")
}

/// Returns all paths below `directory`, with the content of those that are files.
fn contents(directory: &Path) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(directory).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            all.extend(contents(&path));
        }
        let content = path.is_file().then(|| fs::read(&path).expect("a file"));
        all.insert(path, content);
    }
    all
}

/// Runs each command line, and asserts that it blames a development build, and changes nothing in
/// `directory`.
async fn assert_refused(directory: &Path, lines: &[String]) {
    let before = contents(directory);
    for line in lines {
        let error = run(&line.split(' ').collect::<Vec<_>>()).await.expect_err(line);
        assert!(error.contains("development build"), "{line}: {error}");
        let after = contents(directory);
        let changed = before.keys().chain(after.keys()).find(|&it| before.get(it) != after.get(it));
        assert_eq!(changed, None, "{line}");
    }
}

#[tokio::test]
async fn the_data_directory_of_a_development_build_is_refused_and_unchanged() {
    let files = unpack(&development_build());
    let data_dir = files.path().join("n1");
    fs::create_dir(data_dir.join("staging")).expect("a directory");
    for leftover in ["member/identity.new", "member/snap/incoming.segment", "staging/file"] {
        fs::write(data_dir.join(leftover), "unfinished").expect("a write");
    }
    let root = files.path().display();
    let port = free_ports(3);
    let client_url = format!("https://127.0.0.1:{port}");
    let peer_url = format!("http://127.0.0.1:{}", port + 1);
    let serve = format!(
        "serve --name=n1 --data-dir={root}/n1 --auto-tls --listen-client-urls={client_url} \
         --advertise-client-urls={client_url} --listen-peer-urls={peer_url} \
         --initial-advertise-peer-urls={peer_url}"
    );
    let lines = [
        format!("{serve} --force-new-cluster"),
        format!("{serve} --declared-cluster=file:{root}/none --declared-cluster-port={}", port + 2),
        serve,
        format!("salvage {root}/n1 --output={root}/salvaged.db"),
    ];
    assert_refused(files.path(), &lines).await;
}

#[tokio::test]
async fn the_backup_of_a_development_build_is_refused_and_unchanged() {
    let files = unpack(&development_build());
    let root = files.path().display();
    let backup = format!("--backup-url=file://{root}/bucket --backup-key-file={root}/key");
    let lines = [
        format!("backup verify {backup} --record"),
        format!("backup restore {backup} --to=latest --data-dir={root}/restored"),
        format!("backup restore {backup} --to=25 --output={root}/restored.db"),
    ];
    assert_refused(files.path(), &lines).await;
}

/// Starts a member on `data_dir`, and asserts that it has the state that `tests/upgrade/freeze.py`
/// recorded in the directory `files`.
async fn assert_recorded_state(files: &Path, data_dir: &str) {
    let zookeeper = format!("127.0.0.1:{}", free_ports(1));
    let flags = ["--data-dir", data_dir, "--listen-zookeeper-urls", &format!("tcp://{zookeeper}")];
    let mut cluster = Cluster::new(1, &flags);
    cluster.launch(0);
    let endpoints = cluster.endpoints();
    let ctl = async |user: &str, words: &[&str]| {
        run(&[words, &["--endpoints", &endpoints, "--user", &format!("{user}:password")]].concat())
            .await
    };
    eventually("it serves", async || {
        let read = ctl("root", &["get", "key"]).await;
        // After a restore, a login waits until the first leader has generated the secret that signs
        // tokens.
        assert!(!read.as_ref().is_err_and(|error| error.contains("leader changed")), "{read:?}");
        read.ok()
    })
    .await;
    for (revision, file) in [("0", "keys"), ("25", "keys-at-25")] {
        let keys = ctl("root", &["get", "", "--prefix", "--rev", revision]).await.expect("a range");
        assert_eq!(keys.trim(), fs::read_to_string(files.join(file)).expect("a file").trim());
    }
    assert!(ctl("root", &["lease", "list"]).await.expect("the leases").contains("found 2 leases"));
    for round in 1..=2 {
        let user = format!("user{round}");
        assert!(
            ctl(&user, &["get", "key3"]).await.is_ok()
                && ctl(&user, &["get", "leased1"]).await.is_err()
        );
        let data = run(&["zk", "--server", &zookeeper, "get", &format!("/node{round}")]).await;
        assert_eq!(data.expect("a znode").trim(), format!("data{round}"));
    }
    ctl("root", &["put", "key", "value"]).await.expect("a put");
}

#[tokio::test]
#[ignore = "slow"]
async fn the_data_directory_and_the_backup_of_every_release_can_be_opened() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    // A recording of this build is included, so that the script is known to work at a release.
    let fresh = tempfile::tempdir().expect("a directory");
    let recorded = Command::new(root.join("../tests/python"))
        .arg(root.join("../tests/upgrade/freeze.py"))
        .arg(fresh.path())
        .env("TENURE", env!("CARGO_BIN_EXE_tenure"))
        .status();
    assert!(recorded.expect("there is bash").success());
    let recordings = contents(&root.join("tests/releases")).into_keys();
    let releases = recordings.filter(|path| *path != development_build());
    for release in releases.chain(contents(fresh.path()).into_keys()) {
        let directory = unpack(&release);
        let path = |name| directory.path().join(name).to_str().expect("text").to_owned();
        assert_recorded_state(directory.path(), &path("n1")).await;

        let backup = [
            "--backup-url",
            &format!("file://{}", path("bucket")),
            "--backup-key-file",
            &path("key"),
        ];
        run(&[&["backup", "verify"][..], &backup].concat())
            .await
            .expect("its replay gives the recorded hashes");
        let restore = [
            "backup",
            "restore",
            "--to=latest",
            "--keep-revisions",
            "--name=n1",
            "--data-dir",
            &path("restored"),
        ];
        run(&[&restore[..], &backup].concat()).await.expect("it is restored");
        assert_recorded_state(directory.path(), &path("restored")).await;
    }
}
