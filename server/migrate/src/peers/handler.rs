//! The HTTP server for etcd's peer protocol, on the peer port.

use std::convert::Infallible;
use std::fs::File;
use std::io::{self, Cursor, Write};
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use hyper::body::Incoming;
use hyper::header::CONTENT_TYPE;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use prost::Message;
use serde_json::{Value, json};
use tenure_etcd::API_VERSION;
use tenure_raft::NodeId;
use tenure_replica::MemberInfo;
use tenure_runtime::ClusterMember;
use tenure_runtime::unstable::HttpHandler;
use tokio::io::AsyncReadExt;
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use super::client::{CLUSTER_ID, FOLLOWING, SERVER_VERSION, TENURE, text};
use super::streams::{self, MAX_MESSAGE_BYTES, Reader};
use super::verify::VOUCHED;
use super::{Event, Shared, lock};
use crate::directory::layout::{remove_durably, write_durably};
use crate::directory::source::Database;
use crate::format::members::{Member, parse_id};
use crate::format::{NEWEST_MINOR, OLDEST_FOLLOWED_MINOR, minor_version, raftpb, snap};
use crate::translate::TxnChecks;

/// The timeout for reading a request, which also limits how long an idle connection is kept.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of bytes of a received snapshot that are buffered before a write to disk.
const WRITE_BYTES: usize = 1 << 20;
/// The delay between accepting a snapshot and restarting the member, so that the response can be
/// sent.
const RESPONSE_TIME: Duration = Duration::from_millis(100);

const SWITCHED: &str = "this member runs Tenure and does not follow etcd any more: stop this etcd, \
    and start Tenure on its data directory";

pub(super) fn new(shared: Arc<Shared>) -> HttpHandler {
    Arc::new(move |first_bytes, stream| {
        let shared = shared.clone();
        Box::pin(async move {
            let (read, write) = tokio::io::split(stream);
            let stream = TokioIo::new(tokio::io::join(Cursor::new(first_bytes).chain(read), write));
            let service = service_fn(move |request| respond(shared.clone(), request));
            let mut builder = http1::Builder::new();
            builder
                .timer(TokioTimer::new())
                .header_read_timeout(READ_TIMEOUT)
                .max_buf_size(64 << 10);
            // etcd resets its connections when it stops.
            let _ = builder.serve_connection(stream, service).await;
        })
    })
}

/// Responds to a request on the peer port.
///
/// The status is never 403 or 410: etcd would conclude that it was removed and exit, and some
/// supervisors would then delete its data.
async fn respond(
    shared: Arc<Shared>,
    request: Request<Incoming>,
) -> Result<Response<Body>, Infallible> {
    let version = request.headers().get(SERVER_VERSION).cloned();
    let mut response = match (request.method(), request.uri().path()) {
        _ if request.headers().contains_key(hyper::header::ORIGIN) => {
            error(StatusCode::BAD_REQUEST, "web pages may not send requests to this port")
        }
        (&Method::GET, "/version") => own_version(&shared),
        (&Method::GET, "/members") => members(&shared),
        (&Method::GET, "/members/hashkv") if request.headers().contains_key(TENURE) => {
            as_json(&json!({VOUCHED: lock(&shared.vouched).map(NodeId::as_u64)}))
        }
        (&Method::GET, "/downgrade/enabled") => Response::new("false".into()),
        (&Method::GET, "/raft/probing") => as_json(&json!({"OK": true, "Now": now()})),
        (_, path) if path.starts_with("/raft") => {
            raft(&shared, request).await.unwrap_or_else(|(code, why)| error(code, &why))
        }
        // The sender has not noticed yet that its leader was replaced. It would interpret 404 as
        // "no such lease", and report that to its client.
        (_, path) if path.starts_with("/leases") || path.starts_with("/members/promote") => {
            error(StatusCode::SERVICE_UNAVAILABLE, "this member is not etcd's leader")
        }
        _ => error(StatusCode::NOT_FOUND, "404 page not found"),
    };
    let headers = response.headers_mut();
    headers.insert(
        CLUSTER_ID,
        format!("{:x}", shared.cluster_id).parse().expect("hexadecimal digits"),
    );
    headers.insert(
        TENURE,
        if shared.is_following() { FOLLOWING } else { "member" }.parse().expect("a word"),
    );
    // etcd accepts streams from an older version only if it knows that version, so the response
    // repeats the requester's own version.
    headers.extend(version.map(|version| {
        (SERVER_VERSION.parse::<hyper::header::HeaderName>().expect("a name"), version)
    }));
    Ok(response)
}

