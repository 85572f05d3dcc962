//! Accepts client connections for any protocol.
//!
//! Clients have a limited number of file descriptors. At the limit, a new connection either evicts
//! another connection ([`ConnectionLimiter`]) or waits. A connection is also closed if the client's
//! machine stops responding, or if the connection uses too much memory.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;
use socket2::{SockRef, TcpKeepalive};
use tenure_net::socket::{self, RemoteAddr, Socket};
use tenure_net::tls::{Stream, Tls};
use tenure_net::{ConnectionLimiter, ConnectionSlot, Listener, LogThrottle, ReasonThrottle};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

use super::memory_budget::{Client, MemoryBudget};
use crate::metrics::ConnectionMetrics;

/// The time within which a new connection must send its first bytes.
pub const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(10);
/// The idle time before TCP sends keep-alive probes, and the interval between probes. This is Go's
/// default.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// Number of unanswered keep-alive probes after which a connection is closed.
const KEEPALIVE_PROBES: u32 = 9;
/// Limit on the unsent data in a socket's send buffer, not counting data in flight
/// (`TCP_NOTSENT_LOWAT`).
///
/// Without it, the kernel would copy megabytes for each slow client, outside the memory budget,
/// even if the responses share their bytes (`docs/internals/design/front-ends.md`).
#[cfg(target_os = "linux")]
const MAX_UNSENT_BYTES: u32 = 32 << 10;
/// At the connection limit, the time to wait for an evicted connection to close before another
/// connection is evicted.
const EVICTION_RETRY: Duration = Duration::from_millis(100);
/// Maximum number of new connections that wait at one listener while the connection limit is
/// reached.
///
/// Further connections are closed, so that their clients try another member, and so that they do
/// not block new connections for which another connection can be evicted.
const MAX_WAITING: usize = 8;
/// Backoff after a failure to accept a connection, for example for lack of descriptors or memory.
const RETRY: Duration = Duration::from_millis(50);
/// Connection limit of a separate port for metrics scrapers and health probes.
const PROBES: usize = 16;

/// The connection limits that all client listeners share. Clones share the same limits.
#[derive(Clone)]
pub struct Connections {
    /// A semaphore with one permit for each connection that may be open.
    descriptors: Arc<Semaphore>,
    limit: usize,
    metrics: ConnectionMetrics,
    /// Chooses the connection to evict when the connection limit is reached.
    limiter: Arc<ConnectionLimiter>,
    evictions: Arc<Mutex<ReasonThrottle>>,
    memory: Arc<MemoryBudget>,
    failed_handshakes: Arc<Mutex<ReasonThrottle>>,
}

/// Accepts connections from one listener, within the shared connection limits.
pub struct Acceptor {
    connections: Connections,
    listener: Listener,
    /// Accepted sockets that wait because the connection limit is reached, oldest first.
    waiting: VecDeque<(Socket, RemoteAddr)>,
    full: ReasonThrottle,
    failed: LogThrottle,
}

/// A new connection that has been admitted under the connection limit, before its TLS handshake.
pub struct Incoming {
    connections: Connections,
    socket: Socket,
    remote: RemoteAddr,
    permit: OwnedSemaphorePermit,
    tls: Option<Arc<Tls>>,
    accept_plain_text: bool,
}

/// A connection that has completed its TLS handshake, if any, and is ready for a front end to
/// serve.
pub struct Accepted {
    /// The connection's byte stream.
    pub stream: Stream,
    /// The client's address.
    pub remote: RemoteAddr,
    /// The connection's entry in the `ConnectionLimiter`, which chooses a connection to evict at
    /// the connection limit. The front end records requests here; a connection that has sent no
    /// request is among the first to be evicted.
    pub slot: Arc<ConnectionSlot>,
    /// Tracks the memory that this connection uses of the budget that all clients share.
    pub client: Arc<Client>,
}

impl Connections {
    pub(crate) fn new(
        limit: usize,
        memory: Arc<MemoryBudget>,
        metrics: ConnectionMetrics,
    ) -> Connections {
        metrics.limit.set(limit as i64);
        // A new connection has no user yet, so a user with many hosts could lock all others out.
        memory.limit_user_connections(limit - limit / 16);
        let descriptors = Arc::new(Semaphore::new(limit));
        Connections {
            descriptors,
            limit,
            metrics,
            limiter: Arc::default(),
            evictions: Arc::default(),
            memory,
            failed_handshakes: Arc::default(),
        }
    }

