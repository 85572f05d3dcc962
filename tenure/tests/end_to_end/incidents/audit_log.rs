//! The audit log across restarts and failures of its file.

use std::fs;
use std::path::Path;

use serde_json::Value;

use super::{ROOT, Site};
use crate::cluster::DEFAULT_TIMEOUT;
use crate::eventually;
#[cfg(target_os = "linux")]
use crate::metrics::reaches;

/// Waits until the last line of a file has `call`, and returns all lines.
async fn lines_until(path: &Path, call: &str) -> Vec<Value> {
    eventually(call, async || {
        let text = fs::read_to_string(path).ok().filter(|text| text.ends_with('\n'))?;
        let lines: Vec<Value> =
            text.lines().map(|it| serde_json::from_str(it).expect("JSON")).collect();
        (lines.last()?["call"] == call).then_some(lines)
    })
    .await
}

#[tokio::test]
async fn a_restart_repeats_nothing_and_a_crash_leaves_a_gap() {
    let mut site = Site::start(1, &[DEFAULT_TIMEOUT]).await;
    let path = site.directory.path().join("audit-0.log");
    site.run(&format!("auth disable {ROOT}"));
    let granted = site.run("lease grant 600");
    site.run(&format!("lease revoke {}", granted.split(' ').nth(1).expect("an id")));
    site.run("lease grant 2");
    let before = lines_until(&path, "LeaseExpired").await.len();
    assert_eq!(
        site.cluster.members[0].metric("etcd_debugging_server_lease_expired_total", "").await,
        1
    );
    site.cluster.members[0].kill();
    for _ in 0..2 {
        site.launch(0);
        site.cluster.healthy().await;
        site.run("put a b");
        site.run("get a");
        site.cluster.members[0].terminate().await;
    }
    let lines = lines_until(&path, "AuditStop").await;
    let calls: Vec<_> = lines[before..].iter().map(|line| &line["call"]).collect();
    assert_eq!(
        calls,
        ["AuditGap", "AuditStart", "Put", "AuditStop", "AuditStart", "Put", "AuditStop"]
    );
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_full_disk_stops_no_write_and_leaves_a_counted_gap() {
    let site = Site::start(1, &[]).await;
    let path = site.directory.path().join("audit-0.log");
    site.run(&format!("auth disable {ROOT}"));
    lines_until(&path, "AuthDisable").await;
    fs::remove_file(&path).expect("it exists");
    std::os::unix::fs::symlink("/dev/full", &path).expect("a link");
    for _ in 0..3 {
        site.run("put a b");
    }
    reaches(site.cluster.members[0].client_port, "tenure_audit_lost_lines_total", "", 3).await;
    fs::remove_file(&path).expect("it exists");
    assert_eq!(lines_until(&path, "AuditGap").await[0]["lost"], 3);
    site.run("del a");
    assert_eq!(lines_until(&path, "DeleteRange").await.len(), 2);
}
