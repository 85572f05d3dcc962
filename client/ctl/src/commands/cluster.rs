//! The commands `status`, `hash` and `endpoint health`, which query each endpoint, and `member
//! list`, which queries the cluster.

use std::time::Instant;

use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::cluster_client::ClusterClient;
use tenure_api::pb::etcdserverpb::kv_client::KvClient;
use tenure_api::pb::etcdserverpb::maintenance_client::MaintenanceClient;
use tenure_api::pb::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, HashKvRequest, HashKvResponse, MemberListRequest,
    MemberListResponse, RangeRequest, StatusRequest, StatusResponse,
};
use tenure_api::priority::Priorities;
use tokio::task::LocalSet;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};

use crate::connection::{self, Connection, Kind};
use crate::operations::Consistency;
use crate::options::Options;
use crate::output::reports::{EndpointResponse, Health};
use crate::output::{EndpointPrinter, MembersPrinter};
use crate::znodes::has_znodes;
use crate::{Failure, exit, print, stderr};

/// The metadata key with which a request adds or lists read replicas.
pub(super) const READ_REPLICA: &str = "tenure-read-replica";

/// Arguments of `status`.
#[derive(Clone, Debug, clap::Args)]
pub struct StatusArguments {
    /// Use all members of the cluster instead of the endpoints
    #[arg(long)]
    cluster: bool,
}

/// Arguments of `hash`.
#[derive(Clone, Debug, clap::Args)]
pub struct HashArguments {
    /// Use all members of the cluster instead of the endpoints
    #[arg(long)]
    cluster: bool,
    /// Hash the history up to this revision; 0 for all of it
    #[arg(long, value_name = "REVISION", default_value_t = 0)]
    rev: i64,
}

/// Arguments of `member list`.
#[derive(Clone, Debug, clap::Args)]
pub struct MembersArguments {
    /// Consistency: linearizable (l), or serializable (s), which may be stale
    #[arg(long, value_name = "l|s", default_value = "l")]
    consistency: Consistency,
    /// List only the read replicas
    #[arg(long)]
    read_replicas: bool,
}

/// Arguments of `endpoint health`.
#[derive(Clone, Debug, clap::Args)]
pub struct HealthArguments {
    /// Use all members of the cluster instead of the endpoints
    #[arg(long)]
    cluster: bool,
}

/// Runs `tenure endpoint health`. All endpoints are checked concurrently, since the check of a dead
/// endpoint fails only after a timeout.
pub(crate) async fn health(options: &Options, arguments: &HealthArguments) -> Result<(), Failure> {
    let printer = EndpointPrinter::new(options)?;
    let endpoints = endpoints(options, arguments.cluster).await?;
    let tasks = LocalSet::new();
    let ask = |endpoint| {
        let options = options.clone();
        tasks.spawn_local(async move { health_of(&options, endpoint).await })
    };
    let asked: Vec<_> = endpoints.into_iter().map(ask).collect();
    tasks.await;
    let mut responses = Vec::new();
    for response in asked {
        responses
            .push(response.await.map_err(|error| Failure::new(exit::ERROR, error.to_string()))?);
    }
    let (output, errors) = printer.health(&responses);
    print(&output)?;
    stderr::write(&String::from_utf8_lossy(&errors));
    let is_well = responses.iter().all(|response| response.error.is_none());
    if is_well { Ok(()) } else { Err(Failure::new(exit::ERROR, "unhealthy cluster")) }
}

/// Checks one endpoint. It is healthy if it serves a linearizable read and reports no alarm.
async fn health_of(options: &Options, endpoint: Endpoint) -> Health {
    let began = Instant::now();
    let range = RangeRequest { key: "health".into(), ..RangeRequest::default() };
    let read = async |channel| KvClient::new(channel).range(range.clone()).await;
    let mut error = endpoint.request(options, read).await.err();
    let took = began.elapsed();
    // As in etcdctl, "permission denied" counts as a successful read.
    error = error.filter(|error| *error != ApiError::PermissionDenied.to_string());
    if error.is_none() {
        let list =
            async |channel| MaintenanceClient::new(channel).alarm(AlarmRequest::default()).await;
        error = match connection::request_at(options, &endpoint.url, list).await {
            Err(_) => Some("Unable to fetch the alarm list".to_owned()),
            Ok(response) => describe_alarms(&response.into_inner().alarms),
        };
    }
    Health { endpoint: endpoint.url, took, error }
}

fn describe_alarms(alarms: &[AlarmMember]) -> Option<String> {
    let name = |alarm: &AlarmMember| match alarm.alarm() {
        AlarmType::Nospace => "NOSPACE ",
        AlarmType::Corrupt => "CORRUPT ",
        AlarmType::None => "UNKNOWN ",
    };
    (!alarms.is_empty())
        .then(|| format!("Active Alarm(s): {}", alarms.iter().map(name).collect::<String>()))
}

