//! Sends a request to every member, because each knows only its own clients.

use std::sync::OnceLock;

use futures_util::future::join_all;
use tenure_api::pb::etcdserverpb::cluster_client::ClusterClient;
use tenure_api::pb::etcdserverpb::{Member, MemberListRequest, MemberListResponse};
use tenure_api::pb::tenurepb::admin_client::AdminClient;
use tonic::{Code, Response, Status};

use crate::commands::cluster::list_replicas;
use crate::connection::{self, Connection, Kind, describe, first_success, with_deadline};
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
    let ask = async |member: &Member| -> Result<T, String> {
        let verify = async |connection: Connection| {
            let list = member_list(connection.clone()).await?;
            if list.header.is_none_or(|header| header.member_id != member.id) {
                return Err(Status::unavailable("another member responds at its URL"));
            }
            Ok(connection)
        };
        // The advertised URLs may be unreachable, as when an endpoint is a forwarded port.
        let urls = member.client_urls.iter().chain(endpoints);
        let found = first_success(urls.map(|url| connection::request_at(options, url, &verify)));
        let connection = found.await.map_err(|mut errors| errors.swap_remove(0))?;
        // The call itself is made only once, because that of `kill` has an effect.
        let response = with_deadline(options.command_timeout, call_admin(connection, &call)).await;
        response.map_err(|status| describe(&status))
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
    let list = async |connection: Connection| {
        let mut members = member_list(connection.clone()).await?.members;
        let replicas = list_replicas(connection, false).await;
        members.extend(replicas.into_iter().flat_map(|response| response.into_inner().members));
        Ok(members)
    };
    let mut members = connection::request_hedged(options, list).await?;
    members.sort_by(|a, b| (&a.name, a.id).cmp(&(&b.name, b.id)));
    members.dedup_by_key(|member| member.id);
    members.retain(|member| !member.client_urls.is_empty());
    Ok(members)
}

async fn member_list(connection: Connection) -> Result<MemberListResponse, Status> {
    let response = ClusterClient::new(connection).member_list(MemberListRequest::default()).await;
    response.map(Response::into_inner)
}