    /// Returns separate limits for a port that serves only metrics scrapers and health probes, so
    /// that clients cannot crowd them out.
    #[must_use]
    pub fn for_probes(&self) -> Connections {
        Connections {
            descriptors: Arc::new(Semaphore::new(PROBES)),
            limit: PROBES,
            limiter: Arc::new(ConnectionLimiter::for_probes()),
            metrics: ConnectionMetrics { open: Gauge::default(), ..self.metrics.clone() },
            ..self.clone()
        }
    }

    /// Creates an acceptor for `listener` that is subject to these limits.
    pub fn listen(&self, listener: Listener) -> Acceptor {
        Acceptor {
            connections: self.clone(),
            listener,
            waiting: VecDeque::new(),
            full: ReasonThrottle::default(),
            failed: LogThrottle::default(),
        }
    }

    /// Acquires a permit to keep a new connection from `remote` open, evicting other connections if
    /// the connection limit is reached. Returns `None` if no connection may be evicted in favour of
    /// that host.
    async fn find_permit(&self, remote: RemoteAddr) -> Option<OwnedSemaphorePermit> {
        if let Ok(permit) = self.descriptors.clone().try_acquire_owned() {
            return Some(permit);
        }
        while self.limiter.evict_for(remote.host()) {
            if let Ok(permit) =
                timeout(EVICTION_RETRY, self.descriptors.clone().acquire_owned()).await
            {
                return permit.ok();
            }
        }
        None
    }

    fn on_evicted(&self, remote: RemoteAddr, slot: &ConnectionSlot) {
        if !slot.is_established() {
            tracing::debug!(address = %remote, "evicted a connection that had sent no request");
            return;
        }
        let times = self
            .evictions
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .record_from(remote, "evicted");
        if let Some(times) = times {
            tracing::warn!(
                address = %remote,
                times,
                "client connection limit reached; evicted a connection of the busiest host \
                 (raise `ulimit -n`)"
            );
        }
    }

    /// Performs the TLS handshake with a client. Logs a failure, and returns `None` for it.
    async fn handshake(&self, tls: &Tls, stream: Socket, remote: RemoteAddr) -> Option<Stream> {
        let error = match timeout(FIRST_BYTES_TIMEOUT, tls.accept(stream)).await {
            Ok(Ok(stream)) => return Some(stream),
            Ok(Err(error)) => error,
            Err(_) => io::ErrorKind::TimedOut.into(),
        };
        if error.kind() == io::ErrorKind::UnexpectedEof {
            // This is normal for health probes, which only check whether the port is open.
            tracing::debug!(address = %remote, "a connection ended before its TLS handshake");
            return None;
        }
        let times = self
            .failed_handshakes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .record_from(remote, &error);
        if let Some(times) = times {
            tracing::warn!(
                address = %remote,
                %error,
                times,
                "rejected connection on client endpoint"
            );
        }
        None
    }
}

impl Acceptor {
    /// Waits for the next connection that can be admitted under the connection limit.
    ///
    /// This is not cancel safe: dropping the future may lose a connection.
    pub async fn next(&mut self) -> Incoming {
        let Acceptor { connections, listener, waiting, full, failed } = self;
        let (socket, remote, permit) = loop {
            let accepted = tokio::select! {
                accepted = listener.socket.accept() => accepted,
                Ok(permit) = connections.descriptors.clone().acquire_owned(),
                    if !waiting.is_empty() =>
                {
                    let (socket, remote) = waiting.pop_front().expect("somebody waits");
                    break (socket, remote, permit);
                }
            };
            match accepted.and_then(|(socket, remote)| prepare(&socket).map(|()| (socket, remote)))
            {
                Ok((socket, remote)) => {
                    if let Some(permit) = connections.find_permit(remote).await {
                        break (socket, remote, permit);
                    }
                    connections.metrics.over_limit.inc();
                    if let Some(times) = full.record_from(remote, "full") {
                        tracing::warn!(
                            address = %remote,
                            limit = connections.limit,
                            times,
                            "client connection limit reached; new connections wait or are \
                             refused (raise `ulimit -n`)"
                        );
                    }
                    if waiting.len() < MAX_WAITING {
                        waiting.push_back((socket, remote));
                    }
                }
                Err(error) => {
                    if let Some(times) = failed.record() {
                        tracing::warn!(%error, times, "cannot accept a client connection");
                    }
                    sleep(RETRY).await;
                }
            }
        };
        let tls = listener.tls.clone();
        let accept_plain_text = listener.accept_plain_text;
        Incoming {
            connections: connections.clone(),
            socket,
            remote,
            permit,
            tls,
            accept_plain_text,
        }
    }
}

