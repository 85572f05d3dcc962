//! Read replicas, and the recovery from one with the commands in `docs/operate/zones.md`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tenure_launcher::free_ports;

use crate::cluster::{Cluster, DEFAULT_TIMEOUT, Member};
use crate::members::{REMOVED, add, ask, endpoint, id_of};
use crate::process::tenure;
use crate::{eventually, http};

const PAGE: &str = include_str!("../../../docs/operate/zones.md");

/// Returns the command of a member whose `--initial-cluster` lists all members.
fn command(cluster: &Cluster, position: usize) -> Command {
    let mut command = cluster.command(position);
    command.args(["--initial-cluster", &cluster.initial_cluster()]);
    command
}

async fn await_ready(member: &Member) {
    eventually("a read", async || member.client().get("key").await.ok()).await;
    let is_ready = async || (http::get(member.client_port, "/readyz").await.0 == 200).then_some(());
    eventually("it is ready", is_ready).await;
    member.await_log("ready to serve client requests").await;
}

/// Starts one voter, and a read replica with `flags`.
async fn with_replica(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::with_flags(1, &["--max-read-replicas=1"]).await;
    add(&mut cluster, 0, &["--read-replica"]).await;
    let mut command = command(&cluster, 1);
    command.arg("--initial-cluster-state=existing").args(flags);
    cluster.members[1].launch(command);
    await_ready(&cluster.members[1]).await;
    cluster
}

fn zookeeper_flag(port: u16) -> String {
    format!("--listen-zookeeper-urls=tcp://127.0.0.1:{port}")
}

/// Runs `tenure zk`, and returns its output.
fn zk(port: u16, words: &[&str]) -> String {
    let server = format!("--server=127.0.0.1:{port}");
    let output = tenure().args(["zk", &server]).args(words).output().expect("it starts");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("text")
}

#[tokio::test]
async fn a_replica_serves_both_protocols_and_stays_a_replica() {
    let port = free_ports(1);
    let mut cluster = with_replica(&[&zookeeper_flag(port)]).await;
    let at = endpoint(&cluster, 1);
    let id = id_of(&cluster, 1).await;
    ask(&at, &["lock", "name", "true"]).await.expect("a lease and a lock");
    zk(port, &["create", "/node"]);
    let is_listed = async || zk(port, &["get", "/zookeeper/config"]).find(":observer");
    eventually("it is listed as an observer", is_listed).await;
    assert_eq!(cluster.members[1].metric("tenure_is_read_replica", "").await, 1);

    let refusal = ask(&at, &["member", "promote", &id]).await.unwrap_err();
    assert!(refusal.contains("a read replica is never promoted"), "{refusal}");
    let another = ["member", "add", "r", "--read-replica", "--peer-urls=http://127.0.0.1:1"];
    let refusal = ask(&at, &another).await.unwrap_err();
    assert!(refusal.contains("--max-read-replicas"), "{refusal}");
    add(&mut cluster, 1, &["--learner"]).await;
    let listed = ask(&at, &["member", "list", "--read-replicas"]).await.expect("a list");
    assert!(listed.starts_with(&id) && listed.lines().count() == 1, "{listed}");
}

#[tokio::test]
async fn a_replica_that_is_too_small_limits_only_itself() {
    let flags = ["--memory-budget-bytes=16777216", "--quota-backend-bytes=100000"];
    let mut cluster = with_replica(&flags).await;
    let [voter, replica] = [0, 1].map(|position| endpoint(&cluster, position));
    let client = cluster.members[0].client();
    // Keys stay in memory, and count twice.
    let put = async |number| {
        let key = format!("{number}{}", "k".repeat(500_000));
        client.put(&key, "").await.expect("the voter has space");
    };
    put(0).await;
    eventually("an alarm", async || ask(&replica, &["alarm", "list"]).await.ok()?.find("NOSPACE"))
        .await;
    ask(&voter, &["endpoint", "health"]).await.expect("the voter has no alarm");
    let limit_bytes = cluster.members[1].metric("tenure_index_limit_bytes", "").await;
    assert_eq!(limit_bytes, (16 << 20) / 3 * 2);
    for number in 1..16 {
        put(number).await;
    }
    assert_eq!(cluster.members[1].ended().await.code(), Some(1));
    assert!(cluster.members[1].log().contains("raise --memory-budget-bytes"));
    put(16).await;
}

/// The machines of the page: three voters, and the replicas `R1` and `R2`.
struct Sites {
    cluster: Cluster,
    /// The first of the members' ZooKeeper ports.
    zookeeper_port: u16,
}

const R1: usize = 3;
const R2: usize = 4;

impl Sites {
    /// The path that stands for a machine's `/etc/default/tenure`.
    fn settings(&self, position: usize) -> PathBuf {
        self.cluster.members[position].data_dir.with_extension("default")
    }

    fn launch(&mut self, position: usize) {
        let mut command = command(&self.cluster, position);
        let settings = fs::read_to_string(self.settings(position)).unwrap_or_default();
        command.envs(settings.lines().filter_map(|line| line.split_once('=')));
        command.arg(zookeeper_flag(self.zookeeper_port + position as u16));
        self.cluster.members[position].launch(command);
    }