/// Runs `tenure status`.
pub(crate) async fn status(options: &Options, arguments: &StatusArguments) -> Result<(), Failure> {
    let printer = EndpointPrinter::new(options)?;
    let mut responses: Vec<EndpointResponse<StatusResponse>> = Vec::new();
    let mut last_error = None;
    for endpoint in endpoints(options, arguments.cluster).await? {
        let call = async |channel| MaintenanceClient::new(channel).status(StatusRequest {}).await;
        let result = endpoint.request(options, call).await;
        let endpoint = endpoint.url;
        match result {
            Ok(response) => {
                responses.push(EndpointResponse { endpoint, response: response.into_inner() });
            }
            Err(error) => {
                stderr::print_line(&format!(
                    "Failed to get the status of endpoint {endpoint} ({error})"
                ));
                last_error = Some(error);
            }
        }
    }
    print(&printer.status(&responses))?;
    // Each failure has been reported already.
    last_error.map_or(Ok(()), |_| Err(Failure::silent(exit::ERROR)))
}

/// Runs `tenure hash`.
pub(crate) async fn hash(options: &Options, arguments: &HashArguments) -> Result<(), Failure> {
    let printer = EndpointPrinter::new(options)?;
    let mut responses: Vec<EndpointResponse<HashKvResponse>> = Vec::new();
    let mut last_error = None;
    for endpoint in endpoints(options, arguments.cluster).await? {
        let request = HashKvRequest { revision: arguments.rev };
        let call = async |channel| MaintenanceClient::new(channel).hash_kv(request).await;
        let result = endpoint.request(options, call).await;
        let endpoint = endpoint.url;
        match result {
            Ok(response) => {
                responses.push(EndpointResponse { endpoint, response: response.into_inner() });
            }
            Err(error) => {
                stderr::print_line(&format!(
                    "Failed to get the hash of endpoint {endpoint} ({error})"
                ));
                last_error = Some(error);
            }
        }
    }
    print(&printer.hash(&responses))?;
    if let Some(first) = responses.first()
        && connection::request_at(options, &first.endpoint, has_znodes).await == Ok(true)
    {
        stderr::print_line(
            "Note: the hash covers only the keys. The members compare their znodes themselves, and \
             `tenure alarm list` shows a difference as CORRUPT.",
        );
    }
    last_error.map_or(Ok(()), |error| Err(Failure::new(exit::ERROR, error)))
}

/// Runs `tenure member list`.
pub(crate) async fn members(
    options: &Options,
    arguments: &MembersArguments,
) -> Result<(), Failure> {
    let printer = MembersPrinter::new(options);
    let linearizable = arguments.consistency == Consistency::Linearizable;
    let response = if arguments.read_replicas {
        let call = async |channel| list_replicas(channel, linearizable).await;
        connection::request(options, Kind::Read, call).await?
    } else {
        member_list(options, linearizable).await?
    };
    let priorities = Priorities::from_metadata(response.metadata()).unwrap_or_default();
    print(&printer.members(response.get_ref(), &priorities))
}

pub(super) async fn member_list(
    options: &Options,
    linearizable: bool,
) -> Result<Response<MemberListResponse>, Failure> {
    let request = MemberListRequest { linearizable };
    let call = async |channel| ClusterClient::new(channel).member_list(request).await;
    connection::request(options, Kind::Read, call).await
}

/// Lists the read replicas. Fails if the server does not support them.
pub(super) async fn list_replicas(
    channel: Connection,
    linearizable: bool,
) -> Result<Response<MemberListResponse>, Status> {
    let mut request = Request::new(MemberListRequest { linearizable });
    request.metadata_mut().insert(READ_REPLICA, MetadataValue::from_static("true"));
    let response = ClusterClient::new(channel).member_list(request).await?;
    if !response.metadata().contains_key(READ_REPLICA) {
        return Err(Status::unimplemented("this server does not support read replicas"));
    }
    Ok(response)
}

/// An endpoint to query.
pub(crate) struct Endpoint {
    pub(crate) url: String,
    /// The member that advertises the URL, if it is from the list of members.
    member_id: Option<u64>,
}

impl Endpoint {
    /// Makes a call at this endpoint. Fails if another member responds than the one that advertises
    /// it, as when the members of several hosts all advertise a loopback address.
    pub(crate) async fn request<T>(
        &self,
        options: &Options,
        call: impl AsyncFn(Connection) -> Result<T, Status>,
    ) -> Result<T, String> {
        let verified = async |channel: Connection| {
            if let Some(id) = self.member_id {
                let mut client = ClusterClient::new(channel.clone());
                let list = client.member_list(MemberListRequest::default()).await?.into_inner();
                if list.header.is_some_and(|header| header.member_id != id) {
                    let why = format!("another member responds at the URL of member {id:x}");
                    return Err(Status::unavailable(why));
                }
            }
            call(channel).await
        };
        connection::request_at(options, &self.url, verified).await
    }
}

/// Returns the endpoints to query: those in the options, or with `of_cluster` (`--cluster`) the
/// client URLs of all members.
pub(crate) async fn endpoints(
    options: &Options,
    of_cluster: bool,
) -> Result<Vec<Endpoint>, Failure> {
    if !of_cluster {
        let urls = options.endpoints()?.iter().cloned();
        return Ok(urls.map(|url| Endpoint { url, member_id: None }).collect());
    }
    let mut endpoints = Vec::new();
    for member in member_list(options, true).await?.into_inner().members {
        let member_id = Some(member.id);
        endpoints.extend(member.client_urls.into_iter().map(|url| Endpoint { url, member_id }));
    }
    Ok(endpoints)
}
