//! The HTTP service, which both releases share.

use std::{env, error::Error, time::Duration};

use axum::body::{Body, Bytes};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use tenure_runtime::{Leader, Member, Options, SessionId};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::{Command, Queue};

pub type Fallible<T> = Result<T, Box<dyn Error>>;
type Queues = State<Member<Queue>>;
type Response = Result<String, (StatusCode, String)>;

#[tokio::main]
pub async fn main() -> Fallible<()> {
    let [_, name, cluster, address] = &env::args().collect::<Vec<_>>()[..] else {
        return Err("arguments: NAME CLUSTER HTTP_ADDRESS".into());
    };
    let max_level = env::var("MAX_LEVEL").map_or(Ok(u8::MAX), |it| it.parse())?;
    let options = Options::new(name, format!("{name}.data"), cluster).max_feature_level(max_level);
    if let Some(backup) = env::var_os("RESTORE") {
        tenure_runtime::restore(&options, Queue::default(), tokio::fs::File::open(backup).await?)
            .await?;
    }
    let member = Member::start(options, Queue::default()).await?;
    let routes = axum::Router::new()
        .route("/", get(async |m: Queues| json(m.read(Queue::clone).await)).post(propose))
        .route("/sessions", post(async |m: Queues| json(m.open_session().await)))
        .route("/sessions/{id}/{sequence}", post(propose_once))
        .route("/claim/{seconds}", post(claim))
        .route("/backup", get(backup))
        .route("/metrics", get(async |m: Queues| m.metrics().encode()));
    let listener = tokio::net::TcpListener::bind(address).await?;
    println!("listening at {}", listener.local_addr()?);
    tokio::select! {
        served = axum::serve(listener, routes.with_state(member.clone())) => served?,
        () = member.while_leader(schedule_reports) => {}
        signal = tokio::signal::ctrl_c() => signal?,
    }
    // If the member has stopped by itself, this returns the cause.
    Ok(member.shutdown().await?)
}

/// Periodically enqueues a report job, unless the queue already has one. The proposal is applied
/// only in this leader's term, so another leader cannot enqueue a report between the check and the
/// proposal.
async fn schedule_reports(leader: Leader<Queue>) {
    let period = env::var("REPORT_SECONDS").ok().and_then(|it| it.parse().ok()).unwrap_or(3600);
    loop {
        sleep(Duration::from_secs(period)).await;
        let has_report =
            leader.member().read(|queue| queue.jobs.values().any(|job| job.payload == "report"));
        if has_report.await == Ok(false) {
            let _ = leader
                .propose(parse(br#"{"Enqueue": {"payload": "report"}}"#).expect("it is valid"))
                .await;
        }
    }
}

async fn propose(member: Queues, body: Bytes) -> Response {
    json(member.propose(parse(&body)?).await)
}

async fn propose_once(
    member: Queues,
    Path((id, sequence)): Path<(SessionId, u64)>,
    body: Bytes,
) -> Response {
    let proposal = member.propose_once(id, sequence, parse(&body)?);
    json(timeout(Duration::from_secs(10), proposal).await.map_err(unavailable)?)
}

/// Claims a job for `seconds`. If no job is available, waits up to 30 s for one.
async fn claim(member: Queues, Path(seconds): Path<u32>) -> Response {
    let deadline = Instant::now() + Duration::from_secs(30);
    // Subscribe first, so that a job that arrives after a failed claim wakes this request.
    let ((), mut updates) = member.subscribe(|_| ()).await.map_err(unavailable)?;
    loop {
        let claimed = member.propose(Command::Claim { seconds }).await;
        if claimed != Ok(None) || timeout_at(deadline, updates.next()).await.is_err() {
            return json(claimed);
        }
    }
}

/// Streams a backup. If the backup fails, the body is truncated, and `restore` rejects it.
async fn backup(State(member): Queues) -> Body {
    let (writer, reader) = tokio::io::duplex(1 << 20);
    tokio::spawn(async move { member.backup(writer).await.map_err(|error| eprintln!("{error}")) });
    Body::from_stream(tokio_util::io::ReaderStream::new(reader))
}

fn parse(body: &[u8]) -> Result<Command, (StatusCode, String)> {
    serde_json::from_slice(body).map_err(|error| (StatusCode::BAD_REQUEST, format!("{error}\n")))
}

fn json(result: Result<impl serde::Serialize, impl Error>) -> Response {
    Ok(serde_json::to_string(&result.map_err(unavailable)?).map_err(unavailable)? + "\n")
}

fn unavailable(error: impl Error) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n"))
}
