//! Peer ports that several groups share. Each connection begins with the name of its group, before
//! TLS.
//!
//! ```text
//! preamble = "\0GRP" length:1 name
//! ```

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use tenure_net::socket::{Incoming, Socket, SocketListener};
use tenure_net::{ConnectionLimiter, LogThrottle, Url};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Handle;
use tokio::sync::mpsc::{self, UnboundedSender};
use tokio::task::JoinSet;
use tokio::time::{Duration, sleep, timeout};

use super::transport::ACCEPT_RETRY;

const MAGIC: &[u8; 4] = b"\0GRP";
const PREAMBLE_TIMEOUT: Duration = Duration::from_secs(5);
/// How many connections may wait for their preamble. The oldest makes room.
const MAX_UNROUTED: usize = 256;

/// Where the connections of each group go.
type Routes = Arc<Mutex<BTreeMap<Vec<u8>, UnboundedSender<Incoming>>>>;

/// The ports of a process, by their URLs. They stay open until this is dropped.
#[derive(Default)]
pub(super) struct Ports(tokio::sync::Mutex<(BTreeMap<String, Routes>, JoinSet<()>)>);

impl Ports {
    /// The connections of `group` at `url`. The first group opens the port with `open`, and has it
    /// served on `runtime`.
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

/// Begins a connection of `group`, whose name has at most 255 bytes.
pub(super) async fn write_preamble(socket: &mut Socket, group: &str) -> io::Result<()> {
    socket.write_all(&[MAGIC, &[group.len() as u8][..], group.as_bytes()].concat()).await
}

async fn read_preamble(socket: &mut Socket) -> io::Result<Vec<u8>> {
    let mut head = [0; MAGIC.len() + 1];
    socket.read_exact(&mut head).await?;
    let mut group = vec![0; head.strip_prefix(MAGIC).ok_or(io::ErrorKind::InvalidData)?[0].into()];
    socket.read_exact(&mut group).await.map(|_| group)
}

async fn route(listener: SocketListener, routes: Routes) {
    let mut unrouted = JoinSet::new();
    let limiter = Arc::new(ConnectionLimiter::default());
    let mut refusals = LogThrottle::default();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((mut socket, remote)) => {
                    let (slot, evicted, _) = limiter.admit(remote.host(), MAX_UNROUTED);
                    unrouted.spawn(async move {
                        let _slot = slot;
                        tokio::select! {
                            group = timeout(PREAMBLE_TIMEOUT, read_preamble(&mut socket)) => Some((group.ok()?, (socket, remote))),
                            () = evicted => None,
                        }
                    });
                }
                // Probably out of file descriptors: some will be free again.
                Err(_) => sleep(ACCEPT_RETRY).await,
            },
            Some(done) = unrouted.join_next() => if let Ok(Some((group, incoming))) = done {
                let routes = routes.lock().unwrap_or_else(PoisonError::into_inner);
                let address = incoming.1;
                let route = group.as_ref().ok().and_then(|group| routes.get(group));
                if route.is_none_or(|route| route.send(incoming).is_err()) && let Some(times) = refusals.again() {
                    let group = group.ok().map(|name| String::from_utf8_lossy(&name).into_owned());
                    tracing::info!(%address, ?group, times, "closed a peer connection for an unknown group");
                }
            },
        }
    }
}
