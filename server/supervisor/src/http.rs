//! HTTP/1.1 with one GET request per connection, on the sockets of a `Host`.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::error::Error;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::{AUTHORIZATION, CONNECTION, HOST, ORIGIN};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use tenure_net::socket::Socket;
use tenure_net::tls::{self, Stream, Tls};
use tenure_net::{ConnectionLimiter, Listener, Url};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Maximum size of a response body. It exceeds the size limit of a Kubernetes object.
const MAX_BODY_BYTES: usize = 4 << 20;
/// Maximum size of a request's line and headers.
const MAX_REQUEST_BYTES: usize = 16 << 10;
/// Maximum open connections per listener. A further connection evicts one of the busiest host.
const MAX_CONNECTIONS: usize = 16;
/// Maximum lifetime of an accepted connection.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(5);
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// A function that returns the status code and the body for a request's URI. Its second argument is
/// the reason why the client's certificate is not a member's, if it is not.
pub(crate) type Handler = Arc<dyn Fn(&Uri, Option<&str>) -> (StatusCode, String) + Send + Sync>;

/// The hosts of which a member's certificate names one: see [`Tls::check_member`].
pub(crate) type MemberHosts = watch::Sender<BTreeSet<String>>;

/// Requests `path` on a new connection to `url`, with an optional bearer token. Has no timeout.
pub(crate) async fn get(
    socket: Socket,
    url: &Url,
    tls: &Tls,
    path: &str,
    token: Option<&str>,
) -> Result<(StatusCode, Bytes), Box<dyn Error + Send + Sync>> {
    let mut request = Request::get(path).header(HOST, url.address()).header(CONNECTION, "close");
    if let Some(token) = token {
        request = request.header(AUTHORIZATION, format!("Bearer {token}"));
    }
    let stream = TokioIo::new(tls::connect(url, socket, tls).await?);
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await?;
    let mut driver = JoinSet::new();
    driver.spawn(connection);
    let response = sender.send_request(request.body(String::new())?).await?;
    let code = response.status();
    let body = Limited::new(response.into_body(), MAX_BODY_BYTES).collect().await?;
    Ok((code, body.to_bytes()))
}

/// Responds to the requests at `listener` until the future is dropped.
pub(crate) async fn serve(listener: Listener, hosts: MemberHosts, handler: Handler) {
    let limiter = Arc::new(ConnectionLimiter::default());
    let mut connections = JoinSet::new();
    loop {
        let Ok((socket, remote)) = listener.socket.accept().await else {
            // The process has probably run out of file descriptors.
            sleep(ACCEPT_RETRY).await;
            continue;
        };
        while connections.try_join_next().is_some() {}
        let (slot, evicted, _) = limiter.admit(remote.host(), MAX_CONNECTIONS);
        let responding = respond(socket, listener.tls.clone(), hosts.clone(), handler.clone());
        connections.spawn(async move {
            let _slot = slot;
            tokio::select! {
                _ = timeout(CONNECTION_TIMEOUT, responding) => {}
                () = evicted => {}
            }
        });
    }
}

/// Serves one connection. Errors are not logged here, because the client reports them.
async fn respond(
    socket: Socket,
    tls: Option<Arc<Tls>>,
    hosts: MemberHosts,
    handler: Handler,
) -> Option<()> {
    let stream = match &tls {
        Some(tls) => tls.accept(socket).await.ok()?,
        None => Stream::Plain(socket),
    };
    let refusal = tls.and_then(|tls| tls.check_member(&stream, hosts.borrow().clone()).err());
    let refusal = refusal.map(|error| error.to_string());
    let service = service_fn(move |request: Request<Incoming>| {
        let (code, body) = if request.headers().contains_key(ORIGIN) {
            (StatusCode::FORBIDDEN, "web pages may not send requests to this port\n".to_owned())
        } else {
            handler(request.uri(), refusal.as_deref())
        };
        let mut response = Response::new(body);
        *response.status_mut() = code;
        ready(Ok::<_, Infallible>(response))
    });
    let mut builder = hyper::server::conn::http1::Builder::new();
    builder.keep_alive(false).auto_date_header(false).max_buf_size(MAX_REQUEST_BYTES);
    builder.serve_connection(TokioIo::new(stream), service).await.ok()
}
