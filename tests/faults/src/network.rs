//! The network between the members. Each member has a proxy in front of its peer port, and the
//! other members know only the proxy's address.
//!
//! A connection carries messages in one direction, and its handshake has that direction and the
//! dialing member's address (docs/internals/protocol.md, "Connections"). So the proxy knows the
//! sender, and can treat the messages from n1 to n2 differently from those from n2 to n1: a link is
//! one direction between two members.
//!
//! Not simulated: reordering and loss within a connection, which TCP hides from both sides as well.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::address::at;
use crate::hello;

/// Maximum size of one read.
const CHUNK_BYTES: usize = 64 << 10;
/// Maximum size of one read on a rate-limited link. It limits how much data of another connection a
/// heartbeat has to wait for.
const NARROW_CHUNK_BYTES: usize = 16 << 10;
/// The timer delay that a rate-limited link makes up for, so that late wake-ups do not reduce its
/// throughput.
const OVERSLEPT: Duration = Duration::from_millis(20);
/// The size of the kernel's receive buffer for a proxy's sockets.
const BUFFER_BYTES: u32 = 256 << 10;
/// Maximum number of chunks in flight on one connection.
const MAX_CHUNKS: usize = 64;
/// The timeout of the handshake.
const TIME_LIMIT: Duration = Duration::from_secs(5);

/// The state of a link, which determines what happens to the data that one member sends to another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Link {
    /// Data is delivered normally.
    Open,
    /// Existing connections are closed, and new connections are closed after their handshake.
    Cut,
    /// Data is held back, and delivered in full when the link is open again.
    Stalled,
    /// Data is dropped. A connection that has lost data is closed when the link is open again.
    Swallowing,
    /// Data is delivered after this delay.
    Slow(Duration),
    /// Data is delivered at a limited rate, which all connections of the link share.
    Narrow { bytes_per_s: u64 },
}

/// The proxies, and the links between all pairs of members.
pub(crate) struct Network {
    /// The links, indexed as `links[from][to]`.
    links: Arc<Vec<Vec<Way>>>,
    /// The proxies' tasks, which are aborted when the network is dropped.
    _proxies: JoinSet<()>,
}

/// One direction between two members: the link's current state, and its rate limiter.
type Way = (watch::Sender<Link>, Arc<Wire>);

/// The rate limiter of a link, which all connections of that link share.
#[derive(Debug)]
pub(crate) struct Wire {
    /// The time at which a rate-limited link will have transmitted all data that it has accepted.
    free_at: Mutex<Instant>,
}

impl Wire {
    fn new() -> Wire {
        Wire { free_at: Mutex::new(Instant::now()) }
    }

    /// Reserves the link for `bytes` more bytes, and returns the time at which they will have been
    /// transmitted.
    fn take(&self, bytes: usize, bytes_per_s: u64) -> Instant {
        let mut free_at = self.free_at.lock().unwrap_or_else(PoisonError::into_inner);
        // A task wakes up slightly late, and that delay must not count as idle time of the link.
        let earliest = Instant::now().checked_sub(OVERSLEPT).unwrap_or(*free_at);
        *free_at =
            free_at.max(earliest) + Duration::from_secs_f64(bytes as f64 / bytes_per_s as f64);
        *free_at
    }
}

impl Network {
    /// Starts a proxy for each member. Each pair in `ports` has the port on which the proxy
    /// listens, and the member's port to which it forwards.
    pub(crate) fn start(ports: &[(u16, u16)]) -> io::Result<Network> {
        let link = || (watch::channel(Link::Open).0, Arc::new(Wire::new()));
        let row = || (0..ports.len()).map(|_| link()).collect();
        let links: Arc<Vec<Vec<_>>> = Arc::new((0..ports.len()).map(|_| row()).collect());
        let proxy_ports: Arc<Vec<u16>> = Arc::new(ports.iter().map(|&(proxy, _)| proxy).collect());
        let mut proxies = JoinSet::new();
        for (to, &(proxy_port, member_port)) in ports.iter().enumerate() {
            let listener = listen(proxy_port)?;
            let links = links.clone();
            let proxy_ports = proxy_ports.clone();
            proxies.spawn(accept(listener, member_port, move |first: &[u8]| {
                let from = sender(first, &proxy_ports)?;
                let (link, wire) =
                    if hello::is_request(first) { &links[to][from] } else { &links[from][to] };
                Some((link.subscribe(), wire.clone()))
            }));
        }
        Ok(Network { links, _proxies: proxies })
    }

    /// Sets the state of the link from member `from` to member `to`.
    pub(crate) fn set(&self, from: usize, to: usize, link: Link) {
        self.links[from][to].0.send_replace(link);
    }
}

/// Listens with a small receive buffer, so that the kernel does not add a long queue to a
/// rate-limited link.
fn listen(port: u16) -> io::Result<TcpListener> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.set_recv_buffer_size(BUFFER_BYTES)?;
    socket.bind(at(port).into())?;
    socket.listen(1024)
}

async fn accept(
    listener: TcpListener,
    member_port: u16,
    link_of: impl Fn(&[u8]) -> Option<(watch::Receiver<Link>, Arc<Wire>)>
    + Clone
    + Send
    + Sync
    + 'static,
) {
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                // The process may be out of file descriptors; the next attempt may succeed.
                let Ok((stream, _)) = accepted else { continue };
                let link_of = link_of.clone();
                connections.spawn(async move {
                    // A broken connection is normal.
                    let _ = relay(stream, member_port, link_of).await;
                });
            }
            Some(_) = connections.join_next() => {}
        }
    }
}

