//! The commands of `docs/operate/incidents.md` name the right client, on both protocols.

use std::ffi::OsStr;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use prost::Message;
use serde_json::Value;
use tenure_api::pb::mvccpb::KeyValue;
use tenure_bolt::Bucket;
use tenure_launcher::Signal;

use super::{ANN, DELETE, ROOT, Site};
use crate::POLL_INTERVAL;
use crate::process::{Process, peak_resident_bytes, tenure};
use crate::zookeeper::{EXISTS, GET_DATA, NO_NODE, buffer, create, read, request};

const EPHEMERAL: i32 = 1;
const EPHEMERAL_SEQUENTIAL: i32 = 3;

/// Returns the commands that the page gives for a question, without the program's name.
fn commands<const COUNT: usize>(question: &str) -> [&'static str; COUNT] {
    let page = include_str!("../../../../docs/operate/incidents.md");
    let (_, section) = page.split_once(&format!("## {question}\n")).expect("the question");
    let (_, block) = section.split_once("```sh\n").expect("commands");
    let commands: Vec<_> = block.lines().map_while(|line| line.strip_prefix("tenure ")).collect();
    commands.try_into().expect("at most two commands")
}

fn rows(table: &Value) -> &[Value] {
    table.as_array().expect("an array")
}

fn spawn(site: &Site, line: &str) -> Process {
    Process::start(site.command(line), &site.directory.path().join(line.replace('/', "-")))
}

#[tokio::test]
async fn who_fills_it() {
    let site = Site::start(3, &[]).await;
    let [du, top] = commands("Who fills it?");
    let value = "x".repeat(10_000 - "/app/a".len());
    for _ in 0..3 {
        site.run(&format!("put /app/a {value} {ANN}"));
    }
    site.run(&format!("put /other/a small {ROOT}"));
    let usage = site.json(du, |_| true).await;
    let largest = &usage["keys"][1];
    assert!(
        largest["prefix"] == "/app/"
            && largest["live_bytes"] == 10_000
            && largest["history_bytes"] == 20_000,
        "{usage}"
    );
    assert_eq!(site.json(top, |_| true).await["connections"][0]["user"], "ann");

    let mut session = site.session(40_000).await;
    assert_eq!(session.call(&create("/app", b"", 0)).await, 0);
    assert_eq!(session.call(&create("/app/big", &vec![0; 500_000], 0)).await, 0);
    let usage = site.json(du, |it| it["znodes"][2]["subtree"] == "/app/big").await;
    assert_eq!(usage["znodes"][1]["bytes"], 500_012);
    assert_eq!(site.json(top, |_| true).await["connections"][0]["connection"], session.address());

    site.run(&format!("snapshot save file {ROOT}"));
    let of_file = site.json("du --snapshot file", |_| true).await;
    assert_eq!((&of_file["keys"], &of_file["znodes"][1]), (&usage["keys"], &usage["znodes"][1]));
    let own = site.run(&format!("du /app/ {ANN}"));
    assert!(own.contains("/app/a") && !own.contains("/app/big"), "{own}");
    for line in
        ["du", "du /app", "top", "who /app/", "kill 127.0.0.1", "kill root", "kill --session 1"]
    {
        site.assert_fails(&format!("{line} {ANN}"), "permission denied");
    }
}

#[tokio::test]
async fn a_printed_key_can_be_pasted_into_a_shell() {
    let site = Site::start(1, &[]).await;
    let all_but_nul = (1..=255).filter(|&byte| byte != b'/').collect();
    let keys = [b"100%25".to_vec(), b"a b;$(exit)\\".to_vec(), "l'été".into(), all_but_nul];
    for key in &keys {
        let mut put = site.command(&format!("put {ROOT}"));
        assert!(put.arg(OsStr::from_bytes(key)).arg("").status().expect("it starts").success());
    }
    site.json("du", |it| it["keys"][0]["keys"] == keys.len()).await;
    let table = site.run(&format!("du {ROOT}"));
    let column = table.find("PREFIX").expect("a title");
    let mut pasted = Vec::new();
    for line in table.lines().skip(2).take_while(|line| !line.is_empty()) {
        let script = format!("printf %s {}", &line[column..]);
        pasted.push(Command::new("bash").args(["-c", &script]).output().expect("bash").stdout);
    }
    assert!(keys.iter().all(|key| pasted.contains(key)), "{table}");
}

