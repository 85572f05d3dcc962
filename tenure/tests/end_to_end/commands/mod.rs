//! The client commands of the binary, run against real members.

// These tests need Linux's `/proc`, and programs of util-linux.
#[cfg(target_os = "linux")]
mod jobs;
#[cfg(target_os = "linux")]
mod terminal;

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Output, Stdio};

use rustix::process::Signal;

use crate::cluster::Cluster;
use crate::eventually;
use crate::leases::{attach, grant};
use crate::process::{Process, tenure};

fn run(mut command: Command, input: &str) -> String {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("it starts");
    child.stdin.take().expect("a pipe").write_all(input.as_bytes()).expect("it reads");
    let Output { status, stdout, stderr } = child.wait_with_output().expect("it ends");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    assert!(status.success(), "{command:?}: {status}\n{}", text(stderr));
    text(stdout)
}

/// Runs a client command against `endpoints` with `input` on standard input. Asserts that it
/// succeeds, and returns its standard output.
pub(crate) fn tenure_at(endpoints: &str, words: &[&str], input: &str) -> String {
    let mut command = tenure();
    command.args(words).args(["--endpoints", endpoints]);
    run(command, input)
}

#[test]
fn version_needs_no_server() {
    let text = tenure_at("127.0.0.1:1", &["version"], "");
    assert!(text.starts_with("etcdctl version: 3.7.3\nAPI version: 3.7\n"), "{text}");
}

#[tokio::test]
async fn debug_shows_the_options_and_the_connections_but_no_password() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let at = cluster.endpoints();
    for (words, variable, is_shown) in [
        (["--debug", "--user=ann:secret"], "", true),
        (["--user=ann", "--password=secret"], "true", true),
        (["--debug=false", "--user=ann:secret"], "true", false),
    ] {
        let mut command = tenure();
        command.args(words).args(["put", "k", "v", &format!("--endpoints=127.0.0.1:1,{at}")]);
        let output = command.env("ETCDCTL_DEBUG", variable).output().expect("it starts");
        let log = String::from_utf8_lossy(&output.stderr);
        assert!(output.stdout == b"OK\n" && !log.contains("secret"), "{log}");
        for text in ["ETCDCTL_DIAL_TIMEOUT=2s\n", ":1: Connection refused", ": connected"] {
            assert_eq!(log.contains(text), is_shown, "{text} in {log}");
        }
    }
}

#[test]
fn a_closed_output_is_not_an_error() {
    for words in
        [&["completions", "bash"][..], &["sim", "--seed", "7", "--short", "--seconds", "1"]]
    {
        let mut command = tenure();
        command.args(words).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("it starts");
        drop(child.stdout.take());
        let Output { status, stderr, .. } = child.wait_with_output().expect("it ends");
        assert!(
            status.success() && stderr.is_empty(),
            "{words:?}: {}",
            String::from_utf8_lossy(&stderr)
        );
    }
}

#[tokio::test]
async fn every_member_serves_every_request() {
    let cluster = Cluster::start_three().await;
    let endpoints: Vec<_> =
        cluster.members.iter().map(|member| format!("127.0.0.1:{}", member.client_port)).collect();
    for (number, at) in endpoints.iter().enumerate() {
        let key = format!("key{number}");
        assert_eq!(tenure_at(at, &["put", &key, "one"], ""), "OK\n");
        assert_eq!(
            tenure_at(at, &["put", &key, "two", "--prev-kv"], ""),
            format!("OK\n{key}\none\n")
        );
        for other in &endpoints {
            assert_eq!(tenure_at(other, &["get", &key], ""), format!("{key}\ntwo\n"), "by {other}");
        }
        let txn =
            format!("value(\"{key}\") = \"two\"\n\nput {key} three\nget {key}\n\nget {key}\n\n");
        assert_eq!(tenure_at(at, &["txn"], &txn), format!("SUCCESS\n\nOK\n\n{key}\nthree\n"));
        assert_eq!(tenure_at(at, &["txn"], &txn), format!("FAILURE\n\n{key}\nthree\n"));
        assert_eq!(tenure_at(at, &["del", &key], ""), "1\n");
        // Four writes a round, after the empty store's revision 1.
        let revision = (4 * (number + 1)).to_string();
        assert_eq!(
            tenure_at(at, &["compact", &revision], ""),
            format!("compacted revision {revision}\n")
        );
        assert_eq!(
            tenure_at(at, &["get", &key, "--rev", &revision], ""),
            format!("{key}\nthree\n")
        );
    }
    // A hash is local to a member, and a member outside the quorum may still lag.
    cluster.assert_equal().await;
    let hashes = tenure_at(&cluster.endpoints(), &["hash"], "");
    let hashes: Vec<_> =
        hashes.lines().map(|line| line.split_once(", ").expect("two columns").1).collect();
    assert_eq!(hashes.len(), 3);
    assert!(hashes.windows(2).all(|pair| pair[0] == pair[1]), "{hashes:?}");
    let members = tenure_at(&endpoints[0], &["member", "list"], "");
    for member in &cluster.members {
        assert!(
            members.contains(&format!("started, {}, {}", member.name, member.peer_url())),
            "{members}"
        );
    }
}