async fn relay(
    mut from: TcpStream,
    member_port: u16,
    link_of: impl Fn(&[u8]) -> Option<(watch::Receiver<Link>, Arc<Wire>)>,
) -> io::Result<()> {
    from.set_nodelay(true)?;
    let hello = tokio::time::timeout(TIME_LIMIT, read_hello(&mut from)).await??;
    // Connections without a known member are not restricted: garbage has to arrive, and a joining
    // member is not known yet.
    let open = || (watch::channel(Link::Open).1, Arc::new(Wire::new()));
    let (mut link, wire) = link_of(&hello).unwrap_or_else(open);
    let back = Arc::new(Wire::new());
    let (wire, back) = if hello::is_request(&hello) { (back, wire) } else { (wire, back) };
    let passes = |link: &Link| !matches!(link, Link::Stalled | Link::Swallowing);
    let is_cut = link.wait_for(passes).await.is_ok_and(|link| *link == Link::Cut);
    if is_cut {
        return Ok(());
    }
    let mut to = TcpStream::connect(at(member_port)).await?;
    to.set_nodelay(true)?;
    to.write_all(&hello).await?;
    let (from_reader, from_writer) = from.into_split();
    let (to_reader, to_writer) = to.into_split();
    tokio::select! {
        () = pump(from_reader, to_writer, link.clone(), wire) => {}
        () = pump(to_reader, from_writer, link.clone(), back) => {}
        () = cut(link) => {}
    }
    Ok(())
}

async fn cut(mut link: watch::Receiver<Link>) {
    if link.wait_for(|link| *link == Link::Cut).await.is_err() {
        // The network was dropped, so the link can never be cut.
        std::future::pending::<()>().await;
    }
}

/// Reads until the first frame is complete, or until the bytes cannot be a handshake. Returns all
/// bytes that were read.
async fn read_hello(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut hello = Vec::new();
    loop {
        if stream.read_buf(&mut hello).await? == 0 {
            return if hello.is_empty() {
                Err(io::ErrorKind::UnexpectedEof.into())
            } else {
                Ok(hello)
            };
        }
        if !hello::is_cut_off(&hello) {
            return Ok(hello);
        }
    }
}

/// Returns the index of the member that sent the handshake `hello`, which contains the address of
/// that member's proxy.
fn sender(hello: &[u8], proxy_ports: &[u16]) -> Option<usize> {
    let peer_urls = hello::peer_urls(hello)?;
    let is_own = |port: &u16| peer_urls.iter().any(|url| url.ends_with(&format!(":{port}")));
    proxy_ports.iter().position(is_own)
}

/// A chunk of data in flight, with the time at which to deliver it.
type Due = (Instant, Vec<u8>);

/// Copies bytes from `reader` to `writer`, as the state of the link allows, until either side
/// closes the connection. While the link holds back or drops data, the close is not passed on
/// either.
async fn pump(
    reader: OwnedReadHalf,
    writer: OwnedWriteHalf,
    link: watch::Receiver<Link>,
    wire: Arc<Wire>,
) {
    let (queue, on_the_way) = mpsc::channel(MAX_CHUNKS);
    tokio::join!(receive(reader, queue, link.clone(), &wire), deliver(writer, on_the_way, link));
}

async fn receive(
    mut reader: OwnedReadHalf,
    queue: mpsc::Sender<Due>,
    mut link: watch::Receiver<Link>,
    wire: &Wire,
) {
    let mut has_lost = false;
    loop {
        let current = *link.borrow_and_update();
        let is_narrow = matches!(current, Link::Narrow { .. });
        let mut chunk =
            Vec::with_capacity(if is_narrow { NARROW_CHUNK_BYTES } else { CHUNK_BYTES });
        if has_lost && current != Link::Swallowing {
            return;
        }
        let read = tokio::select! {
            read = reader.read_buf(&mut chunk) => read,
            changed = link.changed(), if has_lost => match changed {
                Ok(()) => continue,
                Err(_) => return,
            },
        };
        let is_over = !read.is_ok_and(|count| count > 0);
        let now = *link.borrow();
        let delay = match now {
            Link::Open | Link::Cut | Link::Stalled => Duration::ZERO,
            Link::Slow(delay) => delay,
            Link::Narrow { bytes_per_s } => {
                // Sleeping here applies backpressure: further data waits at the sender.
                tokio::time::sleep_until(wire.take(chunk.len(), bytes_per_s)).await;
                Duration::ZERO
            }
            Link::Swallowing => {
                has_lost = true;
                if is_over {
                    // The receiver must not see the close while the link drops data.
                    break;
                }
                continue;
            }
        };
        if is_over || queue.send((Instant::now() + delay, chunk)).await.is_err() {
            return;
        }
    }
    // Returning closes the queue, and with it the connection, so first wait until the link stops
    // dropping data.
    let _ = link.wait_for(|link| *link != Link::Swallowing).await;
}

async fn deliver(
    mut writer: OwnedWriteHalf,
    mut on_the_way: mpsc::Receiver<Due>,
    mut link: watch::Receiver<Link>,
) {
    while let Some((due, chunk)) = on_the_way.recv().await {
        tokio::time::sleep_until(due).await;
        // An error means that the network was dropped, so the link's state cannot change any more.
        let _ = link.wait_for(|link| *link != Link::Stalled).await;
        if writer.write_all(&chunk).await.is_err() {
            return;
        }
    }
    let _ = link.wait_for(|link| *link != Link::Stalled).await;
}

#[cfg(test)]
mod tests;
