//! A gRPC client on one connection to one member. It converts the workload's operations to etcd
//! requests, and validates the responses.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::cluster_client::ClusterClient;
use tenure_api::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use tenure_api::pb::etcdserverpb::kv_client::KvClient;
use tenure_api::pb::etcdserverpb::maintenance_client::MaintenanceClient;
use tenure_api::pb::etcdserverpb::request_op::Request;
use tenure_api::pb::etcdserverpb::response_op::Response;
use tenure_api::pb::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, HashKvRequest, HashRequest, MemberAddRequest,
    MemberRemoveRequest, MoveLeaderRequest, PutRequest, RangeRequest, RequestOp, ResponseHeader,
    StatusRequest, StatusResponse, TxnRequest, TxnResponse,
};
use tenure_api::pb::mvccpb::KeyValue;
use tenure_api::session::{self, SessionError};
use tenure_connection::{Connection, Dialer, Token, authenticate};
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use crate::history::{ClientResponse, GroupRequest, Guard, KEYS, KeyState, Operation, Scope, Seen};

/// One in this many operations writes a long value, so that the log and the checkpoints grow.
const LONG_VALUE_EVERY: u64 = 40;
const LONG_VALUE_BYTES: u64 = 16 << 10;

/// The reason why an operation has no valid response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Failure {
    /// The server rejected the request, which was certainly not executed.
    Refused,
    /// The request was certainly not executed, and the client has to log in again.
    Unauthenticated,
    /// The outcome is unknown: the request may have been executed, or may still be executed later.
    Unknown,
    /// The response was malformed, or was an error that the server must not return.
    Invalid(String),
}

/// One attempt of a write with an idempotency key.
#[derive(Clone, Copy, Debug)]
pub struct Attempt<'a> {
    /// The idempotency key.
    pub key: &'a str,
    /// Whether the key was sent before.
    pub is_retry: bool,
}

impl Attempt<'_> {
    /// Returns a request with `message` and the key.
    pub fn request<T>(self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        let key = self.key.parse().expect("a key is text");
        request.metadata_mut().insert(session::IDEMPOTENCY_KEY, key);
        request
    }

    /// Returns whether `response` is marked as a replay, or `None` if it has no mark or an
    /// impossible one.
    pub fn is_replay<T>(self, response: &tonic::Response<T>) -> Option<bool> {
        match response.metadata().get(session::EXECUTION)?.to_str().ok()? {
            session::FIRST => Some(false),
            session::REPLAY if self.is_retry => Some(true),
            _ => None,
        }
    }
}

/// The future of a connection attempt. Resolves to `None` if the attempt fails.
pub type Connecting = Pin<Box<dyn Future<Output = Option<Client>> + Send>>;

/// A handle through which clients connect to the members of a cluster, which are numbered from 0.
#[derive(Clone)]
pub struct Members {
    /// The number of members.
    pub count: usize,
    /// Connects to the member with the given number. The duration is the timeout of each request on
    /// the connection.
    pub connect: Arc<dyn Fn(usize, Duration) -> Connecting + Send + Sync>,
}

/// A gRPC client on one connection to one member. Clones share the connection.
#[derive(Clone)]
pub struct Client {
    channel: Channel,
    token: Token,
    timeout: Duration,
}

impl Client {
    /// Creates a client on an established connection. Returns `None` if HTTP/2 cannot be set up on
    /// it.
    ///
    /// The client never reconnects, because the next process at the same address may be behind this
    /// one. `timeout` applies to each request. `window_bytes` is the HTTP/2 stream window, which
    /// limits how much unread data of a response the client buffers.
    pub async fn from_stream(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        timeout: Duration,
        window_bytes: Option<u32>,
    ) -> Option<Client> {
        let endpoint =
            Endpoint::from_static("http://member").initial_stream_window_size(window_bytes);
        Some(Client {
            channel: Dialer::new(endpoint).with_stream(stream).dial().await.ok()?,
            token: Token::ANONYMOUS,
            timeout,
        })
    }

    /// Returns a client with the same token and timeout that calls `connect` whenever it lacks a
    /// connection, as stock clients do.
    #[must_use]
    pub fn reconnecting<F, S>(self, connect: impl FnMut() -> F + Send + 'static) -> Client
    where
        F: Future<Output = std::io::Result<S>> + Send + 'static,
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let dialer = Dialer::new(Endpoint::from_static("http://member")).with_connector(connect);
        Client { channel: dialer.dial_lazily(), ..self }
    }

    /// Returns a client on the same connection that waits up to `timeout` for each response.
    #[must_use]
    pub fn waiting_for(&self, timeout: Duration) -> Client {
        Client { timeout, ..self.clone() }
    }

