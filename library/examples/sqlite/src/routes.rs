//! The HTTP interface.

use std::fmt::Display;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::sse::{Event, KeepAlive};
use axum::response::{IntoResponse, Response, Sse};
use axum::routing::{get, post};
use axum::{BoxError, Json, Router};
use futures_util::{StreamExt, stream};
use serde::Serialize;
use serde_json::{Value, json};
use subtle::ConstantTimeEq;
use tenure_admin::Admin;
use tenure_runtime::{Feed, FeedPosition, IdempotencyKey, Member, SessionError};
use tenure_sqlite::{Query, Sqlite};
use tokio_util::sync::CancellationToken;

use crate::bank::{self, Balance, Bank, Command};

/// The time for which a command waits for a quorum.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

/// The state of all handlers.
#[derive(Clone)]
pub struct Service {
    /// This process's member of the cluster.
    pub member: Member<Sqlite<Bank>>,
    /// The bearer token that the admin routes require.
    pub admin_token: String,
    /// The signal of a shutdown, which ends the event streams.
    pub shutdown: CancellationToken,
}

/// An error response.
struct Refusal(StatusCode, String);

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        (self.0, Json(json!({ "error": self.1 }))).into_response()
    }
}

/// Returns the response after which a client should retry, on any member.
fn unavailable(why: impl Display) -> Refusal {
    Refusal(StatusCode::SERVICE_UNAVAILABLE, why.to_string())
}

/// Returns all routes.
pub fn router(service: Service) -> Router {
    Router::new()
        .nest_service("/admin", Admin::new(service.member.clone()))
        .route_layer(from_fn_with_state(service.clone(), require_token))
        .route("/commands", post(execute))
        .route("/balances", get(balances))
        .route("/events", get(events))
        .with_state(service)
}

async fn require_token(service: State<Service>, request: Request, next: Next) -> Response {
    let given = request.headers().get(header::AUTHORIZATION).map_or(&[][..], |it| it.as_bytes());
    if given.ct_eq(format!("Bearer {}", service.admin_token).as_bytes()).into() {
        return next.run(request).await;
    }
    Refusal(StatusCode::UNAUTHORIZED, "the admin token is missing or wrong".into()).into_response()
}

/// Applies a command once for its header `Idempotency-Key`, however often the client retries.
async fn execute(
    service: State<Service>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Json<Value>, Refusal> {
    let Some(key) = headers.get("idempotency-key") else {
        return Err(Refusal(StatusCode::BAD_REQUEST, "an Idempotency-Key is required".into()));
    };
    let Json(command) =
        Json::<Command>::from_bytes(&body).map_err(|it| Refusal(it.status(), it.body_text()))?;
    // A later release may parse the same request into a command with more fields.
    let key = IdempotencyKey::new(key).for_request(body);
    let proposal = service.member.propose_idempotent(key, command);
    match tokio::time::timeout(COMMAND_TIMEOUT, proposal).await.map_err(unavailable)? {
        Ok(Ok(balance)) => Ok(Json(json!({ "balance": balance }))),
        Ok(Err(rejection)) => Err(Refusal(StatusCode::CONFLICT, rejection.to_string())),
        Err(error @ SessionError::OutputLost) => Err(Refusal(StatusCode::GONE, error.to_string())),
        Err(error) if error.is_retryable() => Err(unavailable(error)),
        Err(error) => Err(Refusal(StatusCode::UNPROCESSABLE_ENTITY, error.to_string())),
    }
}

async fn balances(service: State<Service>) -> Result<Json<Vec<Balance>>, Refusal> {
    service.member.query(bank::balances).await.map(Json).map_err(unavailable)
}

/// Streams all balances, and then each change. A client that reconnects, to any member, gets the
/// changes that it has missed or, if those are gone, all balances again.
async fn events(service: State<Service>, headers: HeaderMap) -> Result<impl IntoResponse, Refusal> {
    let member = &service.member;
    let mut all = None;
    let feed = if let Some(feed) = resume(member, &headers).await {
        feed
    } else {
        let (balances, position) =
            member.query_with_position(bank::balances).await.map_err(unavailable)?;
        all = Some(to_event("balances", position, balances));
        member.feed(position).await.map_err(unavailable)?
    };
    let changes = feed.map(|item| item.map(|(position, it)| to_event("balance", position, it))?);
    let events = stream::iter(all).chain(changes);
    let until_shutdown = events.take_until(service.shutdown.clone().cancelled_owned());
    Ok(Sse::new(until_shutdown).keep_alive(KeepAlive::new()))
}

/// Returns the changes after the last one that the client has received, if this member has them.
async fn resume(member: &Member<Sqlite<Bank>>, headers: &HeaderMap) -> Option<Feed<Sqlite<Bank>>> {
    let position = headers.get("last-event-id")?.to_str().ok()?.parse().ok()?;
    member.feed(position).await.ok()
}

fn to_event(name: &str, position: FeedPosition, data: impl Serialize) -> Result<Event, BoxError> {
    Ok(Event::default().event(name).id(position.to_string()).json_data(data)?)
}
