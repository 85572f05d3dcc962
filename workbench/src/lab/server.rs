//! The HTTP server for the laboratory's page and its data, for browsers on this machine.
//!
//! Pages of other origins can neither read data nor start a run
//! ([`local_page`](tenure_console::local_page)). Only the page itself may be opened from any
//! origin, because links to it are meant to be shared.

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::Response;
use axum::routing::get;
use tenure_console::local_page::{LocalHosts, TEXT, refused, respond};
use tenure_lab::{PageQuery, catalogue, page_file};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

/// Maximum concurrent simulation runs.
const MAX_RUNS: usize = 2;

struct Lab {
    names: LocalHosts,
    runs: Semaphore,
    catalogue: OnceLock<String>,
}

/// Serves the page and its data on `listener` until the process exits.
pub(super) async fn run(listener: TcpListener, port: u16) -> std::io::Result<()> {
    let lab = Lab {
        names: LocalHosts::new(port),
        runs: Semaphore::new(MAX_RUNS),
        catalogue: OnceLock::new(),
    };
    let router = Router::new()
        .route("/data/scenes", get(list))
        .route("/data/{question}", get(ask))
        .fallback(get(file))
        .with_state(Arc::new(lab));
    axum::serve(listener, router).await
}

async fn file(State(lab): State<Arc<Lab>>, uri: Uri, headers: HeaderMap) -> Response {
    if !lab.names.are_used_in(&headers) {
        return refused();
    }
    match page_file(uri.path().trim_start_matches('/')) {
        Some(file) => respond(StatusCode::OK, file.content_type, file.content),
        None => respond(StatusCode::NOT_FOUND, TEXT, "there is no such page"),
    }
}

async fn list(State(lab): State<Arc<Lab>>, headers: HeaderMap) -> Response {
    let asked = Arc::clone(&lab);
    lab.work(&headers, move || Ok(asked.catalogue.get_or_init(catalogue).clone())).await
}

async fn ask(
    State(lab): State<Arc<Lab>>,
    Path(question): Path<PageQuery>,
    Query(fields): Query<Vec<(String, String)>>,
    headers: HeaderMap,
) -> Response {
    lab.work(&headers, move || question.respond(&fields).map_err(|error| error.to_string())).await
}

impl Lab {
    /// Runs `make` on the blocking pool, and responds with the JSON or the error message that it
    /// returns. Rejects cross-origin requests.
    async fn work(
        &self,
        headers: &HeaderMap,
        make: impl FnOnce() -> Result<String, String> + Send + 'static,
    ) -> Response {
        if !self.names.admit(headers) {
            return refused();
        }
        let Ok(_permit) = self.runs.acquire().await else { return refused() };
        match tokio::task::spawn_blocking(make).await {
            Ok(Ok(json)) => respond(StatusCode::OK, "application/json", json),
            Ok(Err(why)) => respond(StatusCode::BAD_REQUEST, TEXT, why),
            Err(_) => {
                respond(StatusCode::INTERNAL_SERVER_ERROR, TEXT, "internal error in the laboratory")
            }
        }
    }
}
