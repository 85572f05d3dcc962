//! The AdminServer: the read-only four-letter words as JSON, at `GET /commands/NAME`.

mod commands;

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, ORIGIN};
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tenure_service::admission::connections::{Accepted, FIRST_BYTES_TIMEOUT};
use tenure_service::admission::memory_budget::Reservation;
use tokio::time::timeout;

use super::shared::Server;

/// The maximum size of a request's head.
const MAX_HEAD_BYTES: usize = 16 << 10;
/// The time after which a connection is closed, even if its client has not read the response.
const CONNECTION_TIMEOUT: Duration = Duration::from_mins(1);

/// Serves one request, and closes the connection. Probes open a connection for each anyway.
pub(super) async fn serve(server: Arc<Server>, accepted: Accepted) {
    let Accepted { stream, remote, slot, client } = accepted;
    let memory = Reservation::new(client);
    let service = service_fn(async |request: Request<Incoming>| {
        slot.on_request();
        let (head, _) = request.into_parts();
        let response = respond(&server, &head).await;
        Ok::<_, Infallible>(match memory.take(response.body().len()) {
            Ok(()) => response,
            Err(error) => plain(StatusCode::SERVICE_UNAVAILABLE, &error.to_string()),
        })
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(FIRST_BYTES_TIMEOUT)
        .max_buf_size(MAX_HEAD_BYTES)
        .keep_alive(false)
        .half_close(true)
        .serve_connection(TokioIo::new(stream), service);
    if let Ok(Err(error)) = timeout(CONNECTION_TIMEOUT, connection).await {
        tracing::debug!(address = %remote, %error, "closed a connection to the AdminServer");
    }
}

async fn respond(server: &Arc<Server>, request: &Parts) -> Response<String> {
    if request.headers.contains_key(ORIGIN) {
        return plain(StatusCode::FORBIDDEN, "web pages may not send requests to this port");
    }
    if ![Method::GET, Method::HEAD].contains(&request.method) {
        return plain(StatusCode::METHOD_NOT_ALLOWED, "only GET is supported");
    }
    let path = request.uri.path();
    match path.strip_prefix("/commands/") {
        None if path != "/commands" => plain(StatusCode::NOT_FOUND, "see /commands"),
        None | Some("") => {
            let link = |name| format!("<a href=\"/commands/{name}\">{name}</a>\n<br/>\n");
            typed("text/html", commands::names().map(link).collect())
        }
        // As in ZooKeeper, the status is 200 even if the response has an error.
        Some(name) => typed("application/json", commands::run(server, name).await),
    }
}

fn typed(content_type: &'static str, body: String) -> Response<String> {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, content_type.parse().expect("a valid header"));
    response
}

fn plain(status: StatusCode, message: &str) -> Response<String> {
    let mut response = typed("text/plain", format!("{message}\n"));
    *response.status_mut() = status;
    response
}
