//! Tests clusters with shell scripts in place of servers.

use std::net::TcpListener;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::time::Duration;

use super::*;
use crate::{Ports, Signal, command, free_ports, wait_until};

const TIME_LIMIT: Duration = Duration::from_mins(1);

/// Returns a cluster with one member for each script.
fn cluster(directory: &Path, scripts: &'static [&str]) -> Cluster {
    Cluster::new(Ports::localhost(100, scripts.len()).members(directory), |position| {
        let mut shell = command("sh");
        shell.args(["-c", scripts[position], "server"]);
        shell
    })
}

/// Returns the last value of `flag`, which is the one that a server uses.
fn value<'a>(command: &'a Command, flag: &str) -> Option<&'a str> {
    let words: Vec<_> = command.get_args().collect();
    words[words.iter().rposition(|word| *word == flag)? + 1].to_str()
}

#[test]
fn a_member_behind_a_proxy_listens_at_its_own_port_and_advertises_the_proxy() {
    let ports = Ports::localhost(100, 2);
    let mut members = ports.members(Path::new("data"));
    members[1].proxy = Some(ports.extra(1));
    members[1].has_tls = true;
    let command = Cluster::new(members, |_| command("etcd")).command(1);
    for (flag, expected) in [
        ("--data-dir", "data/n2"),
        ("--listen-client-urls", "https://127.0.0.1:102"),
        ("--listen-peer-urls", "https://127.0.0.1:103"),
        ("--initial-advertise-peer-urls", "https://127.0.0.1:105"),
        ("--initial-cluster", "n1=http://127.0.0.1:101,n2=https://127.0.0.1:105"),
    ] {
        assert_eq!(value(&command, flag), Some(expected), "{flag}");
    }
}

#[test]
fn only_a_joining_member_is_told_of_members_that_were_added() {
    let mut cluster = cluster(Path::new("data"), &["", ""]);
    let founders = cluster.initial_cluster();
    cluster.members[1] = Member::new(Path::new("data"), 2, [127, 0, 0, 1].into(), 200);
    assert_eq!(value(&cluster.command(0), "--initial-cluster"), Some(&*founders));
    let joining = cluster.joining_command(1);
    let current = "n1=http://127.0.0.1:101,n3=http://127.0.0.1:201";
    assert_eq!(value(&joining, "--initial-cluster"), Some(current));
    assert_eq!(value(&joining, "--initial-cluster-state"), Some("existing"));
}

#[test]
fn a_taken_extra_port_is_reported() {
    let ports = Ports::localhost(free_ports(6), 2);
    let _taken = TcpListener::bind(ports.extra(1)).expect("a free port");
    let error = ports.check_free().expect_err("the last port is taken");
    assert!(matches!(error, Error::Port { port, .. } if port == ports.first + 5), "{error}");
}

#[tokio::test]
async fn only_a_member_that_has_exited_is_launched_again() -> Result<(), Error> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = cluster(directory.path(), &["exec sleep 600", "exec sleep 600"]);
    assert_eq!(cluster.launch_missing()?, [0, 1]);
    assert_eq!(cluster.members[1].wait_for_exit(POLL_INTERVAL).await, None);
    cluster.members[1].signal(Signal::TERM);
    let (position, status) = cluster.next_exit().await;
    assert_eq!((position, status.signal()), (1, Some(Signal::TERM.as_raw())));
    cluster.check_running()?;
    assert_eq!(cluster.launch_missing()?, [1]);
    Ok(())
}

#[tokio::test]
async fn a_wait_fails_with_the_log_of_a_member_that_exits() -> Result<(), Error> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = cluster(directory.path(), &["exec sleep 600", "echo broken >&2; exit 3"]);
    cluster.launch_missing()?;
    let never = async || Err::<(), _>("no response".to_owned());
    let error = wait_until(&cluster.members, "ready", TIME_LIMIT, never).await.expect_err("never");
    assert_eq!(error.to_string(), "n2 has exited (exit status: 3):\nbroken");

    let running = &cluster.members[..1];
    let error = wait_until(running, "ready", POLL_INTERVAL, never).await.expect_err("never");
    assert_eq!(error.to_string(), "ready: not within 20ms: no response");
    Ok(())
}
