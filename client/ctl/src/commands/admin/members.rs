//! Sends a request to every member, because each knows only its own clients.

use std::sync::OnceLock;

use futures_util::future::join_all;
use tenure_api::pb::etcdserverpb::cluster_client::ClusterClient;
use tenure_api::pb::etcdserverpb::{Member, MemberListRequest};
use tenure_api::pb::tenurepb::admin_client::AdminClient;
use tonic::{Code, Response, Status};

use crate::commands::cluster::{list_replicas, member_list};
use crate::connection::{self, Connection, Kind};
use crate::options::Options;
use crate::{Failure, exit};

pub(super) type Admin = AdminClient<Connection>;

/// Makes a call of the Admin service, and explains the error of a server that lacks the service.
async fn call_admin<T>(
    connection: Connection,
    call: &impl AsyncFn(Admin) -> Result<Response<T>, Status>,
) -> Result<T, Status> {
    match call(AdminClient::new(connection).max_decoding_message_size(usize::MAX)).await {
        Err(status) if status.code() == Code::Unimplemented => {
            Err(Status::unimplemented("this command needs Tenure; etcd has no such call"))
        }
        result => result.map(Response::into_inner),
    }
}

/// Sends a request to the first endpoint that can serve it.
pub(super) async fn ask_any<T>(
    options: &Options,
    kind: Kind,
    call: impl AsyncFn(Admin) -> Result<Response<T>, Status>,
) -> Result<T, Failure> {
    connection::request(options, kind, async |connection| call_admin(connection, &call).await).await
}

/// The responses of the members that could be asked.
pub(super) struct Responses<T> {
    /// Each response, with the name of its member.
    pub(super) received: Vec<(String, T)>,
    /// The failure to report after the output, if a member is missing from it.
    pub(super) completeness: Result<(), Failure>,
}

/// Sends a request to all members and read replicas concurrently. Fails if none responds.
pub(super) async fn ask_all<T>(
    options: &Options,
    call: impl AsyncFn(Admin) -> Result<Response<T>, Status>,
) -> Result<Responses<T>, Failure> {
    // Prompt for the password before the options are copied. Each login would take a password
    // check, which is slow on a member under load.
    options.credentials();
    let options = &Options { shared_token: Some(OnceLock::new()), ..options.clone() };
    let members = members(options).await?;
    let endpoints = options.endpoints()?;
    let ask = async |member: &Member| {
        let verified = async |connection: Connection| {
            let list = ClusterClient::new(connection.clone())
                .member_list(MemberListRequest::default())
                .await?;
            if list.into_inner().header.is_none_or(|header| header.member_id != member.id) {
                return Err(Status::unavailable("another member responds at its URL"));
            }
            call_admin(connection, &call).await
        };
        // The advertised URLs may be unreachable, as when an endpoint is a forwarded port.
        let mut first_error = None;
        for url in member.client_urls.iter().chain(endpoints) {
            match connection::request_at(options, url, &verified).await {
                Ok(response) => return Ok(response),
                Err(error) => _ = first_error.get_or_insert(error),
            }
        }
        Err(first_error.unwrap_or_default())
    };
    let mut received = Vec::new();
    let mut errors = Vec::new();
    for (member, result) in members.iter().zip(join_all(members.iter().map(ask)).await) {
        match result {
            Ok(response) => received.push((member.name.clone(), response)),
            Err(error) => errors.push(format!("member {}: {error}", member.name)),
        }
    }
    if received.is_empty() {
        return Err(Failure::new(exit::ERROR, errors.join("\n")));
    }
    let message = format!("the clients of these members are missing\n  {}", errors.join("\n  "));
    let completeness =
        if errors.is_empty() { Ok(()) } else { Err(Failure::new(exit::ERROR, message)) };
    Ok(Responses { received, completeness })
}

/// Lists the members and read replicas that have started.
async fn members(options: &Options) -> Result<Vec<Member>, Failure> {
    let mut members = member_list(options, false).await?.into_inner().members;
    let replicas =
        connection::request(options, Kind::Read, async |it| list_replicas(it, false).await).await;
    members.extend(replicas.into_iter().flat_map(|response| response.into_inner().members));
    members.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
    members.dedup_by_key(|member| member.id);
    members.retain(|member| !member.client_urls.is_empty());
    Ok(members)
}
