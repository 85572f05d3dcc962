//! A member's observability: its metrics, its log and `/debug/vars`.

use std::fmt::Write;
use std::io::{BufRead, BufReader};

use rustix::process::Signal;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::cluster::Cluster;
use crate::eventually;
use crate::gateway::send;
use crate::http::get;
use crate::metrics::{Scrape, reaches};
use crate::process::Process;
use crate::users::{enable, sign_in};
use crate::watches::{Watcher, prefix};

const ETCD_METRICS: &str = include_str!("../etcd_3_7_3_metrics.tsv");
const DOCUMENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/metrics.md");
const TABLE_HEAD: &str = "| metric | type | labels | |\n|---|---|---|---|\n";

/// Scrapes the current leader until its metrics satisfy `is_expected`, and returns that scrape.
async fn at_leader(cluster: &Cluster, what: &str, is_expected: impl Fn(&Scrape) -> bool) -> Scrape {
    eventually(what, async || {
        let leader = &cluster.members[cluster.leader().await];
        leader.client().get("k").await.ok()?;
        Some(Scrape::from_port(leader.client_port).await).filter(&is_expected)
    })
    .await
}

/// Compares the exported metrics with etcd's, and with the table in docs/reference/metrics.md.
/// `UPDATE_GOLDENFILES=1` rewrites that table.
#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "some metrics are read from /proc")]
async fn every_etcd_metric_is_exported_or_omitted_with_a_reason() {
    let cluster = Cluster::with_flags(3, &["--metrics=extensive"]).await;
    let scrape = at_leader(&cluster, "it leads", |it| {
        it.sum("etcd_server_is_leader", "") == 1
            && it.families().contains_key("tenure_peer_round_trip_seconds")
    })
    .await;
    let mut ours = scrape.families();
    let mut table = String::new();
    for (name, (kind, labels, help)) in &ours {
        writeln!(table, "| `{name}` | {kind} | {} | {help} |", labels.replace(',', ", "))
            .expect("a String");
    }
    for line in ETCD_METRICS.lines().filter(|line| !line.starts_with('#')) {
        let [name, kind, labels, here] = line.split('\t').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let found = ours.remove(name).map(|(kind, labels, _)| (kind, labels));
        assert_eq!(found, (here == "the same").then(|| (kind, labels.to_owned())), "{line}");
    }
    assert!(
        ours.keys().all(|name| name.starts_with("tenure_")),
        "etcd lacks some of {:?}",
        ours.keys()
    );

    let document = std::fs::read_to_string(DOCUMENT).expect("a document");
    let (text, written) = document.split_once(TABLE_HEAD).expect("a table");
    if std::env::var_os("UPDATE_GOLDENFILES").is_some() {
        std::fs::write(DOCUMENT, [text, TABLE_HEAD, &table].concat()).expect("it can be written");
    } else {
        assert_eq!(written, table, "docs/reference/metrics.md");
    }
}

