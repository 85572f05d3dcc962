//! Accepts and serves client connections: HTTP/1.1 and HTTP/2 on one port.
//!
//! A connection is closed if its first bytes do not arrive in time, or if it stalls in the middle
//! of a request's headers: otherwise it would hold a file descriptor indefinitely.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tenure_net::Listener;
use tenure_net::tls::Stream;
use tenure_service::Service;
use tenure_service::admission::connections::{Accepted, Acceptor, FIRST_BYTES_TIMEOUT};
use tenure_service::admission::memory_budget::STREAM_WINDOW_BYTES;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Sleep, sleep, timeout};
use tonic_health::server::HealthReporter;

use crate::grpc::authority::MaskedAuthority;
use crate::grpc::write_coalescing::Coalescing;
use crate::handle::Handle;
use crate::metrics::Metrics;
use crate::options::Options;
use crate::port::draining;
use crate::port::preface::WholePreface;
use crate::port::router::{ConnectionServices, Scope, Services};

/// The length of the HTTP/2 preface, which is enough to identify a connection's protocol.
const FIRST_BYTES: usize = 24;
/// The time for which a connection waits for a new member's state. It is gRPC's connect timeout.
const JOIN_WAIT: Duration = Duration::from_secs(20);
/// The timeout for the headers of an HTTP/1.1 request, including the idle time before the request.
/// It exceeds the two minutes within which scrapers send their next request.
const HEADERS_TIMEOUT: Duration = Duration::from_secs(150);
/// Maximum number of HTTP/2 streams that a client may reset before the server has accepted them;
/// beyond it, the connection is closed as a rapid reset attack. The limit is high because ordinary
/// cancellations pile up whenever the server pauses.
const MAX_CANCELLED_UNSEEN: usize = 16 << 10;
/// Maximum number of frames that may arrive for streams that the server has closed and forgotten.
/// One rejected upload can cause dozens, and the count covers the whole life of the connection.
const MAX_LATE_FRAMES: usize = 1 << 20;
/// The flow-control window of an HTTP/2 connection: the limit on its unread request data.
const CONNECTION_WINDOW_BYTES: u32 = 4 * STREAM_WINDOW_BYTES;
/// Maximum size of the headers of an HTTP/1.1 request. Incomplete headers are not charged to any
/// memory budget.
const MAX_HEADERS_BYTES: usize = 32 << 10;

/// Serves clients on `listeners`. When the service [stops](Service::stopping), the returned tasks
/// finish their requests in flight and end.
pub fn serve(
    service: Service,
    options: &Options,
    listeners: Vec<(Scope, Listener)>,
) -> JoinSet<()> {
    let handle = Handle { metrics: Metrics::new(&service, options), service, common_name: None };
    let health = HealthReporter::new();
    let services = Arc::new(Services::new(&handle, options, health.clone()));
    let http = http(options);
    let connections = handle.service.connections();
    let serve = |(scope, listener): (Scope, Listener)| {
        let address = tracing::field::display(&listener.socket);
        let tls = listener.tls.is_some();
        tracing::info!(address, traffic = ?scope, tls, "serving client traffic");
        let connections =
            if scope == Scope::Probes { &connections.for_probes() } else { connections };
        let port = Arc::new(ClientPort {
            service: handle.service.clone(),
            services: services.clone(),
            http: http.clone(),
            scope,
        });
        port.serve(connections.listen(listener), handle.service.stopping().clone())
    };
    let mut tasks: JoinSet<()> = listeners.into_iter().map(serve).collect();
    let fitness = handle.service.fitness().clone();
    tasks.spawn(draining::report_health(health, fitness, handle.service.stopping().clone()));
    tasks
}

/// The state that all connections of one listener share: the services, the HTTP settings, and the
/// kinds of traffic that the listener serves.
struct ClientPort {
    service: Service,
    services: Arc<Services>,
    http: auto::Builder<TokioExecutor>,
    scope: Scope,
}

impl ClientPort {
    /// Accepts connections until `stopping` is set, and then waits for the requests in flight.
    async fn serve(self: Arc<Self>, mut acceptor: Acceptor, mut stopping: watch::Receiver<bool>) {
        // Each connection holds a receiver until its last request has ended.
        let open = watch::Sender::new(());
        loop {
            let incoming = tokio::select! {
                incoming = acceptor.next() => incoming,
                _ = stopping.wait_for(|stop| *stop) => break,
            };
            let port = self.clone();
            let guard = open.subscribe();
            incoming.spawn(|accepted| port.serve_http(accepted, guard));
        }
        drop(acceptor);
        open.closed().await;
    }

