//! Requests without an effect neither displace the evidence of others, nor pass for it.

use std::fs;

use serde_json::Value;

use super::{ANN, ROOT, Site};
use crate::eventually;
use crate::watches::{Watcher, prefix};
use crate::zookeeper::{GET_DATA, NO_NODE, SET_DATA, buffer, create, read, request};

fn audit_lines(site: &Site) -> Vec<Value> {
    let text = fs::read_to_string(site.directory.path().join("audit-0.log")).expect("a file");
    text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

#[tokio::test]
async fn a_flood_of_refusals_hides_neither_a_deletion_nor_a_writer() {
    const WATCHES: u64 = 14_000;
    const WRITES: u64 = 1000;
    let mut site = Site::start(1, &["--audit-log-maxsize=1", "--audit-log-maxbackup=1"]).await;
    site.run(&format!("put /app/db 1 {ANN}"));
    site.run(&format!("del /app/db {ANN}"));
    let mut watcher = Watcher::open(site.cluster.members[0].client_port).await.expect("a stream");
    for number in 0..WATCHES {
        watcher.create(prefix(&format!("/{number}/{:100}", ""), 0));
        assert!(watcher.expect().await.canceled);
    }
    let mut session = site.session(40_000).await;
    let path = format!("/{}", "x".repeat(4000));
    let missing = request(SET_DATA, &[&buffer(path.as_bytes()), &buffer(b""), &[255; 4]]);
    for _ in 0..WRITES {
        assert_eq!(session.call(&missing).await, NO_NODE);
    }

    site.run(&format!("put /locks/a 1 {ANN}"));
    assert_eq!(site.json("top /locks/", |_| true).await["users"][0]["user"], "ann");

    drop((watcher, session));
    site.cluster.members[0].terminate().await;
    let found = site.run("audit /app/db --limit 1 audit-*.log");
    for part in ["DeleteRange", "omitted: 1.", "The files cover"] {
        assert!(found.contains(part), "{found}");
    }
    site.assert_fails("audit /never audit-*.log", "The files cover");
    let lines = audit_lines(&site);
    for (call, count) in [("WatchCreate", WATCHES), ("setData", WRITES)] {
        let own = lines.iter().filter(|line| line["call"] == call || line["of"] == call);
        assert_eq!(own.map(|line| line["count"].as_u64().unwrap_or(1)).sum::<u64>(), count);
    }
}

#[tokio::test]
async fn top_says_when_it_has_shortened_prefixes() {
    let site = Site::start(1, &[]).await;
    let mut session = site.session(40_000).await;
    assert_eq!(site.json("top /app/", |_| true).await["is_coarse"], false);
    for number in 0..3000 {
        assert_eq!(session.call(&read(GET_DATA, &format!("/{number}/key"))).await, NO_NODE);
    }
    assert_eq!(site.json("top /app/", |_| true).await["is_coarse"], true);
}

#[tokio::test]
async fn a_write_that_was_never_proposed_is_not_listed() {
    let site = Site::start(1, &[]).await;
    site.run(&format!("put /app/db 1 {ROOT}"));
    let mut session = site.session(40_000).await;
    site.run(&format!("quota set-rate digest:zoe --bytes 100 {ROOT}"));
    assert_eq!(session.call(&create("/app", &vec![0; 100_000], 0)).await, 0);
    // The first of these waits for the rate, and the second waits behind it.
    session.send(&create("/app/db", b"", 0).repeat(2)).await;
    site.run(&format!("kill {} {ROOT}", session.address()));

    site.run(&format!("quota set-rate ann --bytes 100 {ROOT}"));
    site.run(&format!("put /app/debt {} {ANN}", "x".repeat(10_000)));
    let count = |call: &str| {
        let lines = audit_lines(&site);
        lines.iter().filter(|line| line["call"] == call && line["proposed"] == false).count()
    };
    eventually("a cancelled put", async || {
        let _ = site.try_run(&format!("put /app/db 2 --command-timeout 700ms {ANN}"));
        (count("Put") > 0).then_some(())
    })
    .await;
    assert_eq!(count("create"), 2);
    let found = site.json("audit /app/db audit-*.log", |_| true).await;
    assert_eq!(found["writes"].as_array().map(Vec::len), Some(1), "{found}");
}

#[tokio::test]
async fn a_failed_write_keeps_its_result_if_its_connection_ends() {
    let site = Site::start(1, &[]).await;
    // A reset may also discard a request before the member has read it.
    let lines = eventually("ten lines", async || {
        let mut session = site.session(40_000).await;
        session.send(&create("/missing/child", b"", 0)).await;
        session.reset();
        let mut lines = audit_lines(&site);
        lines.retain(|line| line["call"] == "create" && line["proposed"] != false);
        (lines.len() >= 10).then_some(lines)
    })
    .await;
    assert!(lines.iter().all(|line| line["result"] == "NoNode"), "{lines:?}");
}