    /// Returns a client on the same connection that sends `token` with each call, or no token if it
    /// is `None`.
    #[must_use]
    pub fn with_token(&self, token: Option<&str>) -> Client {
        Client {
            token: token.map_or(Token::ANONYMOUS, |token| token.parse().expect("a token is text")),
            ..self.clone()
        }
    }

    /// Authenticates a user with a password, and returns the token for [`Self::with_token`].
    pub async fn log_in(&self, name: &str, password: &str) -> Result<String, Status> {
        self.with_timeout(authenticate(self.grpc(), name, password)).await
    }

    /// Returns the channel, for calls that have no method on this type.
    pub fn grpc(&self) -> Connection {
        self.token.clone().attach(self.channel.clone())
    }

    /// Returns a stub of the KV service, without a limit on the size of responses.
    pub fn kv(&self) -> KvClient<Connection> {
        KvClient::new(self.grpc()).max_decoding_message_size(usize::MAX)
    }

    /// Sends `ask` as an etcd request on the three keys of `group`, and parses the response. The
    /// operation's `id` determines the value that is written. A write with a key is an
    /// `attempt`.
    pub(crate) async fn execute(
        &self,
        group: u32,
        ask: GroupRequest,
        id: u64,
        is_linearizable: bool,
        attempt: Option<Attempt<'_>>,
    ) -> Result<ClientResponse, Failure> {
        let mut kv = self.kv();
        let work = async {
            match ask {
                GroupRequest::Get(scope) => {
                    let request =
                        RangeRequest { serializable: !is_linearizable, ..range(group, scope) };
                    let response =
                        kv.range(request).await.map_err(|status| failure(&status))?.into_inner();
                    let seen = pairs_of(group, scope, &response.kvs)?;
                    Ok(ClientResponse { revision: revision(response.header)?, wrote: false, seen })
                }
                GroupRequest::Put(key) => {
                    let response = write(put(group, key, id), attempt, |it| kv.put(it)).await?;
                    let seen = pairs_of(group, Scope::One(key), response.prev_kv.as_slice())?;
                    Ok(ClientResponse { revision: revision(response.header)?, wrote: true, seen })
                }
                GroupRequest::Delete(scope) => {
                    let response =
                        write(delete(group, scope), attempt, |it| kv.delete_range(it)).await?;
                    let seen = pairs_of(group, scope, &response.prev_kvs)?;
                    if response.deleted != response.prev_kvs.len() as i64 {
                        return Err(invalid_response("as many keys deleted as shown"));
                    }
                    let wrote = response.deleted > 0;
                    Ok(ClientResponse { revision: revision(response.header)?, wrote, seen })
                }
                GroupRequest::Swap { key, guard, also } => {
                    let request = swap(group, key, guard, also, id);
                    swapped(group, key, also, write(request, attempt, |it| kv.txn(it)).await?)
                }
            }
        };
        tokio::time::timeout(self.timeout, work).await.unwrap_or(Err(Failure::Unknown))
    }

    /// Writes a value of `bytes` bytes to a key that no client reads, so that the log grows.
    pub async fn put_padding(&self, bytes: usize) -> Result<(), Status> {
        let request = PutRequest {
            key: "weight".into(),
            value: vec![b'w'; bytes].into(),
            ..PutRequest::default()
        };
        self.with_timeout(self.kv().put(request)).await.map(drop)
    }

    /// Compacts the MVCC history before a revision.
    pub async fn compact(&self, revision: i64) -> Result<(), Status> {
        let request = CompactionRequest { revision, physical: false };
        self.with_timeout(self.kv().compact(request)).await.map(drop)
    }

    /// Sends a linearizable read, and returns whether it succeeds.
    pub async fn can_read(&self) -> bool {
        self.with_timeout(self.kv().range(range(0, Scope::All))).await.is_ok()
    }

    /// Requests the member's status.
    pub async fn status(&self) -> Result<StatusResponse, Status> {
        self.with_timeout(MaintenanceClient::new(self.grpc()).status(StatusRequest {})).await
    }

    /// Requests the hash of the keys and their history up to `revision` (HashKV). Returns the hash
    /// and the compact revision.
    pub(crate) async fn hash_kv(&self, revision: i64) -> Result<(u32, i64), Status> {
        let request = HashKvRequest { revision };
        let response =
            self.with_timeout(MaintenanceClient::new(self.grpc()).hash_kv(request)).await?;
        Ok((response.hash, response.compact_revision))
    }

    /// Requests the hash of the member's whole state.
    pub(crate) async fn hash(&self) -> Result<u32, Status> {
        Ok(self.with_timeout(MaintenanceClient::new(self.grpc()).hash(HashRequest {})).await?.hash)
    }

    /// Transfers leadership to the member with the id `target`.
    pub async fn move_leader(&self, target: u64) -> Result<(), Status> {
        let request = MoveLeaderRequest { target_id: target };
        self.with_timeout(MaintenanceClient::new(self.grpc()).move_leader(request)).await.map(drop)
    }

