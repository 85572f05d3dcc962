//! The basic HTTP endpoints: `/version`, `/health` and `/metrics`.

use std::time::Duration;

use axum::Router;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, HeaderName, StatusCode, Uri, Version, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use serde_json::json;
use tenure_api::ApiError;

use crate::grpc::compat;
use crate::handle::Handle;
use crate::metrics::{self, ScrapeInput};
use crate::services::alarms;
use crate::version::{API_VERSION, VERSION, storage_version};

/// The header that Go's HTTP server sends with every error, and etcd with every response to a
/// health probe.
pub(crate) const NOSNIFF: (HeaderName, &str) =
    (HeaderName::from_static("x-content-type-options"), "nosniff");
/// The timeout for the test read that `/health` makes. A member that takes longer is reported as
/// unhealthy.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);

/// Builds the routes for `/version`, `/health` and `/metrics`.
pub(crate) fn router(handle: Handle) -> Router {
    Router::new()
        .route("/version", get(version).head(not_allowed).fallback(not_allowed))
        .route("/health", get(health).head(not_allowed).fallback(not_allowed))
        .route("/metrics", any(metrics))
        .with_state(handle)
}

/// Responds with 405 to a method other than GET. etcd does not accept even HEAD on these endpoints.
pub(crate) async fn not_allowed() -> Response {
    let headers = [(header::ALLOW, "GET"), NOSNIFF];
    (StatusCode::METHOD_NOT_ALLOWED, headers, "Method Not Allowed\n").into_response()
}

/// Responds to an unknown path: with gRPC's "unknown service" to a gRPC call, and with 404
/// otherwise.
pub(crate) async fn not_found(version: Version, uri: Uri, headers: HeaderMap) -> Response {
    if compat::is_call(version, &headers) {
        compat::unknown_service(uri.path()).into_http()
    } else {
        no_page()
    }
}

pub(crate) fn no_page() -> Response {
    (StatusCode::NOT_FOUND, [NOSNIFF], "404 page not found\n").into_response()
}

/// Whether a path is served on `--listen-metrics-urls`.
pub(crate) fn is_for_probes(path: &str) -> bool {
    ["/metrics", "/health"].contains(&path)
        || ["/livez", "/readyz"].iter().any(|probe| {
            path.strip_prefix(probe).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        })
}

async fn version(State(handle): State<Handle>) -> Response {
    let has_leader = handle.service.leadership().borrow().is_available();
    let downgrade = handle.status().await.ok().and_then(|status| status.downgrade);
    let storage = storage_version(downgrade);
    let cluster = if has_leader { &storage } else { "not_decided" };
    let body = json!({
        "etcdserver": API_VERSION, "etcdcluster": cluster, "storage": storage, "tenure": VERSION
    });
    ([(header::CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}

/// Serves `/health`. As in etcd, the member is healthy if it has no alarm, knows a leader and can
/// serve a read. With `serializable=true` it needs no leader, and only reads locally.
async fn health(
    State(handle): State<Handle>,
    Query(query): Query<Vec<(String, String)>>,
) -> Response {
    let is_serializable =
        query.iter().any(|(name, value)| name == "serializable" && value == "true");
    let excludes = |alarm| query.iter().any(|(name, value)| name == "exclude" && value == alarm);
    let status = handle.status().await.ok();
    let reason =
        if !excludes("NOSPACE") && status.as_ref().is_some_and(|status| status.refuses_puts) {
            Some("ALARM NOSPACE".to_owned())
        } else if !excludes("CORRUPT") && status.as_ref().is_some_and(alarms::is_corrupt) {
            Some("ALARM CORRUPT".to_owned())
        } else if !handle.service.leadership().borrow().is_available() && !is_serializable {
            Some("RAFT NO LEADER".to_owned())
        } else {
            let read = async {
                if is_serializable {
                    handle.status().await.map(drop)
                } else {
                    handle.probe_read().await
                }
            };
            match tokio::time::timeout(HEALTH_TIMEOUT, read).await {
                Ok(Ok(())) => None,
                Ok(Err(error)) => Some(format!("RANGE ERROR:{}", error.message())),
                Err(_) => Some(format!("RANGE ERROR:{}", ApiError::Timeout)),
            }
        };
    match reason {
        // JSON with the content type of plain text, as in etcd.
        None => json!({ "health": "true", "reason": "" }).to_string().into_response(),
        Some(reason) => {
            let body = format!("{}\n", json!({ "health": "false", "reason": reason }));
            (StatusCode::SERVICE_UNAVAILABLE, [NOSNIFF], body).into_response()
        }
    }
}

async fn metrics(State(handle): State<Handle>) -> Response {
    let disk_headroom_bytes = handle.metrics.disk_headroom().await;
    match handle.status().await {
        Ok(status) => {
            let service = &handle.service;
            let state = service.state().await.ok().map(|(state, _)| state);
            let auth_revision = service.users().borrow().revision();
            let writes = service.writes().usage();
            let clients = service.memory().usage();
            let refusals = service.refusals();
            let cached_bytes = service.values().cached_bytes();
            let text = handle.metrics.text(&ScrapeInput {
                cached_bytes,
                disk_headroom_bytes,
                status,
                state,
                auth_revision,
                feature_level: service.member().feature_level(),
                backup: service.member().metrics().backup.clone(),
                unix_time: service.host().unix_time(),
                writes,
                clients,
                refusals,
            });
            ([(header::CONTENT_TYPE, metrics::CONTENT_TYPE)], text).into_response()
        }
        Err(error) => (StatusCode::SERVICE_UNAVAILABLE, error.message().to_owned()).into_response(),
    }
}
