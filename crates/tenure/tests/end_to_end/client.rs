//! A client of one member.

use std::time::Duration;

use tenure_api::pb::etcdserverpb::kv_client::KvClient;
use tenure_api::pb::etcdserverpb::lease_client::LeaseClient;
use tenure_api::pb::etcdserverpb::maintenance_client::MaintenanceClient;
use tenure_api::pb::etcdserverpb::{
    AlarmMember, AlarmRequest, CompactionRequest, HashKvRequest, HashRequest, PutRequest, RangeRequest,
    StatusRequest, StatusResponse,
};
use tenure_api::pb::mvccpb::KeyValue;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

/// Longer than a member ever keeps a request waiting.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

fn endpoint(port: u16) -> Endpoint {
    Endpoint::from_shared(format!("http://127.0.0.1:{port}")).expect("a URL")
}

/// For calls without a time limit.
pub(crate) fn stream_channel(port: u16) -> Channel {
    endpoint(port).connect_lazy()
}

/// Connects to one member, and reconnects when it is back.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) kv: KvClient<Channel>,
    pub(crate) lease: LeaseClient<Channel>,
    maintenance: MaintenanceClient<Channel>,
}

impl Client {
    pub(crate) fn new(port: u16) -> Client {
        let channel = endpoint(port).timeout(REQUEST_TIMEOUT).connect_lazy();
        let kv = KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
        let lease = LeaseClient::new(channel.clone());
        Client { kv, lease, maintenance: MaintenanceClient::new(channel) }
    }

    /// Puts a key; returns the revision of the put.
    pub(crate) async fn put(&self, key: &str, value: &str) -> Result<i64, Status> {
        let request = PutRequest {
            key: key.to_owned().into(),
            value: value.to_owned().into(),
            ..PutRequest::default()
        };
        let response = self.kv.clone().put(request).await?.into_inner();
        Ok(response.header.expect("a header").revision)
    }

    /// The key's value.
    pub(crate) async fn get(&self, key: &str) -> Result<Option<String>, Status> {
        let request = RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() };
        let response = self.kv.clone().range(request).await?.into_inner();
        Ok(response.kvs.first().map(|pair| String::from_utf8_lossy(&pair.value).into_owned()))
    }

    /// All pairs between two keys.
    pub(crate) async fn range(&self, start: &str, end: &str) -> Result<Vec<KeyValue>, Status> {
        let (key, range_end) = (start.to_owned().into(), end.to_owned().into());
        let request = RangeRequest { key, range_end, ..RangeRequest::default() };
        Ok(self.kv.clone().range(request).await?.into_inner().kvs)
    }

    pub(crate) async fn compact(&self, revision: i64) -> Result<(), Status> {
        let request = CompactionRequest { revision, physical: true };
        self.kv.clone().compact(request).await.map(drop)
    }

    pub(crate) async fn status(&self) -> Result<StatusResponse, Status> {
        Ok(self.maintenance.clone().status(StatusRequest {}).await?.into_inner())
    }

    /// The hash of the keys and their history up to a revision.
    pub(crate) async fn hash_kv(&self, revision: i64) -> Result<(u32, i64), Status> {
        let response = self.maintenance.clone().hash_kv(HashKvRequest { revision }).await?.into_inner();
        Ok((response.hash, response.compact_revision))
    }

    /// Lists alarms, raises or disarms one.
    pub(crate) async fn alarm(&self, request: AlarmRequest) -> Result<Vec<AlarmMember>, Status> {
        Ok(self.maintenance.clone().alarm(request).await?.into_inner().alarms)
    }

    /// The hash of the whole state.
    pub(crate) async fn hash(&self) -> Result<u32, Status> {
        Ok(self.maintenance.clone().hash(HashRequest {}).await?.into_inner().hash)
    }
}
