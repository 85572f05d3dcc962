//! A test client for one member. Like etcd's client, it retries a request that was certainly not
//! executed.

use std::time::Duration;

use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::kv_client::KvClient;
use tenure_api::pb::etcdserverpb::lease_client::LeaseClient;
use tenure_api::pb::etcdserverpb::maintenance_client::MaintenanceClient;
use tenure_api::pb::etcdserverpb::{
    AlarmMember, AlarmRequest, CompactionRequest, HashKvRequest, HashRequest, PutRequest,
    RangeRequest, StatusRequest, StatusResponse,
};
use tenure_api::pb::mvccpb::KeyValue;
use tokio::time::Instant;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use crate::in_process::{channel, url};
use crate::{POLL_INTERVAL, TIME_LIMIT};

/// The timeout of a request. It is longer than a member ever keeps a request waiting.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Whether a request failed because of an election, and was certainly not executed.
pub(crate) fn was_not_executed(status: &Status) -> bool {
    matches!(
        ApiError::from_message(status.message()),
        Some(ApiError::NoLeader | ApiError::LeaderChanged)
    )
}

/// Makes a call, and retries it for up to `TIME_LIMIT` as long as it [`was_not_executed`].
pub(crate) async fn retried<T, F>(mut call: impl FnMut() -> F) -> Result<T, Status>
where
    F: Future<Output = Result<T, Status>>,
{
    let started = Instant::now();
    loop {
        match call().await {
            Err(status) if was_not_executed(&status) && started.elapsed() < TIME_LIMIT => {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            result => return result,
        }
    }
}

fn endpoint(port: u16) -> Endpoint {
    Endpoint::from_shared(url(port)).expect("a URL")
}

/// Returns a channel without a request timeout, for streams and other long calls.
pub(crate) fn stream_channel(port: u16) -> Channel {
    channel(endpoint(port), port)
}

/// The gRPC clients for one member. They reconnect after the member restarts.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) kv: KvClient<Channel>,
    pub(crate) lease: LeaseClient<Channel>,
    maintenance: MaintenanceClient<Channel>,
}

impl Client {
    pub(crate) fn new(port: u16) -> Client {
        let channel = channel(endpoint(port).timeout(REQUEST_TIMEOUT), port);
        let kv = KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
        let lease = LeaseClient::new(channel.clone());
        Client { kv, lease, maintenance: MaintenanceClient::new(channel) }
    }

    /// Puts a key, and returns the revision of the put.
    pub(crate) async fn put(&self, key: &str, value: &str) -> Result<i64, Status> {
        retried(|| self.put_once(key, value)).await
    }

    /// Puts a key without retrying, and returns the revision of the put.
    pub(crate) async fn put_once(&self, key: &str, value: &str) -> Result<i64, Status> {
        let request = PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..PutRequest::default()
        };
        let response = self.kv.clone().put(request).await?.into_inner();
        Ok(response.header.expect("a header").revision)
    }

    /// Returns the value of `key`, by a linearizable read.
    pub(crate) async fn get(&self, key: &str) -> Result<Option<String>, Status> {
        let pairs = self.range(key, "").await?;
        Ok(pairs.first().map(|pair| String::from_utf8_lossy(&pair.value).into_owned()))
    }

    /// Returns the key-value pairs from `start` up to, but excluding, `end`.
    pub(crate) async fn range(&self, start: &str, end: &str) -> Result<Vec<KeyValue>, Status> {
        let key = start.to_owned().into();
        let range_end = end.to_owned().into();
        let request = RangeRequest { key, range_end, ..RangeRequest::default() };
        Ok(retried(|| async { self.kv.clone().range(request.clone()).await })
            .await?
            .into_inner()
            .kvs)
    }

    pub(crate) async fn compact(&self, revision: i64) -> Result<(), Status> {
        let request = CompactionRequest { revision, physical: true };
        retried(|| async { self.kv.clone().compact(request).await }).await.map(drop)
    }

    pub(crate) async fn status(&self) -> Result<StatusResponse, Status> {
        Ok(self.maintenance.clone().status(StatusRequest {}).await?.into_inner())
    }

    /// Calls `HashKV`. Returns the hash of the keys and their history up to `revision`, and the
    /// compaction revision.
    pub(crate) async fn hash_kv(&self, revision: i64) -> Result<(u32, i64), Status> {
        let response =
            self.maintenance.clone().hash_kv(HashKvRequest { revision }).await?.into_inner();
        Ok((response.hash, response.compact_revision))
    }

    /// Lists, raises or disarms alarms, and returns the alarms in the response.
    pub(crate) async fn alarm(&self, request: AlarmRequest) -> Result<Vec<AlarmMember>, Status> {
        Ok(retried(|| async { self.maintenance.clone().alarm(request).await })
            .await?
            .into_inner()
            .alarms)
    }

    /// Returns the hash of the member's whole state.
    pub(crate) async fn hash(&self) -> Result<u32, Status> {
        Ok(self.maintenance.clone().hash(HashRequest {}).await?.into_inner().hash)
    }
}
