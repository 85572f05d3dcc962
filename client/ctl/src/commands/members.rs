//! The commands `member add|remove|update|promote|replace|set-priority`, which change the
//! membership, and `move-leader`, which transfers the leadership.
//!
//! Options for which etcd's requests have no field are sent as gRPC metadata, which etcd ignores.

use std::num::IntErrorKind;

use tenure_api::pb::etcdserverpb::cluster_client::ClusterClient;
use tenure_api::pb::etcdserverpb::maintenance_client::MaintenanceClient;
use tenure_api::pb::etcdserverpb::{
    Member, MemberAddRequest, MemberPromoteRequest, MemberRemoveRequest, MemberUpdateRequest,
    MoveLeaderRequest, ResponseHeader, StatusRequest,
};
use tenure_api::priority::{Priorities, SET_PRIORITY};
use tonic::Request;
use tonic::metadata::{Ascii, MetadataValue};

use super::cluster::{READ_REPLICA, list_replicas, member_list};
use crate::connection::{self, Connection, Kind};
use crate::options::Options;
use crate::output::ChangePrinter;
use crate::quote::quote;
use crate::{Failure, exit, print};

/// Arguments of `member add`.
#[derive(Clone, Debug, clap::Args)]
pub struct AddArguments {
    /// The name that the new member will have
    name: String,
    /// The peer URLs of the new member, separated by commas
    #[arg(
        long,
        value_name = "URLS",
        value_delimiter = ',',
        required = true,
        action = clap::ArgAction::Set
    )]
    peer_urls: Vec<String>,
    /// Keep it a learner until `member promote`; otherwise it becomes a voter as soon as it has
    /// caught up
    #[arg(long)]
    learner: bool,
    /// Make it a read replica: a learner that serves clients, and is never promoted
    #[arg(long, conflicts_with_all = ["learner", "votes"])]
    read_replica: bool,
    /// The voting weight of the new member, when it is promoted automatically
    #[arg(
        long,
        value_name = "COUNT",
        value_parser = clap::value_parser!(u32).range(1..),
        conflicts_with = "learner"
    )]
    votes: Option<u32>,
}

/// Arguments of `member remove`.
#[derive(Clone, Debug, clap::Args)]
pub struct RemoveArguments {
    /// The id of the member, as in `member list`
    id: String,
    /// Do it even if the reachable members would no longer be a quorum
    #[arg(long)]
    force: bool,
}

/// Arguments of `member update`.
#[derive(Clone, Debug, clap::Args)]
pub struct UpdateArguments {
    /// The id of the member, as in `member list`
    id: String,
    /// The new peer URLs of the member, separated by commas
    #[arg(
        long,
        value_name = "URLS",
        value_delimiter = ',',
        required = true,
        action = clap::ArgAction::Set
    )]
    peer_urls: Vec<String>,
}

/// Arguments of `member set-priority`.
#[derive(Clone, Debug, clap::Args)]
pub struct PriorityArguments {
    /// The id of the member, as in `member list`
    id: String,
    /// The new priority; every member begins with 0
    priority: u32,
}

/// Arguments of `member promote`.
#[derive(Clone, Debug, clap::Args)]
pub struct PromoteArguments {
    /// The id of the learner, as in `member list`
    id: String,
    /// The voting weight of the promoted member
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    votes: Option<u32>,
    /// Do it even if the reachable members would no longer be a quorum
    #[arg(long)]
    force: bool,
}

/// Arguments of `member replace`.
#[derive(Clone, Debug, clap::Args)]
pub struct ReplaceArguments {
    /// The id of the voter to be replaced
    old: String,
    /// The id of the learner that replaces it and gets its voting weight: added with
    /// `member add --learner`, started, and caught up
    new: String,
    /// Do it even if the reachable members would no longer be a quorum
    #[arg(long)]
    force: bool,
}

/// Arguments of `move-leader`.
#[derive(Clone, Debug, clap::Args)]
pub struct MoveLeaderArguments {
    /// The id of the new leader, as in `member list`
    id: String,
}