#[test]
#[ignore = "slow"]
fn du_does_not_load_a_snapshot_into_memory() {
    const VERSIONS: i64 = 400_000;
    let version = |revision: i64| {
        let pair = KeyValue {
            key: "key".into(),
            create_revision: 2,
            mod_revision: revision,
            version: revision - 1,
            value: vec![0; 60].into(),
            lease: 0,
        };
        let name = [&revision.to_be_bytes()[..], b"_", &[0; 8]].concat();
        (name.into(), pair.encode_to_vec().into())
    };
    let pairs = move || (2..2 + VERSIONS).map(version);
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    let database = tenure_bolt::File::new(vec![Bucket::new("key", pairs)]);
    database.write(|bytes| file.write_all(&bytes)).expect("it is written");

    let mut du = tenure();
    du.args(["du", "-w", "json", "--snapshot"]).arg(file.path()).stdout(Stdio::piped());
    let mut du = du.spawn().expect("it starts");
    let mut peak_bytes = 0;
    while du.try_wait().expect("a status").is_none() {
        peak_bytes = peak_bytes.max(peak_resident_bytes(du.id()));
        std::thread::sleep(POLL_INTERVAL);
    }
    let usage: Value = serde_json::from_reader(du.stdout.take().expect("a pipe")).expect("JSON");
    assert_eq!(usage["keys"][0]["old_versions"], VERSIONS - 1);
    assert!(peak_bytes < 64 << 20, "{peak_bytes}");
}

#[tokio::test]
async fn who_loads_it() {
    let mut site = Site::start(3, &[]).await;
    let [top] = commands("Who loads it?");
    let _watcher = spawn(&site, &format!("watch /app/ --prefix {ANN}"));
    let mut session = site.session(40_000).await;
    assert_eq!(session.call(&request(GET_DATA, &[&buffer(b"/zookeeper/quota"), &[1]])).await, 0);
    let is_watcher = |it: &Value| it["user"] == "ann" && it["watches"] == 1;
    site.json(top, |it| rows(&it["clients"]).iter().any(is_watcher)).await;
    for _ in 0..2000 {
        assert_eq!(session.call(&read(GET_DATA, "/polled/key")).await, NO_NODE);
    }
    let load = site.json(top, |_| true).await;
    let first = &load["clients"][0];
    assert!(
        first["user"] == "digest:zoe" && first["watches"] == 1 && first["leases"] == 1,
        "{load}"
    );
    assert_eq!(load["prefixes"][0]["prefix"], "/polled/");

    assert!(site.run(&format!("kill {} {ROOT}", session.address())).starts_with("Closed 1 "));
    assert!(session.frame().await.is_err());
    site.assert_fails(&format!("kill 192.0.2.1 {ROOT}"), "has no connection");
    site.cluster.members[2].terminate().await;
    site.assert_fails(&format!("{top} {ROOT}"), "these members are missing");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_frozen_member_delays_top_by_one_timeout() {
    const TIMEOUT: Duration = Duration::from_secs(15);
    let site = Site::start(3, &[]).await;
    // A follower is frozen, so that the others need no election.
    let frozen = site.cluster.members[0].metric("etcd_server_is_leader", "").await as usize;
    let members = site.cluster.members.iter().cycle().skip(frozen).take(3);
    let endpoints: Vec<_> = members.map(|it| format!("127.0.0.1:{}", it.client_port)).collect();
    site.cluster.members[frozen].process().signal(Signal::STOP);

    let mut top = site.command(&format!("top {ROOT}"));
    top.env("TENURE_ENDPOINTS", endpoints.join(","));
    top.env("TENURE_COMMAND_TIMEOUT", format!("{TIMEOUT:?}"));
    let began = Instant::now();
    let output = top.output().expect("it starts");
    assert!(began.elapsed() < 2 * TIMEOUT, "{:?}", began.elapsed());
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("these members are missing") && error.lines().count() == 2, "{error}");
}

/// A read that succeeds at once has no record, unlike one that fails, waits, or is large.
#[tokio::test]
async fn top_counts_each_pipelined_read_once() {
    let site = Site::start(1, &[]).await;
    let mut session = site.session(40_000).await;
    let mut requests = vec![create("/reads", b"", 0)];
    requests.push(create("/reads/small", &[7; 100], 0));
    requests.push(create("/large", &vec![7; 200_000], 0));
    for request in requests {
        assert_eq!(session.call(&request).await, 0);
    }
    let reads = [read(GET_DATA, "/reads/small"), read(EXISTS, "/reads/small")];
    let mut requests = vec![read(GET_DATA, "/reads/missing"), read(GET_DATA, "/large")];
    requests.extend(reads.iter().cycle().take(20).cloned());
    // The remaining reads wait for this write.
    requests.push(create("/reads/later-", b"", EPHEMERAL_SEQUENTIAL));
    requests.extend(reads.iter().cycle().take(20).cloned());

    let mut sent_bytes = 0;
    let mut received_bytes = 0;
    for _ in 0..500 {
        session.send(&requests.concat()).await;
        for request in &requests {
            let response = session.frame().await.expect("a response");
            if !request.ends_with(b"/large\0") {
                sent_bytes += response.len();
                received_bytes += request.len() - 4;
            }
        }
    }

    let load = site.json("top", |_| true).await;
    let row = |prefix| rows(&load["prefixes"]).iter().find(|it| it["prefix"] == prefix);
    let rate = |prefix, name| row(prefix).and_then(|it| it[name].as_f64()).expect("a rate");
    // The report has only rates. The large reads show the time by which it has divided.
    let seconds = 500.0 * 200_088.0 / rate("/large", "sent_bytes_per_second");
    let totals =
        [("sent_bytes_per_second", sent_bytes), ("received_bytes_per_second", received_bytes)];
    for (name, total) in totals {
        let ratio = rate("/reads/", name) * seconds / total as f64;
        assert!((ratio - 1.0).abs() < 0.005, "{name}: {ratio} in {load}");
    }
}

