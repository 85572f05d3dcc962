//! The cluster under test. Each member is a real process with a disk, a proxy in front of its peer
//! port, and a log file.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, io};

use tenure_launcher::{Member, Ports, free_ports, wait_until};
use tenure_proxy::Network;

use crate::disk::Disk;
use crate::{address, client, network};

/// The polling interval, for conditions that have no notification.
pub(crate) const LOOK: Duration = Duration::from_millis(20);
/// The environment variable that selects which deliberate bug to enable, in a server binary built
/// with such bugs.
const PLANTED: &str = "TENURE_PLANTED";

/// The settings of all members.
pub(crate) struct Settings {
    pub(crate) binary: PathBuf,
    pub(crate) snapshot_count: u64,
    pub(crate) snapshot_catchup_entries: u64,
    /// The worker threads of every member. With `None`, the members alternate between the
    /// single-threaded and the multi-threaded runtime.
    pub(crate) worker_threads: Option<u16>,
}

impl Settings {
    fn command(&self, at: usize) -> Command {
        // If this program is killed, the kernel kills the members too.
        let mut command = tenure_launcher::command("setpriv");
        command.args(["--pdeathsig", "KILL"]).arg(&self.binary).arg("serve");
        // Planted faults are switched on only in the members (docs/internals/faults.md).
        command.envs(env::var_os(PLANTED).map(|fault| (PLANTED, fault)));
        command.args(["--snapshot-count", &self.snapshot_count.to_string()]);
        command.args(["--snapshot-catchup-entries", &self.snapshot_catchup_entries.to_string()]);
        let worker_threads = self.worker_threads.unwrap_or([4, 1][at % 2]);
        command.args(["--worker-threads", &worker_threads.to_string()]);
        command
    }
}

/// All members, their disks, and the network between them. Dropping the cluster kills the members'
/// processes, and then unmounts their disks.
pub(crate) struct Cluster {
    launched: tenure_launcher::Cluster,
    pub(crate) disks: Vec<Disk>,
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
    ) -> io::Result<Cluster> {
        let first = free_ports(Ports::PER_MEMBER * disks.len() as u16);
        let ports = Ports { host: address::own(), first, members: disks.len() };
        let mut members = ports.members(directory);
        for (at, member) in members.iter_mut().enumerate() {
            member.data_dir = disks[at].data_dir();
            member.proxy = Some(ports.extra(at));
        }
        let launched = tenure_launcher::Cluster::new(members, move |at| settings.command(at));
        let network = network::start(ports)?;
        Ok(Cluster { launched, disks, network, ports, joined: BTreeSet::new() })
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

    /// Starts the member with index `at`, which must not be running.
    pub(crate) fn start(&mut self, at: usize) -> Result<(), tenure_launcher::Error> {
        let command = if self.joined.contains(&at) {
            self.launched.joining_command(at)
        } else {
            self.launched.command(at)
        };
        let member = self.member(at);
        assert!(!member.is_running(), "{} runs", member.name);
        member.launch(command)
    }

    /// Waits until the member with index `at` serves a linearizable read. Returns an error if the
    /// member exits, or if `within` elapses first.
    pub(crate) async fn serves(&self, at: usize, within: Duration) -> Result<(), String> {
        let member = &self.members()[at];
        let read = async || match client::connect(member.client_port, within.max(LOOK)).await {
            Some(client) if client.can_read().await => Ok(()),
            Some(_) | None => Err(format!("its log ends with\n{}", member.log_tail())),
        };
        let what = format!("{} serves a linearizable read", member.name);
        Ok(wait_until(std::slice::from_ref(member), &what, within, read).await?)
    }
}
