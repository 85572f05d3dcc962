//! The port for clients: HTTP/1.1 and HTTP/2 on one port.
//!
//! There are so many descriptors for clients. After that a new connection takes the place of another one ([`ConnectionLimiter`]), or has to
//! wait. A connection is closed if the client's machine is gone, if it sends nothing at first, or if it stops in the middle of a
//! request's headers: otherwise it would hold a descriptor indefinitely.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use socket2::{SockRef, TcpKeepalive};
use tenure_net::socket::{self, RemoteAddr, Socket};
use tenure_net::tls::{Stream, Tls};
use tenure_net::{ConnectionLimiter, ConnectionSlot};
use tenure_net::{Listener, LogThrottle};
use tenure_service::Service;
use tenure_service::admission::memory_budget::{Client, MemoryBudget, STREAM_WINDOW_BYTES};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Sleep, sleep, timeout};
use tokio_util::either::Either;

use crate::grpc::authority::MaskedAuthority;
use crate::grpc::write_coalescing::Coalescing;
use crate::handle::Handle;
use crate::metrics::Metrics;
use crate::options::Options;
use crate::port::router::{ConnectionServices, Scope, Services};

/// A new connection must send its first bytes within this time.
const FIRST_BYTES_TIMEOUT: Duration = Duration::from_secs(10);
/// This many bytes show whether it is HTTP/2: its preface.
const FIRST_BYTES: usize = 24;
/// How long the headers of an HTTP/1.1 request may take, and how long a connection may be idle between requests.
/// Scrapers come back within two minutes.
const HEADERS_TIMEOUT: Duration = Duration::from_secs(150);
/// How long a connection may be silent before TCP sends keep-alive probes, and their interval: Go's values.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// After this many unanswered probes the connection is closed.
const KEEPALIVE_PROBES: u32 = 9;
/// How many requests may have been cancelled before the server has looked at them. After a pause of any kind it looks at
/// all of them at once, and must not treat the whole connection as hostile then.
const MAX_CANCELLED_UNSEEN: usize = 16 << 10;
/// How many frames may arrive for requests that are over and forgotten. An upload that is refused can leave
/// dozens, and they are counted over the whole life of the connection.
const MAX_LATE_FRAMES: usize = 1 << 20;
/// How much unread request data a connection may have in flight.
const CONNECTION_WINDOW_BYTES: u32 = 4 * STREAM_WINDOW_BYTES;
/// How long the headers of an HTTP/1.1 request may be. Nobody counts them before they are complete.
const MAX_HEADERS_BYTES: usize = 32 << 10;
/// How long to wait for the slot of an evicted connection, before another one is evicted.
const EVICTION_RETRY: Duration = Duration::from_millis(100);
/// How many connections may wait for a place. Further ones are closed, so that their clients try another member, and so that nobody
/// holds up those that find a place.
const MAX_WAITING: usize = 8;
/// The wait after a connection could not be accepted, for lack of any resource.
const RETRY: Duration = Duration::from_millis(50);

/// Serves clients at these listeners. The tasks finish their requests and end when the service [stops](Service::stopping).
pub fn serve(
    service: Service,
    options: Options,
    listeners: Vec<(Scope, Listener)>,
) -> Pin<Box<dyn Future<Output = JoinSet<()>>>> {
    // An `async fn` would be compiled in the crate that polls it, with all that it spawns (ADR 34).
    Box::pin(async move {
        let handle = Handle { metrics: Metrics::new(&service, &options), service };
        let port = ClientPort::new(Services::new(&handle, &options).await, &handle, &options);
        let serve = |(scope, listener): (Scope, Listener)| {
            let address = listener.socket.address().map(tracing::field::display);
            tracing::info!(address, traffic = ?scope, tls = listener.tls.is_some(), "serving client traffic");
            port.with_scope(scope).serve(listener, handle.service.stopping().clone())
        };
        listeners.into_iter().map(serve).collect()
    })
}

