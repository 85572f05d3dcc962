//! How a server with an empty data directory adds itself to its cluster, where no operator does
//! that: in a StatefulSet, for example.

use std::time::Duration;

use tenure_api::pb::etcdserverpb::cluster_client::ClusterClient;
use tenure_api::pb::etcdserverpb::{
    Member, MemberAddRequest, MemberListRequest, MemberRemoveRequest,
};

use crate::Failure;
use crate::connection::{self, Kind};
use crate::options::Options;
use crate::registry::Service;

/// The pause after a request that has failed.
const RETRY: Duration = Duration::from_secs(1);

/// A server without data.
pub struct Applicant<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its peer URLs.
    pub peer_urls: &'a [String],
    /// Whether it bootstraps a new cluster if none responds. Otherwise it waits.
    pub may_bootstrap: bool,
    /// Whether a member with its URLs is known to have lost its data, though it may not have
    /// published its client URLs.
    pub has_lost_data: bool,
}

impl Applicant<'_> {
    /// Has the cluster add this server, after it has removed the member that the server was before.
    /// Returns the value for `--initial-cluster`; none if it is to bootstrap a cluster. Failed
    /// requests are retried indefinitely; `report` is notified of them, and of each change.
    pub async fn join(&self, service: Service, report: &dyn Fn(String)) -> Option<String> {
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
                tokio::time::sleep(RETRY).await;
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

    /// A member that has not started has no name yet.
    fn initial_cluster(&self, members: &[Member]) -> String {
        let entries = members.iter().flat_map(|member| {
            let name =
                if self.is(member) { self.name.to_owned() } else { format!("{:x}", member.id) };
            member.peer_urls.iter().map(move |url| format!("{name}={url}"))
        });
        entries.collect::<Vec<_>>().join(",")
    }
}

/// The members, from a cluster that has a quorum.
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