#[test]
fn man_pages_and_completions_have_the_options_of_the_workbench() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut man = tenure();
    man.arg("man").arg(directory.path());
    run(man, "");
    let page = std::fs::read_to_string(directory.path().join("tenure-bench-failover.1"));
    assert!(page.expect("a man page").contains(r"\-\-etcd\-binary"));

    let mut completions = tenure();
    completions.args(["completions", "bash"]);
    assert!(run(completions, "").contains("--etcd-binary"));
}

#[test]
fn without_the_workbench_only_its_commands_fail() {
    // A hard link needs the same file system. Unlike a copy, it is never open for writing.
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let alone = directory.path().join("tenure");
    std::fs::hard_link(env!("CARGO_BIN_EXE_tenure"), &alone).expect("a link");
    let output =
        |words: &[&str]| tenure_launcher::command(&alone).args(words).output().expect("it starts");
    let sim = output(&["sim", "--seed", "1"]);
    let said = String::from_utf8_lossy(&sim.stderr);
    assert!(!sim.status.success() && said.contains("cannot run tenure-workbench"), "{said}");
    assert!(output(&["completions", "bash"]).status.success());
}

#[test]
fn a_file_that_is_not_the_workbench_is_reported() {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let program = directory.path().join("tenure");
    let workbench = directory.path().join("tenure-workbench");
    std::fs::hard_link(env!("CARGO_BIN_EXE_tenure"), &program).expect("a link");
    let assert_reported = |reason: &str| {
        for (words, code) in [(["sim", "--rules"], 2), (["completions", "bash"], 1)] {
            let output =
                tenure_launcher::command(&program).args(words).output().expect("it starts");
            let said = String::from_utf8_lossy(&output.stderr);
            assert!(said.contains(&format!("cannot run tenure-workbench: {reason}")), "{said}");
            assert_eq!(output.status.code(), Some(code), "{words:?}");
        }
    };
    std::fs::write(&workbench, "").expect("a file");
    assert_reported("the file is empty");
    std::fs::write(&workbench, "not executable").expect("a file");
    assert_reported("Permission denied");
    std::fs::remove_file(&workbench).expect("the file");
    std::os::unix::fs::symlink(&program, &workbench).expect("a link");
    assert_reported("the file is a link");
}

#[test]
fn bench_fails_early_if_the_etcd_binary_is_missing() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut command = tenure();
    command
        .args(["bench", "failover", "--etcd-binary", "no-such-program"])
        .current_dir(directory.path());
    let Output { status, stderr, .. } = command.output().expect("it starts");
    let said = String::from_utf8_lossy(&stderr);
    assert!(!status.success() && said.contains("there is no program at no-such-program"), "{said}");
    assert_eq!(
        std::fs::read_dir(directory.path()).expect("the directory").count(),
        0,
        "something was left"
    );
}

#[tokio::test]
async fn etcdctl_variables_affect_only_client_commands() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let with = |name: &str, value: &str, words: &[&str]| {
        let mut command = tenure();
        command.env("ETCDCTL_ENDPOINTS", cluster.endpoints()).env(name, value).args(words);
        run(command, "")
    };
    assert_eq!(with("TENURE_DIAL_TIMEOUT", "1s", &["put", "k", "v"]), "OK\n");
    for (value, expected) in
        [("true", "\\x6b\n\\x76\n"), ("1", "\\x6b\n\\x76\n"), ("false", "k\nv\n")]
    {
        assert_eq!(with("ETCDCTL_HEX", value, &["get", "k"]), expected);
    }
    with("ETCDCTL_HEX", "true", &["serve", "--help"]);
    with("ETCDCTL_WRITE_OUT", "fields", &["bench", "put", "--help"]);
}

