//! A simulated operator who makes mistakes with data directories, and then follows the advice in
//! the error messages.
//!
//! A server whose data directory is incomplete or belongs to another member must be rejected. A
//! healthy server must never be rejected, which the supervisor checks. Where the guarantees say
//! that a mistake cannot be detected, the operator either first lets the other members see the
//! server, or the mistake counts as a disaster, in which acknowledged writes may be lost.

mod copies;
mod declaration;
mod declared;
mod disasters;
mod forks;
mod kept_data;
mod learner;
mod mistakes;
mod read_replica;
mod recovery;
mod withheld_snapshot;

use std::rc::Rc;
use std::time::Duration;

use tenure_api::ApiError;
use tenure_api::pb::etcdserverpb::MemberListRequest;
use tenure_api::pb::etcdserverpb::cluster_client::ClusterClient;
use tenure_workload::{Client, Environment, RETRY_DELAY, Rule, error_of};
use tokio::time::{sleep, timeout};

pub(crate) use self::declared::DeclaredOperator;
pub(crate) use self::learner::with_learner;
pub(crate) use self::mistakes::{bootstrap, make};
pub(crate) use self::read_replica::run_read_replica;
pub(crate) use self::recovery::RecoveryOperator;
use crate::cluster::{Cluster, LIVENESS_BOUND};
use crate::coverage::Event;
use crate::faults;
use crate::plan::Feature;
use crate::server::{PEER_PORT, Server, url};

/// A wait that gives the supervisors of a declared cluster enough rounds to make a wrong decision.
const OBSERVATION_TIME: Duration = Duration::from_secs(9);

/// Installs the new release on all machines, and restarts some or all members.
pub(crate) async fn upgrade(cluster: &Cluster) {
    // Wait for the bootstrap, because all founders of a cluster must run the same release.
    cluster.settle().await;
    tracing::info!("operator: upgrades");
    cluster.note(Event::Feature(Feature::Upgrade));
    for server in cluster.servers.iter().chain([&cluster.spare]) {
        server.is_upgraded.set(true);
    }
    for server in cluster.shuffled() {
        if cluster.percent(85) {
            server.stop().await;
            server.start();
            cluster.pause(2000).await;
        }
    }
}

/// Waits until the healthy members serve requests, and then sleeps for 3 s. That gives them time to
/// connect and to learn the length of each other's logs, but does not check that they have.
async fn let_members_meet(cluster: &Cluster) {
    cluster.settle().await;
    sleep(Duration::from_secs(3)).await;
}

async fn stop(servers: &[Rc<Server>]) {
    for server in servers {
        server.stop().await;
    }
}

/// Starts servers at slightly different times.
async fn start(cluster: &Cluster, servers: &[Rc<Server>]) {
    for server in servers {
        if server.join_existing.get() {
            cluster.firewall.let_dial(server);
        }
        server.start();
        if cluster.percent(50) {
            cluster.pause(300).await;
        }
    }
}

/// Lets stopped servers begin an empty cluster without the other initial members.
fn allow_empty_cluster(servers: &[Rc<Server>]) {
    for server in servers {
        server.allow_empty_cluster();
    }
}

/// Stops the servers and empties their data directories. Clears their `is_healthy`, so that it is
/// not a violation if the cluster later rejects them.
async fn wipe(servers: &[Rc<Server>]) {
    for server in servers {
        server.stop().await;
        server.replace_data(None);
        server.is_healthy.set(false);
    }
}

/// Waits until each of `servers` has exited because its data directory or its flags were rejected.
/// Then sleeps for up to 3 s, during which their supervisors may restart them. Call this only while
/// no faults are injected.
///
/// A process of a declared cluster does not exit. It must stop serving, or get a new member.
async fn await_rejection(cluster: &Cluster, servers: &[Rc<Server>]) {
    if servers.iter().any(|server| server.is_declared()) {
        sleep(OBSERVATION_TIME).await;
    }
    for server in servers {
        let rejected = async {
            while !is_rejected(cluster, server).await {
                sleep(RETRY_DELAY).await;
            }
        };
        // After a disaster, only one of two servers may know the other's address or id, so the
        // direction matters.
        let rejected = async {
            tokio::pin!(rejected);
            if timeout(LIVENESS_BOUND / 3, &mut rejected).await.is_err() {
                if cluster.recovered_at.get().is_none() {
                    cluster.firewall.reverse_all();
                }
                rejected.await;
            }
        };
        let what = format!("{} is rejected", server.name());
        cluster.report.within(LIVENESS_BOUND, Rule::UnfitMemberStops, &what, rejected).await;
    }
    cluster.pause(3000).await;
}

async fn is_rejected(cluster: &Cluster, server: &Server) -> bool {
    if server.is_declared() {
        !cluster.serves(server).await || server.member_id() != server.started_member.get()
    } else {
        server.was_rejected.get()
    }
}