#[tokio::test]
async fn who_deleted_this() {
    let site = Site::start(3, &[]).await;
    let [audit] = commands("Who deleted this?");
    let mut count = 0;
    let mut expect = async |call: &str, user: &str| {
        count += 1;
        let is_last = |it: &Value| {
            rows(&it["writes"]).last().is_some_and(|it| it["call"] == call && it["user"] == user)
        };
        let found = site.json(audit, is_last).await;
        assert_eq!(rows(&found["writes"]).len(), count, "{found}");
    };
    site.run(&format!("put /app/db secret {ROOT}"));
    site.assert_fails(&format!("del / --prefix {ANN}"), "permission denied");
    site.run(&format!("del /app/ --prefix {ANN}"));
    expect("DeleteRange", "ann").await;

    let granted = site.run(&format!("lease grant 600 {ANN}"));
    let lease = granted.split(' ').nth(1).expect("an id");
    site.run(&format!("put /app/db secret --lease {lease} {ANN}"));
    site.run(&format!("lease revoke {lease} {ROOT}"));
    expect("LeaseRevoke", "root").await;

    // Only the branch that was taken counts.
    let script = site.directory.path().join("txn");
    site.run(&format!("put /app/db secret {ROOT}"));
    for (value, user) in [("other", ROOT), ("secret", ANN)] {
        let text = format!("value(\"/app/db\") = \"{value}\"\n\ndel /app/db\n\nput /app/x y\n\n");
        std::fs::write(&script, text).expect("a file");
        let input = std::fs::File::open(&script).expect("a file");
        assert!(
            site.command(&format!("txn {user}"))
                .stdin(input)
                .output()
                .expect("it starts")
                .status
                .success()
        );
    }
    expect("Txn", "ann").await;

    let mut session = site.session(6000).await;
    assert_eq!(session.call(&create("/app", b"", 0)).await, 0);
    assert_eq!(session.call(&create("/app/db", b"secret", 0)).await, 0);
    assert_eq!(session.call(&request(DELETE, &[&buffer(b"/app/db"), &[255; 4]])).await, 0);
    assert_eq!(session.call(&create("/app/db", b"secret", EPHEMERAL)).await, 0);
    expect("delete", "digest:zoe").await;
    expect("SessionExpired", "digest:zoe").await;
}

#[tokio::test]
async fn who_holds_this_lock() {
    let site = Site::start(3, &[]).await;
    let [who] = commands("Who holds this lock?");
    site.assert_fails(&format!("{who} {ROOT}"), "no key with a lease");
    let _holder = spawn(&site, &format!("lock /locks/job --ttl 600 {ANN}"));
    site.json(who, |it| it["count"] == 1).await;
    let _waiter = spawn(&site, &format!("lock /locks/job --ttl 600 {ROOT}"));
    let found = site.json(who, |it| it["count"] == 2).await;
    assert!(found["keys"][0]["user"] == "ann" && found["keys"][1]["user"] == "root", "{found}");
    site.json("audit /locks/ --prefix audit-*.log", |it| it["writes"][1]["user"] == "root").await;

    let mut session = site.session(40_000).await;
    for (path, flags) in [
        ("/locks", 0),
        ("/locks/jobs", EPHEMERAL),
        ("/locks/job", 0),
        ("/locks/job/lock-", EPHEMERAL_SEQUENTIAL),
    ] {
        assert_eq!(session.call(&create(path, b"", flags)).await, 0);
    }
    let found = site.json(who, |_| true).await;
    let [holder] = rows(&found["znodes"]) else { panic!("{found}") };
    assert!(
        holder["client"] == session.address() && holder["session"] == session.hex_id(),
        "{found}"
    );

    let kill = format!("kill --session {} {ROOT}", session.hex_id());
    site.run(&kill);
    assert!(session.frame().await.is_err());
    assert_eq!(site.json(who, |_| true).await["count"], 2);
    site.assert_fails(&kill, "no such ZooKeeper session");
    site.json("audit /locks/job/lock-0000000000 audit-*.log", |it| {
        it["writes"][0]["call"] == "create" && it["writes"][1]["user"] == "root"
    })
    .await;
}
