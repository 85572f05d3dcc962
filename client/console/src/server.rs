//! The console's HTTP routes, which serve the page's files and proxy its calls.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use aws_lc_rs::digest::{Digest, SHA256, digest};
use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, Query, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use axum::response::Response;
use axum::routing::{get, post};
use tokio::net::TcpListener;

use super::calls;
use super::cluster::Cluster;
use crate::local_page::{LocalHosts, TEXT, refused, respond};

const JSON: &str = "application/json";
/// The size limit for a request from the browser. It exceeds a member's default request size limit,
/// because values are larger in JSON.
const MAX_REQUEST_BYTES: usize = 4 << 20;

/// A callback that reads the znode at a path for the console's web page. It returns a JSON object
/// with `data`, `stat`, `children` and `more`, or with `error`. The binary supplies it, since this
/// crate does not implement ZooKeeper's protocol.
pub type ReadZnode =
    Box<dyn Fn(String) -> Pin<Box<dyn Future<Output = serde_json::Value> + Send>> + Send + Sync>;

struct Server {
    names: LocalHosts,
    /// The SHA-256 of the secret that the browser must send as its bearer token. Comparing hashes
    /// keeps the timing of a comparison from revealing the secret.
    secret: Digest,
    cluster: Cluster,
    znodes: ReadZnode,
}

/// Serves the console's web page and the API calls that it makes, until the process exits.
pub(super) async fn run(
    listener: TcpListener,
    port: u16,
    secret: &str,
    cluster: Cluster,
    znodes: ReadZnode,
) -> std::io::Result<()> {
    let server = Server {
        names: LocalHosts::new(port),
        secret: digest(&SHA256, secret.as_bytes()),
        cluster,
        znodes,
    };
    let router = Router::new()
        .route("/session", post(session))
        .route("/znode", post(znode))
        .route("/cluster/{*call}", post(pass_on))
        .fallback(get(file))
        .layer(DefaultBodyLimit::max(MAX_REQUEST_BYTES))
        .with_state(Arc::new(server));
    axum::serve(listener, router).await
}

async fn file(State(server): State<Arc<Server>>, uri: Uri, headers: HeaderMap) -> Response {
    if !server.names.are_used_in(&headers) {
        return refused();
    }
    match crate::files::find(uri.path().trim_start_matches('/')) {
        Some((content_type, content)) => respond(StatusCode::OK, content_type, content),
        None => respond(StatusCode::NOT_FOUND, TEXT, "there is no such page"),
    }
}

async fn session(State(server): State<Arc<Server>>, headers: HeaderMap) -> Response {
    if !server.admits(&headers) {
        return refused();
    }
    respond(StatusCode::OK, JSON, server.cluster.describe().to_string())
}

async fn znode(State(server): State<Arc<Server>>, headers: HeaderMap, path: String) -> Response {
    if !server.admits(&headers) {
        return refused();
    }
    respond(StatusCode::OK, JSON, (server.znodes)(path).await.to_string())
}

async fn pass_on(
    State(server): State<Arc<Server>>,
    Path(path): Path<String>,
    Query(fields): Query<Vec<(String, String)>>,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    if !server.admits(&headers) {
        return refused();
    }
    let Some(call) = calls::find(&format!("/{path}")) else {
        return respond(StatusCode::NOT_FOUND, TEXT, "the console does not proxy this call");
    };
    let endpoint =
        fields.iter().find(|(name, _)| name == "at").map_or("", |(_, endpoint)| endpoint);
    let asked = Instant::now();
    let given = server.cluster.forward(endpoint, call, &headers, body).await;
    let mut response = respond(given.status, JSON, given.body);
    // The member's latency, excluding the transfer to the browser.
    let took = format!("member;dur={:.3}", asked.elapsed().as_secs_f64() * 1e3);
    response.headers_mut().extend(HeaderValue::from_str(&took).ok().map(|took| (TIMING, took)));
    response
}

const TIMING: header::HeaderName = header::HeaderName::from_static("server-timing");

impl Server {
    /// Whether a request comes from the console's own page, and carries the secret as its bearer
    /// token.
    fn admits(&self, headers: &HeaderMap) -> bool {
        let given = headers
            .get(header::AUTHORIZATION)
            .and_then(|it| it.as_bytes().strip_prefix(b"Bearer "));
        let is_right =
            given.is_some_and(|given| digest(&SHA256, given).as_ref() == self.secret.as_ref());
        is_right && self.names.admit(headers)
    }
}