    async fn serve_http(
        self: Arc<Self>,
        Accepted { stream, slot, client, .. }: Accepted,
        guard: watch::Receiver<()>,
    ) {
        let service = ConnectionServices::new(&self.services, &stream, self.scope, slot, client);
        let upgrade = service.upgrade();
        let mut go_away = service.go_away();
        let mut stopping = self.service.stopping().clone();
        let opened = tokio::select! {
            biased;
            opened = self.open(stream) => opened,
            _ = stopping.wait_for(|stop| *stop) => return,
        };
        let stream = match opened {
            Ok(stream) => stream,
            Err(error) => return tracing::debug!(%error, "client connection failed"),
        };
        let stream = TokioIo::new(Coalescing::new(MaskedAuthority::new(stream)));
        let connection = self.http.serve_connection_with_upgrades(stream, service).into_owned();
        let serve = async move {
            let _guard = guard;
            let mut connection = pin!(connection);
            tokio::select! {
                biased;
                result = &mut connection => return result,
                _ = go_away.changed() => {}
                _ = stopping.wait_for(|stop| *stop) => {}
            }
            connection.as_mut().graceful_shutdown();
            drop(go_away);
            connection.await
        };
        if let Err(error) = serve.await {
            tracing::debug!(%error, "client connection failed");
        }
        // A WebSocket session runs in this task, so that it keeps the connection's descriptor
        // permit and can be evicted like any other connection.
        upgrade.run().await;
    }

    /// Waits until the protocol of a new connection is known, and this member can serve it.
    ///
    /// A gRPC client balances its calls over all servers that have completed the HTTP/2 handshake.
    /// So a member that has just started, like one of etcd, delays that until it has caught up. A
    /// draining member delays it briefly.
    async fn open(&self, stream: Stream) -> io::Result<WholePreface<FirstBytesTimeout<Stream>>> {
        let mut stream = WholePreface::read_from(FirstBytesTimeout::new(stream)).await?;
        if !stream.is_http2() || self.scope == Scope::Probes {
            return Ok(stream);
        }
        // A new member has no state at all, so it delays even a client that has sent a request.
        let is_learner = self.service.leadership().borrow().is_learner;
        if is_learner {
            let own_id = self.service.identity().member_id;
            let mut applied = self.service.member().membership();
            let joined = applied.wait_for(|members| members.iter().any(|it| it.id == own_id));
            timeout(JOIN_WAIT, joined).await?.map_err(io::Error::other)?;
        }
        tokio::select! {
            biased;
            () = draining::delay_handshake(&self.service) => {}
            // A client that does not wait for the handshake, such as tonic, gains nothing.
            read = stream.read_until_request() => read?,
        }
        Ok(stream)
    }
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
    // grpc-go sends no `date` header either.
    http2.auto_date_header(false);
    http2.max_concurrent_streams(options.max_concurrent_streams);
    http2.max_pending_accept_reset_streams(MAX_CANCELLED_UNSEEN);
    http2.max_local_error_reset_streams(MAX_LATE_FRAMES);
    // As in etcd, setting either duration to zero disables the pings.
    if !options.grpc_keepalive_interval.is_zero() && !options.grpc_keepalive_timeout.is_zero() {
        http2.keep_alive_interval(options.grpc_keepalive_interval);
        http2.keep_alive_timeout(options.grpc_keepalive_timeout);
    }
    http
}

/// A connection whose reads fail unless the client sends its first bytes within
/// `FIRST_BYTES_TIMEOUT`.
struct FirstBytesTimeout<S> {
    stream: S,
    /// The number of bytes that must still arrive before the timeout is cancelled.
    missing_bytes: usize,
    timer: Option<Pin<Box<Sleep>>>,
}

impl<S> FirstBytesTimeout<S> {
    fn new(stream: S) -> FirstBytesTimeout<S> {
        let timer = Some(Box::pin(sleep(FIRST_BYTES_TIMEOUT)));
        FirstBytesTimeout { stream, missing_bytes: FIRST_BYTES, timer }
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
            if self.timer.is_some() {
                self.missing_bytes =
                    self.missing_bytes.saturating_sub(buffer.filled().len() - before);
                if self.missing_bytes == 0 {
                    self.timer = None;
                }
            }
            return Poll::Ready(result);
        }
        let Some(timer) = &mut self.timer else { return Poll::Pending };
        ready!(timer.as_mut().poll(cx));
        Poll::Ready(Err(io::Error::new(
            io::ErrorKind::TimedOut,
            "timed out waiting for the first request",
        )))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for FirstBytesTimeout<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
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
    async fn only_a_connection_without_a_first_request_times_out() {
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
}
