//! The Cluster service: the member list, and membership changes.
//!
//! The member list comes from the Raft configuration, which contains the members, their votes, and
//! their names and URLs.

use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb as pb;
use tenure_api::priority::{Priorities, SET_PRIORITY};
use tenure_net::Url;
use tenure_raft::{Configuration, Learner, NodeId};
use tenure_replica::{MemberChange, MemberInfo};
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};

use crate::convert::{response, to_status};
use crate::handle::Handle;

/// Returns all members of a configuration as protobuf messages, ordered by id.
fn list(configuration: &Configuration) -> Vec<pb::Member> {
    let member = |id: NodeId| {
        response::member(
            id,
            MemberInfo::from_configuration(configuration, id),
            !configuration.is_voter(id),
        )
    };
    configuration.members().map(member).collect()
}

/// Returns a response with the members' election priorities in its metadata.
fn with_priorities<T>(message: T, configuration: &Configuration) -> Response<T> {
    let priority = |id: NodeId| {
        (id.as_u64(), MemberInfo::from_configuration(configuration, id).election_priority)
    };
    let mut response = Response::new(message);
    Priorities(configuration.members().map(priority).collect()).add_to(response.metadata_mut());
    response
}

/// The handlers of the Cluster service.
#[derive(Clone)]
pub(crate) struct ClusterService {
    pub(crate) handle: Handle,
}

// Metadata keys for the options that etcd's requests have no field for.
const FORCE: &str = "tenure-force";
const VOTES: &str = "tenure-votes";
const REPLACES: &str = "tenure-replaces";
const READ_REPLICA: &str = "tenure-read-replica";

/// Tenure's additional options for a membership change, from the request's metadata.
struct ChangeOptions {
    force: bool,
    votes: Option<u32>,
    replaces: Option<NodeId>,
}

impl ChangeOptions {
    fn from_request<T>(request: &Request<T>) -> Result<ChangeOptions, Status> {
        let text =
            |name| request.metadata().get(name).map(|value| value.to_str().unwrap_or_default());
        let invalid = |name, what| Status::invalid_argument(format!("{name} must be {what}"));
        let votes = text(VOTES).map(|votes| votes.parse().ok().filter(|&votes| votes > 0));
        let replaces =
            text(REPLACES).map(|id| u64::from_str_radix(id, 16).ok().and_then(NodeId::new));
        Ok(ChangeOptions {
            force: text(FORCE) == Some("true"),
            votes: votes
                .map(|votes| votes.ok_or_else(|| invalid(VOTES, "a number of votes")))
                .transpose()?,
            replaces: replaces
                .map(|id| id.ok_or_else(|| invalid(REPLACES, "a hexadecimal member id")))
                .transpose()?,
        })
    }
}

/// Whether a request to add or list members is about read replicas.
fn is_for_replicas<T>(request: &Request<T>) -> bool {
    request.metadata().get(READ_REPLICA).is_some_and(|value| value == "true")
}

/// Validates peer URLs, and returns them sorted, as etcd does. The list must not be empty.
fn peer_urls(texts: &[String]) -> Result<Vec<String>, ApiError> {
    let urls = texts.iter().map(|text| text.parse::<Url>()).collect::<Result<Vec<_>, _>>();
    let urls = urls.ok().filter(|urls| !urls.is_empty()).ok_or(ApiError::MemberBadUrls)?;
    let mut texts: Vec<String> = urls.iter().map(Url::to_string).collect();
    texts.sort();
    Ok(texts)
}

fn node_id(id: u64) -> Result<NodeId, ApiError> {
    NodeId::new(id).ok_or(ApiError::MemberNotFound)
}

/// Makes a membership change on behalf of the handle's caller. Returns the header for the response,
/// and the new member list.
async fn make(
    handle: &Handle,
    change: MemberChange,
    force: bool,
) -> Result<(pb::ResponseHeader, Vec<pb::Member>), Status> {
    if handle.service.predecessor().is_some() {
        return Err(Status::failed_precondition(
            "this member follows an etcd: send membership changes to an etcd member",
        ));
    }
    // The leader sends its whole state to a member's URLs.
    if matches!(change, MemberChange::Add { .. } | MemberChange::Update { .. }) {
        handle.service.permit_promotion().await.map_err(to_status)?;
    }
    handle.service.change_members(change, force).await.map_err(to_status)?;
    Ok((
        handle.responder_now().cluster_header(),
        list(&handle.status().await?.replica.configuration),
    ))
}