#[tokio::test]
async fn a_single_member_forms_a_cluster() {
    let mut cluster = Cluster::with_flags(1, &[]).await;
    let endpoint = cluster.endpoints();
    let status = cluster.members[0].client().status().await.expect("a status");
    assert!(status.db_size > 0, "etcdctl 3.7 divides by the size, also of an empty store");
    assert_eq!(tenure_at(&endpoint, &["put", "k", "v"], ""), "OK\n");
    assert!(cluster.members[0].terminate().await.success());
    // Deployment manifests often set this flag from the second start on.
    let mut command = cluster.command(0);
    command.args(["--initial-cluster-state", "existing"]);
    cluster.members[0].launch(command);
    cluster.healthy().await;
    assert_eq!(tenure_at(&endpoint, &["get", "k"], ""), "k\nv\n");
}

#[tokio::test]
async fn every_member_reports_a_downgrade_until_it_is_cancelled() {
    let cluster = Cluster::start_three().await;
    let endpoints: Vec<_> =
        cluster.members.iter().map(|member| format!("127.0.0.1:{}", member.client_port)).collect();
    let done = |what: &str| format!("Downgrade {what} success, cluster version 3.7\n");
    let said = async |versions: [&str; 2]| {
        eventually("every member says so", async || {
            for client in cluster.clients() {
                let status = client.status().await.ok()?;
                let target = status.downgrade_info?.target_version;
                (status.storage_version == versions[0] && target == versions[1]).then_some(())?;
            }
            Some(())
        })
        .await;
    };
    assert_eq!(tenure_at(&endpoints[0], &["downgrade", "validate", "3.6"], ""), done("validate"));
    said(["3.7.0", ""]).await;
    assert_eq!(tenure_at(&endpoints[1], &["downgrade", "enable", "3.6"], ""), done("enable"));
    let mut again = tenure();
    again.args(["downgrade", "validate", "3.6", "--endpoints", &endpoints[2]]);
    let again = String::from_utf8(again.output().expect("it starts").stderr).expect("text");
    assert_eq!(again, "Error: etcdserver: cluster has a downgrade job in progress\n");
    said(["3.6.0", "3.6.0"]).await;
    assert_eq!(tenure_at(&endpoints[0], &["downgrade", "cancel"], ""), done("cancel"));
    said(["3.7.0", ""]).await;
    cluster.assert_equal().await;
}

#[tokio::test]
async fn the_keys_of_a_lease_may_exceed_the_default_message_size() {
    let cluster = Cluster::with_flags(1, &[]).await;
    let client = cluster.members[0].client();
    let lease = grant(&client, 1, 600).await.expect("a lease");
    for letter in ["a", "b", "c", "d", "e"] {
        attach(&client, &letter.repeat(1 << 20), lease).await;
    }
    assert!(
        tenure_at(&cluster.endpoints(), &["lease", "timetolive", "1", "--keys"], "").len()
            > 5 << 20
    );
}

#[tokio::test]
async fn commands_under_a_lock_run_one_after_the_other() {
    const COMMANDS: usize = 6;
    const ADD_ONE: &str = r#"n=$("$TENURE" get n --print-value-only); "$TENURE" put n $((n + 1))"#;
    let cluster = Cluster::start_three().await;
    let endpoints: Vec<_> =
        cluster.members.iter().map(|member| format!("127.0.0.1:{}", member.client_port)).collect();
    let commands: Vec<_> = (0..COMMANDS)
        .map(|number| {
            let mut command = tenure();
            command.env("TENURE", env!("CARGO_BIN_EXE_tenure"));
            command.env("TENURE_ENDPOINTS", &endpoints[number % endpoints.len()]);
            command.args(["lock", "n", "--", "sh", "-c", ADD_ONE]);
            command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts")
        })
        .collect();
    for command in commands {
        let Output { status, stdout, stderr } = command.wait_with_output().expect("it ends");
        assert!(status.success(), "{}", String::from_utf8_lossy(&stderr));
        assert_eq!(stdout, b"OK\n");
    }
    assert_eq!(tenure_at(&endpoints[0], &["get", "n", "--print-value-only"], ""), "6\n");
    // As in etcdctl, options before `--` belong to `lock`, even after the lock's name. `tenure_at`
    // appends such an option.
    assert_eq!(
        tenure_at(&endpoints[0], &["lock", "n", "--ttl", "30", "echo", "held"], ""),
        "held\n"
    );
    assert_eq!(tenure_at(&endpoints[0], &["lease", "list"], ""), "found 0 leases\n");
}

