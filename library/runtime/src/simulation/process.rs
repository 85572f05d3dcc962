//! The system calls of a simulated process, and its TCP connections.
//!
//! Each end of a connection is an in-memory pipe to a task that simulates the network. The task
//! forwards the bytes in packets, delayed but in order.

use std::collections::VecDeque;
use std::fmt;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use tenure_disk::{MemoryDisk, Operation};
use tenure_net::Url;
use tenure_net::socket::{self, RemoteAddr, Socket, SocketListener};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, ReadHalf, WriteHalf, duplex, split};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::world::{Filter, LinkFault, SILENCE_TIMEOUT, State, World};

/// The wall-clock time at which a simulation begins, as a duration since the Unix epoch.
const EPOCH: Duration = Duration::from_hours(500_000);
/// The number of connections that a listener queues until they are accepted.
const BACKLOG: usize = 4096;
const SOCKET_BUFFER_BYTES: usize = 32 << 10;
const MAX_PACKET_BYTES: usize = 16 << 10;
/// The packet size on a slow or lossy link, so that large messages arrive gradually.
const SLOW_PACKET_BYTES: usize = 1448;
/// The queueing delay that one connection can cause on a link with limited bandwidth.
const QUEUE_TIME: Duration = Duration::from_millis(250);
/// The time after which TCP first retransmits a lost SYN.
const SYN_TIMEOUT: Duration = Duration::from_secs(1);

/// A simulated process: one run of a program on a machine, until the next crash.
#[derive(Clone)]
pub(crate) struct Process {
    world: Arc<World>,
    address: IpAddr,
    number: u64,
}

impl fmt::Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "simulated at {}", self.address)
    }
}

impl Process {
    pub(super) fn new(world: Arc<World>, address: IpAddr, number: u64) -> Process {
        Process { world, address, number }
    }

    fn has_crashed(&self, state: &mut State) -> bool {
        state.machine(self.address).process != self.number
    }

    pub(crate) async fn crashed(&self) {
        self.world.until(|state| self.has_crashed(state)).await;
    }

    pub(crate) fn fill_random(&self, bytes: &mut [u8]) {
        bytes.copy_from_slice(&self.world.lock().random.noise(bytes.len()));
    }

    pub(crate) fn unix_time(&self) -> Duration {
        let true_us = (EPOCH + self.world.started.elapsed()).as_micros() as u64;
        let offset_us = self.world.lock().machine(self.address).clock_offset_us;
        Duration::from_micros(true_us.saturating_add_signed(offset_us))
    }

    pub(crate) fn exists(&self, path: &Path) -> bool {
        let is_at = |(directory, disk): (&std::path::PathBuf, &MemoryDisk)| {
            directory.starts_with(path)
                || disk.names().iter().any(|name| directory.join(name) == path)
        };
        self.world.lock().machine(self.address).directories.iter().any(is_at)
    }

    pub(crate) fn open_directory(&self, path: &Path) -> MemoryDisk {
        let mut state = self.world.lock();
        let has_crashed = self.has_crashed(&mut state);
        let directories = &mut state.machine(self.address).directories;
        if has_crashed {
            return directories.get(path).map(MemoryDisk::fork).unwrap_or_default();
        }
        directories.entry(path.to_owned()).or_default().clone()
    }

    /// Renames a directory tree, or removes it if `to` is `None`.
    pub(crate) fn move_directory(&self, from: &Path, to: Option<&Path>) {
        let mut state = self.world.lock();
        if self.has_crashed(&mut state) {
            return;
        }
        let directories = &mut state.machine(self.address).directories;
        for (path, disk) in std::mem::take(directories) {
            let path = match path.strip_prefix(from) {
                Ok(below) => to.map(|to| to.join(below)),
                Err(_) => Some(path),
            };
            directories.extend(path.map(|path| (path, disk)));
        }
    }

    pub(crate) async fn disk_latency(&self) {
        let latency_ms = {
            let random = &mut self.world.lock().random;
            if random.below(50) == 0 { random.below(40) } else { random.between(1, 3) }
        };
        let delay = self.world.lock().machine(self.address).disk_delay;
        sleep(Duration::from_millis(latency_ms) + delay).await;
        self.world
            .until(|state| !state.machine(self.address).is_disk_stalled || self.has_crashed(state))
            .await;
    }

    /// Runs `job`, and then waits for as long as its syncs take.
    pub(crate) async fn with_sync_latency<T>(&self, job: impl FnOnce() -> T) -> T {
        let before = self.sync_count();
        let output = job();
        let syncs = self.sync_count().saturating_sub(before) as u32;
        let delay =
            |state: &mut State| state.machine(self.address).sync_delay.saturating_mul(syncs);
        self.world.wait_for(delay).await;
        output
    }

