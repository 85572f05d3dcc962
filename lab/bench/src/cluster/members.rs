//! A running cluster: its processes, and the network between them.

use std::error::Error;
use std::fs;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tenure_launcher::Process;
use tenure_proxy::{Link, Network};

use super::client::{Client, Endpoint, Request};
use super::slow_sync::SlowSync;
use super::system::{Port, Setup, name};
use super::tls;

/// The time limit for a new cluster to accept writes at all members.
const READY_TIMEOUT: Duration = Duration::from_secs(90);
/// The time limit for finding the leader of a healthy cluster.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// The polling interval of both waits.
const POLL: Duration = Duration::from_millis(100);

/// A running cluster, whose members are numbered from 0. Dropping it kills its processes.
pub(crate) struct Cluster {
    pub(crate) processes: Vec<Process>,
    pub(crate) endpoints: Vec<Endpoint>,
    pub(crate) network: Network,
    pub(crate) slow_sync: Option<SlowSync>,
}

impl Cluster {
    /// Starts a cluster with a one-way `delay` on all links, and waits until every member accepts
    /// writes. With `wraps_sync`, the members run in [`SlowSync`].
    pub(crate) async fn start(
        setup: &Setup,
        delay: Duration,
        wraps_sync: bool,
    ) -> Result<Cluster, String> {
        let cluster = Cluster::spawn(setup, delay, wraps_sync);
        let cluster = cluster.map_err(|error| format!("cannot start the cluster: {error}"))?;
        let deadline = Instant::now() + READY_TIMEOUT;
        for endpoint in &cluster.endpoints {
            let mut client = Client::new(endpoint, "ready");
            while let Err(error) = client.send(Request::Put).await {
                cluster.check_running()?;
                if Instant::now() > deadline {
                    return Err(format!("not ready after {READY_TIMEOUT:?}: {error}"));
                }
                tokio::time::sleep(POLL).await;
            }
        }
        Ok(cluster)
    }

    fn spawn(setup: &Setup, delay: Duration, wraps_sync: bool) -> Result<Cluster, Box<dyn Error>> {
        let Setup { directory, logs, .. } = setup;
        fs::create_dir_all(directory)?;
        fs::create_dir_all(logs)?;
        let speaks_grpc = setup.system.speaks_grpc();
        let mut tls = setup.has_tls.then(|| tls::create(directory, setup.hosts())).transpose()?;
        if speaks_grpc && let Some(tls) = &mut tls {
            tls.alpn_protocols = vec![b"h2".to_vec()];
        }
        let tls = tls.map(Arc::new);
        let slow_sync = wraps_sync.then(|| SlowSync::build(directory)).transpose()?;
        let network = Network::start(setup.members, setup.routes(), Link::delayed(delay))?;
        let mut processes = Vec::new();
        let mut endpoints = Vec::new();
        for member in 0..setup.members {
            // The clients must never write to some other server that has one of the ports.
            for port in Port::ALL {
                std::net::TcpListener::bind(setup.address(member, port))?;
            }
            let executable = setup.executable();
            let mut command = match &slow_sync {
                Some(wrapper) => wrapper.command(member, executable),
                None => tenure_launcher::command(executable),
            };
            setup.configure(member, &mut command)?;
            let process = Process::start(command, &logs.join(name(member) + ".log"));
            processes.push(process.map_err(|error| format!("{}: {error}", executable.display()))?);
            let address = setup.address(member, Port::Client);
            endpoints.push(Endpoint { address, speaks_grpc, tls: tls.clone() });
        }
        network.identify(processes.iter().map(Process::id).collect());
        Ok(Cluster { processes, endpoints, network, slow_sync })
    }

    /// Fails if a member has exited.
    pub(crate) fn check_running(&self) -> Result<(), String> {
        let exited = self.processes.iter().position(Process::has_exited);
        exited.map_or(Ok(()), |member| Err(format!("member {} has exited", name(member))))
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
        let deadline = Instant::now() + LEADER_TIMEOUT;
        while Instant::now() < deadline {
            if let [leader] = self.leaders().await[..] {
                return Ok(leader);
            }
            tokio::time::sleep(POLL).await;
        }
        Err(format!("no single leader within {LEADER_TIMEOUT:?}"))
    }

    /// Returns all members but `leader`.
    pub(crate) fn followers(&self, leader: usize) -> Vec<usize> {
        (0..self.endpoints.len()).filter(|member| *member != leader).collect()
    }
}
