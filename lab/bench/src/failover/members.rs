//! A cluster of three members that run as child processes, and can be started, signalled and
//! restarted.

use std::ffi::OsStr;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use prost::Message;
use tenure_api::pb::etcdserverpb as pb;
use tenure_launcher::{Process, Signal, initial_cluster, member_flags};

use crate::connection::{Connection, Rpc, frame};

/// The number of members in a cluster.
pub(crate) const MEMBERS: usize = 3;
/// The time limit for a cluster to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// The polling interval while waiting for a cluster to become ready, or for a member to exit.
const READY_POLL: Duration = Duration::from_millis(50);
/// The timeout of one call to a member, including the time to connect.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum time that a member may take to exit after a signal.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// A server implementation to measure, with the path of its binary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum System {
    Tenure(PathBuf),
    Etcd(PathBuf),
}

impl System {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            System::Tenure(_) => "tenure",
            System::Etcd(_) => "etcd",
        }
    }

    /// The start of the server's command line: the binary, and the arguments that precede etcd's
    /// flags.
    fn words(&self) -> Vec<&OsStr> {
        match self {
            System::Tenure(program) => vec![program.as_os_str(), "serve".as_ref()],
            System::Etcd(program) => vec![program.as_os_str()],
        }
    }
}

/// The settings with which the members of a cluster are started.
#[derive(Clone, Debug)]
pub(crate) struct ClusterConfig {
    pub(crate) system: System,
    /// The directory for the members' data and logs. It is initially empty.
    pub(crate) directory: PathBuf,
    /// The first of [`MEMBERS`] consecutive client ports. The peer ports follow them.
    pub(crate) base_port: u16,
    /// The delay that is added to each fsync, to model a slower disk.
    pub(crate) sync_delay: Duration,
}

impl ClusterConfig {
    /// Builds the server's command, without the member's flags. If `sync_delay` is not zero, the
    /// server runs under strace, which delays its fsyncs. strace detaches (`-D`), so that the child
    /// process is the server itself.
    fn command(&self) -> Command {
        let mut words = Vec::new();
        let delay = format!("inject=fsync,fdatasync:delay_exit={}", self.sync_delay.as_micros());
        if !self.sync_delay.is_zero() {
            words.extend(
                ["strace", "-D", "-f", "--seccomp-bpf", "-qqq", "-o", "/dev/null"].map(OsStr::new),
            );
            words.extend(["-e", "trace=fsync,fdatasync", "-e", &delay].map(OsStr::new));
        }
        words.extend(self.system.words());
        let mut command = tenure_launcher::command(words[0]);
        command.args(&words[1..]);
        command
    }
}

/// A running cluster. Dropping it kills its processes.
pub(crate) struct Cluster {
    origin: ClusterConfig,
    members: Vec<Option<Process>>,
}

impl Cluster {
    /// Starts a cluster in an empty directory.
    pub(crate) fn start(origin: ClusterConfig) -> Result<Cluster, String> {
        let directory = &origin.directory;
        fs::create_dir_all(directory)
            .map_err(|error| format!("cannot create {}: {error}", directory.display()))?;
        let mut cluster = Cluster { origin, members: (0..MEMBERS).map(|_| None).collect() };
        cluster.start_members()?;
        Ok(cluster)
    }

    /// Starts the members that have not been started yet.
    pub(crate) fn start_members(&mut self) -> Result<(), String> {
        for number in 0..MEMBERS {
            if self.members[number].is_none() {
                self.members[number] = Some(self.spawn(number)?);
            }
        }
        Ok(())
    }

    /// The `host:port` at which a member serves clients.
    pub(crate) fn endpoint(&self, number: usize) -> String {
        format!("127.0.0.1:{}", self.origin.base_port + number as u16)
    }