/// Parses a hexadecimal member id, with the same error messages as etcdctl.
fn parse_id(text: &str) -> Result<u64, Failure> {
    // Unlike Go's `ParseUint`, `from_str_radix` accepts a plus sign.
    let digits = if text.starts_with('+') { "" } else { text };
    u64::from_str_radix(digits, 16).map_err(|error| {
        let why = match error.kind() {
            IntErrorKind::PosOverflow => "value out of range",
            _ => "invalid syntax",
        };
        let why = format!("strconv.ParseUint: parsing {}: {why}", quote(text.as_bytes()));
        Failure::new(exit::BAD_ARGUMENTS, format!("bad member ID arg ({why}), expecting ID in Hex"))
    })
}

/// Wraps `message` in a request, with a metadata entry for each of `extras` that has a value.
fn with_metadata<T>(message: T, extras: &[(&'static str, Option<String>)]) -> Request<T> {
    let mut request = Request::new(message);
    for (name, value) in extras {
        let value = value.as_deref().and_then(|value| value.parse::<MetadataValue<Ascii>>().ok());
        if let Some(value) = value {
            request.metadata_mut().insert(*name, value);
        }
    }
    request
}

fn forced(force: bool) -> (&'static str, Option<String>) {
    ("tenure-force", force.then(|| "true".to_owned()))
}

fn votes(votes: Option<u32>) -> (&'static str, Option<String>) {
    ("tenure-votes", votes.map(|votes| votes.to_string()))
}

/// Runs `tenure member add`.
pub(crate) async fn add(options: &Options, arguments: &AddArguments) -> Result<(), Failure> {
    let printer = ChangePrinter::new(options)?;
    let AddArguments { name, peer_urls, learner, read_replica, .. } = arguments;
    let extras = [votes(arguments.votes), (READ_REPLICA, read_replica.then(|| "true".to_owned()))];
    let is_learner = *learner || *read_replica;
    let call = async |channel: Connection| {
        if *read_replica {
            // A server that ignores the metadata would add an ordinary learner.
            list_replicas(channel.clone(), false).await?;
        }
        let message = MemberAddRequest { peer_urls: peer_urls.clone(), is_learner };
        ClusterClient::new(channel).member_add(with_metadata(message, &extras)).await
    };
    let response = connection::request(options, Kind::Write, call).await?.into_inner();
    let added = response.member.clone().unwrap_or_default();
    let what = match (read_replica, added.is_learner) {
        (true, _) => "added as read replica to",
        (false, true) => "added as learner to",
        (false, false) => "added to",
    };
    let mut output =
        printer.change(what, added.id, response.header, Some(&added), &response.members);
    if printer.is_simple() {
        output.extend(environment(name, &added, &response.members, &peer_urls.join(",")));
    }
    print(&output)
}

/// Formats the environment variables with which the new member must be started.
fn environment(name: &str, added: &Member, members: &[Member], peer_urls: &str) -> Vec<u8> {
    let addresses = members.iter().flat_map(|member| {
        let name = if member.id == added.id { name } else { &member.name };
        member.peer_urls.iter().map(move |url| format!("{name}={url}"))
    });
    let cluster = addresses.collect::<Vec<_>>().join(",");
    let [name, cluster, peer_urls] = [name, &cluster, peer_urls].map(|text| quote(text.as_bytes()));
    format!(
        "\nETCD_NAME={name}\n\
         ETCD_INITIAL_CLUSTER={cluster}\n\
         ETCD_INITIAL_ADVERTISE_PEER_URLS={peer_urls}\n\
         ETCD_INITIAL_CLUSTER_STATE=\"existing\"\n"
    )
    .into_bytes()
}

/// Runs `tenure member remove`.
pub(crate) async fn remove(options: &Options, arguments: &RemoveArguments) -> Result<(), Failure> {
    let printer = ChangePrinter::new(options)?;
    let id = parse_id(&arguments.id)?;
    let force = arguments.force;
    let call = async |channel| {
        let request = with_metadata(MemberRemoveRequest { id }, &[forced(force)]);
        ClusterClient::new(channel).member_remove(request).await
    };
    let response = connection::request(options, Kind::Write, call).await?.into_inner();
    done(printer, "removed from", id, response.header, &response.members)
}

/// Runs `tenure member update`.
pub(crate) async fn update(options: &Options, arguments: &UpdateArguments) -> Result<(), Failure> {
    let printer = ChangePrinter::new(options)?;
    let id = parse_id(&arguments.id)?;
    let peer_urls = &arguments.peer_urls;
    let call = async |channel| {
        let request = MemberUpdateRequest { id, peer_urls: peer_urls.clone() };
        ClusterClient::new(channel).member_update(request).await
    };
    let response = connection::request(options, Kind::Write, call).await?.into_inner();
    done(printer, "updated in", id, response.header, &response.members)
}

/// Runs `tenure member set-priority`.
pub(crate) async fn set_priority(
    options: &Options,
    arguments: &PriorityArguments,
) -> Result<(), Failure> {
    let printer = ChangePrinter::new(options)?;
    let id = parse_id(&arguments.id)?;
    let priority = arguments.priority;
    let unsupported =
        || Failure::new(exit::ERROR, "the server has no election priorities: upgrade all members");
    let listed = member_list(options, true).await?;
    Priorities::from_metadata(listed.metadata()).ok_or_else(unsupported)?;
    // The update may reach another server, which ignores the metadata and sets the peer URLs.
    let member = listed.into_inner().members.into_iter().find(|member| member.id == id);
    let peer_urls = member.unwrap_or_default().peer_urls;
    let call = async |channel| {
        let message = MemberUpdateRequest { id, peer_urls: peer_urls.clone() };
        let request = with_metadata(message, &[(SET_PRIORITY, Some(priority.to_string()))]);
        ClusterClient::new(channel).member_update(request).await
    };
    let response = connection::request(options, Kind::Write, call).await?;
    Priorities::from_metadata(response.metadata()).ok_or_else(unsupported)?;
    let response = response.into_inner();
    done(printer, &format!("has priority {priority} in"), id, response.header, &response.members)
}

/// Runs `tenure member promote`.
pub(crate) async fn promote(
    options: &Options,
    arguments: &PromoteArguments,
) -> Result<(), Failure> {
    let id = parse_id(&arguments.id)?;
    let force = arguments.force;
    promote_with(options, id, "promoted in", &[forced(force), votes(arguments.votes)]).await
}

/// Runs `tenure member replace`.
pub(crate) async fn replace(
    options: &Options,
    arguments: &ReplaceArguments,
) -> Result<(), Failure> {
    let old = parse_id(&arguments.old)?;
    let new = parse_id(&arguments.new)?;
    let force = arguments.force;
    let extras = [forced(force), ("tenure-replaces", Some(format!("{old:x}")))];
    promote_with(options, new, &format!("has taken the place of {old:x} in"), &extras).await
}

async fn promote_with(
    options: &Options,
    id: u64,
    what: &str,
    extras: &[(&'static str, Option<String>)],
) -> Result<(), Failure> {
    let printer = ChangePrinter::new(options)?;
    let call = async |channel| {
        let request = with_metadata(MemberPromoteRequest { id }, extras);
        ClusterClient::new(channel).member_promote(request).await
    };
    let response = connection::request(options, Kind::Write, call).await?.into_inner();
    done(printer, what, id, response.header, &response.members)
}

fn done(
    printer: ChangePrinter,
    what: &str,
    id: u64,
    header: Option<ResponseHeader>,
    members: &[Member],
) -> Result<(), Failure> {
    print(&printer.change(what, id, header, None, members))
}

/// Runs `tenure move-leader`. The leader must be among the endpoints.
pub(crate) async fn move_leader(
    options: &Options,
    arguments: &MoveLeaderArguments,
) -> Result<(), Failure> {
    let printer = ChangePrinter::new(options)?;
    let target_id = parse_id(&arguments.id)?;
    for endpoint in options.endpoints()? {
        let call = async |channel| MaintenanceClient::new(channel).status(StatusRequest {}).await;
        let Ok(status) = connection::request_at(options, endpoint, call).await else { continue };
        let status = status.into_inner();
        let leader = status.leader;
        if status.header.unwrap_or_default().member_id != leader {
            continue;
        }
        let request = MoveLeaderRequest { target_id };
        let call = async |channel| MaintenanceClient::new(channel).move_leader(request).await;
        let moved = connection::request_at(options, endpoint, call).await;
        moved.map_err(|error| Failure::new(exit::ERROR, error))?;
        return print(&printer.moved_leader(leader, target_id));
    }
    let message = format!("no leader endpoint given at [{}]", options.endpoints()?.join(" "));
    Err(Failure::new(exit::BAD_ARGUMENTS, message))
}