/// Shared by all listeners for clients.
#[derive(Clone)]
pub(crate) struct ClientPort {
    services: Arc<Services>,
    http: auto::Builder<TokioExecutor>,
    /// One permit per connection.
    descriptors: Arc<Semaphore>,
    limit: usize,
    metrics: Arc<Metrics>,
    scope: Scope,
    accepts_plain_text: bool,
    /// The connections that can be evicted when all permits are taken.
    limiter: Arc<ConnectionLimiter>,
    evictions: Arc<Mutex<LogThrottle>>,
    clients: Arc<MemoryBudget>,
    failed_handshakes: Arc<Mutex<LogThrottle>>,
}

/// How many scrapers and probes may be connected to a port of their own.
const PROBES: usize = 16;

impl ClientPort {
    /// A port that accepts this many connections at a time.
    pub(crate) fn new(services: Services, handle: &Handle, options: &Options) -> Self {
        let connections = options.max_connections;
        handle.metrics.max_clients.set(connections as i64);
        let descriptors = Arc::new(Semaphore::new(connections));
        ClientPort {
            services: Arc::new(services),
            http: http(options),
            descriptors,
            limit: connections,
            metrics: handle.metrics.clone(),
            scope: Scope::All,
            accepts_plain_text: false,
            limiter: Arc::default(),
            evictions: Arc::default(),
            clients: handle.service.memory().clone(),
            failed_handshakes: Arc::default(),
        }
    }

    /// A port that serves only a part. Clients cannot crowd out scrapers and probes at a port of their own.
    pub(crate) fn with_scope(&self, scope: Scope) -> Self {
        if scope == Scope::Probes {
            let descriptors = Arc::new(Semaphore::new(PROBES));
            return ClientPort {
                descriptors,
                limit: PROBES,
                scope,
                limiter: Arc::new(ConnectionLimiter::for_probes()),
                ..self.clone()
            };
        }
        ClientPort { scope, ..self.clone() }
    }

    /// Serves clients until told to stop; then finishes the requests in flight.
    pub(crate) async fn serve(mut self, listener: Listener, mut stopping: watch::Receiver<bool>) {
        let Listener { socket, tls, accepts_plain_text } = listener;
        self.accepts_plain_text = accepts_plain_text;
        let graceful = GracefulShutdown::new();
        let (mut full, mut failed) = (LogThrottle::default(), LogThrottle::default());
        // Those for whom there is no permit yet.
        let mut waiting = VecDeque::new();
        loop {
            let accepted = tokio::select! {
                accepted = socket.accept() => accepted,
                Ok(permit) = self.descriptors.clone().acquire_owned(), if !waiting.is_empty() => {
                    let (stream, remote) = waiting.pop_front().expect("somebody waits");
                    self.begin(stream, remote, permit, tls.clone(), graceful.watcher());
                    continue;
                }
                _ = stopping.wait_for(|stop| *stop) => break,
            };
            match accepted.and_then(|(stream, remote)| prepare(&stream).map(|()| (stream, remote))) {
                Ok((stream, remote)) => {
                    if let Some(permit) = self.find_permit(remote).await {
                        self.begin(stream, remote, permit, tls.clone(), graceful.watcher());
                        continue;
                    }
                    self.metrics.connections_over_limit.inc();
                    if let Some(times) = full.again() {
                        self.warn_of_full(times);
                    }
                    if waiting.len() < MAX_WAITING {
                        waiting.push_back((stream, remote));
                    }
                }
                Err(error) => {
                    if let Some(times) = failed.again() {
                        tracing::warn!(%error, times, "cannot accept a client connection");
                    }
                    sleep(RETRY).await;
                }
            }
        }
        drop((socket, waiting));
        graceful.shutdown().await;
    }

    fn warn_of_full(&self, times: u64) {
        tracing::warn!(
            limit = self.limit,
            times,
            "client connection limit reached; new connections wait or are refused (raise `ulimit -n`)"
        );
    }

