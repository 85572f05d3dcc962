//! Opens gRPC channels.
//!
//! Connectors and their streams are boxed, so that the HTTP/2 client is compiled once, in this
//! crate, and not in each caller.

use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::codegen::{BoxFuture, Service};
use tonic::transport::{Channel, Endpoint, Error, Uri};

/// The minimum interval between keep-alive pings. It equals grpc-go's minimum, which applies to
/// etcd's own clients.
///
/// etcd closes a connection whose pings are less than 5 s apart. That ends its watches, and a
/// waiting lock request loses its position in the queue.
pub const MIN_PING_INTERVAL: Duration = Duration::from_secs(10);

/// The user agent, by which a draining member knows that it may refuse a call: it will be retried.
const USER_AGENT: &str = concat!("tenure/", env!("CARGO_PKG_VERSION"));

/// A builder of the gRPC channel to one member.
#[must_use]
pub struct Dialer {
    endpoint: Endpoint,
    connector: Option<Connector>,
}

impl Dialer {
    /// Creates a dialer that connects to the address of `endpoint`, with its timeouts and its other
    /// settings.
    pub fn new(endpoint: Endpoint) -> Dialer {
        let endpoint = endpoint.user_agent(USER_AGENT).expect("it is a valid header value");
        Dialer { endpoint, connector: None }
    }

    /// Enables keep-alive pings. The connection is closed if a ping is not acknowledged within
    /// `timeout`. An `interval` below [`MIN_PING_INTERVAL`] is raised to that minimum.
    pub fn with_keep_alive(self, interval: Duration, timeout: Duration) -> Dialer {
        let endpoint = self.endpoint.http2_keep_alive_interval(interval.max(MIN_PING_INTERVAL));
        Dialer { endpoint: endpoint.keep_alive_timeout(timeout), ..self }
    }

    /// Sets the function that the channel calls to connect, and to reconnect. The endpoint's
    /// address is then only the HTTP authority of requests.
    pub fn with_connector<F, S>(self, mut connect: impl FnMut() -> F + Send + 'static) -> Dialer
    where
        F: Future<Output = io::Result<S>> + Send + 'static,
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let connector = Connector(Box::new(move || {
            let stream = connect();
            Box::pin(async move { Ok(TokioIo::new(Box::new(stream.await?) as Box<dyn Stream>)) })
        }));
        Dialer { connector: Some(connector), ..self }
    }

    /// Connects over TCP in such a way that a silent address or name server only causes a delay:
    /// see [`tenure_net::tcp`]. The endpoint's TLS settings and timeouts apply, but not its socket
    /// options.
    pub fn with_happy_eyeballs(self) -> Dialer {
        let uri = self.endpoint.uri();
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let default_port = if uri.scheme_str() == Some("https") { 443 } else { 80 };
        let port = uri.port_u16().unwrap_or(default_port);
        self.with_connector(move || {
            let host = host.clone();
            async move { tenure_net::tcp::connect(&host, port, None).await }
        })
    }

    /// Uses an established connection. The channel never reconnects: once `stream` is closed, all
    /// requests fail.
    pub fn with_stream(
        self,
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> Dialer {
        let mut stream = Some(stream);
        self.with_connector(move || {
            std::future::ready(stream.take().ok_or(io::ErrorKind::ConnectionReset.into()))
        })
    }

    /// Connects, and returns the channel.
    pub fn dial(self) -> BoxFuture<Channel, Error> {
        let Dialer { endpoint, connector } = self;
        match connector {
            Some(connector) => {
                Box::pin(async move { endpoint.connect_with_connector(connector).await })
            }
            None => Box::pin(async move { endpoint.connect().await }),
        }
    }

    /// Returns a channel that connects when it is first used.
    pub fn dial_lazily(self) -> Channel {
        match self.connector {
            Some(connector) => self.endpoint.connect_with_connector_lazy(connector),
            None => self.endpoint.connect_lazy(),
        }
    }
}

/// A type-erased connector, in the form of the service that tonic expects.
struct Connector(Box<dyn FnMut() -> Connecting + Send>);

type Connecting = BoxFuture<TokioIo<Box<dyn Stream>>, io::Error>;

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

impl Service<Uri> for Connector {
    type Response = TokioIo<Box<dyn Stream>>;
    type Error = io::Error;
    type Future = Connecting;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Connecting {
        (self.0)()
    }
}
