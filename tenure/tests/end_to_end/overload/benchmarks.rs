//! The load generator, `tenure bench`, against a real member.

use std::process::{Output, Stdio};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::Value;
use tenure_launcher::free_ports;

use crate::client::Client;
use crate::cluster::Cluster;
use crate::eventually;
use crate::process::{Process, tenure};

/// Parses the output of a successful `bench … -w json`, which has one result per line.
fn results(Output { status, stdout, stderr }: Output) -> Vec<Value> {
    let text = String::from_utf8(stdout).expect("text");
    assert!(status.success(), "{status}\n{text}{}", String::from_utf8_lossy(&stderr));
    text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "overload"]
async fn every_workload_runs_against_a_member() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let pid = cluster.members[0].process().id().to_string();
    let picture = tempfile::NamedTempFile::new().expect("a temporary file");
    let picture = picture.path().to_str().expect("a path of letters");
    for load in [
        "put --fill --distribution zipf --value-bytes 1-1000",
        "get",
        "get --serializable --rate 200",
        "range --range-keys 50 --distribution sequential",
        "mixed --puts 50",
        "txn --rate 200",
        &format!("put --rates 100,200 --svg {picture}"),
        "watch --watches 10 --rate 100",
        "lease --rate 100",
        "lock",
    ] {
        let mut command = tenure();
        command.arg("bench").args(load.split(' ')).args([
            "--endpoints",
            &cluster.endpoints(),
            "--pids",
            &pid,
        ]);
        command.args([
            "--clients",
            "8",
            "--connections",
            "2",
            "--seconds",
            "1",
            "--warm-up-seconds",
            "0",
        ]);
        if !load.starts_with("lease") && !load.starts_with("lock") {
            command.args(["--key-space", "500"]);
        }
        command.args(["-w", "json"]);
        // Retry if nothing was completed: one slow fsync can take the whole measured second.
        let output = eventually(load, async || {
            let output = command.output().expect("it starts");
            let said = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat())
                .into_owned();
            (!said.contains("no request was answered") && !said.contains("\"done\":0"))
                .then_some(output)
        });
        let results = results(output.await);
        assert_eq!(
            results.len(),
            if load.contains("watch") || load.contains("--svg") { 2 } else { 1 },
            "{load}"
        );
        for result in results {
            assert!(result["done"].as_u64() > Some(0), "{load}: {result}");
            assert_eq!(result["errors"], serde_json::json!({}), "{load}: {result}");
            assert!(
                result["servers_peak_memory_bytes"].as_u64() > Some(1 << 20),
                "{load}: {result}"
            );
        }
    }
    let picture = std::fs::read_to_string(picture).expect("it was written");
    assert!(picture.starts_with("<svg") && picture.contains(">p99.99<"), "{picture}");
}

/// When a member stalls for a second, the latencies must include every request that was due in that
/// second, not only one per client (coordinated omission).
#[tokio::test]
#[ignore = "overload"]
async fn an_open_loop_counts_every_request_scheduled_during_a_stall() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let mut command = tenure();
    command.args([
        "bench",
        "put",
        "--endpoints",
        &cluster.endpoints(),
        "--clients",
        "4",
        "--rate",
        "500",
    ]);
    command.args(["--seconds", "3", "--warm-up-seconds", "0", "-w", "json"]);
    let bench = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts");
    let client = cluster.members[0].client();
    eventually("the load has begun", async || {
        (client.status().await.ok()?.header?.revision > 5).then_some(())
    })
    .await;
    cluster.members[0].process().signal(Signal::STOP);
    tokio::time::sleep(Duration::from_secs(1)).await;
    cluster.members[0].process().signal(Signal::CONT);
    let output = tokio::task::spawn_blocking(|| bench.wait_with_output()).await;
    let [result] = &results(output.expect("no panic").expect("it ends"))[..] else {
        panic!("one load")
    };
    // A third of the 1,500 requests were due in that second; a closed loop would count only four.
    let latency_us = |name: &str| result["latency_us"][name].as_u64().expect("a number");
    assert!(latency_us("p90") >= 500_000, "{result}");
    assert!(latency_us("max") >= 900_000, "{result}");
}

/// No put is faster than a round trip, unless the members get around the proxies.
#[cfg(target_os = "linux")]
#[test]
#[ignore = "overload"]
fn zones_delays_the_puts_of_both_protocols_with_tls() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut command = tenure();
    command.args(["bench", "zones", "latency-3", "--tls", "--systems=tenure,tenure-zk", "-wjson"]);
    command.args(["--samples=1", "--warm-up-seconds=0", "--round-trip-ms=100"]);
    command.arg(format!("--base-port={}", free_ports(9)));
    let report = results(command.current_dir(&directory).output().expect("it starts")).remove(0);
    for system in ["tenure", "tenure-zk"] {
        let put = &report["round trips of 100ms, 3 members, idle"]["put at the leader"][system][0];
        assert!(put.as_f64().is_some_and(|round_trips| round_trips >= 1.0), "{report}");
    }
    assert_eq!(std::fs::read_dir(&directory).expect("the directory").count(), 0);
}

#[tokio::test]
#[ignore = "overload"]
async fn proxy_delays_a_request_and_its_response() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let directory = tempfile::tempdir().expect("a temporary directory");
    let port = free_ports(1);
    let mut command = tenure();
    command.args(["bench", "proxy", &format!("127.0.0.1:{port}"), &cluster.endpoints()]);
    command.arg("--delay-us=200000");
    let _proxy = Process::start(command, &directory.path().join("log"));
    let client = Client::new(port);
    eventually("the proxy listens", async || client.status().await.ok()).await;
    let began = Instant::now();
    client.status().await.expect("a status");
    assert!(began.elapsed() >= Duration::from_millis(400));
}
