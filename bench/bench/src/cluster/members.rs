//! A running cluster: its processes, and the network between them.

use std::error::Error;
use std::fs;
use std::sync::Arc;
use std::time::Duration;

use tenure_launcher::{Member, Process, wait_until};
use tenure_proxy::{Link, Network};

use super::client::{Client, Endpoint, Request};
use super::slow_sync::SlowSync;
use super::system::{Disk, Setup, System};
use super::tls;

/// The time limit for a member to serve a request, after its start or after a fault.
const READY_TIMEOUT: Duration = Duration::from_secs(90);
/// The time limit for finding the leader of a healthy cluster.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum time that a member may take to exit after a signal.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// A running cluster, whose members are numbered from 0. Dropping it kills its processes.
pub(crate) struct Cluster {
    launched: tenure_launcher::Cluster,
    setup: Setup,
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) network: Network,
    pub(crate) slow_sync: Option<SlowSync>,
}

impl Cluster {
    /// Starts a cluster in an empty directory, and waits until it is ready.
    pub(crate) async fn start(setup: &Setup) -> Result<Cluster, String> {
        setup.ports.check_free().map_err(|error| format!("{error}; try another --base-port"))?;
        let cluster = Cluster::spawn(setup);
        let cluster = cluster.map_err(|error| format!("cannot start the cluster: {error}"))?;
        cluster.ready().await?;
        Ok(cluster)
    }

    fn spawn(setup: &Setup) -> Result<Cluster, Box<dyn Error>> {
        let Setup { directory, ports, .. } = setup;
        fs::create_dir_all(directory)?;
        let speaks_grpc = setup.system.speaks_grpc();
        let mut tls = setup.has_tls.then(|| tls::create(directory, setup.hosts())).transpose()?;
        if speaks_grpc && let Some(tls) = &mut tls {
            tls.alpn_protocols = vec![b"h2".to_vec()];
        }
        let tls = tls.map(Arc::new);
        let endpoint =
            |at| Endpoint { address: setup.client_address(at), speaks_grpc, tls: tls.clone() };
        let endpoints = (0..ports.members).map(endpoint).collect();
        let link = setup.link_delay.map_or(Link::OPEN, Link::delayed);
        let network = Network::start(ports.members, setup.routes(), link)?;
        let is_wrapped = setup.disk == Disk::Switchable;
        let slow_sync = is_wrapped.then(|| SlowSync::build(directory)).transpose()?;
        let launched = tenure_launcher::Cluster::new(setup.members(), {
            let setup = setup.clone();
            let slow_sync = slow_sync.clone();
            move |member| setup.command(member, slow_sync.as_ref())
        });
        let mut cluster = Cluster { launched, setup: setup.clone(), endpoints, network, slow_sync };
        for member in 0..ports.members {
            cluster.launch(member)?;
        }
        Ok(cluster)
    }

    fn launch(&mut self, member: usize) -> Result<(), String> {
        // ZooKeeper takes none of etcd's flags, which the launcher adds.
        let command = if self.setup.system == System::Zookeeper {
            let written = self.setup.write_zookeeper_files(member);
            written.map_err(|error| format!("cannot configure ZooKeeper: {error}"))?;
            self.setup.command(member, self.slow_sync.as_ref())
        } else {
            self.launched.command(member)
        };
        self.launched.members[member].launch(command)?;
        let pid = |member: &Member| member.process().map_or(0, Process::id);
        self.network.identify(self.members().iter().map(pid).collect());
        Ok(())
    }

    /// Waits until a member has exited after a signal, and restarts it on its data directory.
    pub(crate) async fn restart(&mut self, member: usize) -> Result<(), String> {
        let stopping = &mut self.launched.members[member];
        if stopping.wait_for_exit(STOP_TIMEOUT).await.is_none() {
            return Err(format!("{} did not stop within {STOP_TIMEOUT:?}", stopping.name));
        }
        self.launch(member)
    }

    /// Waits until every member accepts writes and has caught up. Fails if a member exits.
    pub(crate) async fn ready(&self) -> Result<(), String> {
        // A member that serves a linearizable read has applied all the puts before it.
        for request in [Request::Put, Request::Get] {
            for (member, endpoint) in self.members().iter().zip(&self.endpoints) {
                let mut client = Client::new(endpoint, "ready");
                let what = format!("{} of {} is ready", member.name, self.setup.system.name());
                let send = async || client.send(request).await;
                wait_until(self.members(), &what, READY_TIMEOUT, send).await?;
            }
        }
        Ok(())
    }

    pub(crate) fn members(&self) -> &[Member] {
        &self.launched.members
    }

    /// Fails if a member has exited.
    pub(crate) fn check_running(&self) -> Result<(), String> {
        Ok(self.launched.check_running()?)
    }

    /// Returns the members that report being the leader.
    pub(crate) async fn leaders(&self) -> Vec<usize> {
        let mut leaders = Vec::new();
        for (member, endpoint) in self.endpoints.iter().enumerate() {
            if endpoint.is_leader().await == Ok(true) {
                leaders.push(member);
            }
        }
        leaders
    }

    /// Waits until exactly one member reports being the leader, and returns it.
    pub(crate) async fn leader(&self) -> Result<usize, String> {
        let single = async || match self.leaders().await[..] {
            [leader] => Ok(leader),
            ref leaders => Err(format!("there are {}", leaders.len())),
        };
        Ok(wait_until(self.members(), "a single leader", LEADER_TIMEOUT, single).await?)
    }

    /// Returns all members but `leader`.
    pub(crate) fn followers(&self, leader: usize) -> Vec<usize> {
        (0..self.endpoints.len()).filter(|member| *member != leader).collect()
    }
}
