//! An HTTP client for the peer ports of other members.

use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::{Body, to_bytes};
use bytes::Bytes;
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{Method, Request, Response, header};
use hyper_util::rt::TokioIo;
use tenure_net::tls::{self, Tls};
use tenure_net::{Url, socket};
use tokio::time::timeout;

use super::lock;

/// The header with the sender's cluster id, in hexadecimal digits.
pub(super) const CLUSTER_ID: &str = "x-etcd-cluster-id";
/// The header with the version of etcd that the sender runs.
pub(super) const SERVER_VERSION: &str = "x-server-version";
/// The header that marks a request or a response as coming from a Tenure member, not from etcd. In
/// a response its value is [`FOLLOWING`] until the member has switched to Tenure's protocol.
pub(super) const TENURE: &str = "x-tenure";
pub(super) const FOLLOWING: &str = "following";

const MAX_IDLE_CONNECTIONS: usize = 16;
/// Maximum size of a response body, except for streams.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// An HTTP/1.1 client that keeps idle connections for reuse.
pub(super) struct Client {
    tls: Arc<Tls>,
    local_address: Option<IpAddr>,
    /// The timeout for establishing a connection. Callers also derive their response timeouts from
    /// it.
    pub(super) timeout: Duration,
    idle: Mutex<Vec<(Url, SendRequest<Body>)>>,
}

/// Builds a request with the headers that etcd requires.
pub(super) fn request(method: Method, path: &str, body: impl Into<Body>) -> Request<Body> {
    let request = Request::builder().method(method).uri(path).header(TENURE, "member");
    let request = request.header(SERVER_VERSION, "3.5.0").header("x-min-cluster-version", "3.0.0");
    request.body(body.into()).expect("the paths are our own")
}

impl Client {
    pub(super) fn new(tls: Arc<Tls>, local_address: Option<IpAddr>, timeout: Duration) -> Client {
        Client { tls, local_address, timeout, idle: Mutex::default() }
    }

    /// Sends a request, and returns when the headers of the response have arrived.
    pub(super) async fn send(
        &self,
        url: &Url,
        mut request: Request<Body>,
    ) -> io::Result<Response<Incoming>> {
        let host = if url.socket().is_some() { "localhost" } else { url.address() };
        request.headers_mut().insert(header::HOST, host.parse().map_err(io::Error::other)?);
        let idle = {
            let mut idle = lock(&self.idle);
            idle.retain(|(_, sender)| !sender.is_closed());
            idle.iter()
                .position(|(other, sender)| other == url && sender.is_ready())
                .map(|at| idle.swap_remove(at).1)
        };
        let mut sender = match idle {
            Some(sender) => sender,
            None => timeout(self.timeout, self.connect(url)).await??,
        };
        let response = sender.send_request(request).await.map_err(io::Error::other)?;
        // The connection can be reused once the body has been read. A connection that is evicted
        // here stays open until then.
        let mut idle = lock(&self.idle);
        idle.push((url.clone(), sender));
        let surplus = idle.len().saturating_sub(MAX_IDLE_CONNECTIONS);
        idle.drain(..surplus);
        Ok(response)
    }

    /// Sends a request and reads the whole response. Fails if that takes longer than `limit`.
    pub(super) async fn call(
        &self,
        url: &Url,
        request: Request<Body>,
        limit: Duration,
    ) -> io::Result<Response<Bytes>> {
        timeout(limit, async { read_body(self.send(url, request).await?).await }).await?
    }

    async fn connect(&self, url: &Url) -> io::Result<SendRequest<Body>> {
        let socket = socket::connect_from(url, self.local_address).await?;
        let stream = tls::connect(url, socket, &self.tls).await?;
        let (sender, connection) =
            handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        // The task ends when the sender and the last response body are dropped.
        tokio::spawn(connection);
        Ok(sender)
    }
}

/// Reads the whole body of a response, up to `MAX_RESPONSE_BYTES`.
pub(super) async fn read_body(response: Response<Incoming>) -> io::Result<Response<Bytes>> {
    let (head, body) = response.into_parts();
    Ok(Response::from_parts(
        head,
        to_bytes(Body::new(body), MAX_RESPONSE_BYTES).await.map_err(io::Error::other)?,
    ))
}

/// Returns the value of a header, or `None` if the header is missing or is not ASCII text.
pub(super) fn text<'a>(headers: &'a header::HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}