    fn sync_count(&self) -> u64 {
        let count =
            |disk: &MemoryDisk| disk.count(Operation::Sync) + disk.count(Operation::SyncDirectory);
        self.world.lock().machine(self.address).directories.values().map(count).sum()
    }

    pub(crate) async fn apply_latency(&self) {
        self.world.wait_for(|state| state.machine(self.address).apply_delay).await;
    }

    pub(crate) async fn on_cpu<F: Future>(&self, work: Pin<&mut F>) -> F::Output {
        self.world.on_cpu(self.address, work).await
    }

    /// Resolves a URL to the address of a simulated machine and a port. Loopback and unspecified
    /// addresses refer to this process's machine.
    fn resolve(&self, url: &Url) -> io::Result<SocketAddr> {
        let address = match url.host().parse::<IpAddr>() {
            Ok(address) if !address.is_loopback() && !address.is_unspecified() => Some(address),
            Err(_) if url.host() != "localhost" => None,
            _ => Some(self.address),
        };
        let unknown =
            || io::Error::new(ErrorKind::NotFound, "a simulated machine has only an IP address");
        address.zip(url.port()).map(SocketAddr::from).ok_or_else(unknown)
    }

    pub(crate) fn listen(&self, url: &Url) -> io::Result<SocketListener> {
        let address = self.resolve(url)?;
        let mut state = self.world.lock();
        if address.ip() != self.address || self.has_crashed(&mut state) {
            return Err(ErrorKind::AddrNotAvailable.into());
        }
        let ports = &mut state.machine(self.address).ports;
        if ports.get(&address.port()).is_some_and(|listener| !listener.is_closed()) {
            return Err(ErrorKind::AddrInUse.into());
        }
        let (connections, backlog) = mpsc::channel(BACKLOG);
        ports.insert(address.port(), connections);
        Ok(SocketListener::Queue(backlog.into()))
    }

    pub(crate) async fn connect(&self, url: &Url) -> io::Result<Socket> {
        let target = self.resolve(url)?;
        let ends = [self.address, target.ip()];
        let is_dropped = |state: &State| state.firewall.get(&ends) == Some(&Filter::Drop);
        self.on_cpu(pin!(self.world.until(|state| state.is_linked(ends) && !is_dropped(state))))
            .await;
        let latency = {
            let mut state = self.world.lock();
            let lost = state.retransmission_delay(ends);
            state.latency(ends) + if lost.is_zero() { lost } else { lost.max(SYN_TIMEOUT) }
        };
        sleep(latency).await;

        let [(client, near), (server, far)] = std::array::from_fn(|_| duplex(SOCKET_BUFFER_BYTES));
        let mut state = self.world.lock();
        let from = SocketAddr::new(self.address, state.random.between(32_768, 65_535) as u16);
        let listener = state.machine(target.ip()).ports.get(&target.port()).cloned();
        if self.has_crashed(&mut state)
            || state.firewall.contains_key(&ends)
            || state.has_fault(ends, LinkFault::Refused)
            || listener.is_none_or(|it| {
                it.try_send((socket::other(server), RemoteAddr::Address(from))).is_err()
            })
        {
            return Err(ErrorKind::ConnectionRefused.into());
        }
        let epochs = ends.map(|end| epoch(&mut state, end));
        let connection =
            Connection { world: self.world.clone(), ends, epochs, timed_out: Notify::new() };
        tokio::spawn(connection.run(near, far));
        Ok(socket::other(client))
    }
}

/// Returns a counter that increases whenever a machine's connections are broken by a crash or a
/// reset.
fn epoch(state: &mut State, address: IpAddr) -> u64 {
    let machine = state.machine(address);
    machine.process + machine.resets
}

/// A packet in flight.
struct Packet {
    arrival: Instant,
    /// The payload, which is empty at the end of the stream.
    bytes: Vec<u8>,
    /// Whether all retransmissions are lost too, so that the sender gives up at `arrival`.
    is_lost: bool,
}

/// The network side of a simulated connection, which forwards packets between the two ends.
struct Connection {
    world: Arc<World>,
    ends: [IpAddr; 2],
    epochs: [u64; 2],
    /// Notified when one end gives up on a packet that is lost, or too large for the link.
    timed_out: Notify,
}