    /// Starts to serve a client.
    fn begin(
        &self,
        stream: Socket,
        remote: RemoteAddr,
        permit: OwnedSemaphorePermit,
        tls: Option<Arc<Tls>>,
        graceful: Watcher,
    ) {
        let connected = (self.scope != Scope::Probes).then(|| self.metrics.connected());
        let (slot, evicted) = self.limiter.join(remote.host());
        let port = self.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = port.serve_connection(stream, remote, tls, slot.clone(), graceful) => {}
                () = evicted => port.on_evicted(remote, &slot),
            }
            drop((permit, connected));
        });
    }

    /// A permit for a new connection, if need be at the expense of another one.
    async fn find_permit(&self, remote: RemoteAddr) -> Option<OwnedSemaphorePermit> {
        if let Ok(permit) = self.descriptors.clone().try_acquire_owned() {
            return Some(permit);
        }
        while self.limiter.evict_for(remote.host()) {
            if let Ok(permit) = timeout(EVICTION_RETRY, self.descriptors.clone().acquire_owned()).await {
                return permit.ok();
            }
        }
        None
    }

    fn on_evicted(&self, remote: RemoteAddr, slot: &ConnectionSlot) {
        if !slot.is_established() {
            tracing::debug!(address = %remote, "a silent connection made space for a new one");
            return;
        }
        let times = self.evictions.lock().unwrap_or_else(PoisonError::into_inner).again();
        if let Some(times) = times {
            tracing::warn!(
                address = %remote,
                times,
                "client connection limit reached; evicted a connection of the busiest host (raise `ulimit -n`)"
            );
        }
    }

    async fn serve_connection(
        &self,
        stream: Socket,
        remote: RemoteAddr,
        tls: Option<Arc<Tls>>,
        slot: Arc<ConnectionSlot>,
        graceful: Watcher,
    ) {
        let stream = match tls {
            None => Some(Stream::Plain(stream)),
            Some(_) if self.accepts_plain_text && is_plain_text(&stream).await => Some(Stream::Plain(stream)),
            Some(tls) => self.handshake(&tls, stream, remote).await,
        };
        if let Some(stream) = stream {
            let serve = |client| self.serve_http(stream, client, slot, graceful);
            if self.clients.serve_connection(remote, serve).await {
                self.metrics.memory_evictions.inc();
            }
        }
    }

    async fn serve_http(
        &self,
        stream: Stream,
        client: Arc<Client>,
        slot: Arc<ConnectionSlot>,
        graceful: Watcher,
    ) {
        let service = ConnectionServices::new(&self.services, &stream, self.scope, slot, client);
        let upgrade = service.upgrade();
        let stream = TokioIo::new(Coalescing::new(MaskedAuthority::new(FirstBytesTimeout::new(stream))));
        let connection = self.http.serve_connection_with_upgrades(stream, service).into_owned();
        if let Err(error) = graceful.watch(connection).await {
            tracing::debug!(%error, "a client's connection broke");
        }
        // Here, so that a WebSocket keeps the connection's descriptor permit and can be evicted like it.
        upgrade.run().await;
    }

    /// The TLS handshake with a client; `None` if it failed.
    async fn handshake(&self, tls: &Tls, stream: Socket, remote: RemoteAddr) -> Option<Stream> {
        let error = match timeout(FIRST_BYTES_TIMEOUT, tls.accept(stream)).await {
            Ok(Ok(stream)) => return Some(stream),
            Ok(Err(error)) => error,
            Err(_) => io::ErrorKind::TimedOut.into(),
        };
        if error.kind() == io::ErrorKind::UnexpectedEof {
            // Probes only check whether the port is open.
            tracing::debug!(address = %remote, "a connection ended before its TLS handshake");
            return None;
        }
        let times = self.failed_handshakes.lock().unwrap_or_else(PoisonError::into_inner).again();
        if let Some(times) = times {
            tracing::warn!(address = %remote, %error, times, "rejected connection on client endpoint");
        }
        None
    }
}

/// Whether the client begins with something else than a TLS handshake record (RFC 8446 §5.1).
async fn is_plain_text(stream: &Socket) -> bool {
    const HANDSHAKE: u8 = 22;
    matches!(timeout(FIRST_BYTES_TIMEOUT, socket::peek(stream)).await, Ok(Ok(Some(byte))) if byte != HANDSHAKE)
}

