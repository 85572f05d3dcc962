//! The basic HTTP endpoints: `/version`, `/health` and `/metrics`.

use std::time::Duration;

use axum::extract::{Query, State};
use axum::http::{HeaderName, Request, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use axum::{Extension, Router};
use serde_json::json;
use tenure_api::ApiError;
use tenure_service::Service;
use tenure_store::Snapshot;

use crate::grpc::compat;
use crate::handle::Handle;
use crate::metrics::{self, PublicNames, ScrapeInput};
use crate::services::alarms;
use crate::version::{API_VERSION, VERSION, storage_version};

/// The header that Go's HTTP server sends with every error, and etcd with every response to a
/// health probe.
pub(crate) const NOSNIFF: (HeaderName, &str) =
    (HeaderName::from_static("x-content-type-options"), "nosniff");
/// The timeout for the test read that `/health` makes. A member that takes longer is reported as
/// unhealthy.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(5);

/// The paths that are served besides gRPC and the JSON gateway. The checks of a probe have paths
/// below it. No other path reaches a handler, so a new one cannot be missing from this list.
pub(crate) const PATHS: [&str; 7] =
    ["/version", "/health", "/metrics", "/livez", "/readyz", "/debug/vars", "/config/local/log"];

/// Marks a request that has arrived at `--listen-metrics-urls`.
#[derive(Clone, Copy)]
pub(crate) struct AtMetricsUrl;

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
pub(crate) fn not_found<B>(request: &Request<B>) -> Response {
    if compat::is_call(request.version(), request.headers()) {
        compat::unknown_service(request.uri().path()).into_http()
    } else {
        no_page()
    }
}

pub(crate) fn no_page() -> Response {
    (StatusCode::NOT_FOUND, [NOSNIFF], "404 page not found\n").into_response()
}

/// Whether `path` is one of [`PATHS`], or that of a probe's check.
pub(crate) fn is_listed(path: &str) -> bool {
    PATHS.contains(&path) || is_for_probes(path)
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

/// Returns the names of quotas that any client of the client port could list.
fn public_names(service: &Service, state: &Snapshot) -> PublicNames {
    let is_open = service.knows_users() && !service.requires_auth() && !state.users().is_enabled();
    PublicNames { prefixes: is_open, subtrees: is_open && service.permit_znodes(state).is_ok() }
}

async fn metrics(
    State(handle): State<Handle>,
    at_metrics_url: Option<Extension<AtMetricsUrl>>,
) -> Response {
    let disk_headroom_bytes = handle.metrics.disk_headroom().await;
    match handle.status().await {
        Ok(status) => {
            let service = &handle.service;
            let state = service.state().await.ok().map(|(state, _)| state);
            // The metrics port is for scrapers that may have no access to the client port.
            let public_names = match (&state, at_metrics_url) {
                (Some(state), None) => public_names(service, state),
                _ => PublicNames::default(),
            };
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
                public_names,
                auth_revision,
                feature_level: service.member().feature_level(),
                idempotency_keys: (
                    service.member().metrics().idempotency_keys.get(),
                    service.member().metrics().idempotency_key_bytes.get(),
                ),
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
