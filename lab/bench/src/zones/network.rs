//! The network between the members: TCP proxies that delay, throttle or cut the link between any
//! two members. They never interpret the bytes, and run on their own thread, so that the clients do
//! not add to the delay.
//!
//! The kernel completes TCP's handshake and acknowledges data on behalf of a proxy, even on a cut
//! link. So a member notices a cut only by its own timeouts, and not by TCP's.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot, watch};

use super::dialer;
use crate::timer::Timer;

/// Maximum size of one read.
const CHUNK_BYTES: usize = 16 << 10;
/// Maximum number of chunks in flight in one direction of a connection.
const MAX_CHUNKS: usize = 4096;
/// Maximum size of one read on a throttled link, so that its connections take turns.
const PACKET_BYTES: usize = 1460;
/// The queueing delay that one connection may cause on a throttled link.
const MAX_QUEUE_DELAY: Duration = Duration::from_millis(50);
/// The number of attempts to connect to a member.
const DIAL_ATTEMPTS: u32 = 50;
/// The pause after a failure to connect or to accept.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The state of the link between two members, in both directions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Link {
    /// Data arrives after this one-way delay.
    Delayed(Duration),
    /// Nothing arrives, not even the end of a connection. The connections that have lost something
    /// are closed when the link is repaired.
    Cut,
}

/// The bandwidth limit of one direction of a link, which all its connections share.
struct Throttle {
    bytes_per_s: u32,
    /// The time at which the queue will be empty.
    free_at: Mutex<Instant>,
}

impl Throttle {
    /// Queues `bytes`, and returns the time until the last of them has passed.
    fn enqueue(&self, bytes: usize) -> Duration {
        let now = Instant::now();
        let mut free_at = self.free_at.lock().unwrap_or_else(PoisonError::into_inner);
        *free_at = now.max(*free_at) + Duration::from_secs(bytes as u64) / self.bytes_per_s;
        *free_at - now
    }
}

/// The addresses of one proxy.
#[derive(Clone, Copy, Debug)]
pub(super) struct Route {
    pub(super) listen: SocketAddr,
    pub(super) target: SocketAddr,
    /// The only member that dials `listen`. If all do, they are told apart by their process ids.
    pub(super) from: Option<usize>,
    /// The member that listens at `target`.
    pub(super) to: usize,
}

/// The running proxies. Dropping the network closes their sockets.
pub(super) struct Network {
    shared: Arc<Shared>,
    thread: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

struct Shared {
    /// The links, indexed by the dialing and then the accepting member.
    links: Vec<Vec<watch::Sender<Link>>>,
    /// The bandwidth limits, indexed by the sending and then the receiving member.
    throttles: Vec<Vec<OnceLock<Throttle>>>,
    pids: OnceLock<Vec<u32>>,
}

impl Network {
    /// Starts a proxy for each route, with a one-way `delay` on all links.
    pub(super) fn start(members: usize, routes: &[Route], delay: Duration) -> io::Result<Network> {
        let row = |_| (0..members).map(|_| watch::Sender::new(Link::Delayed(delay))).collect();
        let links = (0..members).map(row).collect();
        let throttles =
            (0..members).map(|_| (0..members).map(|_| OnceLock::new()).collect()).collect();
        let shared = Arc::new(Shared { links, throttles, pids: OnceLock::new() });
        let listeners = routes.iter().map(|route| listen(route.listen));
        let listeners = listeners.collect::<io::Result<Vec<_>>>()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        for (listener, route) in listeners.into_iter().zip(routes) {
            runtime.spawn(accept(listener, *route, shared.clone()));
        }
        let (stop, stopped) = oneshot::channel();
        let thread = thread::spawn(move || runtime.block_on(stopped).unwrap_or_default());
        Ok(Network { shared, thread: Some((stop, thread)) })
    }

    /// Tells the proxies the members' process ids, once all members have been started.
    pub(super) fn identify(&self, pids: Vec<u32>) {
        self.shared.pids.set(pids).expect("the members are started once");
    }

    /// Sets the state of the link between two members.
    pub(super) fn set(&self, one: usize, other: usize, link: Link) {
        self.shared.links[one][other].send_replace(link);
        self.shared.links[other][one].send_replace(link);
    }

    /// Limits the bandwidth of each link from each of `members`, for the life of the network.
    pub(super) fn throttle(&self, members: impl IntoIterator<Item = usize>, bytes_per_s: u32) {
        for throttle in members.into_iter().flat_map(|from| &self.shared.throttles[from]) {
            throttle.get_or_init(|| Throttle { bytes_per_s, free_at: Instant::now().into() });
        }
    }