    /// Runs the page's block that begins with the comment `title`, on the machine at `position`.
    /// Clients use the member at `server`. This function plays the part of systemd.
    async fn follow(&mut self, title: &str, position: usize, server: usize) {
        let (_, block) = PAGE.split_once(&format!("# {title}\n")).expect("the page has the block");
        for line in block.lines().map(str::trim).take_while(|&line| line != "```") {
            if line.starts_with("systemctl stop tenure") {
                if self.cluster.members[position].is_running() {
                    self.cluster.members[position].terminate().await;
                }
            } else if line.starts_with("systemctl start tenure") {
                self.launch(position);
                await_ready(&self.cluster.members[position]).await;
            } else {
                self.run(line, position, server);
            }
        }
    }

    fn run(&self, line: &str, position: usize, server: usize) {
        let member = &self.cluster.members[position];
        let text = |path: &Path| path.to_str().expect("text").to_owned();
        let line = line
            .replace("/etc/default/tenure", &text(&self.settings(position)))
            .replace("/var/lib/tenure", &text(&member.data_dir))
            .replace("https://10.1.0.1:2380", &member.peer_url())
            .replace("https://10.1.0.2:2380", &member.peer_url());
        let stays_inside = !line.contains("rm ") || line.contains(&text(&member.data_dir));
        assert!(stays_inside, "{line} would delete real files");
        let binary = env!("CARGO_BIN_EXE_tenure");
        let at = endpoint(&self.cluster, server);
        let script = format!("tenure() {{ '{binary}' \"$@\" --endpoints={at}; }}\n{line}");
        let output = Command::new("bash").args(["-ec", &script]).output().expect("bash runs");
        assert!(output.status.success(), "{line}: {output:?}");
    }

    /// Writes `name` with both protocols. Returns the revision, the term and the zxid.
    async fn write(&self, position: usize, name: &str) -> [u64; 3] {
        let client = self.cluster.members[position].client();
        let revision = eventually("a put", async || client.put_once("key", name).await.ok()).await;
        let term = client.status().await.expect("a status").raft_term;
        let port = self.zookeeper_port + position as u16;
        let path = format!("/{name}");
        zk(port, &["create", &path]);
        let stat = zk(port, &["stat", &path]);
        let zxid = stat.split("0x").nth(1).and_then(|rest| rest.lines().next()).expect("cZxid");
        [revision as u64, term, u64::from_str_radix(zxid, 16).expect("a number")]
    }

    async fn assert_removed(&mut self, position: usize) {
        let member = &mut self.cluster.members[position];
        assert!(member.ended().await.success() && member.log().contains(REMOVED));
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_cluster_is_recovered_from_a_replica_as_documented() {
    let mut sites = Sites {
        cluster: Cluster::new(3, &[DEFAULT_TIMEOUT, "--snapshot-count=2"]),
        zookeeper_port: free_ports(5),
    };
    (0..3).for_each(|voter| sites.launch(voter));
    sites.cluster.healthy().await;
    for replica in [R1, R2] {
        sites.cluster.push_member();
        sites.follow("Add a read replica", replica, 0).await;
    }
    sites.write(R1, "kept").await;

    // The first site acknowledges writes that no replica gets, and is then lost.
    sites.cluster.members[R1..].iter_mut().for_each(Member::kill);
    sites.write(0, "lost").await;
    let seen = sites.write(0, "also-lost").await;
    sites.cluster.members[..R1].iter_mut().for_each(Member::kill);
    for replica in [R1, R2] {
        sites.launch(replica);
        let client = sites.cluster.members[replica].client();
        eventually("a status without a leader", async || client.status().await.ok()).await;
        sites.follow("Compare the replicas", replica, replica).await;
    }

    sites.follow("Recover on r1", R1, R1).await;
    let value = sites.cluster.members[R1].client().get("key").await.expect("a read");
    assert_eq!(value.as_deref(), Some("kept"));
    sites.assert_removed(R2).await;
    // A second operator must not recover a second cluster.
    let mut forced = command(&sites.cluster, R2);
    forced.arg("--force-new-cluster");
    sites.cluster.members[R2].launch(forced);
    assert_eq!(sites.cluster.members[R2].ended().await.code(), Some(2));
    let issued = sites.write(R1, "recovered").await;
    assert!(issued.iter().zip(seen).all(|(&new, old)| new > old), "{issued:?} after {seen:?}");
    sites.follow("Make r2 a voter", R2, R1).await;

    // The whole first site returns, with a quorum of the old cluster.
    (0..3).for_each(|voter| sites.launch(voter));
    for voter in 0..3 {
        sites.assert_removed(voter).await;
    }
    let value = sites.cluster.members[R2].client().get("key").await.expect("a read");
    assert_eq!(value.as_deref(), Some("recovered"));
    sites.cluster.members.retain(Member::is_running);
    sites.cluster.healthy().await;
    sites.cluster.assert_equal().await;
}