/// A member is paused while two `tenure lock` processes use it. The first has no other endpoint, so
/// it must notice by itself that its lease may have expired, and exit with an error. The second
/// must fail over to another member, and keep its lock.
#[tokio::test]
#[ignore = "slow"]
async fn a_command_under_a_lock_is_stopped_when_its_lease_may_have_expired() {
    let cluster = Cluster::with_default_timeout().await;
    let hanging = (cluster.leader().await + 1) % 3;
    let endpoints = [0, 1, 2]
        .map(|next| format!("127.0.0.1:{}", cluster.members[(hanging + next) % 3].client_port));
    let directory = tempfile::tempdir().expect("a temporary directory");
    let lock = |arguments: &[&str], endpoints: &str| {
        let mut command = tenure();
        command.args(["lock", "--endpoints", endpoints]).args(arguments);
        Process::start(command, &directory.path().join(arguments[1]))
    };
    let mut cut_off =
        lock(&["--ttl=10", "one", "--", "sh", "-c", "echo begun; exec sleep 60"], &endpoints[0]);
    let other = lock(&["--ttl=6", "other"], &endpoints.join(","));
    eventually("it runs", async || cut_off.log().contains("begun").then_some(())).await;
    eventually("it has the lock", async || other.log().contains("other/").then_some(())).await;

    cluster.members[hanging].process().signal(Signal::STOP);
    let status = cut_off.ended().await;
    assert_eq!(
        (status.code(), cut_off.log().as_str()),
        (Some(1), "begun\nError: session expired\n")
    );
    // The second command's lease is shorter, so it would have expired by now without the failover.
    let client = cluster.members[(hanging + 1) % 3].client();
    assert_eq!(client.range("other/", "other0").await.expect("a range").len(), 1);
    assert!(!other.log().contains("Error"), "{}", other.log());
}

#[tokio::test]
async fn a_watch_continues_when_its_member_is_killed() {
    let mut cluster = Cluster::with_default_timeout().await;
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut command = tenure();
    command.args(["watch", "w", "--prefix", "--endpoints", &cluster.endpoints()]);
    let watch = Process::start(command, &directory.path().join("watch"));
    // Its first output shows that the watch has begun.
    let client = cluster.members[2].client();
    eventually("it watches", async || {
        client.put("w0", "v").await.ok()?;
        watch.log().contains("w0").then_some(())
    })
    .await;
    cluster.members[0].kill();
    eventually("a put", async || client.put("w1", "once").await.ok()).await;
    eventually("it is told", async || watch.log().contains("PUT\nw1\nonce\n").then_some(())).await;
    let told = watch.log().matches("w0\n").count() as i64;
    let written = client.range("w0", "").await.expect("a range")[0].version;
    assert!(told <= written, "told {told} times of {written} puts");
}

#[tokio::test]
async fn an_interactive_watch_takes_one_line_after_the_other() {
    let cluster = Cluster::start_three().await;
    let client = cluster.members[0].client();
    eventually("a put", async || client.put("a b", "1").await.ok()).await;
    let mut command = tenure();
    command.args(["watch", "-i", "--endpoints", &cluster.endpoints()]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("it starts");
    let mut input = child.stdin.take().expect("a pipe");
    let output = child.stdout.take().expect("a pipe");
    let mut output = BufReader::new(output).lines().map(|line| line.expect("text"));
    let mut say = |line: &str| writeln!(input, "{line}").expect("it reads");
    say("what?\nwatch 'a b' --rev 2");
    assert_eq!(output.by_ref().take(3).collect::<Vec<_>>(), ["PUT", "a b", "1"]);
    say("watch a --prefix --rev=2 -- echo seen");
    assert_eq!(output.by_ref().take(4).collect::<Vec<_>>(), ["PUT", "a b", "1", "seen"]);
    say("progress");
    assert_eq!(output.by_ref().take(2).collect::<Vec<_>>(), ["progress notify: 2"; 2]);
    drop(input);
    let Output { status, stderr, .. } = child.wait_with_output().expect("it ends");
    let errors = "Invalid command what? (only support watch)\n\
        Error: error reading watch request line: EOF\n";
    assert_eq!((status.code(), String::from_utf8_lossy(&stderr).as_ref()), (Some(3), errors));
}