/// Returns the current time in RFC 3339 format, from which etcd measures the clock drift.
fn now() -> String {
    prost_types::Timestamp::from(std::time::SystemTime::now()).to_string()
}

fn error(code: StatusCode, why: &str) -> Response<Body> {
    let mut response = Response::new(format!("{why}\n").into());
    *response.status_mut() = code;
    response
}

fn as_json(value: &Value) -> Response<Body> {
    Response::builder()
        .header(CONTENT_TYPE, "application/json")
        .body(value.to_string().into())
        .expect("a response")
}

fn own_version(shared: &Shared) -> Response<Body> {
    if !shared.is_following() {
        let cluster = format!("3.{NEWEST_MINOR}.0");
        return as_json(
            &json!({"etcdserver": API_VERSION, "etcdcluster": cluster, "storage": cluster}),
        );
    }
    match lock(&shared.version).as_ref().and_then(|bytes| serde_json::from_slice(bytes).ok()) {
        Some(version) => as_json(&version),
        None => error(StatusCode::SERVICE_UNAVAILABLE, "this member has not reached an etcd yet"),
    }
}

fn members(shared: &Shared) -> Response<Body> {
    let record = |member: &ClusterMember| {
        let ClusterMember { id, name, peer_urls, client_urls, is_learner, .. } = member.clone();
        Member {
            info: MemberInfo { name, peer_urls, client_urls, ..MemberInfo::default() },
            is_learner,
        }
        .to_json(id)
    };
    match shared.members.get() {
        Some(members) => as_json(&members.borrow().iter().map(record).collect()),
        None => error(StatusCode::SERVICE_UNAVAILABLE, "this member is starting"),
    }
}

async fn raft(
    shared: &Arc<Shared>,
    request: Request<Incoming>,
) -> Result<Response<Body>, (StatusCode, String)> {
    let refused = |why: &str| Err((StatusCode::PRECONDITION_FAILED, why.to_owned()));
    let (head, body) = request.into_parts();
    if head.headers.contains_key(TENURE) {
        return refused("this member runs Tenure");
    }
    // etcd recognises this error text, and also the text for an incompatible version.
    if text(&head.headers, CLUSTER_ID) != Some(&format!("{:x}", shared.cluster_id)) {
        return refused("cluster ID mismatch");
    }
    if !shared.is_following() {
        if let Some(times) = lock(&shared.stranded).record() {
            let peer = text(&head.headers, "x-server-from");
            tracing::warn!(
                peer,
                times,
                "an etcd member is running but can no longer participate: start Tenure on its data \
                 directory"
            );
        }
        return refused(SWITCHED);
    }
    let version = text(&head.headers, SERVER_VERSION).unwrap_or_default();
    let checks = TxnChecks::of_version(version);
    if !minor_version(version)
        .is_some_and(|minor| (OLDEST_FOLLOWED_MINOR..=NEWEST_MINOR).contains(&minor))
    {
        return refused("incompatible version");
    }
    let received = match (head.method, head.uri.path().rsplit_once('/')) {
        (Method::GET, Some(("/raft/stream/message", id))) => {
            return Ok(Response::new(streams::body(shared.clone(), parse_id(id))));
        }
        (Method::GET, Some(("/raft/stream/msgapp", _))) => {
            return Ok(Response::new(streams::body(shared.clone(), None)));
        }
        (Method::POST, Some(("", "raft"))) => {
            receive_message(shared, Body::new(body), checks).await
        }
        (Method::POST, Some(("/raft", "snapshot"))) => {
            receive_snapshot(shared, Body::new(body)).await.inspect_err(|error| {
                tracing::warn!(%error, "cannot receive a snapshot from etcd's leader");
            })
        }
        _ => return Err((StatusCode::NOT_FOUND, "invalid path".to_owned())),
    };
    received.map_err(|error| (StatusCode::BAD_REQUEST, error.to_string()))?;
    Ok(Response::builder().status(StatusCode::NO_CONTENT).body(Body::empty()).expect("a response"))
}

