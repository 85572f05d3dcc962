//! Observes ZooKeeper's servers over the network, to catch a cutover command that has not stopped
//! them all, or has copied their files too early.

use std::net::{SocketAddr, ToSocketAddrs};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::site::Ensemble;

/// The time after which a server that does not respond counts as stopped.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// The maximum size of a response to `srvr`.
const MAX_STATUS_BYTES: u64 = 4 << 10;

/// The addresses of ZooKeeper's servers. They are resolved once, since the cutover may move names.
pub(super) struct Probes {
    /// The ports that a server has open for as long as it runs.
    liveness: Vec<SocketAddr>,
    /// The unencrypted client ports.
    status: Vec<SocketAddr>,
}

impl Probes {
    /// Resolves the addresses of `ensemble`. Returns the names that cannot be resolved too.
    pub(super) fn resolve(ensemble: &Ensemble) -> (Probes, Vec<String>) {
        let mut unknown = Vec::new();
        let mut resolve = |names: Vec<String>| {
            let mut addresses = Vec::new();
            for name in names {
                match name.to_socket_addrs() {
                    Ok(resolved) => addresses.extend(resolved),
                    Err(_) => unknown.push(name),
                }
            }
            addresses
        };
        let servers = ensemble.servers.values();
        let liveness = if ensemble.servers.len() > 1 {
            servers.filter_map(|server| server.election_address.clone()).collect()
        } else {
            // A standalone server has no port for elections.
            [ensemble.client_addresses(), ensemble.secure_client_addresses()].concat()
        };
        (
            Probes { liveness: resolve(liveness), status: resolve(ensemble.client_addresses()) },
            unknown,
        )
    }

    /// Returns the address of a server that accepts connections, if there is one.
    pub(super) async fn find_running(&self) -> Option<SocketAddr> {
        let probes = self.liveness.iter().map(async |&address| {
            timeout(PROBE_TIMEOUT, TcpStream::connect(address)).await.ok()?.ok().map(|_| address)
        });
        join_all(probes).await.into_iter().flatten().next()
    }

    /// Returns the highest zxid that a server reports as applied; `None` if no server reports one.
    pub(super) async fn applied_zxid(&self) -> Option<i64> {
        let questions = self.status.iter().map(|&it| timeout(PROBE_TIMEOUT, applied_zxid_at(it)));
        join_all(questions).await.into_iter().flatten().flatten().max()
    }
}

async fn applied_zxid_at(address: SocketAddr) -> Option<i64> {
    let mut stream = TcpStream::connect(address).await.ok()?;
    stream.write_all(b"srvr").await.ok()?;
    let mut text = String::new();
    stream.take(MAX_STATUS_BYTES).read_to_string(&mut text).await.ok()?;
    let digits = text.lines().find_map(|line| line.strip_prefix("Zxid: 0x"))?;
    // The first zxid of an epoch belongs to no transaction.
    i64::from_str_radix(digits, 16).ok().map(|zxid| if zxid as u32 == 0 { 0 } else { zxid })
}
