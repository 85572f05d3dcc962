//! Establishes over the network that ZooKeeper's servers run, and later that all have stopped.
//!
//! Only a refused connection shows that a server has stopped. One that is silent may still grant
//! locks behind a firewall.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::ImportError;
use crate::site::Ensemble;

/// The time after which a server counts as silent.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The time that a killed server gets to close its ports. The kernel frees its heap first.
const EXIT_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// The result of a connection to a server. Of several addresses, the greatest result counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Response {
    /// There is no route to the address, as for IPv6 on a host without it.
    Unreachable,
    Refused,
    Silent,
    Accepted,
}

/// The ports that ZooKeeper's servers have open while they run. The addresses are resolved once,
/// since the cutover may move names.
pub(super) struct Probes {
    /// The name and the addresses of each server that is not assumed to be stopped, by its id.
    servers: BTreeMap<u64, (String, Vec<SocketAddr>)>,
    voters: BTreeSet<u64>,
    /// The number of those servers' votes without which the others have no quorum.
    needed_votes: usize,
}

impl Probes {
    /// Resolves the servers of `ensemble`, except those that the operator knows to be `stopped`.
    pub(super) fn resolve(ensemble: &Ensemble, stopped: &[u64]) -> Result<Probes, ImportError> {
        let mut names: BTreeMap<u64, Vec<String>> = BTreeMap::new();
        let mut voters = ensemble.voters();
        if ensemble.servers.len() > 1 {
            for (&id, server) in &ensemble.servers {
                names.insert(id, Vec::from_iter(server.election_address.clone()));
            }
        } else {
            // A standalone server has no port for elections.
            let id = ensemble.servers.keys().next().copied().unwrap_or(0);
            names.insert(
                id,
                [ensemble.client_addresses(), ensemble.secure_client_addresses()].concat(),
            );
            voters = [id].into();
        }
        if let Some(id) = stopped.iter().find(|id| !names.contains_key(id)) {
            return Err(ImportError::Unproven(format!("zoo.cfg has no server {id}")));
        }
        names.retain(|id, _| !stopped.contains(id));
        let assumed_votes = voters.iter().filter(|id| stopped.contains(id)).count();
        let resolve = |(id, names): (u64, Vec<String>)| {
            let addresses = names.iter().flat_map(|it| it.to_socket_addrs().into_iter().flatten());
            (id, (names.join(", "), addresses.collect()))
        };
        let needed_votes = ensemble.needed_voters().saturating_sub(assumed_votes);
        Ok(Probes { servers: names.into_iter().map(resolve).collect(), voters, needed_votes })
    }

    /// Checks that no server is silent, and that a quorum accepts connections. A firewall that
    /// refuses them would later make running servers look stopped.
    pub(super) async fn check_running(&self) -> Result<(), ImportError> {
        let running = self.running().await?;
        let votes = running.iter().filter(|id| self.voters.contains(id)).count();
        if votes >= self.needed_votes {
            return Ok(());
        }
        Err(ImportError::Unproven(format!(
            "only {votes} of {} voters accept a connection at their addresses in zoo.cfg, so their \
             stop could not be observed. Start ZooKeeper, and open those ports to this host",
            self.voters.len()
        )))
    }

    /// Checks that every server refuses connections, and waits a moment for that.
    pub(super) async fn check_stopped(&self) -> Result<(), ImportError> {
        let deadline = Instant::now() + EXIT_TIMEOUT;
        while let Some(id) = self.running().await?.first() {
            if Instant::now() >= deadline {
                return Err(ImportError::Unproven(format!(
                    "ZooKeeper still listens at {}: the cutover command must stop all its servers",
                    self.servers[id].0
                )));
            }
            sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns the servers that accept a connection. Fails unless all others refuse one.
    async fn running(&self) -> Result<Vec<u64>, ImportError> {
        let responses = self.servers.values().map(async |(_, addresses)| {
            join_all(addresses.iter().map(|&address| probe(address))).await.into_iter().max()
        });
        let mut running = Vec::new();
        for ((&id, (name, _)), response) in self.servers.iter().zip(join_all(responses).await) {
            match response {
                Some(Response::Accepted) => running.push(id),
                Some(Response::Refused) => {}
                Some(Response::Silent | Response::Unreachable) | None => {
                    return Err(ImportError::Unproven(format!(
                        "server {id} at {name} neither accepts nor refuses a connection, so it may \
                         be running. Make it reachable, or pass --assume-stopped {id} if it is off \
                         and stays off"
                    )));
                }
            }
        }
        Ok(running)
    }
}

async fn probe(address: SocketAddr) -> Response {
    match timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await {
        Ok(Ok(_)) => Response::Accepted,
        Ok(Err(error)) => match error.kind() {
            ErrorKind::ConnectionRefused => Response::Refused,
            // The server has closed its port during the handshake, and is asked again.
            ErrorKind::ConnectionReset => Response::Accepted,
            ErrorKind::AddrNotAvailable | ErrorKind::NetworkUnreachable => Response::Unreachable,
            _ => Response::Silent,
        },
        Err(_) => Response::Silent,
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    fn probes(addresses: [SocketAddr; 3], stopped: &[u64]) -> Probes {
        let line = |(id, it): (u64, SocketAddr)| {
            (format!("server.{id}"), format!("{}:1:{}", it.ip(), it.port()))
        };
        let ensemble = Ensemble::of(&(1..).zip(addresses).map(line).collect()).unwrap();
        Probes::resolve(&ensemble, stopped).unwrap()
    }

    fn socket() -> (TcpSocket, SocketAddr) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = socket.local_addr().unwrap();
        (socket, address)
    }

    /// Returns a port that drops connection requests, because its backlog is full.
    async fn silent_port() -> (TcpListener, Vec<TcpStream>, SocketAddr) {
        let (socket, address) = socket();
        let (listener, mut streams) = (socket.listen(0).unwrap(), Vec::new());
        let patience = Duration::from_millis(200);
        while let Ok(stream) = timeout(patience, TcpStream::connect(address)).await {
            streams.push(stream.unwrap());
        }
        (listener, streams, address)
    }

    #[tokio::test]
    #[cfg(target_os = "linux")]
    async fn silence_is_no_stop() {
        let (_closed, refusing) = socket();
        let (_listener, _streams, silent) = silent_port().await;
        let error = probes([refusing, silent, refusing], &[]).check_stopped().await.unwrap_err();
        assert!(error.to_string().contains("--assume-stopped 2"), "{error}");
        probes([refusing, silent, refusing], &[2]).check_stopped().await.unwrap();
    }

    #[tokio::test]
    async fn a_quorum_must_be_seen_running() {
        let (_closed, refusing) = socket();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let open = listener.local_addr().unwrap();
        assert!(probes([open, refusing, refusing], &[]).check_running().await.is_err());
        probes([open, open, refusing], &[]).check_running().await.unwrap();
    }
}
