//! The routes, and the JSON of their requests and responses.

use std::io;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};
use tenure_runtime::{
    Bytes, ChangeFailure, ChangeRefusal, ClusterMember, Failure, Member, NodeId, StateMachine,
    TransferFailure,
};
use tokio_util::io::ReaderStream;

use crate::response::{self, Body, Refusal};

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// The time for which a health check waits for its read.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);
/// The time for which a request waits for the end of a leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of a backup's bytes that are buffered for its client.
const BACKUP_BUFFER_BYTES: usize = 256 << 10;

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Role {
    #[default]
    Voter,
    Learner,
    ReadReplica,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Addition {
    peer_url: String,
    #[serde(default)]
    role: Role,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Update {
    peer_url: Option<String>,
    election_priority: Option<u32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Transfer {
    member: Option<String>,
}

pub(crate) async fn route<M: StateMachine>(
    member: &Member<M>,
    head: &Parts,
    body: &[u8],
) -> Result<Response<Body>, Refusal> {
    let path: Vec<&str> = head.uri.path().split('/').filter(|part| !part.is_empty()).collect();
    let value = match (head.method.as_str(), &path[..]) {
        ("GET", ["health"]) => return Ok(health(member).await),
        ("GET", ["metrics"]) => return Ok(response::text(OPEN_METRICS, member.metrics().encode())),
        ("GET", ["backup"]) => return backup(member).await,
        ("GET", ["status"]) => status(member).await?,
        ("GET", ["leader"]) => leader(member),
        ("PUT", ["leader"]) => transfer(member, parse(head, body)?).await?,
        ("GET", ["members"]) => members(member),
        ("POST", ["members"]) => add(member, parse(head, body)?).await?,
        ("PATCH", ["members", name]) => {
            update(member, find(member, name)?, parse(head, body)?).await?
        }
        ("DELETE", ["members", name]) => {
            member.remove_member(find(member, name)?).await?;
            members(member)
        }
        ("POST", ["members", name, "promote"]) => {
            parse::<IgnoredAny>(head, body)?;
            member.promote(find(member, name)?).await?;
            members(member)
        }
        (_, ["health" | "metrics" | "backup" | "status" | "leader"] | ["members", ..]) => {
            return Err(Refusal::new(StatusCode::METHOD_NOT_ALLOWED, "the method is not allowed"));
        }
        _ => {
            let why = "the routes are health, metrics, status, leader, members and backup";
            return Err(Refusal::new(StatusCode::NOT_FOUND, why));
        }
    };
    Ok(response::json(StatusCode::OK, &value))
}

/// Parses a JSON body. The content type keeps a form on another site from using the browser's
/// login.
fn parse<T: DeserializeOwned>(head: &Parts, body: &[u8]) -> Result<T, Refusal> {
    if !head
        .headers
        .get(CONTENT_TYPE)
        .is_some_and(|it| it.as_bytes().starts_with(b"application/json"))
    {
        let why = "the content type must be application/json";
        return Err(Refusal::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, why));
    }
    serde_json::from_slice(body).map_err(Refusal::invalid)
}

/// Returns the id of the only member with this id or name.
fn find<M: StateMachine>(member: &Member<M>, name: &str) -> Result<NodeId, Refusal> {
    let mut members = member.members();
    members.retain(|it| !name.is_empty() && it.name == name || name.parse() == Ok(it.id));
    match &members[..] {
        [] => Err(ChangeFailure::Refused(ChangeRefusal::MemberNotFound).into()),
        [only] => Ok(only.id),
        _ => Err(Refusal::new(StatusCode::CONFLICT, "several members have that name: use an id")),
    }
}

async fn health<M: StateMachine>(member: &Member<M>) -> Response<Body> {
    let leadership = *member.leadership().borrow();
    let problem = if leadership.is_stalled {
        Some("the state machine does not respond".to_owned())
    } else if !leadership.is_available() {
        Some(Failure::NoLeader.to_string())
    } else if leadership.is_lagging {
        Some("the member lags behind the others".to_owned())
    } else {
        let read = tokio::time::timeout(HEALTH_TIMEOUT, member.read(|_| ())).await;
        read.unwrap_or(Err(Failure::TimedOut)).err().map(|failure| failure.to_string())
    };
    let status = problem.as_ref().map_or(StatusCode::OK, |_| StatusCode::SERVICE_UNAVAILABLE);
    response::json(status, &json!({ "healthy": problem.is_none(), "reason": problem }))
}

async fn status<M: StateMachine>(member: &Member<M>) -> Result<Value, Refusal> {
    let status = member.status().await?;
    let leadership = *member.leadership().borrow();
    let lags = status.lags.iter().map(|lag| (lag.follower.to_string(), json!(lag.entries)));
    Ok(json!({
        "id": member.id().to_string(),
        "is_leader": leadership.is_leader,
        "is_stalled": leadership.is_stalled,
        "term": leadership.term.0,
        "feature_level": member.feature_level(),
        "upgrade_failure": status.upgrade_failure,
        "timer_failure": status.timer_failure,
        "last_index": status.raft.last.index.0,
        "commit_index": status.raft.commit_index.0,
        "applied_index": status.raft.last_applied.0,
        "checkpoint_index": status.checkpoint_index.0,
        "pending_writes": status.pending_writes,
        "pending_reads": status.pending_reads,
        "follower_lag_entries": lags.collect::<serde_json::Map<_, _>>(),
    }))
}

fn describe(member: &ClusterMember) -> Value {
    let role = match member {
        ClusterMember { is_read_replica: true, .. } => "read_replica",
        ClusterMember { is_learner: true, .. } => "learner",
        _ => "voter",
    };
    json!({
        "id": member.id.to_string(),
        "name": member.name,
        "role": role,
        "peer_urls": member.peer_urls,
        "client_urls": member.client_urls,
        "election_priority": member.election_priority,
    })
}

fn members<M: StateMachine>(member: &Member<M>) -> Value {
    json!({ "members": member.members().iter().map(describe).collect::<Vec<_>>() })
}

fn leader<M: StateMachine>(member: &Member<M>) -> Value {
    let leadership = *member.leadership().borrow();
    let leader = member.members().into_iter().find(|it| Some(it.id) == leadership.leader_id);
    json!({ "term": leadership.term.0, "leader": leader.as_ref().map(describe) })
}

async fn add<M: StateMachine>(member: &Member<M>, addition: Addition) -> Result<Value, Refusal> {
    let id = match addition.role {
        Role::Voter => member.add_member(&addition.peer_url).await?,
        Role::Learner => member.add_learner(&addition.peer_url).await?,
        Role::ReadReplica => member.add_read_replica(&addition.peer_url).await?,
    };
    let mut response = members(member);
    response["id"] = id.to_string().into();
    Ok(response)
}

async fn update<M: StateMachine>(
    member: &Member<M>,
    id: NodeId,
    update: Update,
) -> Result<Value, Refusal> {
    // Two changes could have different outcomes.
    match (update.peer_url, update.election_priority) {
        (Some(url), None) => member.update_member(id, &url).await?,
        (None, Some(priority)) => member.set_election_priority(id, priority).await?,
        _ => return Err(Refusal::invalid("name either peer_url or election_priority")),
    }
    Ok(members(member))
}

async fn transfer<M: StateMachine>(
    member: &Member<M>,
    transfer: Transfer,
) -> Result<Value, Refusal> {
    let target = transfer.member.map(|name| find(member, &name)).transpose()?;
    let mut leadership = member.leadership();
    let before = *leadership.borrow();
    if target.is_some() && target == before.leader_id {
        return Ok(leader(member));
    }
    match member.transfer_leadership(target).await {
        Ok(()) => {}
        Err(TransferFailure::Failed(failure)) => return Err(failure.into()),
        Err(refusal) if before.is_leader => {
            return Err(Refusal::new(StatusCode::CONFLICT, refusal));
        }
        Err(_) => {
            let why =
                format!("send this request to the leader: {}", leader(member)["leader"]["name"]);
            return Err(Refusal::new(StatusCode::MISDIRECTED_REQUEST, why));
        }
    }
    let moved = leadership.wait_for(|now| {
        now.term > before.term && now.leader_id.is_some_and(|id| target.is_none_or(|it| it == id))
    });
    tokio::time::timeout(TRANSFER_TIMEOUT, moved)
        .await
        .map_err(|_| Failure::TimedOut)?
        .map(drop)
        .map_err(|_| Failure::Interrupted)?;
    Ok(leader(member))
}

/// Streams a backup. An error after its first bytes fails the body, so that the client notices.
async fn backup<M: StateMachine>(member: &Member<M>) -> Result<Response<Body>, Refusal> {
    let (writer, reader) = tokio::io::duplex(BACKUP_BUFFER_BYTES);
    let member = member.clone();
    let task = tokio::spawn(async move { member.backup(writer).await });
    let mut chunks = ReaderStream::with_capacity(reader, BACKUP_BUFFER_BYTES);
    let Some(first) = chunks.next().await else {
        return Err(task
            .await
            .ok()
            .and_then(Result::err)
            .unwrap_or(Failure::Stopped.into())
            .into());
    };
    let end = async { task.await?.map(|_| Bytes::new()).map_err(io::Error::other) };
    let frames = stream::iter([first]).chain(chunks).chain(stream::once(end)).map_ok(Frame::data);
    Ok(response::with_type("application/octet-stream", StreamBody::new(frames).boxed_unsync()))
}
