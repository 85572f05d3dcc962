//! Peer ports that several Raft groups share. Each connection begins with a preamble that names its
//! group, before any TLS handshake.
//!
//! ```text
//! preamble = "\0GRP" length:1 name
//! ```

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use tenure_net::socket::{Incoming, Socket, SocketListener};
use tenure_net::{ConnectionLimiter, ReasonThrottle, Url};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Handle;
use tokio::sync::mpsc::{self, UnboundedSender};
use tokio::task::JoinSet;
use tokio::time::{Duration, sleep, timeout};

use super::transport::ACCEPT_RETRY;

const MAGIC: &[u8; 4] = b"\0GRP";
const PREAMBLE_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of connections on a shared peer port that have not yet sent the name of their
/// Raft group. Beyond this limit, a new connection evicts an old one.
const MAX_UNROUTED: usize = 256;

/// The queue of accepted connections for each Raft group that shares a port, by group name.
type Routes = Arc<Mutex<BTreeMap<Vec<u8>, UnboundedSender<Incoming>>>>;

/// The peer ports that the Raft groups of a process share, by URL. The ports stay open until this
/// value is dropped.
#[derive(Default)]
pub(super) struct Ports(tokio::sync::Mutex<(BTreeMap<String, Routes>, JoinSet<()>)>);

impl Ports {
    /// Returns a listener for the connections of `group` at `url`. The first call for a URL opens
    /// the port with `open`, and spawns the task that routes its connections on `runtime`.
    pub(super) async fn listen(
        &self,
        url: &Url,
        group: &str,
        open: impl Future<Output = io::Result<SocketListener>>,
        runtime: &Handle,
    ) -> io::Result<SocketListener> {
        let (ports, tasks) = &mut *self.0.lock().await;
        let routes = match ports.entry(url.to_string()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let routes = Routes::default();
                tasks.spawn_on(route(open.await?, routes.clone()), runtime);
                entry.insert(routes)
            }
        };
        let mut routes = routes.lock().unwrap_or_else(PoisonError::into_inner);
        if routes.get(group.as_bytes()).is_some_and(|route| !route.is_closed()) {
            return Err(io::Error::new(
                io::ErrorKind::AddrInUse,
                format!("the group {group:?} is already running"),
            ));
        }
        let (sender, backlog) = mpsc::unbounded_channel();
        routes.insert(group.into(), sender);
        Ok(SocketListener::Queue(backlog.into()))
    }
}

/// Writes the first bytes of a connection to a shared peer port, which name the Raft group that the
/// connection is for. `group` must be at most 255 bytes long.
pub(super) async fn write_preamble(socket: &mut Socket, group: &str) -> io::Result<()> {
    socket.write_all(&[MAGIC, &[group.len() as u8][..], group.as_bytes()].concat()).await
}

async fn read_preamble(socket: &mut Socket) -> io::Result<Vec<u8>> {
    let mut head = [0; MAGIC.len() + 1];
    socket.read_exact(&mut head).await?;
    let mut group = vec![0; head.strip_prefix(MAGIC).ok_or(io::ErrorKind::InvalidData)?[0].into()];
    socket.read_exact(&mut group).await.map(|_| group)
}

/// Accepts connections on a shared peer port, reads the name of the Raft group with which each
/// begins, and passes the connection to that group's listener.
async fn route(listener: SocketListener, routes: Routes) {
    let mut unrouted = JoinSet::new();
    let limiter = Arc::new(ConnectionLimiter::default());
    let mut refusals = ReasonThrottle::default();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((mut socket, remote)) => {
                    let (slot, evicted, _) = limiter.admit(remote.host(), MAX_UNROUTED);
                    unrouted.spawn(async move {
                        let _slot = slot;
                        tokio::select! {
                            group = timeout(PREAMBLE_TIMEOUT, read_preamble(&mut socket)) => {
                                Some((group.ok()?, (socket, remote)))
                            }
                            () = evicted => None,
                        }
                    });
                }
                // The process has probably run out of file descriptors. Wait for some to be closed.
                Err(_) => sleep(ACCEPT_RETRY).await,
            },
            Some(done) = unrouted.join_next() => if let Ok(Some((group, incoming))) = done {
                let routes = routes.lock().unwrap_or_else(PoisonError::into_inner);
                let address = incoming.1;
                let route = group.as_ref().ok().and_then(|group| routes.get(group));
                if route.is_none_or(|route| route.send(incoming).is_err())
                    && let Some(times) = refusals.record_from(address, format_args!("{group:?}"))
                {
                    let group = group.ok().map(|name| String::from_utf8_lossy(&name).into_owned());
                    tracing::info!(
                        %address,
                        ?group,
                        times,
                        "closed a peer connection for an unknown group"
                    );
                }
            },
        }
    }
}