/// Sets a member's election priority, given in decimal, on behalf of the handle's caller.
async fn set_priority(
    handle: &Handle,
    id: NodeId,
    priority: &str,
) -> Result<Response<pb::MemberUpdateResponse>, Status> {
    let priority = priority.parse().map_err(|_| {
        Status::invalid_argument(format!("{SET_PRIORITY} must be a number from 0 to {}", u32::MAX))
    })?;
    let (header, members) = make(handle, MemberChange::SetPriority { id, priority }, false).await?;
    let message = pb::MemberUpdateResponse { header: Some(header), members };
    Ok(with_priorities(message, &handle.status().await?.replica.configuration))
}

/// The methods of the gRPC service `Cluster`.
impl ClusterService {
    pub(crate) async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> Result<Response<pb::MemberListResponse>, Status> {
        self.handle.admit(&request)?;
        if request.get_ref().linearizable {
            self.handle.read().await?;
        }
        let status = self.handle.status().await?;
        let responder = self.handle.responder(status.replica.raft.hard_state.current_term.0);
        let configuration = &status.replica.configuration;
        let mut response =
            with_priorities(responder.member_list(list(configuration)), configuration);
        if is_for_replicas(&request) {
            let is_replica = |id| node_id(id).is_ok_and(|id| configuration.is_read_replica(id));
            response.get_mut().members.retain(|member| is_replica(member.id));
            // The echo distinguishes this server from one that ignores the key.
            response.metadata_mut().insert(READ_REPLICA, MetadataValue::from_static("true"));
        }
        Ok(response)
    }

    pub(crate) async fn member_add(
        &self,
        request: Request<pb::MemberAddRequest>,
    ) -> Result<Response<pb::MemberAddResponse>, Status> {
        self.handle.admit(&request)?;
        let ChangeOptions { force, votes, .. } = ChangeOptions::from_request(&request)?;
        let pb::MemberAddRequest { peer_urls: texts, is_learner } = request.get_ref().clone();
        let peer_urls = peer_urls(&texts)?;
        // A random id is unique in practice. etcd derives its ids from a hash that includes the
        // time.
        let id = node_id(self.handle.service.host().random())?;
        let learner = match (is_learner, is_for_replicas(&request)) {
            (false, false) => Learner::Joins { votes: votes.unwrap_or(1) },
            (true, false) => Learner::Waits,
            (true, true) => Learner::Stays,
            (false, true) => {
                return Err(Status::invalid_argument(format!("{READ_REPLICA} needs isLearner")));
            }
        };
        let change = MemberChange::Add { id, peer_urls: peer_urls.clone(), learner };
        let (header, members) = make(&self.handle, change, force).await?;
        let member = pb::Member { id: id.as_u64(), peer_urls, is_learner, ..pb::Member::default() };
        Ok(Response::new(pb::MemberAddResponse {
            header: Some(header),
            member: Some(member),
            members,
        }))
    }

    pub(crate) async fn member_remove(
        &self,
        request: Request<pb::MemberRemoveRequest>,
    ) -> Result<Response<pb::MemberRemoveResponse>, Status> {
        self.handle.admit(&request)?;
        let ChangeOptions { force, .. } = ChangeOptions::from_request(&request)?;
        let id = node_id(request.get_ref().id)?;
        let (header, members) = make(&self.handle, MemberChange::Remove { id }, force).await?;
        Ok(Response::new(pb::MemberRemoveResponse { header: Some(header), members }))
    }

    pub(crate) async fn member_update(
        &self,
        request: Request<pb::MemberUpdateRequest>,
    ) -> Result<Response<pb::MemberUpdateResponse>, Status> {
        self.handle.admit(&request)?;
        let pb::MemberUpdateRequest { id, peer_urls: texts } = request.get_ref().clone();
        if let Some(priority) = request.metadata().get(SET_PRIORITY) {
            let priority = priority.to_str().unwrap_or_default();
            return set_priority(&self.handle, node_id(id)?, priority).await;
        }
        // etcd accepts any text here, but a member with an invalid URL would be unreachable for its
        // peers.
        let change = MemberChange::Update { id: node_id(id)?, peer_urls: peer_urls(&texts)? };
        let (header, members) = make(&self.handle, change, false).await?;
        Ok(Response::new(pb::MemberUpdateResponse { header: Some(header), members }))
    }

    pub(crate) async fn member_promote(
        &self,
        request: Request<pb::MemberPromoteRequest>,
    ) -> Result<Response<pb::MemberPromoteResponse>, Status> {
        self.handle.admit(&request)?;
        let ChangeOptions { force, votes, replaces } = ChangeOptions::from_request(&request)?;
        let change = MemberChange::Promote { id: node_id(request.get_ref().id)?, votes, replaces };
        let (header, members) = make(&self.handle, change, force).await?;
        Ok(Response::new(pb::MemberPromoteResponse { header: Some(header), members }))
    }
}
