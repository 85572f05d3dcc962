//! `make-mirror`: copying keys from one running cluster to another.

use rustix::process::Signal;
use tempfile::TempDir;
use tenure_api::pb::etcdserverpb::WatchCreateRequest;

use crate::client::Client;
use crate::cluster::Cluster;
use crate::eventually;
use crate::process::{Process, tenure};
use crate::watches::{Watcher, prefix};

fn start(directory: &TempDir, words: &[&str]) -> Process {
    let mut command = tenure();
    command.args(words);
    Process::start(command, &directory.path().join("output"))
}

async fn await_value(client: &Client, key: &str, value: Option<&str>) {
    eventually(&format!("{key} is {value:?}"), async || {
        client.get(key).await.is_ok_and(|found| found.as_deref() == value).then_some(())
    })
    .await;
}

#[tokio::test]
async fn a_mirror_continues_when_members_on_both_sides_stop() {
    let mut from = Cluster::with_default_timeout().await;
    let mut to = Cluster::with_flags(1, &[]).await;
    let source = from.members[2].client();
    let destination = to.members[0].client();
    source.put("a/1", "early").await.expect("a put");
    source.put("b/1", "other").await.expect("a put");
    let directory = TempDir::new().expect("a directory");
    let here = from.endpoints();
    let there = to.endpoints();
    let flags = ["--prefix", "a/", "--dest-prefix", "c/"];
    let mirror =
        start(&directory, &[&["make-mirror", "--endpoints", &here, &there][..], &flags].concat());
    await_value(&destination, "c/1", Some("early")).await;
    source.put("a/2", "later").await.expect("a put");
    await_value(&destination, "c/2", Some("later")).await;

    from.members[0].kill();
    eventually("a put", async || source.put("a/3", "v").await.ok()).await;
    await_value(&destination, "c/3", Some("v")).await;
    // A kill could take the response to the last write with it.
    to.members[0].terminate().await;
    source.put("a/1", "while it is away").await.expect("a put");
    to.launch(0);
    await_value(&destination, "c/1", Some("while it is away")).await;
    assert_eq!(
        destination.range("a", "c").await.expect("a range"),
        [],
        "only the prefix is copied"
    );
    assert_eq!(mirror.log(), "");
}

#[tokio::test]
async fn a_mirror_fails_if_a_write_may_still_be_applied() {
    let from = Cluster::with_flags(1, &[]).await;
    let to = Cluster::with_flags(1, &[]).await;
    let source = from.members[0].client();
    let destination = to.members[0].client();
    let directory = TempDir::new().expect("a directory");
    let (here, there) = (from.endpoints(), to.endpoints());
    let words = ["make-mirror", "--endpoints", &here, &there];
    let mut mirror = start(&directory, &words);
    // The second put follows the initial copy.
    for value in ["copied", "followed"] {
        source.put("key", value).await.expect("a put");
        await_value(&destination, "key", Some(value)).await;
    }
    to.members[0].process().signal(Signal::STOP);
    source.put("key", "delayed").await.expect("a put");
    assert_eq!(mirror.ended().await.code(), Some(1));
    let log = mirror.log();
    assert!(log.contains("may still be applied"), "{log}");

    to.members[0].process().signal(Signal::CONT);
    source.put("missed", "v").await.expect("a put");
    let resume = log.split([' ', '.']).find(|word| word.starts_with("--rev=")).expect("a flag");
    let _mirror = start(&directory, &[&words[..], &[resume]].concat());
    await_value(&destination, "missed", Some("v")).await;
}

#[tokio::test]
async fn a_mirror_of_a_quiet_prefix_continues_after_a_compaction_and_a_restart() {
    let mut from = Cluster::with_flags(1, &["--watch-progress-notify-interval", "100ms"]).await;
    let to = Cluster::with_flags(1, &[]).await;
    let source = from.members[0].client();
    let destination = to.members[0].client();
    source.put("a/1", "v").await.expect("a put");
    let directory = TempDir::new().expect("a directory");
    let here = from.endpoints();
    let there = to.endpoints();
    let mirror =
        start(&directory, &["make-mirror", "--endpoints", &here, &there, "--prefix", "a/"]);
    await_value(&destination, "a/1", Some("v")).await;
    source.put("a/2", "v").await.expect("a put");
    await_value(&destination, "a/2", Some("v")).await;

    source.put("b", "v").await.expect("a put");
    let last = source.put("b", "v").await.expect("a put");
    source.compact(last).await.expect("a compaction");
    // The mirror's watch gets its progress notifications at the same time as this watch.
    let mut watcher = Watcher::open(from.members[0].client_port).await.expect("a stream");
    watcher.create(WatchCreateRequest { progress_notify: true, ..prefix("a", 0) });
    for _ in 0..3 {
        assert_eq!(watcher.expect().await.events, []);
    }
    from.members[0].kill();
    from.launch(0);
    eventually("a put", async || source.put("a/3", "v").await.ok()).await;
    await_value(&destination, "a/3", Some("v")).await;
    assert_eq!(mirror.log(), "");
}
