//! An operator finds the client behind an incident, and stops it.

mod audit_log;
mod evidence;
mod logs;
mod questions;
mod tenants;

use std::process::Output;

use serde_json::Value;
use tempfile::TempDir;
use tenure_launcher::free_ports;

use crate::cluster::Cluster;
use crate::eventually;
use crate::process::tenure;
use crate::zookeeper::{self, Session, buffer, request};

/// ZooKeeper's opcode for a delete.
const DELETE: i32 = 2;
const ROOT: &str = "--user root:root's";
/// The flag for a user who may read and write the keys with the prefixes `/app/` and `/locks/`.
const ANN: &str = "--user ann:ann's";

/// A cluster with authentication, ZooKeeper ports and audit logs.
struct Site {
    cluster: Cluster,
    zookeeper_port: u16,
    /// The directory with the audit logs, in which commands run.
    directory: TempDir,
}

impl Site {
    async fn start(count: u16, flags: &[&str]) -> Site {
        let mut site = Site {
            cluster: Cluster::new(count, &[flags, &["--bcrypt-cost=4"]].concat()),
            zookeeper_port: free_ports(count),
            directory: tempfile::tempdir().expect("a temporary directory"),
        };
        (0..count.into()).for_each(|position| site.launch(position));
        site.cluster.healthy().await;
        crate::users::enable(site.cluster.members[0].client_port).await;
        for prefix in ["/app/", "/locks/"] {
            site.run(&format!("role grant-permission some readwrite {prefix} --prefix {ROOT}"));
        }
        site
    }

    fn launch(&mut self, position: usize) {
        let mut command = zookeeper::command(&self.cluster, position, self.zookeeper_port);
        command
            .arg("--audit-log-path")
            .arg(self.directory.path().join(format!("audit-{position}.log")));
        self.cluster.members[position].launch(command);
    }

    fn command(&self, line: &str) -> std::process::Command {
        let logs = (0..self.cluster.members.len()).map(|position| format!("audit-{position}.log"));
        let line = line.replace("audit-*.log", &logs.collect::<Vec<_>>().join(" "));
        let mut command = tenure();
        command.args(line.split(' ')).current_dir(&self.directory);
        command
            .env("TENURE_ENDPOINTS", self.cluster.endpoints())
            .env("TENURE_COMMAND_TIMEOUT", "1m");
        command
    }

    /// Runs a command, and returns its output or its error message.
    fn try_run(&self, line: &str) -> Result<String, String> {
        let Output { status, stdout, stderr } = self.command(line).output().expect("it starts");
        let text = |bytes| String::from_utf8(bytes).expect("text");
        if status.success() { Ok(text(stdout)) } else { Err(text(stderr)) }
    }

    fn run(&self, line: &str) -> String {
        self.try_run(line).unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    fn assert_fails(&self, line: &str, message: &str) {
        let error = self.try_run(line).expect_err(line);
        assert!(error.contains(message), "{line}: {error}");
    }

    /// Runs a command as root until it succeeds, and its JSON output `is_complete`.
    async fn json(&self, line: &str, is_complete: impl Fn(&Value) -> bool) -> Value {
        eventually(line, async || {
            let output = self.try_run(&format!("{line} -w json {ROOT}")).ok()?;
            Some(serde_json::from_str(&output).expect("JSON")).filter(&is_complete)
        })
        .await
    }

    /// Opens a session at the last member, as the user `digest:zoe`.
    async fn session(&self, timeout_ms: i32) -> Session {
        const AUTH: i32 = 100;
        let port = self.zookeeper_port + self.cluster.members.len() as u16 - 1;
        let mut session = Session::open(port, timeout_ms, None).await;
        let login = request(AUTH, &[&[0; 4], &buffer(b"digest"), &buffer(b"zoe:zoe's")]);
        assert_eq!(session.call(&login).await, 0);
        session
    }

    /// Waits for a line in the first member's log that has all `parts`.
    async fn await_line(&self, parts: &[&str]) {
        let has_all = |line: &str| parts.iter().all(|part| line.contains(part));
        let find = async || self.cluster.members[0].log().lines().any(has_all).then_some(());
        eventually(&parts.join(" "), find).await;
    }
}
