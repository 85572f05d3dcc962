//! `/livez` and `/readyz`, the probes for Kubernetes. Each probe runs a list of checks, and each
//! check also has its own path.
//!
//! Source: etcd's documentation of its health checks; the format of the responses was observed on
//! etcd 3.7.3.

use std::fmt::Write;

use axum::Router;
use axum::extract::{Query, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get};

use crate::handle::Handle;
use crate::http::endpoints::{NOSNIFF, not_allowed};
use crate::services::alarms;

/// A single health check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Check {
    /// Passes if there is no CORRUPT alarm that blocks the cluster's writes.
    DataCorruption,
    /// Passes if this member's local state can be read.
    SerializableRead,
    /// Passes if a linearizable read succeeds: there is a leader, and this member has applied the
    /// latest writes.
    LinearizableRead,
    /// Passes if this member is a voter or a read replica, and so does not wait for a promotion.
    NonLearner,
}

const LIVEZ: [Check; 1] = [Check::SerializableRead];
const READYZ: [Check; 4] =
    [Check::DataCorruption, Check::SerializableRead, Check::LinearizableRead, Check::NonLearner];

/// Builds the routes for `/livez`, `/readyz` and their individual checks.
pub(crate) fn router(handle: Handle) -> Router {
    let router = [("/livez", &LIVEZ[..]), ("/readyz", &READYZ)].into_iter().fold(
        Router::new(),
        |router, (path, checks)| {
            let router = router.route(path, probe_route(checks, true));
            checks.iter().fold(router, |router, check| {
                router.route(
                    &format!("{path}/{}", check.name()),
                    probe_route(std::slice::from_ref(check), false),
                )
            })
        },
    );
    router.with_state(handle)
}

/// Builds a route that runs `checks`. If `is_list` is set, a request may skip checks with
/// `?exclude=NAME`.
fn probe_route(checks: &'static [Check], is_list: bool) -> MethodRouter<Handle> {
    let handler = move |State(handle): State<Handle>,
                        Query(query): Query<Vec<(String, String)>>| async move {
        let is_excluded = |check: &Check| {
            is_list && query.iter().any(|(name, value)| name == "exclude" && value == check.name())
        };
        let is_verbose = query.iter().any(|(name, _)| name == "verbose");
        let (text, is_well) = run(&handle, checks.iter().filter(|check| !is_excluded(check))).await;
        respond(&text, is_well, is_verbose)
    };
    get(handler).head(not_allowed).fallback(not_allowed)
}

impl Check {
    fn name(self) -> &'static str {
        match self {
            Check::DataCorruption => "data_corruption",
            Check::SerializableRead => "serializable_read",
            Check::LinearizableRead => "linearizable_read",
            Check::NonLearner => "non_learner",
        }
    }

    async fn run(self, handle: &Handle) -> Result<(), String> {
        match self {
            Check::SerializableRead => {
                handle.status().await.map(drop).map_err(|error| error.message().to_owned())
            }
            Check::LinearizableRead => {
                handle.probe_read().await.map_err(|error| error.message().to_owned())
            }
            Check::NonLearner => {
                let own = *handle.service.leadership().borrow();
                let is_waiting = own.is_learner && !own.is_read_replica;
                if is_waiting { Err("not supported for learner".to_owned()) } else { Ok(()) }
            }
            Check::DataCorruption => match handle.status().await {
                Ok(status) if alarms::is_corrupt(&status) => {
                    Err("alarm activated: CORRUPT".to_owned())
                }
                Ok(_) => Ok(()),
                Err(error) => Err(error.message().to_owned()),
            },
        }
    }
}

/// Runs the checks. Returns a report with one line per check, and whether all checks passed.
async fn run(handle: &Handle, checks: impl Iterator<Item = &Check>) -> (String, bool) {
    let mut text = String::new();
    let mut is_well = true;
    for check in checks {
        let name = check.name();
        let written = match check.run(handle).await {
            Ok(()) => writeln!(text, "[+]{name} ok"),
            Err(why) => {
                is_well = false;
                writeln!(text, "[-]{name} failed: {why}")
            }
        };
        written.expect("a String takes everything");
    }
    (text, is_well)
}

fn respond(text: &str, is_well: bool, is_verbose: bool) -> Response {
    let headers = [(header::CONTENT_TYPE, "text/plain; charset=utf-8"), NOSNIFF];
    let (status, body) = match (is_well, is_verbose) {
        // Failed checks are always listed.
        (false, _) => (StatusCode::SERVICE_UNAVAILABLE, format!("{text}\n")),
        (true, true) => (StatusCode::OK, format!("{text}ok\n")),
        (true, false) => (StatusCode::OK, "ok\n".to_owned()),
    };
    (status, headers, body).into_response()
}