    /// Starts a member's process. Tenure and etcd are both given etcd's command-line flags.
    fn spawn(&self, number: usize) -> Result<Process, String> {
        let ClusterConfig { system, directory, base_port, .. } = &self.origin;
        let url = |offset: usize| format!("http://127.0.0.1:{}", base_port + offset as u16);
        let member = |number: usize| (format!("m{number}"), url(MEMBERS + number));
        let (name, peer_url) = member(number);
        let mut command = self.origin.command();
        command.args(member_flags(&name, &directory.join(&name), &url(number), &peer_url));
        command.args(["--initial-cluster", &initial_cluster((0..MEMBERS).map(member))]);
        let process = Process::start(command, &directory.join(format!("{name}.log")));
        process.map_err(|error| format!("cannot start {}: {error}", system.name()))
    }

    /// Waits until every member accepts writes and has caught up. Fails if a member exits, or after
    /// `READY_TIMEOUT`.
    pub(crate) async fn ready(&mut self) -> Result<(), String> {
        let deadline = Instant::now() + READY_TIMEOUT;
        loop {
            let why = match self.is_ready().await {
                Ok(()) => return Ok(()),
                Err(why) => why,
            };
            for (number, member) in self.members.iter().enumerate() {
                if let Some(status) = member.as_ref().and_then(Process::exit_status) {
                    return Err(format!(
                        "member m{number} of {} ended: {status}",
                        self.origin.system.name()
                    ));
                }
            }
            if Instant::now() > deadline {
                return Err(format!(
                    "{} is not ready after {READY_TIMEOUT:?}: {why}",
                    self.origin.system.name()
                ));
            }
            tokio::time::sleep(READY_POLL).await;
        }
    }

    async fn is_ready(&self) -> Result<(), String> {
        let mut newest = 0;
        for number in 0..MEMBERS {
            let put = pb::PutRequest { key: "bench/ready".into(), ..pb::PutRequest::default() };
            self.call(number, Rpc::Put, &put).await?;
            newest = newest.max(self.status(number).await?.raft_index);
        }
        for number in 0..MEMBERS {
            let status = self.status(number).await?;
            if status.leader == 0 || status.raft_applied_index < newest {
                return Err(format!("member m{number} is behind"));
            }
        }
        Ok(())
    }

    /// Returns the number of the member that reports itself as the leader.
    pub(crate) async fn leader(&self) -> Result<usize, String> {
        for number in 0..MEMBERS {
            let status = self.status(number).await?;
            let id = status.header.map_or(0, |header| header.member_id);
            if id != 0 && id == status.leader {
                return Ok(number);
            }
        }
        Err("no member reports being the leader".to_owned())
    }

    async fn status(&self, number: usize) -> Result<pb::StatusResponse, String> {
        let response = self.call(number, Rpc::Status, &pb::StatusRequest::default()).await?;
        pb::StatusResponse::decode(response)
            .map_err(|error| format!("cannot decode the status: {error}"))
    }

    async fn call(
        &self,
        number: usize,
        rpc: Rpc,
        message: &impl Message,
    ) -> Result<bytes::Bytes, String> {
        let call = async {
            let connection = Connection::open(&self.endpoint(number)).await?;
            connection.call(rpc, frame(message)).await.map_err(|error| error.to_string())
        };
        let response = tokio::time::timeout(CALL_TIMEOUT, call).await;
        response.map_err(|_| format!("m{number} did not respond within {CALL_TIMEOUT:?}"))?
    }

    /// Sends a signal to a member's process.
    pub(crate) fn signal(&self, number: usize, signal: Signal) -> Result<(), String> {
        let process = self.members[number].as_ref().filter(|process| !process.has_exited());
        process.ok_or_else(|| format!("member m{number} is not running"))?.signal(signal);
        Ok(())
    }

    /// Waits until a member has exited after a signal, and restarts it on its data directory.
    pub(crate) async fn restart(&mut self, number: usize) -> Result<(), String> {
        let deadline = Instant::now() + STOP_TIMEOUT;
        while self.members[number].as_ref().is_some_and(|process| !process.has_exited()) {
            if Instant::now() > deadline {
                return Err(format!("member m{number} did not stop within {STOP_TIMEOUT:?}"));
            }
            tokio::time::sleep(READY_POLL).await;
        }
        self.members[number] = Some(self.spawn(number)?);
        Ok(())
    }
}
