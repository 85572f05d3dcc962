//! Lets a server with an empty data directory add itself to its cluster, in deployments where no
//! operator runs `member add`, such as a StatefulSet.

use std::time::Duration;

use tenure_api::pb::etcdserverpb::cluster_client::ClusterClient;
use tenure_api::pb::etcdserverpb::{
    Member, MemberAddRequest, MemberListRequest, MemberRemoveRequest,
};

use crate::Failure;
use crate::connection::{self, Kind};
use crate::options::Options;
use crate::registry::ClientSettings;

/// The delay before a failed request is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A server with an empty data directory that wants to join a cluster.
pub struct Joiner<'a> {
    /// The server's member name.
    pub name: &'a str,
    /// The server's peer URLs.
    pub peer_urls: &'a [String],
    /// Whether the server bootstraps a new cluster if no existing cluster responds. Otherwise it
    /// waits for a response.
    pub may_bootstrap: bool,
    /// Whether this server is known to be a former member that has lost its data. If so, a member
    /// with this server's peer URLs is always removed and added again. Otherwise the server takes
    /// that member's place if the member has never started, as shown by its lack of client URLs.
    pub has_lost_data: bool,
}

impl Joiner<'_> {
    /// Adds this server to the cluster. If the cluster still lists the member that this server was
    /// before it lost its data, removes that member first.
    ///
    /// Returns the value for `--initial-cluster`, or `None` if the server should bootstrap a new
    /// cluster. Failed requests are retried indefinitely. `report` receives a message for each
    /// failure and for each membership change.
    pub async fn join(&self, service: ClientSettings, report: &dyn Fn(String)) -> Option<String> {
        let options = service.options();
        let mut may_bootstrap = self.may_bootstrap;
        let mut has_lost_data = self.has_lost_data;
        loop {
            let step = match list(&options).await {
                Ok(members) => {
                    may_bootstrap = false;
                    match members.iter().find(|member| self.is(member)) {
                        Some(own) if own.client_urls.is_empty() && !has_lost_data => {
                            return Some(self.initial_cluster(&members));
                        }
                        Some(former) => {
                            report(format!(
                                "removing member {:x}, whose data this server has lost",
                                former.id
                            ));
                            remove(&options, former.id).await
                        }
                        None => {
                            has_lost_data = false;
                            report("adding this server to the cluster".to_owned());
                            self.add(&options).await
                        }
                    }
                }
                Err(_) if may_bootstrap => return None,
                Err(failure) => Err(failure),
            };
            if let Err(failure) = step {
                report(format!(
                    "cannot join the cluster yet: {}",
                    failure.message.unwrap_or_default()
                ));
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    fn is(&self, member: &Member) -> bool {
        member.peer_urls.iter().any(|url| self.peer_urls.contains(url))
    }

    async fn add(&self, options: &Options) -> Result<(), Failure> {
        let request = MemberAddRequest { peer_urls: self.peer_urls.to_vec(), is_learner: false };
        let call =
            async |connection| ClusterClient::new(connection).member_add(request.clone()).await;
        connection::request(options, Kind::Write, call).await.map(drop)
    }

    /// Builds the value for `--initial-cluster` from the member list. The other members are named
    /// by their ids, because a member that has not started has no name yet.
    fn initial_cluster(&self, members: &[Member]) -> String {
        let entries = members.iter().flat_map(|member| {
            let name =
                if self.is(member) { self.name.to_owned() } else { format!("{:x}", member.id) };
            member.peer_urls.iter().map(move |url| format!("{name}={url}"))
        });
        entries.collect::<Vec<_>>().join(",")
    }
}

/// Lists the members with a linearizable read, which succeeds only if the cluster has a quorum.
pub(crate) async fn list(options: &Options) -> Result<Vec<Member>, Failure> {
    let call = async |connection| {
        ClusterClient::new(connection).member_list(MemberListRequest { linearizable: true }).await
    };
    Ok(connection::request(options, Kind::Read, call).await?.into_inner().members)
}

pub(crate) async fn remove(options: &Options, id: u64) -> Result<(), Failure> {
    let call = async |connection| {
        ClusterClient::new(connection).member_remove(MemberRemoveRequest { id }).await
    };
    connection::request(options, Kind::Write, call).await.map(drop)
}