#[tokio::test]
async fn grpc_metrics_count_a_call_as_handled_only_when_it_ends() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let port = cluster.members[0].client_port;
    let client = cluster.members[0].client();
    let mut watcher = Watcher::open(port).await.expect("a stream");
    watcher.create(prefix("a", 0));
    watcher.expect().await;
    client.put("a/1", &"v".repeat(5000)).await.expect("a put");
    client.put("", "v").await.expect_err("no key");
    watcher.expect().await;
    let handled = "grpc_server_handled_total";
    reaches(port, handled, r#""OK",grpc_method="Put""#, 1).await;
    reaches(port, handled, r#""InvalidArgument",grpc_method="Put""#, 1).await;
    let scrape = Scrape::from_port(port).await;
    let of_watch = ["started", "handled", "msg_received", "msg_sent"]
        .map(|what| scrape.sum(&format!("grpc_server_{what}_total"), "etcdserverpb.Watch"));
    assert_eq!(of_watch, [1, 0, 1, 2]);
    for way in ["received", "sent"] {
        assert!(
            scrape.sum(&format!("etcd_network_client_grpc_{way}_bytes_total"), "") > 5000,
            "{way}"
        );
    }
    drop(watcher);
    reaches(port, handled, "etcdserverpb.Watch", 1).await;
}

#[tokio::test]
async fn a_dead_member_is_seen_in_the_metrics_of_the_leader() {
    let mut cluster = Cluster::with_default_timeout().await;
    let dead = cluster.leader().await;
    let header = cluster.members[dead].client().status().await.expect("a status").header;
    let id = format!("{:x}", header.expect("a header").member_id);
    cluster.members[dead].kill();
    let client = cluster.members[cluster.leader().await].client();
    let value = "v".repeat(100_000);
    for _ in 0..10 {
        eventually("a put", async || client.put("k", &value).await.ok()).await;
    }
    at_leader(&cluster, "the metrics show it", |it| {
        it.sum("tenure_follower_lag_entries", &id) >= 10
            && it.sum("tenure_follower_lag_bytes", &id) >= 1_000_000
            && it.sum("etcd_network_peer_sent_failures_total", &id) > 0
            && it.sum("etcd_network_active_peers", "") == 1
            && it.sum("etcd_network_peer_sent_bytes_total", "") > 0
            && it.sum("etcd_network_peer_received_bytes_total", "") > 0
            && it.sum("etcd_network_peer_round_trip_time_seconds_count", "") > 0
            && it.sum("tenure_elections_total", "") > 0
    })
    .await;
}

#[tokio::test]
async fn the_log_has_etcds_fields_and_root_changes_its_level() {
    let flags = ["--log-format=json", "--warning-unary-request-duration=1ns", "--bcrypt-cost=4"];
    let cluster = Cluster::with_flags(1, &flags).await;
    let member = &cluster.members[0];
    let port = cluster.members[0].client_port;
    let logged = async |text: &str| {
        let find = async || {
            serde_json::from_str::<Value>(member.log().lines().find(|it| it.contains(text))?).ok()
        };
        eventually(text, find).await
    };
    let revision = member.client().put("k", "v").await.expect("a put");
    member.client().compact(revision).await.expect("a compaction");
    let line = logged(r#""msg":"finished scheduled compaction""#).await;
    assert_eq!((&line["level"], &line["compact-revision"]), (&"info".into(), &revision.into()));
    assert!(line["ts"].is_string() && line["caller"].is_string(), "{line}");
    assert_eq!(logged("/etcdserverpb.KV/Put").await["msg"], "request stats");

    enable(port).await;
    let set = async |user: &str, level: &str| {
        let token = sign_in(port, user, &format!("{user}'s")).await.expect("a token");
        let header = format!("Authorization: {token}\r\n");
        let body = format!(r#"{{"Level":"{level}"}}"#);
        send(port, "PUT", "/config/local/log", &header, &body).await.0
    };
    assert_eq!(send(port, "PUT", "/config/local/log", "", r#"{"Level":"DEBUG"}"#).await.0, 400);
    assert_eq!([set("ann", "DEBUG").await, set("root", "loud").await], [403, 400]);
    assert!(!member.log().contains("changed log level"));
    assert_eq!(set("root", "DEBUG").await, 204);
    drop(std::net::TcpStream::connect(member.peer_url().trim_start_matches("http://")));
    logged(r#""level":"debug""#).await;
    assert!(!member.log().contains(r#""level":"error""#));
}

#[tokio::test]
async fn debug_vars_show_the_command_line_and_member_status() {
    let digest = "sesame:Jq7wMyA/w2Vd5WIDAKdu4OIIFEQ=";
    let flags = [
        "--discovery-password",
        "sesame",
        "--discovery-password=sesame",
        "--discovery-user=ann:sesame",
        "-zookeeper-super-digest",
        digest,
        &format!("--zookeeper-super-digest={digest}"),
    ];
    let cluster = Cluster::with_flags(1, &flags).await;
    let (_, text) = get(cluster.members[0].client_port, "/debug/vars").await;
    let variables: Value = serde_json::from_str(&text).expect("JSON");
    let raft = &variables["raft.status"];
    assert_eq!((&raft["raftState"], &raft["lead"]), (&"StateLeader".into(), &raft["id"]));
    assert_eq!(variables["cmdline"][1], "serve");
    assert!(!text.contains("sesame"), "{text}");
}

/// The `etcd_mvcc_*_total` metrics count a write on each member that applies it, not only on the
/// one that received the request. The expected counts are those of etcd 3.7.3 after the same
/// requests.
#[tokio::test]
async fn every_member_counts_the_operations_that_it_applies() {
    let cluster = Cluster::start_three().await;
    let put = serde_json::json!({ "key": "aw==" });
    let delete = serde_json::json!({ "key": "bA==" });
    let txn = serde_json::json!({
        "success": [
            { "request_put": put },
            { "request_delete_range": delete },
            { "request_range": put },
        ],
    });
    let counts = async |position: usize| {
        let scrape = Scrape::from_port(cluster.members[position].client_port).await;
        ["put", "delete", "txn", "range"]
            .map(|name| scrape.sum(&format!("etcd_mvcc_{name}_total"), ""))
    };
    let [.., ranges] = counts(0).await;
    for (path, body) in [("put", &put), ("deleterange", &delete), ("txn", &txn), ("range", &put)] {
        assert_eq!(
            crate::gateway::post(cluster.members[0].client_port, &format!("/v3/kv/{path}"), body)
                .await
                .0,
            200
        );
    }
    assert_eq!(counts(0).await, [2, 2, 1, ranges + 2]);
    cluster.assert_equal().await;
    assert_eq!(counts(1).await[..3], [2, 2, 1]);
}

#[tokio::test]
#[ignore = "slow"]
async fn a_blocked_log_delays_neither_requests_nor_the_exit_and_dropped_lines_are_counted() {
    let cluster = Cluster::new(1, &["--log-level=debug"]);
    let (mut process, pipe) = Process::start_piped(cluster.command(0));
    let member = &cluster.members[0];
    let overflow = async || {
        eventually("a put", async || member.client().put("k", "v").await.ok()).await;
        // Each probe is logged. Together the lines overflow both the pipe and the log queue.
        for _ in 0..5_000 {
            let mut stream =
                TcpStream::connect(("127.0.0.1", member.peer_port)).await.expect("it listens");
            stream.shutdown().await.expect("it is open");
            let _ = stream.read_to_end(&mut Vec::new()).await;
        }
        member.client().put("k", "v").await.expect("a put");
    };
    overflow().await;
    let mut lines = BufReader::new(pipe).lines();
    assert!(lines.any(|line| line.expect("text").contains("dropped log lines")));
    overflow().await;
    process.signal(Signal::TERM);
    assert!(process.ended().await.success());
}
