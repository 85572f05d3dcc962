//! Rolling upgrades with members of two versions, and the data files of earlier releases.
//!
//! The older version is this same binary: in test builds, `TENURE_TEST_FEATURE_LEVEL` lowers its
//! feature level. `tests/upgrade/run` uses two real builds.

use std::fs;
use std::path::Path;
use std::process::Command;

use tonic::Code;

use crate::backups::run;
use crate::cluster::Cluster;
use crate::eventually;
use crate::leases::grant;
use crate::ports::free_ports;

/// The value of `TENURE_TEST_FEATURE_LEVEL` that makes a member behave like an older version, which
/// has no leases.
const OLDER: &str = "1";

fn launch_older(cluster: &mut Cluster, position: usize) {
    let mut command = cluster.command(position);
    command.env("TENURE_TEST_FEATURE_LEVEL", OLDER);
    cluster.members[position].launch(command);
}

#[tokio::test]
async fn new_features_wait_until_all_members_are_upgraded() {
    let mut cluster = Cluster::new(3, &[]);
    for position in 0..3 {
        launch_older(&mut cluster, position);
    }
    cluster.healthy().await;
    for upgraded in 0..3 {
        for (at, client) in cluster.clients().iter().enumerate() {
            client
                .put(&format!("k{upgraded}{at}"), "v")
                .await
                .expect("puts are as old as the first version");
            let refused = grant(client, 0, 60).await.expect_err("not all members know leases");
            assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
        }
        assert!(cluster.members[upgraded].terminate().await.success());
        cluster.launch(upgraded);
        cluster.healthy().await;
    }
    for client in cluster.clients() {
        eventually("leases are granted", async || grant(&client, 0, 60).await.ok()).await;
        assert_eq!(client.range("k", "l").await.expect("a range").len(), 9);
    }
    cluster.assert_equal().await;
}

#[tokio::test]
async fn an_older_version_refuses_a_log_with_newer_commands() {
    let mut cluster = Cluster::start_three().await;
    eventually("leases are granted", async || {
        grant(&cluster.members[0].client(), 0, 60).await.ok()
    })
    .await;
    let follower = (cluster.leader().await + 1) % 3;
    assert!(cluster.members[follower].terminate().await.success());
    launch_older(&mut cluster, follower);
    assert!(!cluster.members[follower].ended().await.success());
    let log = cluster.members[follower].log();
    assert!(log.contains("newer version"), "{log}");
    cluster.start().await;
    cluster.assert_equal().await;
}

/// Starts a member on `data_dir`, and asserts that it has the state that `tests/upgrade/freeze`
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
async fn the_data_directory_and_the_backup_of_every_release_can_be_opened() {
    let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases");
    for release in fs::read_dir(releases).expect("there is a release") {
        let release = release.expect("a file").path();
        let directory = tempfile::tempdir().expect("a directory");
        let path = |name| directory.path().join(name).to_str().expect("text").to_owned();
        let unpacked =
            Command::new("tar").arg("-xzf").arg(&release).current_dir(&directory).status();
        assert!(unpacked.expect("there is tar").success(), "{}", release.display());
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
