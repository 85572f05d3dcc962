//! The network between the members: a proxy in front of each of them, whose address is the only one
//! that the others know.
//!
//! A member sends only on connections that it opened itself, and first sends its identity and its
//! address (docs/internals/protocol.md, "Connections"). So the proxy knows the sender, and can
//! treat the messages from n1 to n2 differently from those from n2 to n1: a link is one direction
//! between two members.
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

/// How much is read at a time.
const CHUNK_BYTES: usize = 64 << 10;
/// How much is read at a time on a narrow link, so that a heartbeat waits for at most this much of
/// another connection.
const NARROW_CHUNK_BYTES: usize = 16 << 10;
/// How late a timer may be.
const OVERSLEPT: Duration = Duration::from_millis(20);
/// The size of the system's buffer for data that has arrived at a proxy.
const BUFFER_BYTES: u32 = 256 << 10;
/// How many chunks may be in flight on one connection.
const MAX_CHUNKS: usize = 64;
/// The timeout of the handshake.
const TIME_LIMIT: Duration = Duration::from_secs(5);

/// How the messages from one member to another are treated.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Link {
    /// They arrive.
    Open,
    /// Connections are closed, and new ones too.
    Cut,
    /// They wait, and arrive when the link is open again: late, but complete.
    Stalled,
    /// They are lost; a connection that has lost data is closed when the link is open again.
    Swallowing,
    /// They arrive with this delay.
    Slow(Duration),
    /// They arrive at this rate, which all connections of the link share.
    Narrow { bytes_per_s: u64 },
}

/// All links.
pub(crate) struct Network {
    /// `links[from][to]`.
    links: Arc<Vec<Vec<Way>>>,
    /// Tasks that end when this is dropped.
    _proxies: JoinSet<()>,
}

/// One direction between two members: its treatment, and its shared state.
type Way = (watch::Sender<Link>, Arc<Wire>);

/// Shared by all connections of a link.
#[derive(Debug)]
pub(crate) struct Wire {
    /// When a narrow link has transmitted all data that it has accepted.
    free_at: Mutex<Instant>,
}

impl Wire {
    fn new() -> Wire {
        Wire { free_at: Mutex::new(Instant::now()) }
    }

    /// When this many more bytes are transmitted.
    fn take(&self, bytes: usize, bytes_per_s: u64) -> Instant {
        let mut free_at = self.free_at.lock().unwrap_or_else(PoisonError::into_inner);
        // A task wakes up a little after its time; that must not count as idle time of the link.
        let earliest = Instant::now().checked_sub(OVERSLEPT).unwrap_or(*free_at);
        *free_at =
            free_at.max(earliest) + Duration::from_secs_f64(bytes as f64 / bytes_per_s as f64);
        *free_at
    }
}

impl Network {
    /// Starts a proxy for each member: it listens on the first port and forwards to the second.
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
            proxies.spawn(accept(listener, member_port, move |from: &[u8]| {
                let from = sender(from, &proxy_ports)?;
                let (link, wire) = &links[from][to];
                Some((link.subscribe(), wire.clone()))
            }));
        }
        Ok(Network { links, _proxies: proxies })
    }

    /// From now on messages from `from` to `to` are treated like this.
    pub(crate) fn set(&self, from: usize, to: usize, link: Link) {
        self.links[from][to].0.send_replace(link);
    }
}

/// Listens with a small system buffer, so that a narrow link is not followed by another long queue.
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
                // Out of descriptors: the next attempt may succeed.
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
        // The accepting side sends one answer, and after that only the end of the connection.
        () = pump(from_reader, to_writer, link.clone(), wire) => {}
        () = pump(to_reader, from_writer, link.clone(), back) => {}
        () = cut(link) => {}
    }
    Ok(())
}

async fn cut(mut link: watch::Receiver<Link>) {
    if link.wait_for(|link| *link == Link::Cut).await.is_err() {
        // The settings cannot change any more.
        std::future::pending::<()>().await;
    }
}

/// The first frame, and any further bytes that were read; or the bytes that arrived, if they are
/// not a frame.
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

/// The member that sends the handshake: it contains the address of the proxy in front of that
/// member.
fn sender(hello: &[u8], proxy_ports: &[u16]) -> Option<usize> {
    let peer_urls = hello::peer_urls(hello)?;
    let is_own = |port: &u16| peer_urls.iter().any(|url| url.ends_with(&format!(":{port}")));
    proxy_ports.iter().position(is_own)
}

/// The data in flight, and when it is due.
type Due = (Instant, Vec<u8>);

/// Carries bytes from one side to the other until one of them closes the connection, as the link
/// allows. The end of the connection is also forwarded only over an open link.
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
                // Further data waits at the sender.
                tokio::time::sleep_until(wire.take(chunk.len(), bytes_per_s)).await;
                Duration::ZERO
            }
            Link::Swallowing => {
                has_lost = true;
                if is_over {
                    // The other side does not learn of it for now.
                    break;
                }
                continue;
            }
        };
        if is_over || queue.send((Instant::now() + delay, chunk)).await.is_err() {
            return;
        }
    }
    // Not while the link still drops data: the other side would see the end of the queue.
    let _ = link.wait_for(|link| *link != Link::Swallowing).await;
}

async fn deliver(
    mut writer: OwnedWriteHalf,
    mut on_the_way: mpsc::Receiver<Due>,
    mut link: watch::Receiver<Link>,
) {
    while let Some((due, chunk)) = on_the_way.recv().await {
        tokio::time::sleep_until(due).await;
        // Without its network, the settings of a link cannot change.
        let _ = link.wait_for(|link| *link != Link::Stalled).await;
        if writer.write_all(&chunk).await.is_err() {
            return;
        }
    }
    let _ = link.wait_for(|link| *link != Link::Stalled).await;
}

#[cfg(test)]
mod tests;