impl Incoming {
    /// Spawns a task that performs the TLS handshake, if any, and then runs `serve` until it
    /// returns or the connection is evicted.
    pub fn spawn<F: Future<Output = ()> + Send>(
        self,
        serve: impl FnOnce(Accepted) -> F + Send + 'static,
    ) {
        let Incoming { connections, socket, remote, permit, tls, accept_plain_text } = self;
        let (slot, evicted) = connections.limiter.join(remote.host());
        let open = Open::count(&connections.metrics.open);
        tokio::spawn(async move {
            let run = async {
                let stream = match tls {
                    None => Stream::Plain(socket),
                    Some(_) if accept_plain_text && is_plain_text(&socket).await => {
                        Stream::Plain(socket)
                    }
                    Some(tls) => connections.handshake(&tls, socket, remote).await?,
                };
                let serve = |client| serve(Accepted { stream, remote, slot: slot.clone(), client });
                connections
                    .memory
                    .serve_connection(remote, serve)
                    .await
                    .then(|| connections.metrics.memory_evictions.inc())
            };
            tokio::select! {
                _ = run => {}
                () = evicted => connections.on_evicted(remote, &slot),
            }
            drop((permit, open));
        });
    }
}

/// A guard that counts a connection in the gauge of open connections until it is dropped.
struct Open(Gauge);

impl Open {
    fn count(gauge: &Gauge) -> Open {
        gauge.inc();
        Open(gauge.clone())
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// Whether the client's first byte is something other than the start of a TLS handshake record (RFC
/// 8446 §5.1).
async fn is_plain_text(stream: &Socket) -> bool {
    const HANDSHAKE: u8 = 22;
    let first_byte = timeout(FIRST_BYTES_TIMEOUT, socket::peek(stream)).await;
    matches!(first_byte, Ok(Ok(Some(byte))) if byte != HANDSHAKE)
}

/// Sets the TCP options of a client socket, so that small responses are sent immediately, dead
/// peers are detected, and little unsent data is buffered. Does nothing for a Unix socket.
fn prepare(socket: &Socket) -> io::Result<()> {
    let Socket::Left(stream) = socket else { return Ok(()) };
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    let keepalive =
        TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL).with_interval(KEEPALIVE_INTERVAL);
    socket.set_tcp_keepalive(&keepalive.with_retries(KEEPALIVE_PROBES))?;
    // Unacknowledged data times out after the same total time as the keep-alive probes. Systems
    // other than Linux use their own, longer timeout.
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(KEEPALIVE_INTERVAL * (KEEPALIVE_PROBES + 1)))?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_notsent_lowat(MAX_UNSENT_BYTES)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn client_sockets_have_tcp_keepalive() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let client =
            tokio::net::TcpStream::connect(listener.local_addr().expect("an address")).await;
        let (stream, _) = listener.accept().await.expect("a connection");
        let stream = Socket::Left(stream);
        prepare(&stream).expect("the system can");
        let Socket::Left(stream) = &stream else { unreachable!("it is one of TCP") };
        let socket = SockRef::from(stream);
        assert!(socket.keepalive().expect("known"));
        assert_eq!(socket.tcp_keepalive_time().expect("known"), KEEPALIVE_INTERVAL);
        assert_eq!(socket.tcp_keepalive_interval().expect("known"), KEEPALIVE_INTERVAL);
        drop(client.expect("it listens"));
    }
}