/// Waits until a declared cluster has given each of `servers` a new member, in place of the data
/// that the operator has given it.
async fn await_new_members(cluster: &Cluster, servers: &[Rc<Server>]) {
    for server in servers {
        let replaced = async {
            while server.member_id().is_none_or(|id| Some(id) == server.given_member.get()) {
                sleep(RETRY_DELAY).await;
            }
        };
        let what = format!("{} is replaced", server.name());
        cluster.report.within(LIVENESS_BOUND, Rule::UnfitMemberStops, &what, replaced).await;
        server.is_healthy.set(true);
    }
}

/// Removes the member on `server`, and stops its process, to make room for another kind of member.
async fn retire(cluster: &Cluster, server: &Server) {
    // A declared cluster would add a running process again.
    if server.is_declared() {
        server.stop().await;
    }
    remove(cluster, server).await;
    server.stop().await;
}

/// Partitions the servers in `one` from those in `other`.
fn partition(cluster: &Cluster, one: &[Rc<Server>], other: &[Rc<Server>]) {
    for first in one {
        tracing::info!("fault: {} is behind a partition", first.name());
        for second in other {
            cluster.simulation.cut(&first.machine, &second.machine);
        }
    }
}

/// Removes the member at a server's address from the cluster.
pub(crate) async fn remove(cluster: &Cluster, server: &Server) {
    tracing::info!("operator: removes {}", server.name());
    server.is_healthy.set(false);
    let peer_url = url(server.index, PEER_PORT).to_string();
    let remove = async |client: Client| {
        let request = MemberListRequest { linearizable: true };
        let members = client
            .with_timeout(ClusterClient::new(client.grpc()).member_list(request))
            .await
            .ok()?
            .members;
        match members.iter().find(|member| member.peer_urls.contains(&peer_url)) {
            Some(member) => client.remove_member(member.id).await.ok(),
            None => Some(()),
        }
    };
    cluster.retry(remove).await;
}

/// Adds a member with a server's peer URL to the cluster's membership, without starting the server.
async fn announce(cluster: &Cluster, server: &Server) {
    tracing::info!("operator: adds {}", server.name());
    let peer_url = url(server.index, PEER_PORT).to_string();
    let add = async |client: Client| match client.add_member(&peer_url).await {
        Ok(()) => Some(()),
        Err(status) => (error_of(&status) == Some(ApiError::PeerUrlExist)).then_some(()),
    };
    cluster.retry(add).await;
}

/// Adds a server as a new member, and starts it with an empty directory.
pub(crate) async fn add(cluster: &Cluster, server: &Rc<Server>) {
    server.stop().await;
    server.replace_data(None);
    announce(cluster, server).await;
    cluster.firewall.let_dial(server);
    server.join_existing.set(true);
    server.force_new_cluster.set(false);
    server.is_healthy.set(true);
    server.start();
}

/// Replaces members by following the advice in the server's error message: "Remove this member from
/// the cluster, empty its data directory and add it again."
async fn replace(cluster: &Cluster, servers: &[Rc<Server>]) {
    let steps = async {
        for server in servers {
            remove(cluster, server).await;
        }
        for server in servers {
            add(cluster, server).await;
        }
    };
    cluster
        .report
        .within(2 * LIVENESS_BOUND, Rule::AdviceWorks, "members are replaced", steps)
        .await;
}

/// Forces a new cluster from `survivor` by following the advice in the server's error message:
/// "Stop all members, and restart the one with the latest data with --force-new-cluster."
async fn force(cluster: &Cluster, survivor: &Rc<Server>) {
    stop(&cluster.servers).await;
    tracing::info!("operator: forces {}", survivor.name());
    cluster.servers.iter().for_each(|server| server.is_healthy.set(server.index == survivor.index));
    survivor.force_new_cluster.set(true);
    survivor.is_read_replica.set(false);
    cluster.forced_clusters.update(|count| count + 1);
    despite_faults(cluster, async { survivor.start() }).await;
    cluster.settle().await;
}

/// Runs one step of a recovery. If the plan has `FaultyRecoveries`, may inject faults meanwhile.
async fn despite_faults(cluster: &Cluster, step: impl Future<Output = ()>) {
    if cluster.percent(60) && cluster.uses(Feature::FaultyRecoveries) {
        tokio::join!(step, faults::inject(cluster, cluster.time_up_to(6000)));
    } else {
        step.await;
    }
}

/// Adds the servers as new members, one by one, to a cluster that was started with
/// `--force-new-cluster`.
async fn add_all(cluster: &Cluster, servers: &[Rc<Server>]) {
    let steps = async {
        for server in servers {
            let added = add(cluster, server);
            cluster
                .report
                .within(LIVENESS_BOUND, Rule::AdviceWorks, "a member is added", added)
                .await;
        }
    };
    despite_faults(cluster, steps).await;
    cluster.settle().await;
}
