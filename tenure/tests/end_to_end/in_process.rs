//! Servers that run as tasks of the test, on [simulated machines](tenure_runtime::simulation) and
//! tokio's paused clock.
//!
//! Waiting then takes no real time, and a busy machine cannot cause an election. A test opts in
//! with [`Cluster::in_process`](crate::cluster::Cluster::in_process) and
//! `#[tokio::test(flavor = "local", start_paused = true)]`. Clients identify a member by its port,
//! as for a process; ports below [`FIRST_REAL_PORT`] are simulated.

use std::cell::OnceCell;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use tenure_connection::Dialer;
use tenure_net::socket::Socket;
use tenure_runtime::simulation::{Crash, Machine, SimulatedWorld};
use tenure_server::{Config, Host, ServeError, Url};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, spawn_local};
use tonic::transport::{Channel, Endpoint};
use tracing::subscriber::DefaultGuard;

const FIRST_REAL_PORT: u16 = 1024;
/// The number of ports of each simulated machine. The ports of the machine 10.0.0.n begin at
/// `n * PORTS_PER_MACHINE`, so a port number identifies its machine.
const PORTS_PER_MACHINE: u16 = 10;

/// The simulated network of one test.
struct World {
    simulation: SimulatedWorld,
    /// The simulated host from which the test's clients connect.
    clients: Host,
    /// The guard of the subscriber that sends the servers' logs to the test's output.
    _log: DefaultGuard,
}

/// Calls `work` with the current test's `World`, which is created on first use. The world is
/// thread-local, since each test has its own thread.
fn with_world<T>(work: impl FnOnce(&World) -> T) -> T {
    thread_local!(static WORLD: OnceCell<World> = const { OnceCell::new() });
    let new = || {
        let simulation = SimulatedWorld::new(1);
        let log =
            tracing::subscriber::set_default(tracing_subscriber::fmt().with_test_writer().finish());
        World {
            clients: Host::simulated(&simulation.machine([10, 0, 1, 1])),
            simulation,
            _log: log,
        }
    };
    WORLD.with(|world| work(world.get_or_init(new)))
}

/// Returns the `http://` URL for `port`. Ports below 1024 belong to simulated machines, and all
/// others to localhost.
pub(crate) fn url(port: u16) -> String {
    format!("http://{}:{port}", address(port))
}

fn address(port: u16) -> Ipv4Addr {
    if port < FIRST_REAL_PORT {
        [10, 0, 0, (port / PORTS_PER_MACHINE) as u8].into()
    } else {
        Ipv4Addr::LOCALHOST
    }
}

/// Returns the simulated network, and the machine that has `port`.
pub(crate) fn machine(port: u16) -> (SimulatedWorld, Machine) {
    with_world(|world| (world.simulation.clone(), world.simulation.machine(address(port))))
}

/// Connects to `port`, which is on a simulated machine if it is below 1024, and otherwise on
/// localhost.
pub(crate) async fn dial(port: u16) -> io::Result<Socket> {
    let host = if port < FIRST_REAL_PORT {
        with_world(|world| world.clients.clone())
    } else {
        Host::default()
    };
    host.connect(&url(port).parse().expect("a URL")).await
}

/// Returns a gRPC channel that connects on demand to `port`, on a simulated machine or on
/// localhost.
pub(crate) fn channel(endpoint: Endpoint, port: u16) -> Channel {
    let mut dialer = Dialer::new(endpoint);
    if port < FIRST_REAL_PORT {
        dialer = dialer.with_connector(move || dial(port));
    }
    dialer.dial_lazily()
}

/// A simulated machine, and the function that adjusts the configuration of its server.
pub(crate) struct Simulated {
    machine: Machine,
    pub(crate) configure: fn(&mut Config),
}

/// A running in-process server. Dropping it simulates `kill -9`.
pub(crate) struct Task {
    machine: Machine,
    terminate: Option<oneshot::Sender<()>>,
    result: JoinHandle<Result<(), ServeError>>,
}

impl Simulated {
    /// Creates the machine of member `number`, and returns it with the address of its first port.
    pub(crate) fn new(number: u16, configure: fn(&mut Config)) -> (Simulated, SocketAddrV4) {
        let port = number * PORTS_PER_MACHINE;
        (
            Simulated {
                machine: with_world(|world| world.simulation.machine(address(port))),
                configure,
            },
            SocketAddrV4::new(address(port), port),
        )
    }

    /// Starts the server on this machine. `ports` holds the client port and the peer port.
    pub(crate) fn start(
        &self,
        name: &str,
        ports: [u16; 2],
        initial_cluster: String,
        joins: bool,
    ) -> Task {
        let [clients, peers] = ports.map(|port| vec![url(port).parse::<Url>().expect("a URL")]);
        let mut config = Config {
            listen_client_urls: clients.clone(),
            advertise_client_urls: clients,
            listen_peer_urls: peers.clone(),
            initial_advertise_peer_urls: Some(peers),
            initial_cluster: Some(initial_cluster),
            join_existing: joins,
            ..tenure_server_sim::base_config(&self.machine, name.to_owned())
        };
        (self.configure)(&mut config);
        let (terminate, terminated) = oneshot::channel();
        let shutdown = Box::pin(async { _ = terminated.await });
        let server = tenure_server::serve(config, shutdown, Arc::new(|_| ()), Arc::new(|_| ()));
        Task {
            machine: self.machine.clone(),
            terminate: Some(terminate),
            result: spawn_local(server),
        }
    }
}

impl Task {
    pub(crate) fn has_exited(&self) -> bool {
        self.result.is_finished()
    }

    /// Stops the server gracefully, as SIGTERM does. Returns whether it stopped without an error.
    pub(crate) async fn terminate(mut self) -> bool {
        drop(self.terminate.take());
        (&mut self.result).await.expect("no panic").is_ok()
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.machine.crash(Crash::Process);
        self.result.abort();
    }
}
