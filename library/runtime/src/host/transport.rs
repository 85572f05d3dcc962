//! Peer connections that the application provides, in place of TCP.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tenure_net::socket::{self, Connection, RemoteAddr, Socket, SocketListener};
use tenure_net::{LogThrottle, Url};
use tokio::sync::mpsc;

/// The pause before `accept` is retried after an error.
pub(super) const ACCEPT_RETRY: Duration = Duration::from_millis(10);
/// The number of connections that are queued for a member until it accepts them.
pub(super) const BACKLOG: usize = 64;

/// A custom provider of connections between members, in place of TCP: for example a tunnel, QUIC
/// streams, or an endpoint of the application's own server.
///
/// A member opens a few connections to each peer, and dials again when one fails. A connection must
/// fail within seconds if its peer disappears, as a TCP connection with keepalives does. Anybody
/// who can connect can change the state, so either authenticate the connections, or use `https`
/// URLs, for which the member adds TLS.
///
/// ```
/// use std::io;
/// use tenure_runtime::{Host, Options, Transport, Url};
/// use tokio::net::{TcpListener, TcpStream};
///
/// struct Tcp(TcpListener);
///
/// impl Transport for Tcp {
///     type Connection = TcpStream;
///
///     async fn dial(&self, url: &Url) -> io::Result<TcpStream> {
///         let stream = TcpStream::connect(url.address()).await?;
///         stream.set_nodelay(true).map(|()| stream)
///     }
///
///     async fn accept(&self) -> io::Result<TcpStream> {
///         Ok(self.0.accept().await?.0)
///     }
/// }
///
/// # fn configure(mut options: Options, listener: TcpListener) {
/// options.host = Host::default().with_transport(Tcp(listener));
/// # }
/// ```
pub trait Transport: Send + Sync + 'static {
    /// A reliable, ordered, bidirectional byte stream. The stream must send written data without
    /// waiting for a flush.
    type Connection: Connection;

    /// Connects to the member with the peer URL `url`. The transport decides how to interpret the
    /// URL's host and port. The calling member applies a timeout.
    fn dial(&self, url: &Url) -> impl Future<Output = io::Result<Self::Connection>> + Send;

    /// Waits for the next inbound connection from a peer. After an error, the member calls this
    /// method again. The future is cancelled only when the member stops.
    fn accept(&self) -> impl Future<Output = io::Result<Self::Connection>> + Send;
}

type Connecting<'a> = Pin<Box<dyn Future<Output = io::Result<Socket>> + Send + 'a>>;

/// An object-safe version of [`Transport`].
pub(super) trait AnyTransport: Send + Sync {
    fn dial<'a>(&'a self, url: &'a Url) -> Connecting<'a>;
    fn accept(&self) -> Connecting<'_>;
}

impl<T: Transport> AnyTransport for T {
    fn dial<'a>(&'a self, url: &'a Url) -> Connecting<'a> {
        Box::pin(async { Transport::dial(self, url).await.map(socket::other) })
    }

    fn accept(&self) -> Connecting<'_> {
        Box::pin(async { Transport::accept(self).await.map(socket::other) })
    }
}

/// Returns a listener for the connections that `transport` accepts. A task on the current runtime
/// accepts them until the listener is dropped.
pub(super) fn listen(transport: Arc<dyn AnyTransport>) -> SocketListener {
    let (accepted, backlog) = mpsc::channel(BACKLOG);
    tokio::spawn(async move {
        let mut failures = LogThrottle::default();
        loop {
            tokio::select! {
                biased;
                () = accepted.closed() => return,
                result = transport.accept() => match result {
                    Ok(connection) => drop(accepted.send((connection, RemoteAddr::Local)).await),
                    Err(error) => {
                        if let Some(times) = failures.record() {
                            tracing::warn!(%error, times, "cannot accept a peer connection");
                        }
                        tokio::time::sleep(ACCEPT_RETRY).await;
                    }
                },
            }
        }
    });
    SocketListener::Queue(backlog.into())
}
