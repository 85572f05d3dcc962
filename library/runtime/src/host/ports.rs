//! Peer ports that several Raft groups share. Their connections are [multiplexed](mux), and each
//! stream names its group. TLS and the handshake run inside the stream.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tenure_net::socket::{self, Incoming, RemoteAddr, Socket, SocketListener};
use tenure_net::{ConnectionLimiter, ConnectionSlot, ReasonThrottle, Url};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::{self, JoinSet};
use tokio::time::sleep;

use super::mux;
use super::socket_options::prepare;
use super::transport::{ACCEPT_RETRY, BACKLOG};

/// The maximum number of connections on which no member has completed a handshake. Beyond this
/// limit, a new connection evicts one of them.
const MAX_UNTRUSTED: usize = 128;
/// The maximum number of streams from one connection to one group. A member needs only a few.
/// Streams cost their client next to nothing, so without this limit one connection could fill the
/// group's backlog and all its slots for handshakes.
const MAX_GROUP_STREAMS: usize = 16;
const _: () = assert!(MAX_GROUP_STREAMS < BACKLOG);

/// The streams that one connection may still open, for each group that it has reached.
type Allowances = BTreeMap<Vec<u8>, Arc<Semaphore>>;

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
            let mut allowances = Allowances::new();
            let route = |group: &[u8], stream| self.route(group, stream, address, &mut allowances);
            mux::serve(socket, route).await
        };
        if let Err(error) = serving.await
            && error.kind() == io::ErrorKind::InvalidData
            && let Some(times) = self.lock().refusals.record_from(address, &error)
        {
            tracing::warn!(%address, %error, times, "closed a connection to the port of Raft groups");
        }
    }

    /// Passes a stream to the listener of `group`, or else closes it.
    fn route(
        &self,
        group: &[u8],
        stream: mux::Stream,
        address: RemoteAddr,
        allowances: &mut Allowances,
    ) {
        let PortState { routes, refusals, .. } = &mut *self.lock();
        if let Some(route) = routes.get(group).filter(|route| !route.is_closed()) {
            let allowance = allowances.entry(group.into());
            let allowance =
                allowance.or_insert_with(|| Arc::new(Semaphore::new(MAX_GROUP_STREAMS)));
            // If the allowance is used up or the backlog is full, the peer tries again.
            if let Ok(permit) = allowance.clone().try_acquire_owned() {
                let _ = route.try_send((socket::other(stream.holding(permit)), address));
            }
        } else if let Some(times) = refusals.record_from(address, "unknown group") {
            let group = String::from_utf8_lossy(group);
            tracing::info!(%address, ?group, times, "closed a peer connection for an unknown group");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::duplex;
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_connection_cannot_crowd_out_the_streams_of_another() {
        let (dial, accepted) = mpsc::channel(2);
        let open = async { Ok(SocketListener::Queue(accepted.into())) };
        let url = "http://10.0.0.1:2380".parse().unwrap();
        let ports = Ports::default();
        let group = ports.listen(&url, "group", open, &Handle::current()).await.unwrap();
        let connect = |address| {
            let (near, far) = duplex(1 << 20);
            let (client, running) = mux::connect(socket::other(near));
            tokio::spawn(running);
            dial.try_send((socket::other(far), address)).unwrap();
            client
        };
        let pause = Duration::from_millis(10);

        // A stream that its client has closed still takes a place in the backlog.
        let intruder = connect(RemoteAddr::Local);
        (0..1_000).for_each(|_| drop(intruder.open(b"group").unwrap()));
        sleep(pause).await;
        let address = RemoteAddr::Address("10.0.0.2:1".parse().unwrap());
        let member = connect(address);
        let _stream = member.open(b"group").unwrap();
        sleep(pause).await;
        let member_is_accepted = async { while group.accept().await.unwrap().1 != address {} };
        timeout(pause, member_is_accepted).await.expect("the member's stream is in the backlog");

        // The streams that the group has dropped no longer count.
        let _stream = intruder.open(b"group").unwrap();
        timeout(pause, group.accept()).await.unwrap().unwrap();
    }
}