fn http(options: &Options) -> auto::Builder<TokioExecutor> {
    let mut http = auto::Builder::new(TokioExecutor::new());
    http.http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADERS_TIMEOUT)
        .max_buf_size(MAX_HEADERS_BYTES);
    let mut http2 = http.http2();
    http2.timer(TokioTimer::new());
    http2.initial_stream_window_size(STREAM_WINDOW_BYTES).adaptive_window(false);
    http2.initial_connection_window_size(CONNECTION_WINDOW_BYTES);
    // grpc-go sends none either.
    http2.auto_date_header(false);
    http2.max_concurrent_streams(options.max_concurrent_streams);
    http2.max_pending_accept_reset_streams(MAX_CANCELLED_UNSEEN);
    http2.max_local_error_reset_streams(MAX_LATE_FRAMES);
    // As in etcd, either of them disables the pings.
    if !options.grpc_keepalive_interval.is_zero() && !options.grpc_keepalive_timeout.is_zero() {
        http2.keep_alive_interval(options.grpc_keepalive_interval);
        http2.keep_alive_timeout(options.grpc_keepalive_timeout);
    }
    http
}

/// Small responses are sent at once, and a client that vanished is detected.
fn prepare(socket: &Socket) -> io::Result<()> {
    let Either::Left(stream) = socket else { return Ok(()) };
    stream.set_nodelay(true)?;
    let socket = SockRef::from(stream);
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL).with_interval(KEEPALIVE_INTERVAL);
    socket.set_tcp_keepalive(&keepalive.with_retries(KEEPALIVE_PROBES))?;
    // Unacknowledged data is given up after the same time. On other systems the system's own, longer timeout applies.
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(KEEPALIVE_INTERVAL * (KEEPALIVE_PROBES + 1)))?;
    Ok(())
}

/// A connection whose client has to send its first bytes in time.
struct FirstBytesTimeout<S> {
    stream: S,
    /// How many of the bytes that identify the protocol are still missing.
    missing_bytes: usize,
    alarm: Option<Pin<Box<Sleep>>>,
}

impl<S> FirstBytesTimeout<S> {
    fn new(stream: S) -> FirstBytesTimeout<S> {
        let alarm = Some(Box::pin(sleep(FIRST_BYTES_TIMEOUT)));
        FirstBytesTimeout { stream, missing_bytes: FIRST_BYTES, alarm }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for FirstBytesTimeout<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        if let Poll::Ready(result) = Pin::new(&mut self.stream).poll_read(cx, buffer) {
            if self.alarm.is_some() {
                self.missing_bytes = self.missing_bytes.saturating_sub(buffer.filled().len() - before);
                if self.missing_bytes == 0 {
                    self.alarm = None;
                }
            }
            return Poll::Ready(result);
        }
        let Some(alarm) = &mut self.alarm else { return Poll::Pending };
        ready!(alarm.as_mut().poll(cx));
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "it said nothing")))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for FirstBytesTimeout<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn who_says_nothing_at_first_is_given_up_and_who_has_spoken_may_be_silent() {
        for said_bytes in [0, FIRST_BYTES - 1] {
            let (mut client, server) = duplex(64);
            let mut server = FirstBytesTimeout::new(server);
            client.write_all(&vec![7; said_bytes]).await.expect("there is space");
            let error = server.read_to_end(&mut Vec::new()).await.expect_err("too late");
            assert_eq!(error.kind(), io::ErrorKind::TimedOut, "{said_bytes}");
        }
        let (mut client, server) = duplex(64);
        let mut server = FirstBytesTimeout::new(server);
        client.write_all(&[7; FIRST_BYTES]).await.expect("there is space");
        let mut all = Vec::new();
        assert!(timeout(FIRST_BYTES_TIMEOUT * 1000, server.read_to_end(&mut all)).await.is_err());
        assert_eq!(all.len(), FIRST_BYTES);
    }

    #[tokio::test]
    async fn tcp_asks_whether_a_client_is_still_there() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let client = tokio::net::TcpStream::connect(listener.local_addr().expect("an address")).await;
        let (stream, _) = listener.accept().await.expect("a connection");
        let stream = Either::Left(stream);
        prepare(&stream).expect("the system can");
        let Either::Left(stream) = &stream else { unreachable!("it is one of TCP") };
        let socket = SockRef::from(stream);
        assert!(socket.keepalive().expect("known"));
        assert_eq!(socket.tcp_keepalive_time().expect("known"), KEEPALIVE_INTERVAL);
        assert_eq!(socket.tcp_keepalive_interval().expect("known"), KEEPALIVE_INTERVAL);
        drop(client.expect("it listens"));
    }
}
