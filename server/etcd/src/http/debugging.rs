//! Debugging endpoints for operators: `/debug/vars`, and one that changes the log level.

use axum::Router;
use axum::body::to_bytes;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, put};
use rustix::process::{Resource, getrlimit};
use serde_json::{Map, Value, json};
use tenure_raft::NodeId;
use tenure_replica::{Lag, ReplicaStatus};
use tenure_service::activity::{Class, Origin, SharedRecording};
use tokio::time::Instant;
use tracing::Level;

use crate::auth::{Credentials, identify};
use crate::convert::set_error;
use crate::handle::Handle;
use crate::http::endpoints::{NOSNIFF, not_allowed};
use crate::http::gateway;
use crate::options::OnLogLevel;

/// The path of the endpoint that changes the log level, as in etcd up to 3.4.
const LOG_LEVEL: &str = "/config/local/log";
const MAX_BODY_BYTES: usize = 256;
/// Suffixes of the names of command-line flags whose values are secret. `-digest` is included
/// because a password can be guessed from its digest, and `-discovery-user` because its value may
/// be `NAME:PASSWORD`.
const SECRET_FLAGS: [&str; 4] = ["-password", "-digest", "-discovery-user", "-discovery-token"];

/// Builds the routes for `/debug/vars` and the log level.
pub(crate) fn router(handle: Handle, on_log_level: OnLogLevel) -> Router {
    Router::new()
        .route("/debug/vars", get(variables).head(not_allowed).fallback(not_allowed))
        .route(
            LOG_LEVEL,
            put(move |State(handle), request| set_level(handle, request, on_log_level)),
        )
        .with_state(handle)
}

/// Serves `/debug/vars`: etcd's variables, except those of the Go runtime, and the revision.
async fn variables(State(handle): State<Handle>) -> Response {
    let words =
        without_secrets(std::env::args_os().map(|word| word.to_string_lossy().into_owned()));
    let status = handle.status().await.ok();
    let body = json!({
        "cmdline": words,
        "file_descriptor_limit": getrlimit(Resource::Nofile).current,
        "raft.status": status.as_ref().map(|status| raft_status(&status.replica)),
        "revision": status.map(|status| status.revision),
    });
    ([(header::CONTENT_TYPE, "application/json; charset=utf-8")], format!("{body}\n"))
        .into_response()
}

/// Hides the secrets among the command-line arguments, since `/debug/vars` needs no authentication.
fn without_secrets(words: impl Iterator<Item = String>) -> Vec<String> {
    let is_secret_flag =
        |name: &str| name.starts_with('-') && SECRET_FLAGS.iter().any(|end| name.ends_with(end));
    let mut is_next_secret = false;
    let hide = |word: String| {
        let is_secret = std::mem::replace(&mut is_next_secret, is_secret_flag(&word))
            || word.split_once('=').is_some_and(|(name, _)| is_secret_flag(name))
            // A URL with a user, and perhaps a password.
            || word.split_once("://").is_some_and(|(_, rest)| rest.contains('@'));
        if is_secret { "(hidden)".to_owned() } else { word }
    };
    words.map(hide).collect()
}

fn raft_status(ReplicaStatus { raft, lags, .. }: &ReplicaStatus) -> Value {
    let hex = |member: Option<NodeId>| format!("{:x}", member.map_or(0, NodeId::as_u64));
    let progress =
        |lag: &Lag| (hex(Some(lag.follower)), json!({ "match": raft.last.index.0 - lag.entries }));
    json!({
        "id": hex(Some(raft.id)),
        "term": raft.hard_state.current_term.0,
        "vote": hex(raft.hard_state.voted_for),
        "commit": raft.commit_index.0,
        "lead": hex(raft.leader_id),
        "raftState": format!("State{:?}", raft.role),
        "applied": raft.last_applied.0,
        "progress": lags.iter().map(progress).collect::<Map<_, _>>(),
    })
}

async fn set_level(handle: Handle, request: Request, on_log_level: OnLogLevel) -> Response {
    let (head, body) = request.into_parts();
    let origin = head.extensions.get::<Origin>().expect("the router adds it").clone();
    let class = Class::Admin("served an administrative call");
    let mut service = handle.service;
    let recording = service.recorder().begin(origin, "SetLogLevel", class, Instant::now());
    let shared = SharedRecording::new(recording);
    service.context_mut().recording = Some(shared.clone());
    let body = tokio::time::timeout(
        tenure_service::admission::stall_timeout::MAX_STALL,
        to_bytes(body, MAX_BODY_BYTES),
    )
    .await;
    // This path is not in the table of methods, so it requires `root`.
    let credentials = Credentials::new(&head.headers, None);
    let identified = identify(&mut service, LOG_LEVEL, &credentials).await;
    let mut recording = shared.lock();
    if let Err(status) = identified {
        set_error(&mut recording, &status);
        return gateway::failed(&status).into_response();
    }
    let Some(level) = body.ok().and_then(Result::ok).and_then(|body| level_in(&body)) else {
        recording.result = "InvalidArgument";
        let text = "expected {\"Level\": LEVEL}, with trace, debug, info, warn or error\n";
        return (StatusCode::BAD_REQUEST, [NOSNIFF], text).into_response();
    };
    tracing::warn!(to = %level, "changed log level");
    recording.detail = format!("level {level}");
    recording.succeed();
    recording.finish(Instant::now());
    on_log_level(level);
    StatusCode::NO_CONTENT.into_response()
}

fn level_in(body: &[u8]) -> Option<Level> {
    let body: Value = serde_json::from_slice(body).ok()?;
    let name = body["Level"].as_str()?;
    if name.eq_ignore_ascii_case("warning") { Some(Level::WARN) } else { name.parse().ok() }
}
