//! The cluster under test. Each member is a real process with a disk, a proxy in front of its peer
//! port, and a log file.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, io};

use tenure_launcher::{Member, Ports, free_ports, wait_until};
use tenure_proxy::Network;

use crate::disk::Disk;
use crate::{address, bank, client, network};

/// The polling interval, for conditions that have no notification.
pub(crate) const LOOK: Duration = Duration::from_millis(20);
/// The environment variable that selects which deliberate bug to enable, in a server binary built
/// with such bugs.
const PLANTED: &str = "TENURE_PLANTED";

/// The program that the members run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Program {
    /// `tenure serve`.
    Server,
    /// The SQLite example, `library/examples/sqlite`.
    Bank,
}

/// The settings of all members.
pub(crate) struct Settings {
    pub(crate) program: Program,
    pub(crate) binary: PathBuf,
    pub(crate) snapshot_count: u64,
    /// The worker threads of every member. With `None`, the members alternate between the
    /// single-threaded and the multi-threaded runtime.
    pub(crate) worker_threads: Option<u16>,
}

/// Returns a command that runs `binary`. If this program is killed, the kernel kills that process
/// too.
pub(crate) fn command(binary: &Path) -> Command {
    let mut command = tenure_launcher::command("setpriv");
    command.args(["--pdeathsig", "KILL"]).arg(binary);
    // Planted faults are switched on only in the members (docs/internals/faults.md).
    command.envs(env::var_os(PLANTED).map(|fault| (PLANTED, fault)));
    command
}

/// Returns the address of the ZooKeeper port of the member with index `at`.
pub(crate) fn zookeeper_address(ports: Ports, at: usize) -> SocketAddr {
    ports.extra(ports.members + at)
}

/// All members, their disks, and the network between them. Dropping the cluster kills the members'
/// processes, and then unmounts their disks.
pub(crate) struct Cluster {
    launched: tenure_launcher::Cluster,
    pub(crate) program: Program,
    pub(crate) binary: PathBuf,
    /// The number of entries between two checkpoints.
    pub(crate) snapshot_count: u64,
    worker_threads: Option<u16>,
    pub(crate) disks: Vec<Disk>,
    /// The disk of the continuous backup, which loses power when all members do.
    pub(crate) bucket: Disk,
    pub(crate) network: Network,
    pub(crate) ports: Ports,
    /// The members that were added to the running cluster.
    pub(crate) joined: BTreeSet<usize>,
}

impl Cluster {
    /// Creates one member for each disk, with its log in `directory`, and starts the proxies. The
    /// members are not started yet.
    pub(crate) fn new(
        settings: Settings,
        directory: &Path,
        disks: Vec<Disk>,
        bucket: Disk,
    ) -> io::Result<Cluster> {
        let Settings { program, binary, snapshot_count, worker_threads } = settings;
        let first = free_ports((Ports::PER_MEMBER + 1) * disks.len() as u16);
        let ports = Ports { host: address::own(), first, members: disks.len() };
        let mut members = ports.members(directory);
        for (at, member) in members.iter_mut().enumerate() {
            member.data_dir = disks[at].data_dir();
            // The example listens at the address that it advertises.
            member.proxy = (program == Program::Server).then(|| ports.extra(at));
        }
        let server = binary.clone();
        let launched = tenure_launcher::Cluster::new(members, move |_| {
            let mut command = command(&server);
            command.arg("serve");
            command
        });
        let network = network::start(ports)?;
        let joined = BTreeSet::new();
        Ok(Cluster {
            launched,
            program,
            binary,
            snapshot_count,
            worker_threads,
            disks,
            bucket,
            network,
            ports,
            joined,
        })
    }

    pub(crate) fn members(&self) -> &[Member] {
        &self.launched.members
    }

    pub(crate) fn member(&mut self, at: usize) -> &mut Member {
        &mut self.launched.members[at]
    }

