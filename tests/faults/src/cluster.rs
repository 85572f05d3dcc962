//! The cluster under test. Each member is a real process with a disk, a proxy in front of its peer
//! port, and a log file.

use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Command, ExitStatus};
use std::time::Duration;
use std::{env, fs, io};

use tenure_launcher::{Process, Signal, initial_cluster, member_flags};
use tokio::time::Instant;

use crate::address::{at, url};
use crate::client;
use crate::disk::Disk;
use crate::network::Network;

/// The range from which ports are chosen, which is below the system's ephemeral ports.
const PORTS: std::ops::Range<u16> = 20_000..32_000;
/// The number of ports per member: one for clients, one for peers, and one for its proxy.
const PORTS_OF_MEMBER: u16 = 3;
/// The polling interval, for conditions that have no notification.
pub(crate) const LOOK: Duration = Duration::from_millis(20);
/// The environment variable that selects which deliberate bug to enable, in a server binary built
/// with such bugs.
const PLANTED: &str = "TENURE_PLANTED";
/// The number of lines of a member's log that an error message includes.
const TAIL_LINES: usize = 12;

/// The settings of all members.
pub(crate) struct Settings {
    pub(crate) binary: PathBuf,
    pub(crate) directory: PathBuf,
    pub(crate) snapshot_count: u64,
    pub(crate) snapshot_catchup_entries: u64,
    /// The worker threads of every member. With `None`, the members alternate between the
    /// single-threaded and the multi-threaded runtime.
    pub(crate) worker_threads: Option<u16>,
}

/// A member's name, ports and disk, and its process while it runs.
pub(crate) struct Member {
    pub(crate) name: String,
    pub(crate) client_port: u16,
    pub(crate) peer_port: u16,
    pub(crate) proxy_port: u16,
    pub(crate) disk: Disk,
    log: PathBuf,
    process: Option<Process>,
    /// Whether the member was added to an existing cluster, and so starts with
    /// `--initial-cluster-state existing`.
    pub(crate) has_joined: bool,
}

/// All members and the network between them. Dropping the cluster kills the members' processes.
pub(crate) struct Cluster {
    pub(crate) members: Vec<Member>,
    pub(crate) network: Network,
    settings: Settings,
}

impl Cluster {
    /// Creates one member for each disk, and starts the proxies. The members are not started yet.
    pub(crate) fn new(settings: Settings, disks: Vec<Disk>) -> io::Result<Cluster> {
        let first = free_ports(PORTS_OF_MEMBER * disks.len() as u16)?;
        let member = |(port, (number, disk)): (u16, (u16, Disk))| Member {
            name: format!("n{number}"),
            client_port: port,
            peer_port: port + 1,
            proxy_port: port + 2,
            log: settings.directory.join(format!("n{number}.log")),
            disk,
            process: None,
            has_joined: false,
        };
        let ports = (first..).step_by(usize::from(PORTS_OF_MEMBER));
        let members: Vec<Member> = ports.zip((1..).zip(disks)).map(member).collect();
        let ports: Vec<_> =
            members.iter().map(|member| (member.proxy_port, member.peer_port)).collect();
        Ok(Cluster { network: Network::start(&ports)?, members, settings })
    }

    /// Starts the member with index `at`, which must not be running.
    pub(crate) fn start(&mut self, at: usize) -> io::Result<()> {
        let command = self.command(at);
        let member = &mut self.members[at];
        assert!(member.process.is_none(), "{} runs", member.name);
        member.process = Some(Process::start(command, &member.log)?);
        Ok(())
    }

    fn command(&self, at: usize) -> Command {
        let Member { name, client_port, peer_port, proxy_port, disk, has_joined, .. } =
            &self.members[at];
        let all = initial_cluster(
            self.members.iter().map(|member| (&member.name, url(member.proxy_port))),
        );
        // If this program is killed, the kernel kills the members too.
        let mut command = tenure_launcher::command("setpriv");
        command.args(["--pdeathsig", "KILL"]).arg(&self.settings.binary).arg("serve");
        command.args(member_flags(name, &disk.data_dir(), &url(*client_port), &url(*peer_port)));
        command.args([
            "--initial-cluster",
            &all,
            "--initial-advertise-peer-urls",
            &url(*proxy_port),
        ]);
        // Planted faults are switched on only in the members (docs/internals/faults.md).
        command.envs(env::var_os(PLANTED).map(|fault| (PLANTED, fault)));
        if *has_joined {
            command.args(["--initial-cluster-state", "existing"]);
        }
        let Settings { snapshot_count, snapshot_catchup_entries, .. } = &self.settings;
        command.args(["--snapshot-count", &snapshot_count.to_string()]);
        command.args(["--snapshot-catchup-entries", &snapshot_catchup_entries.to_string()]);
        let worker_threads = self.settings.worker_threads.unwrap_or([4, 1][at % 2]);
        command.args(["--worker-threads", &worker_threads.to_string()]);
        command
    }

    /// Waits until the member with index `at` serves a linearizable read. Returns an error if the
    /// member exits, or if `within` elapses first.
    pub(crate) async fn serves(&mut self, at: usize, within: Duration) -> Result<(), String> {
        let give_up = Instant::now() + within;
        loop {
            let member = &mut self.members[at];
            if let Some(how) = member.ended() {
                return Err(format!(
                    "{} ended by itself, {how}:\n{}",
                    member.name,
                    member.log_tail()
                ));
            }
            if reads(member.client_port, within.max(LOOK)).await {
                return Ok(());
            }
            if Instant::now() >= give_up {
                let name = &member.name;
                let log = member.log_tail();
                return Err(format!(
                    "{name} does not answer a linearizable read within {within:?}:\n{log}"
                ));
            }
            tokio::time::sleep(LOOK).await;
        }
    }
}

async fn reads(port: u16, timeout: Duration) -> bool {
    match client::connect(port, timeout).await {
        Some(client) => client.can_read().await,
        None => false,
    }
}

impl Member {
    pub(crate) fn is_running(&self) -> bool {
        self.process.is_some()
    }

    /// Sends a signal to the member's process, if it is running.
    pub(crate) fn signal(&self, signal: Signal) {
        if let Some(process) = &self.process {
            process.signal(signal);
        }
    }

    /// Kills the member's process with SIGKILL.
    pub(crate) fn kill(&mut self) {
        self.process = None;
    }

    /// Returns the exit status if the process has exited, and then marks the member as not running.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        let status = self.process.as_mut()?.exit_status()?;
        self.process = None;
        Some(status)
    }

    /// Waits at most `within` for the process to exit, and returns its exit status if it does.
    pub(crate) async fn ends(&mut self, within: Duration) -> Option<ExitStatus> {
        let give_up = Instant::now() + within;
        loop {
            let status = self.ended();
            if status.is_some() || Instant::now() >= give_up || !self.is_running() {
                return status;
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    /// Returns the member's whole log output, across all restarts.
    pub(crate) fn log(&self) -> String {
        fs::read(&self.log)
            .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
            .unwrap_or_default()
    }

    /// Returns the last lines of the member's log output.
    pub(crate) fn log_tail(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
    }
}

/// Finds `count` consecutive free ports, and returns the first.
fn free_ports(count: u16) -> io::Result<u16> {
    let is_free = |port| TcpListener::bind(at(port)).is_ok();
    let mut firsts = (PORTS.start..PORTS.end - count).step_by(usize::from(count));
    firsts.find(|&first| (first..first + count).all(is_free)).ok_or(io::ErrorKind::AddrInUse.into())
}
