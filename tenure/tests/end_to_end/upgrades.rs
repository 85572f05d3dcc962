//! Rolling upgrades with members of two releases, and the data files of earlier builds.
//!
//! The next release is this same binary: in test builds, `TENURE_TEST_NEXT_RELEASE` adds an
//! artificial peer protocol version and feature level. `tests/upgrade` upgrades under load.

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

/// Returns the paths of the files in `directory`.
fn files_in(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(directory).expect("a directory").map(|entry| entry.expect("an entry").path())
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
    for release in files_in(&root.join("tests/releases")).chain(files_in(fresh.path())) {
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