    /// Sets the state of the links between `member` and all others.
    pub(super) fn set_all(&self, member: usize, link: Link) {
        for other in (0..self.shared.links.len()).filter(|other| *other != member) {
            self.set(member, other, link);
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.thread.take() {
            drop(stop);
            // The next cluster needs the ports. A panic of the thread has been printed already.
            let _ = thread.join();
        }
    }
}

/// Opens a non-blocking listener. An error names the address.
pub(super) fn listen(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    let listener = std::net::TcpListener::bind(address).map_err(|error| {
        io::Error::other(format!("cannot listen at {address}: {error}; try another --base-port"))
    })?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

async fn accept(
    listener: std::net::TcpListener,
    route: Route,
    shared: Arc<Shared>,
) -> io::Result<()> {
    let listener = TcpListener::from_std(listener)?;
    loop {
        match listener.accept().await {
            // Broken connections are normal, so the result is ignored.
            Ok((stream, source)) => {
                drop(tokio::spawn(proxy(stream, source, route, shared.clone())));
            }
            Err(error) => {
                eprintln!("  the proxy at {} cannot accept: {error}", route.listen);
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }
}

async fn proxy(
    mut inbound: TcpStream,
    source: SocketAddr,
    route: Route,
    shared: Arc<Shared>,
) -> io::Result<()> {
    let pids = shared.pids.get().cloned().unwrap_or_default();
    let find = move || route.from.or_else(|| dialer::find(source, route.listen, &pids));
    // An unknown dialer is turned away, since it could get around a cut.
    let Some(from) = tokio::task::spawn_blocking(find).await? else { return Ok(()) };
    let link = &shared.links[from][route.to];
    enter(link).await?;
    let mut outbound = dial(route.target).await?;
    inbound.set_nodelay(true)?;
    outbound.set_nodelay(true)?;
    let (from_dialer, to_dialer) = inbound.split();
    let (from_target, to_target) = outbound.split();
    tokio::try_join!(
        pump(from_dialer, to_target, link, &shared.throttles[from][route.to]),
        pump(from_target, to_dialer, link, &shared.throttles[route.to][from])
    )?;
    Ok(())
}

/// Connects to a member, and retries on behalf of the dialer, which has not seen the refusal.
/// ZooKeeper's followers depend on that, since a leader opens its port only after the election.
async fn dial(target: SocketAddr) -> io::Result<TcpStream> {
    for _ in 1..DIAL_ATTEMPTS {
        if let Ok(stream) = TcpStream::connect(target).await {
            return Ok(stream);
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    TcpStream::connect(target).await
}

/// Returns the arrival time of data that enters the link now. If the link is cut, waits until it
/// is repaired, and then fails.
async fn enter(link: &watch::Sender<Link>) -> io::Result<Instant> {
    if let Link::Delayed(delay) = *link.borrow() {
        return Ok(Instant::now() + delay);
    }
    link.subscribe().wait_for(|link| *link != Link::Cut).await.map_err(io::Error::other)?;
    Err(io::ErrorKind::ConnectionReset.into())
}

/// Carries one direction of a connection, including its end, which travels as an empty chunk.
async fn pump(
    mut reader: ReadHalf<'_>,
    mut writer: WriteHalf<'_>,
    link: &watch::Sender<Link>,
    throttle: &OnceLock<Throttle>,
) -> io::Result<()> {
    let (queue, mut in_flight) = mpsc::channel(MAX_CHUNKS);
    let receive = async move {
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let max_bytes = throttle.get().map_or(CHUNK_BYTES, |_| PACKET_BYTES);
            let count = reader.read(&mut buffer[..max_bytes]).await.unwrap_or(0);
            let queued = throttle.get().map_or(Duration::ZERO, |it| it.enqueue(count));
            let arrival = enter(link).await? + queued;
            if queue.send((arrival, buffer[..count].to_vec())).await.is_err() || count == 0 {
                return Ok(());
            }
            if let Some(excess) = queued.checked_sub(MAX_QUEUE_DELAY) {
                tokio::time::sleep(excess).await;
            }
        }
    };
    let deliver = async {
        let mut timer = Timer::new()?;
        while let Some((arrival, chunk)) = in_flight.recv().await {
            timer.at(arrival).await?;
            writer.write_all(&chunk).await?;
        }
        writer.shutdown().await
    };
    tokio::try_join!(receive, deliver).map(drop)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::time::timeout;

    use super::*;

    const DELAY: Duration = Duration::from_millis(20);

    /// Connects this process, as member 1 of three, to member 2. Returns both ends.
    async fn connected() -> io::Result<(Network, TcpStream, TcpStream)> {
        let member = TcpListener::bind("127.0.0.1:0").await?;
        let target = member.local_addr()?;
        let listen = SocketAddr::from(([127, 0, 0, 2], target.port()));
        let network = Network::start(3, &[Route { listen, target, from: None, to: 2 }], DELAY)?;
        network.identify(vec![std::os::unix::process::parent_id(), std::process::id()]);
        let dialed = TcpStream::connect(listen).await?;
        let (accepted, _) = timeout(Duration::from_secs(30), member.accept()).await??;
        Ok((network, dialed, accepted))
    }

    #[tokio::test]
    async fn both_directions_are_delayed_while_another_link_is_cut() -> io::Result<()> {
        let (network, mut dialed, mut accepted) = connected().await?;
        network.set_all(0, Link::Cut);
        let began = Instant::now();
        dialed.write_u8(1).await?;
        assert_eq!(timeout(Duration::from_secs(30), accepted.read_u8()).await??, 1);
        accepted.write_u8(2).await?;
        assert_eq!(dialed.read_u8().await?, 2);
        assert!(began.elapsed() >= 2 * DELAY);
        Ok(())
    }

    #[tokio::test]
    async fn a_throttled_link_takes_time_for_each_byte() -> io::Result<()> {
        let (network, mut dialed, mut accepted) = connected().await?;
        network.throttle([1], 20_000);
        let began = Instant::now();
        dialed.write_all(&[0; 4000]).await?;
        accepted.read_exact(&mut [0; 4000]).await?;
        assert!(began.elapsed() >= DELAY + Duration::from_millis(200));
        Ok(())
    }

    #[tokio::test]
    async fn cut_link_hides_data_and_the_close_until_it_is_repaired() -> io::Result<()> {
        let (network, mut dialed, mut accepted) = connected().await?;
        network.set(2, 1, Link::Cut);
        dialed.write_u8(1).await?;
        drop(dialed);
        while network.shared.links[1][2].receiver_count() == 0 {
            assert!(timeout(5 * DELAY, accepted.read_u8()).await.is_err());
        }
        network.set(2, 1, Link::Delayed(DELAY));
        assert_eq!(accepted.read(&mut [0]).await?, 0);
        Ok(())
    }
}