    pub(crate) fn client_ports(&self) -> Vec<u16> {
        self.members().iter().map(|member| member.client_port).collect()
    }

    /// The flags that name the continuous backup.
    pub(crate) fn backup_flags(&self) -> [String; 3] {
        let url = format!("file://{}", self.bucket.directory.display());
        ["--backup-url".to_owned(), url, "--backup-unencrypted".to_owned()]
    }

    pub(crate) fn checkpoint_directory(&self, at: usize) -> PathBuf {
        let member = &self.members()[at];
        let data_dir = match self.program {
            Program::Server => member.data_dir.clone(),
            Program::Bank => self.disks[at].directory.join(format!("{}.raft", member.name)),
        };
        data_dir.join("member/snap")
    }

    /// Starts the member with index `at`, which must not be running.
    pub(crate) fn start(&mut self, at: usize) -> Result<(), tenure_launcher::Error> {
        let worker_threads = self.worker_threads.unwrap_or([4, 1][at % 2]).to_string();
        let command = match self.program {
            Program::Server => self.server_command(at, &worker_threads),
            Program::Bank => self.bank_command(at, &worker_threads),
        };
        let member = self.member(at);
        assert!(!member.is_running(), "{} runs", member.name);
        member.launch(command)
    }

    fn server_command(&self, at: usize, worker_threads: &str) -> Command {
        let mut command = if self.joined.contains(&at) {
            self.launched.joining_command(at)
        } else {
            self.launched.command(at)
        };
        command.args(["--snapshot-count", &self.snapshot_count.to_string()]);
        command.args(["--snapshot-catchup-entries", &(self.snapshot_count / 4).to_string()]);
        command.args(["--worker-threads", worker_threads]);
        let zookeeper_url = format!("tcp://{}", zookeeper_address(self.ports, at));
        command.args(["--listen-zookeeper-urls", &zookeeper_url]);
        command.args(self.backup_flags()).args(["--backup-interval", "500ms"]);
        command
    }

    fn bank_command(&self, at: usize, worker_threads: &str) -> Command {
        let mut command = command(&self.binary);
        command.args(["start", &self.members()[at].name, &self.launched.initial_cluster()]);
        command.arg(self.ports.client(at).to_string()).current_dir(&self.disks[at].directory);
        command.env("ADMIN_TOKEN", bank::TOKEN).env("TOKIO_WORKER_THREADS", worker_threads);
        command.env("SNAPSHOT_ENTRIES", self.snapshot_count.to_string());
        command
    }

    /// Returns the index of the leader with the highest term, among the members that respond.
    pub(crate) async fn leader(&self) -> Option<usize> {
        let mut newest = None;
        for (at, member) in self.members().iter().enumerate() {
            let term = match self.program {
                Program::Server => client::led_term(member.client_port).await,
                Program::Bank => bank::led_term(member.client_port, &member.name).await,
            };
            newest = newest.max(term.map(|term| (term, at)));
        }
        newest.map(|(_, at)| at)
    }

    /// Waits until the member with index `at` serves a linearizable read. Returns an error if the
    /// member exits, or if `within` elapses first.
    pub(crate) async fn serves(&self, at: usize, within: Duration) -> Result<(), String> {
        serves(self.program, &self.members()[at], within).await
    }
}

/// Like [`Cluster::serves`], for any member.
pub(crate) async fn serves(
    program: Program,
    member: &Member,
    within: Duration,
) -> Result<(), String> {
    let port = member.client_port;
    let read = async || {
        let can_read = match program {
            Program::Server => match client::connect(port, within.max(LOOK)).await {
                Some(client) => client.can_read().await,
                None => false,
            },
            Program::Bank => bank::balances(port).await.is_some(),
        };
        if can_read { Ok(()) } else { Err(format!("its log ends with\n{}", member.log_tail())) }
    };
    let what = format!("{} serves a linearizable read", member.name);
    Ok(wait_until(std::slice::from_ref(member), &what, within, read).await?)
}