impl Connection {
    async fn run(self, near: DuplexStream, far: DuplexStream) {
        let (from_near, to_near) = split(near);
        let (from_far, to_far) = split(far);
        let [client, server] = self.ends;
        tokio::select! {
            biased;
            () = self.broken() => {}
            () = self.timed_out.notified() => {}
            _ = async {
                tokio::join!(
                    self.carry([client, server], from_near, to_far),
                    self.carry([server, client], from_far, to_near),
                )
            } => {}
        }
    }

    /// Resolves when the connection breaks, because of a crash, a reset or a long partition.
    async fn broken(&self) {
        let is_reset = |state: &mut State| {
            self.ends.map(|end| epoch(state, end)) != self.epochs
                || state.has_fault(self.ends, LinkFault::Refused)
        };
        loop {
            self.world.until(|state| !state.is_linked(self.ends) || is_reset(state)).await;
            // A reset reaches the other end only while the machines are linked.
            let is_silent =
                timeout(SILENCE_TIMEOUT, self.world.until(|state| state.is_linked(self.ends)));
            if is_silent.await.is_err() || is_reset(&mut self.world.lock()) {
                return;
            }
        }
    }

    /// Waits until the sender sends a packet. Cancel safe.
    async fn next_packet(
        &self,
        direction: [IpAddr; 2],
        from: &mut ReadHalf<DuplexStream>,
    ) -> io::Result<Packet> {
        let is_slow = {
            let state = self.world.lock();
            state.limits(direction).bytes_per_s.is_some() || state.loss_percent(direction) > 0
        };
        // Occasionally send a short packet, so that frames are split at arbitrary bytes.
        let max_bytes = match self.world.lock().random.below(1024) {
            short @ 1..32 => short,
            _ if is_slow => SLOW_PACKET_BYTES as u64,
            _ => MAX_PACKET_BYTES as u64,
        };
        let mut bytes = Vec::with_capacity(MAX_PACKET_BYTES);
        self.world.on_cpu(direction[0], pin!(from.take(max_bytes).read_buf(&mut bytes))).await?;
        let mut state = self.world.lock();
        let retransmission = state.retransmission_delay(direction);
        let sent = state.transmit(direction, bytes.len()) + retransmission;
        let is_lost = retransmission == SILENCE_TIMEOUT;
        Ok(Packet { arrival: sent + state.latency(direction), bytes, is_lost })
    }

    /// Returns the number of bytes that may follow a packet before that packet has arrived.
    fn window_bytes(&self, direction: [IpAddr; 2]) -> usize {
        let mut state = self.world.lock();
        let delay = state.link_delay(direction);
        match state.limits(direction).bytes_per_s {
            Some(rate) => rate.get() as usize * (delay + QUEUE_TIME).as_millis() as usize / 1000,
            None if delay.is_zero() && state.loss_percent(direction) == 0 => 0,
            // If each packet waited for the one before it, its latency would be up to twice the
            // delay.
            None => usize::MAX,
        }
    }

    /// Forwards packets in one direction, until the sender closes its end.
    async fn carry(
        &self,
        direction: [IpAddr; 2],
        mut from: ReadHalf<DuplexStream>,
        mut to: WriteHalf<DuplexStream>,
    ) -> io::Result<()> {
        const MAX_IN_FLIGHT: usize = 64;
        let mut in_flight = VecDeque::<Packet>::new();
        loop {
            let Packet { arrival, bytes, is_lost } = match in_flight.pop_front() {
                Some(next) => next,
                None => self.next_packet(direction, &mut from).await?,
            };
            let window_bytes = self.window_bytes(direction);
            while in_flight.iter().map(|it| it.bytes.len()).sum::<usize>() < window_bytes
                && in_flight.len() < MAX_IN_FLIGHT
                && let Ok(next) = timeout_at(arrival, self.next_packet(direction, &mut from)).await
            {
                in_flight.push_back(next?);
            }
            sleep_until(arrival).await;
            let fits = |state: &mut State| {
                state.limits(direction).max_packet_bytes.is_none_or(|max| bytes.len() <= max)
            };
            if is_lost
                || !fits(&mut self.world.lock())
                    && timeout(SILENCE_TIMEOUT, self.world.until(fits)).await.is_err()
            {
                self.timed_out.notify_one();
                return Err(ErrorKind::TimedOut.into());
            }
            let is_stalled =
                |state: &State| state.link_faults.get(&direction) == Some(&LinkFault::Stalled);
            self.world.until(|state| state.is_linked(self.ends) && !is_stalled(state)).await;
            self.world.record((self.ends, bytes.len()));
            if bytes.is_empty() {
                return to.shutdown().await;
            }
            to.write_all(&bytes).await?;
        }
    }
}
