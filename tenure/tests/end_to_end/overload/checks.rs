//! The commands `check perf` and `check datascale`.

use rustix::process::Signal;
use tempfile::TempDir;

use crate::cluster::Cluster;
use crate::eventually;
use crate::process::{Process, tenure};

#[tokio::test]
#[ignore = "overload"]
async fn check_commands_print_a_verdict_and_leave_no_keys() {
    let cluster = Cluster::start_three().await;
    let client = cluster.members[0].client();
    let directory = TempDir::new().expect("a directory");
    let start = |name: &str, kind: &str| {
        let mut command = tenure();
        command.args(["check", kind, "--auto-compact", "--endpoints", &cluster.endpoints()]);
        Process::start(command, &directory.path().join(name))
    };
    let mut scale = start("scale", "datascale");
    assert!(scale.ended().await.success(), "{}", scale.log());
    for said in [
        "[10000 key-value pairs, 1024 bytes",
        "Compacted with",
        "PASS: Approximate system memory used : ",
    ] {
        assert!(scale.log().contains(said), "{said}: {}", scale.log());
    }
    // A signal will end this check before its full minute has passed.
    let mut perf = start("perf", "perf");
    let keys = async || client.range("/etcdctl-check", "/etcdctl-checl").await.ok();
    eventually("it puts keys", async || keys().await.filter(|keys| keys.len() > 20)).await;
    let mut other = start("other", "perf");
    assert_eq!(other.ended().await.code(), Some(3), "{}", other.log());
    perf.signal(Signal::INT);
    let code = perf.ended().await.code();
    let last = if code == Some(0) { "\nPASS\n" } else { "\nFAIL\n" };
    assert!(
        perf.log().contains(" writes/s\n") && perf.log().ends_with(last),
        "{code:?} {}",
        perf.log()
    );
    assert_eq!(keys().await, Some(vec![]));
}
