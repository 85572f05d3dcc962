//! Operator mistakes that a cluster must survive without losing a write. The clients keep running
//! meanwhile.

use std::rc::Rc;
use std::slice::from_ref;
use std::time::Duration;

use tenure_workload::Environment;
use tokio::time::sleep;

use super::copies::run_copy;
use super::withheld_snapshot::run_unless_withheld;
use super::{
    add_all, allow_empty_cluster, await_new_members, await_rejection, force, let_members_meet,
    partition, replace, start, stop, wipe,
};
use crate::cluster::Cluster;
use crate::coverage::Event;
use crate::faults;
use crate::plan::{Bootstrap, Fault, Mistake};
use crate::server::Server;

/// Starts the cluster's initial members in the way that `how` describes, and recovers from any
/// operator mistake that this involves.
pub(crate) async fn bootstrap(cluster: &Cluster, how: Bootstrap) {
    let mut servers = cluster.shuffled();
    if how != Bootstrap::Together {
        allow_empty_cluster(&servers);
    }
    match how {
        Bootstrap::Together => return start(cluster, &servers).await,
        Bootstrap::WithSecondCluster => unreachable!("it is played as a disaster"),
        Bootstrap::WithLateFounder => start(cluster, &servers[..2]).await,
        Bootstrap::WithUnmetFounder => {
            // The leader replicates to one founder, and then only to the other.
            for at in [0, 2] {
                cluster.simulation.cut(&servers[at].machine, &servers[1].machine);
            }
            start(cluster, &servers).await;
            sleep(Duration::from_secs(8)).await;
            if faults::leader(cluster).await.is_some_and(|leader| leader.index == servers[2].index)
            {
                servers.swap(0, 2);
            }
            // The empty founder will not vote, so the leader must reach it before stepping down. A
            // reverse connection would take too long.
            cluster.firewall.open_link(&servers[0], &servers[1]);
            servers[2].stop().await;
            cluster.simulation.heal();
        }
    }
    let [holder, wiped, third] = [0, 1, 2].map(|at| from_ref(&servers[at]));
    if !run_unless_withheld(cluster, &servers[..2], let_members_meet(cluster)).await {
        // Follow the advice: "Start any member that is down."
        start(cluster, third).await;
        return cluster.settle().await;
    }
    stop(holder).await;
    wipe(wiped).await;
    wiped[0].join_existing.set(cluster.percent(50));
    start(cluster, wiped).await;
    cluster.pause(8000).await;
    start(cluster, third).await;
    sleep(Duration::from_secs(8)).await;
    start(cluster, holder).await;
    await_rejection(cluster, wiped).await;
    sleep(Duration::from_secs(8)).await;
    if faults::leader(cluster).await.is_some() {
        return reject_and_replace(cluster, wiped).await;
    }
    // There is no leader: the wiped member was stopped before it contacted the third founder, which
    // therefore cannot know that the holder has all entries.
    holder[0].keep_leases.set(true);
    force(cluster, &holder[0]).await;
    holder[0].keep_leases.set(false);
    add_all(cluster, &servers[1..]).await;
    // `--force-new-cluster` only takes effect again after the member has started once without it.
    stop(holder).await;
    holder[0].force_new_cluster.set(false);
    start(cluster, holder).await;
    cluster.settle().await;
}

