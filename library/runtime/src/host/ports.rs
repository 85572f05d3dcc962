//! Peer ports that several Raft groups share. Their connections are [multiplexed](mux), and each
//! stream names its group. TLS and the handshake run inside the stream.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tenure_net::socket::{self, Incoming, RemoteAddr, Socket, SocketListener};
use tenure_net::{ConnectionLimiter, ConnectionSlot, ReasonThrottle, Url};
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::{self, JoinSet};
use tokio::time::sleep;

use super::mux;
use super::socket_options::prepare;
use super::transport::{ACCEPT_RETRY, BACKLOG};

/// The maximum number of connections on which no member has completed a handshake. Beyond this
/// limit, a new connection evicts one of them.
const MAX_UNTRUSTED: usize = 128;

/// The peer ports that the Raft groups of a process share, by URL. The ports stay open until this
/// value is dropped.
#[derive(Default)]
pub(super) struct Ports(tokio::sync::Mutex<(BTreeMap<String, Port>, JoinSet<()>)>);

impl Ports {
    /// Returns a listener for the streams of `group` at `url`. The first call for a URL opens the
    /// port with `open`, and spawns the task that serves its connections on `runtime`.
    pub(super) async fn listen(
        &self,
        url: &Url,
        group: &str,
        open: impl Future<Output = io::Result<SocketListener>>,
        runtime: &Handle,
    ) -> io::Result<SocketListener> {
        let (ports, tasks) = &mut *self.0.lock().await;
        let port = match ports.entry(url.to_string()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let port = Port::default();
                tasks.spawn_on(port.clone().accept(open.await?), runtime);
                entry.insert(port)
            }
        };
        let routes = &mut port.lock().routes;
        routes.retain(|_, route| !route.is_closed());
        if routes.contains_key(group.as_bytes()) {
            return Err(io::Error::new(
                io::ErrorKind::AddrInUse,
                format!("the group {group:?} is already running"),
            ));
        }
        let (sender, backlog) = mpsc::channel(BACKLOG);
        routes.insert(group.into(), sender);
        Ok(SocketListener::Queue(backlog.into()))
    }

    /// Exempts the connection from `remote` from eviction. Connections without an address cannot be
    /// told apart, so all current ones are exempted together.
    pub(super) async fn trust(&self, remote: RemoteAddr) {
        for port in self.0.lock().await.0.values() {
            port.lock().untrusted.retain(|_, (address, _)| *address != remote);
        }
    }
}

#[derive(Clone, Default)]
struct Port(Arc<Mutex<PortState>>);

#[derive(Default)]
struct PortState {
    /// The backlog of each group's listener, by group name.
    routes: BTreeMap<Vec<u8>, mpsc::Sender<Incoming>>,
    /// The connections that may be evicted, by their tasks.
    untrusted: BTreeMap<task::Id, (RemoteAddr, Arc<ConnectionSlot>)>,
    refusals: ReasonThrottle,
}

impl Port {
    fn lock(&self) -> MutexGuard<'_, PortState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn accept(self, listener: SocketListener) {
        let mut connections = JoinSet::new();
        let limiter = Arc::new(ConnectionLimiter::default());
        loop {
            let Ok((socket, remote)) = listener.accept().await else {
                // The process has probably run out of file descriptors. Wait for some to be closed.
                sleep(ACCEPT_RETRY).await;
                continue;
            };
            while connections.try_join_next().is_some() {}
            let (slot, evicted, _) = limiter.admit(remote.host(), MAX_UNTRUSTED);
            let port = self.clone();
            connections.spawn(async move {
                port.lock().untrusted.insert(task::id(), (remote, slot));
                tokio::select! {
                    biased;
                    () = evicted => {}
                    () = port.serve(socket, remote) => {}
                }
                port.lock().untrusted.remove(&task::id());
            });
        }
    }

    async fn serve(&self, socket: Socket, address: RemoteAddr) {
        let serving = async {
            prepare(&socket)?;
            mux::serve(socket, |group, stream| self.route(group, stream, address)).await
        };
        if let Err(error) = serving.await
            && error.kind() == io::ErrorKind::InvalidData
            && let Some(times) = self.lock().refusals.record_from(address, &error)
        {
            tracing::warn!(%address, %error, times, "closed a connection to the port of Raft groups");
        }
    }

    /// Passes a stream to the listener of `group`, or else closes it.
    fn route(&self, group: &[u8], stream: mux::Stream, address: RemoteAddr) {
        let PortState { routes, refusals, .. } = &mut *self.lock();
        if let Some(route) = routes.get(group).filter(|route| !route.is_closed()) {
            // If the backlog is full, the peer tries again.
            let _ = route.try_send((socket::other(stream), address));
        } else if let Some(times) = refusals.record_from(address, "unknown group") {
            let group = String::from_utf8_lossy(group);
            tracing::info!(%address, ?group, times, "closed a peer connection for an unknown group");
        }
    }
}
