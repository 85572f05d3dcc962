//! A declared cluster with real directories, signals and restore commands. The simulation of whole
//! servers tests its decisions, and `tests/kubernetes` runs it in a StatefulSet.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;
use tenure_launcher::{Signal, free_ports};

use crate::client::Client;
use crate::members::ask;
use crate::process::{Process, tenure};
use crate::rollback::copy;
use crate::{eventually, http};

/// Up to three members on the hosts 127.0.0.1 to 127.0.0.3, each with its own declaration file.
struct Deployment {
    directory: TempDir,
    /// The peer port. The status port follows, and then each member's client and metrics ports.
    first_port: u16,
}

impl Deployment {
    fn new() -> Deployment {
        Deployment { directory: TempDir::new().unwrap(), first_port: free_ports(8) }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn peer_url(&self, number: u16) -> String {
        format!("http://127.0.0.{number}:{}", self.first_port)
    }

    fn client_port(&self, number: u16) -> u16 {
        self.first_port + 2 * number
    }

    fn declare(&self, size: u16, recovery: &Value) {
        (1..=3).for_each(|number| self.declare_at(number, size, recovery));
    }

    fn declare_at(&self, number: u16, size: u16, recovery: &Value) {
        let member = |it| json!({"name": format!("n{it}"), "peer_url": self.peer_url(it)});
        let members: Vec<Value> = (1..=size).map(member).collect();
        let declaration = json!({"members": members, "recovery": recovery});
        fs::write(self.path("next.json"), declaration.to_string()).unwrap();
        fs::rename(self.path("next.json"), self.path(&format!("n{number}.json"))).unwrap();
    }

    fn start(&self, number: u16) -> Process {
        self.start_with(tenure(), number)
    }

    async fn start_three(&self) -> [Process; 3] {
        self.declare(3, &Value::Null);
        let processes = [1, 2, 3].map(|number| self.start(number));
        for process in &processes {
            // A learner logs that it is "not ready to serve yet".
            await_log(process, "ready to serve client requests").await;
        }
        processes
    }

    fn start_with(&self, command: Command, number: u16) -> Process {
        self.launch(command, number, &format!("--declared-cluster=file:n{number}.json"))
    }

    fn launch(&self, mut command: Command, number: u16, flag: &str) -> Process {
        let client_port = self.client_port(number);
        command.current_dir(self.directory.path());
        command.args(["serve", flag]).args([
            format!("--name=n{number}"),
            format!("--declared-cluster-port={}", self.first_port + 1),
            format!("--listen-peer-urls={}", self.peer_url(number)),
            format!("--initial-advertise-peer-urls={}", self.peer_url(number)),
            format!("--listen-client-urls=http://127.0.0.1:{client_port}"),
            format!("--advertise-client-urls=http://127.0.0.1:{client_port}"),
            format!("--listen-metrics-urls=http://127.0.0.1:{}", client_port + 1),
        ]);
        Process::start(command, &self.path(&format!("n{number}.log")))
    }

    async fn put(&self, number: u16, value: &str) {
        let client = Client::new(self.client_port(number));
        eventually("a put", async || client.put_once("key", value).await.ok()).await;
    }

    async fn await_value(&self, number: u16, value: &str) {
        let client = Client::new(self.client_port(number));
        eventually(value, async || client.get("key").await.ok()?.filter(|it| it == value)).await;
    }
}

async fn await_log(process: &Process, text: &str) {
    eventually(text, async || process.log().contains(text).then_some(())).await;
}

/// Whether a process has told systemd that it is stopping, since the previous call.
fn reports_stopping(systemd: &UnixDatagram) -> bool {
    let mut buffer = [0; 512];
    while systemd.recv(&mut buffer).is_ok() {
        if buffer.starts_with(b"STOPPING=1") {
            return true;
        }
    }
    false
}

#[tokio::test]
async fn a_waiting_process_answers_probes_and_exits_on_sigterm() {
    let deployment = Deployment::new();
    deployment.declare(2, &Value::Null);
    let mut first = deployment.start(1);
    await_log(&first, "a bootstrap needs all members").await;
    let port = deployment.client_port(1) + 1;
    assert_eq!(http::get(port, "/livez").await.0, 200);
    for (port, path) in [(port, "/livez"), (deployment.first_port + 1, "/status")] {
        let page = "Origin: http://a.org\r\n";
        assert_eq!(crate::gateway::send(port, "GET", path, page, "").await.0, 403, "{path}");
    }
    assert!(http::get(port, "/readyz").await.1.contains("n2 does not respond"));
    first.signal(Signal::TERM);
    assert!(first.ended().await.success());
}

#[tokio::test]
#[ignore = "slow"]
async fn a_cluster_is_restored_once_and_then_shrinks() {
    let deployment = Deployment::new();
    deployment.declare(2, &Value::Null);
    // The first member's binary is replaced while it runs, as by a package upgrade.
    let installed = TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let binary = installed.path().join("tenure");
    fs::hard_link(tenure().get_program(), &binary).unwrap();
    let first = deployment.start_with(tenure_launcher::command(&binary), 1);
    fs::remove_file(&binary).unwrap();
    fs::write(&binary, "another release").unwrap();
    let systemd = UnixDatagram::bind(deployment.path("notify")).unwrap();
    systemd.set_nonblocking(true).unwrap();
    let mut command = tenure();
    command.env("NOTIFY_SOCKET", deployment.path("notify"));
    let mut second = deployment.start_with(command, 2);
    deployment.put(1, "saved").await;
    let mut save = tenure();
    save.args(["snapshot", "save"]).arg(deployment.path("saved.db"));
    save.arg(format!("--endpoints=127.0.0.1:{}", deployment.client_port(1)));
    assert!(save.output().unwrap().status.success());
    deployment.put(2, "unwanted").await;

    let restore = |file| json!({"number": 1, "from": "snapshot", "args": [file]});
    deployment.declare(2, &restore("mistyped.db"));
    await_log(&first, "mistyped.db").await;
    deployment.declare(2, &restore("saved.db"));
    deployment.await_value(1, "saved").await;
    // The first member serves only once a write would be on two disks.
    assert!(deployment.path("n2.etcd/member.kept-1/identity").exists());
    deployment.put(2, "later").await;
    assert!(!reports_stopping(&systemd), "a pause is no shutdown");

    deployment.declare(1, &restore("saved.db"));
    second.signal(Signal::TERM);
    assert!(second.ended().await.success());
    assert!(reports_stopping(&systemd));
    first.kill();
    let _first = deployment.start(1);
    deployment.await_value(1, "later").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_stale_file_harms_no_member_and_only_redundant_data_is_deleted() {
    let deployment = Deployment::new();
    let [first, _second, third] = deployment.start_three().await;
    deployment.declare_at(1, 1, &Value::Null);
    await_log(&first, "has read another declaration").await;

    first.kill();
    deployment.put(2, "without n1").await;
    deployment.declare_at(1, 1, &json!({"number": 1, "from": "survivors"}));
    let first = deployment.start(1);
    await_log(&first, "refused recovery 1").await;
    deployment.await_value(1, "without n1").await;

    deployment.declare(2, &Value::Null);
    await_log(&third, "n3 is not in the declaration").await;
    deployment.declare(3, &Value::Null);
    await_log(&third, "deleting the former member's data").await;
    deployment.await_value(3, "without n1").await;
    assert!(!deployment.path("n3.etcd/member.kept-1").exists());
}

#[tokio::test]
#[ignore = "slow"]
async fn members_that_a_forced_cluster_has_left_behind_keep_their_writes() {
    let deployment = Deployment::new();
    let [first, second, third] = deployment.start_three().await;
    deployment.put(1, "earlier").await;
    first.kill();
    deployment.put(2, "later").await;
    second.kill();
    third.kill();
    let forced = deployment.launch(tenure(), 1, "--force-new-cluster");
    deployment.await_value(1, "earlier").await;
    forced.kill();
    let processes = [1, 2, 3].map(|number| deployment.start(number));
    await_log(&processes[1], "kept the former member's data").await;
    deployment.await_value(2, "earlier").await;

    processes.into_iter().for_each(Process::kill);
    let member = deployment.path("n2.etcd/member");
    fs::remove_dir_all(&member).unwrap();
    fs::rename(member.with_extension("kept-1"), &member).unwrap();
    let _forced = deployment.launch(tenure(), 2, "--force-new-cluster");
    deployment.await_value(2, "later").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_recovery_does_not_prefer_rolled_back_data_for_its_later_term() {
    let deployment = Deployment::new();
    let data = |number| deployment.path(&format!("n{number}.etcd"));
    deployment.start_three().await.into_iter().for_each(Process::kill);
    for number in [2, 3] {
        copy(&data(number), &data(number).with_extension("older"));
    }
    let processes = [1, 2, 3].map(|number| deployment.start(number));
    for number in 1..=3 {
        deployment.put(number, "only in n1").await;
    }
    deployment.put(1, "only in n1").await;
    processes.into_iter().for_each(Process::kill);
    for number in [2, 3] {
        fs::remove_dir_all(data(number)).unwrap();
        fs::rename(data(number).with_extension("older"), data(number)).unwrap();
    }
    for _ in 0..2 {
        let copies = [2, 3].map(|number| deployment.start(number));
        deployment.put(2, "in the copies").await;
        deployment.put(3, "in the copies").await;
        copies.into_iter().for_each(Process::kill);
    }

    deployment.declare(3, &json!({"number": 1, "from": "survivors"}));
    let processes = [1, 2, 3].map(|number| deployment.start(number));
    await_log(&processes[0], "each survivor lacks writes").await;
    deployment.declare(3, &json!({"number": 1, "from": "survivors", "survivor": "n1"}));
    deployment.await_value(2, "only in n1").await;
    assert!(data(2).join("member.kept-1").exists());
}

#[tokio::test]
#[ignore = "slow"]
async fn an_empty_voter_does_not_bootstrap_beside_a_read_replica_but_may_restore() {
    let deployment = Deployment::new();
    deployment.declare(1, &Value::Null);
    let voter = deployment.start(1);
    deployment.put(1, "saved").await;
    let at = format!("127.0.0.1:{}", deployment.client_port(1));
    let [voter_url, replica_url] = [1, 2].map(|number| deployment.peer_url(number));
    ask(&at, &["member", "add", "n2", "--read-replica", "--peer-urls", &replica_url])
        .await
        .unwrap();
    let mut command = tenure();
    command.env("ETCD_INITIAL_CLUSTER", format!("n1={voter_url},n2={replica_url}"));
    let _replica = deployment.launch(command, 2, "--initial-cluster-state=existing");
    deployment.await_value(2, "saved").await;
    ask(&at, &["snapshot", "save", deployment.path("saved.db").to_str().unwrap()]).await.unwrap();

    voter.kill();
    fs::remove_dir_all(deployment.path("n1.etcd")).unwrap();
    let voter = deployment.start(1);
    await_log(&voter, "an earlier cluster still runs").await;
    deployment.declare(1, &json!({"number": 1, "from": "snapshot", "args": ["saved.db"]}));
    deployment.await_value(1, "saved").await;
}