/// Makes a mistake, checks that it is detected, and repairs it. All members must be running.
pub(crate) async fn make(cluster: &Cluster, mistake: Mistake) {
    let_members_meet(cluster).await;
    let servers = cluster.shuffled();
    let [first, second] = [0, 1].map(|at| &servers[at % servers.len()]);
    cluster.note(Event::Mistake(mistake));
    tracing::info!("operator: {mistake:?}, first {}, second {}", first.name(), second.name());
    match mistake {
        Mistake::Replace => replace_during_faults(cluster, from_ref(first)).await,
        Mistake::Wipe => {
            let minority = &servers[..(servers.len() - 1) / 2];
            wipe(minority).await;
            for server in minority {
                server.join_existing.set(cluster.percent(30));
            }
            start_during_faults(cluster, minority).await;
            reject_and_replace(cluster, minority).await;
        }
        Mistake::RollBackCold | Mistake::RollBackHot => {
            roll_back(cluster, first, mistake == Mistake::RollBackHot).await;
        }
        Mistake::CopyToMember | Mistake::Swap => {
            stop(&servers[..2]).await;
            let copies = [first.copy_data(), second.copy_data()];
            let misplaced = &servers[..if mistake == Mistake::Swap { 2 } else { 1 }];
            for (server, copy) in misplaced.iter().zip(copies.iter().rev()) {
                server.replace_data(Some(copy));
                server.is_healthy.set(false);
            }
            start(cluster, &servers[..2]).await;
            await_rejection(cluster, misplaced).await;
            // Follow the advice: "Start each member on its own directory."
            stop(misplaced).await;
            let own = if mistake == Mistake::Swap {
                [second.copy_data(), first.copy_data()]
            } else {
                copies
            };
            for (server, copy) in misplaced.iter().zip(&own) {
                server.replace_data(Some(copy));
                server.is_healthy.set(true);
                server.start();
            }
        }
        Mistake::CopyToSpare => run_copy(cluster, &servers).await,
        Mistake::ForceAmongOthers => {
            first.stop().await;
            for is_forced in [true, false] {
                first.force_new_cluster.set(is_forced);
                first.is_healthy.set(!is_forced);
                first.was_rejected.set(false);
                first.start();
                if is_forced {
                    await_rejection(cluster, from_ref(first)).await;
                    first.stop().await;
                }
            }
        }
    }
    cluster.settle().await;
}

async fn roll_back(cluster: &Cluster, server: &Rc<Server>, is_hot: bool) {
    if !is_hot {
        server.stop().await;
    }
    let copy = server.copy_data();
    server.start();
    let_members_meet(cluster).await;
    server.stop().await;
    server.replace_data(Some(&copy));
    server.is_healthy.set(false);
    if is_hot {
        // Inject no faults: only the length of its log reveals the rollback, and the other members
        // would forget that length if they all crashed now.
        server.start();
    } else {
        start_during_faults(cluster, from_ref(server)).await;
    }
    reject_and_replace(cluster, from_ref(server)).await;
}

async fn start_during_faults(cluster: &Cluster, servers: &[Rc<Server>]) {
    let starts = async {
        cluster.pause(2000).await;
        start(cluster, servers).await;
    };
    tokio::join!(faults::inject(cluster, cluster.time_up_to(8000)), starts);
}

async fn reject_and_replace(cluster: &Cluster, servers: &[Rc<Server>]) {
    if cluster.control_plane.is_used.get() {
        await_new_members(cluster, servers).await;
    } else {
        await_rejection(cluster, servers).await;
        replace_during_faults(cluster, servers).await;
    }
    cluster.settle().await;
}

/// Replaces a member while the first peer that the new server asks for its id is isolated, and so
/// still lists the old member.
async fn replace_beside_stale_peer(cluster: &Cluster, replaced: &Rc<Server>) {
    let peer = &cluster.servers[usize::from(replaced.index == 0)];
    let mut others = cluster.servers.clone();
    others.retain(|other| other.index != peer.index && other.index != replaced.index);
    // The old member would relay for the peer.
    replaced.stop().await;
    partition(cluster, from_ref(peer), &others);
    replace(cluster, from_ref(replaced)).await;
    cluster.pause(1000).await;
    cluster.simulation.heal();
}

async fn replace_during_faults(cluster: &Cluster, servers: &[Rc<Server>]) {
    // With fewer members, the replacement would have no quorum.
    let can_isolate = cluster.servers.len() >= 5 && cluster.plan.faults.contains(&Fault::Isolate);
    let steps = async {
        match servers {
            [one] if can_isolate && cluster.percent(50) => {
                replace_beside_stale_peer(cluster, one).await;
            }
            _ => replace(cluster, servers).await,
        }
        // After such a crash, the new member gets its id from members that have not applied their
        // logs yet.
        faults::maybe_crash_all(cluster).await;
    };
    tokio::join!(faults::inject(cluster, cluster.time_up_to(6000)), steps);
}