    /// Removes the member with the given id from the cluster.
    pub async fn remove_member(&self, id: u64) -> Result<(), Status> {
        let request = MemberRemoveRequest { id };
        self.with_timeout(ClusterClient::new(self.grpc()).member_remove(request)).await.map(drop)
    }

    /// Adds a member, which becomes a voter as soon as it has caught up.
    pub async fn add_member(&self, peer_url: &str) -> Result<(), Status> {
        let request = MemberAddRequest { peer_urls: vec![peer_url.to_owned()], is_learner: false };
        self.with_timeout(ClusterClient::new(self.grpc()).member_add(request)).await.map(drop)
    }

    /// Awaits the response to a call. Fails with `DeadlineExceeded` after the client's timeout.
    pub async fn with_timeout<T>(
        &self,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Result<T, Status> {
        let too_late = |_| Status::deadline_exceeded("no response in time");
        tokio::time::timeout(self.timeout, call)
            .await
            .map_err(too_late)?
            .map(tonic::Response::into_inner)
    }
}

/// Returns the revision, key and value of each put that an operation is known to have executed.
pub fn written_pairs(operation: &Operation) -> Vec<(i64, Vec<u8>, Vec<u8>)> {
    let Some(response) = operation.response().filter(|response| response.wrote) else {
        return Vec::new();
    };
    let keys = (0..KEYS).filter(|&key| operation.request.puts(key));
    keys.map(|key| (response.revision, name(operation.group, key), value(operation.id))).collect()
}

/// Sends a write with `call`. If it has a key, its response must confirm that.
async fn write<T, R, F: Future<Output = Result<tonic::Response<R>, Status>>>(
    message: T,
    attempt: Option<Attempt<'_>>,
    call: impl FnOnce(tonic::Request<T>) -> F,
) -> Result<R, Failure> {
    let request = match attempt {
        Some(attempt) => attempt.request(message),
        None => tonic::Request::new(message),
    };
    let response = call(request).await.map_err(|status| failure(&status))?;
    if attempt.is_some_and(|attempt| attempt.is_replay(&response).is_none()) {
        return Err(invalid_response("the right tenure-execution"));
    }
    Ok(response.into_inner())
}

/// Classifies an error status by what it says about the operation's outcome. Only the errors that
/// Tenure lists in docs/internals/protocol.md, "Forwarded writes", guarantee that the operation was
/// not executed. After a broken connection the outcome is unknown.
fn failure(status: &Status) -> Failure {
    if let Some(error @ (SessionError::Reused | SessionError::InvalidKey)) =
        SessionError::from_status(status)
    {
        return Failure::Invalid(format!("the error {error:?}"));
    }
    match ApiError::from_message(status.message()) {
        Some(
            ApiError::NoLeader
            | ApiError::LeaderChanged
            | ApiError::TooManyRequests
            | ApiError::NoSpace
            | ApiError::NotCaughtUp,
        ) => Failure::Refused,
        Some(ApiError::InvalidAuthToken | ApiError::UserEmpty) => Failure::Unauthenticated,
        Some(ApiError::Timeout | ApiError::TimeoutDueToLeaderFail | ApiError::Stopped) | None => {
            Failure::Unknown
        }
        Some(other) => Failure::Invalid(format!("the error {other:?}")),
    }
}

fn invalid_response(expected: &str) -> Failure {
    Failure::Invalid(format!("a response without {expected}"))
}

fn revision(header: Option<ResponseHeader>) -> Result<i64, Failure> {
    header
        .map(|header| header.revision)
        .filter(|&revision| revision > 0)
        .ok_or(invalid_response("a revision"))
}

/// Returns the etcd key for the key with index `key` in the three-key group `group`, such as
/// `000007/2`.
fn name(group: u32, key: u8) -> Vec<u8> {
    format!("{group:06}/{key}").into_bytes()
}

/// Returns the `key` and `range_end` of a request for `scope`. `range_end` is empty for a single
/// key.
fn bounds(group: u32, scope: Scope) -> (Vec<u8>, Vec<u8>) {
    match scope {
        Scope::One(key) => (name(group, key), Vec::new()),
        Scope::All => (name(group, 0), name(group, KEYS)),
    }
}

/// Returns the value that the operation `id` writes: the id, followed by padding that is derived
/// from the id.
fn value(id: u64) -> Vec<u8> {
    let length =
        if id.is_multiple_of(LONG_VALUE_EVERY) { id * 7919 % LONG_VALUE_BYTES } else { id % 64 };
    let mut value = format!("{id}:").into_bytes();
    value.resize(value.len() + length as usize, b'a' + (id % 26) as u8);
    value
}

/// Returns the id of the operation that wrote a value, or `None` if the value is not exactly what
/// that operation writes.
fn writer(found: &[u8]) -> Option<u64> {
    let end = found.iter().position(|&byte| byte == b':')?;
    let id = std::str::from_utf8(&found[..end]).ok()?.parse().ok()?;
    (value(id) == found).then_some(id)
}

fn range(group: u32, scope: Scope) -> RangeRequest {
    let (key, range_end) = bounds(group, scope);
    RangeRequest { key: key.into(), range_end: range_end.into(), ..RangeRequest::default() }
}

fn put(group: u32, key: u8, id: u64) -> PutRequest {
    let key = name(group, key).into();
    let value = value(id).into();
    PutRequest { key, value, prev_kv: true, ..PutRequest::default() }
}

fn delete(group: u32, scope: Scope) -> DeleteRangeRequest {
    let (key, range_end) = bounds(group, scope);
    DeleteRangeRequest { key: key.into(), range_end: range_end.into(), prev_kv: true }
}

fn swap(group: u32, key: u8, guard: Guard, also: u8, id: u64) -> TxnRequest {
    let (target, union) = match guard {
        Guard::ModRevision(revision) => (CompareTarget::Mod, TargetUnion::ModRevision(revision)),
        Guard::Writer(id) => (CompareTarget::Value, TargetUnion::Value(value(id).into())),
    };
    let compare = Compare {
        result: CompareResult::Equal.into(),
        target: target.into(),
        key: name(group, key).into(),
        target_union: Some(union),
        ..Compare::default()
    };
    let of = |request| RequestOp { request: Some(request) };
    TxnRequest {
        compare: vec![compare],
        success: [key, also].map(|key| of(Request::RequestPut(put(group, key, id)))).to_vec(),
        failure: vec![of(Request::RequestRange(range(group, Scope::All)))],
    }
}

fn swapped(
    group: u32,
    key: u8,
    also: u8,
    response: TxnResponse,
) -> Result<ClientResponse, Failure> {
    let revision = revision(response.header)?;
    let responses: Vec<Response> =
        response.responses.into_iter().filter_map(|op| op.response).collect();
    let seen = match (response.succeeded, responses.as_slice()) {
        (true, [Response::ResponsePut(first), Response::ResponsePut(second)]) => {
            let mut seen = pairs_of(group, Scope::One(key), first.prev_kv.as_slice())?;
            seen.extend(pairs_of(group, Scope::One(also), second.prev_kv.as_slice())?);
            seen
        }
        (false, [Response::ResponseRange(range)]) => pairs_of(group, Scope::All, &range.kvs)?,
        (true | false, _) => return Err(invalid_response("what the transaction asked for")),
    };
    Ok(ClientResponse { revision, wrote: response.succeeded, seen })
}

/// Parses the key-value pairs of a response into one entry for each key of `scope`. Fails if a pair
/// is unexpected, out of order or malformed.
fn pairs_of(group: u32, scope: Scope, found: &[KeyValue]) -> Result<Vec<Seen>, Failure> {
    let mut rest = found.iter().peekable();
    let mut seen = Vec::new();
    for key in scope.keys() {
        let pair = rest.next_if(|pair| pair.key == name(group, key));
        seen.push(Seen { key, pair: pair.map(parse).transpose()? });
    }
    rest.next().map_or(Ok(seen), |_| Err(invalid_response("only what was asked for, in order")))
}

fn parse(pair: &KeyValue) -> Result<KeyState, Failure> {
    let &KeyValue { create_revision, mod_revision, version, ref value, .. } = pair;
    let writer = writer(value).ok_or_else(|| invalid_response("a value that a client wrote"))?;
    Ok(KeyState { writer, create_revision, mod_revision, version })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_intact_value_identifies_its_writer() {
        for id in [0, 1, 39, 40, 4711, 80_000] {
            let mut bytes = value(id);
            assert_eq!(writer(&bytes), Some(id));
            bytes.push(b'x');
            assert_eq!(writer(&bytes), None);
        }
        assert_eq!(writer(b"no name"), None);
    }

    #[test]
    fn response_with_extra_or_unordered_keys_is_invalid() {
        let pair = |key, id| KeyValue {
            key: name(7, key).into(),
            value: value(id).into(),
            create_revision: 2,
            mod_revision: 2,
            version: 1,
            ..KeyValue::default()
        };
        let seen = pairs_of(7, Scope::All, &[pair(0, 1), pair(2, 3)]).expect("pairs");
        assert_eq!(
            seen.iter().map(|seen| seen.pair.is_some()).collect::<Vec<_>>(),
            [true, false, true]
        );
        assert!(pairs_of(7, Scope::One(0), &[pair(0, 1), pair(2, 3)]).is_err());
        assert!(pairs_of(7, Scope::All, &[pair(2, 3), pair(0, 1)]).is_err(), "not in order");
    }
}
