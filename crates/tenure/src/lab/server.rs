//! The page and its data, over HTTP, for browsers on this machine.
//!
//! Pages of other origins can neither read nor start anything ([`local_page`](crate::local_page)). Only the page itself may be
//! opened from anywhere, because links to it are made to be sent.

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::Response;
use axum::routing::get;
use tenure_lab::{Order, catalogue, decided, page_file, shown};
use tokio::net::TcpListener;
use tokio::sync::Semaphore;

use crate::local_page::{OwnNames, TEXT, answer, refused};

/// How many runs are played at the same time.
const MAX_RUNS: usize = 2;

struct Lab {
    names: OwnNames,
    runs: Semaphore,
    catalogue: OnceLock<String>,
}

/// Serves until the process ends.
pub(super) async fn run(listener: TcpListener, port: u16) -> std::io::Result<()> {
    let lab = Lab { names: OwnNames::at(port), runs: Semaphore::new(MAX_RUNS), catalogue: OnceLock::new() };
    let router = Router::new()
        .route("/data/scenes", get(list))
        .route("/data/run", get(play))
        .route("/data/decide", get(branch))
        .fallback(get(file))
        .with_state(Arc::new(lab));
    axum::serve(listener, router).await
}

async fn file(State(lab): State<Arc<Lab>>, uri: Uri, headers: HeaderMap) -> Response {
    if !lab.names.are_used_in(&headers) {
        return refused();
    }
    match page_file(uri.path().trim_start_matches('/')) {
        Some(file) => answer(StatusCode::OK, file.content_type, file.content),
        None => answer(StatusCode::NOT_FOUND, TEXT, "there is no such page"),
    }
}

async fn list(State(lab): State<Arc<Lab>>, headers: HeaderMap) -> Response {
    let asked = Arc::clone(&lab);
    lab.work(&headers, move || Ok(asked.catalogue.get_or_init(catalogue).clone())).await
}

async fn play(
    State(lab): State<Arc<Lab>>,
    Query(fields): Query<Vec<(String, String)>>,
    headers: HeaderMap,
) -> Response {
    lab.work(&headers, move || order_of(&fields).map(|order| shown(&order))).await
}

/// One round of branches from a run that fails, as JSON; `null` if it does not fail.
async fn branch(
    State(lab): State<Arc<Lab>>,
    Query(fields): Query<Vec<(String, String)>>,
    headers: HeaderMap,
) -> Response {
    let round = fields.iter().find(|(name, _)| name == "round").and_then(|(_, value)| value.parse().ok());
    lab.work(&headers, move || order_of(&fields).map(|order| decided(&order, round.unwrap_or(0)))).await
}

fn order_of(fields: &[(String, String)]) -> Result<Order, String> {
    let fields = fields.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    Order::parse(fields).map_err(|error| error.to_string())
}

impl Lab {
    /// Answers with JSON that takes a while to make, or with the reason why there is none.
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
            Ok(Ok(json)) => answer(StatusCode::OK, "application/json", json),
            Ok(Err(why)) => answer(StatusCode::BAD_REQUEST, TEXT, why),
            Err(_) => answer(StatusCode::INTERNAL_SERVER_ERROR, TEXT, "the laboratory itself has failed"),
        }
    }
}