async fn receive_message(shared: &Shared, body: Body, checks: TxnChecks) -> io::Result<()> {
    // The permit is acquired before the body is read, to bound the memory of incoming messages.
    let slot = shared.posts.acquire().await.map_err(io::Error::other)?;
    let bytes = timeout(READ_TIMEOUT, to_bytes(body, MAX_MESSAGE_BYTES))
        .await?
        .map_err(io::Error::other)?;
    let _ = shared.events.send(Event::Message(raftpb::Message::decode(bytes)?, checks)).await;
    drop(slot);
    Ok(())
}

/// Receives a snapshot from etcd's leader, and restarts the member to install the snapshot if it is
/// accepted. The body is a Raft message followed by the leader's database.
async fn receive_snapshot(shared: &Arc<Shared>, body: Body) -> io::Result<()> {
    let receiving = shared
        .receiving
        .clone()
        .try_acquire_owned()
        .map_err(|_| io::Error::other("another snapshot is being received"))?;
    let mut reader = Reader::new(body);
    let message = reader.message().await?;
    let snapshot =
        message.snapshot.clone().ok_or_else(|| io::Error::other("the message has no snapshot"))?;
    let sender = message.from;
    let (database_path, message_path) = shared.layout.received_snapshot();
    tracing::info!(
        index = snapshot.metadata.as_ref().map(|it| it.index),
        "receiving a snapshot from etcd's leader"
    );
    let stored = async {
        let path = database_path.clone();
        store(spawn_blocking(move || File::create(path)).await??, reader).await?;
        let path = database_path.clone();
        let snapshot = snapshot.clone();
        // A snapshot that cannot be installed must not replace the state.
        spawn_blocking(move || Database::open(&path)?.validate(&snapshot))
            .await?
            .map_err(io::Error::other)
    };
    let stored = stored.await;
    let shared = shared.clone();
    // This runs in its own task: once the bridge has accepted the snapshot, the member must restart
    // even if the connection breaks.
    let deciding = tokio::spawn(async move {
        let (reply, is_accepted) = oneshot::channel();
        if stored.is_ok()
            && shared.events.send(Event::Snapshot(message, reply)).await.is_ok()
            && is_accepted.await == Ok(true)
        {
            // No other snapshot may replace this one before the restart.
            receiving.forget();
            let bytes = [sender.to_be_bytes().to_vec(), snap::encode(&snapshot)].concat();
            let written = spawn_blocking(move || write_durably(&message_path, &bytes)).await;
            tokio::spawn(async move {
                sleep(RESPONSE_TIME).await;
                shared.restart.notify_one();
            });
            return written?.map_err(io::Error::other);
        }
        let _ = spawn_blocking(move || remove_durably(&database_path)).await;
        stored
    });
    deciding.await?
}

/// Writes the rest of a request body to `file`, and syncs the file.
async fn store(mut file: File, mut reader: Reader) -> io::Result<()> {
    loop {
        let is_more = reader.fill().await?;
        if is_more && reader.buffer.len() < WRITE_BYTES {
            continue;
        }
        let bytes = reader.buffer.split();
        let write = move || {
            file.write_all(&bytes)
                .and_then(|()| if is_more { Ok(()) } else { file.sync_all() })
                .map(|()| file)
        };
        file = spawn_blocking(write).await??;
        if !is_more {
            return Ok(());
        }
    }
}
