//! A copy of a member's data directory runs on the spare machine, which no member dials.

use std::rc::Rc;
use std::slice::from_ref;

use tenure_runtime::simulation::Filter;
use tenure_workload::{Environment, RETRY_DELAY, Rule};
use tokio::time::sleep;

use super::{let_members_meet, replace};
use crate::cluster::{Cluster, LIVENESS_BOUND};
use crate::faults;
use crate::server::Server;

/// Runs a copy of the first of `servers`, and stops it again. No write may be lost.
pub(super) async fn run_copy(cluster: &Cluster, servers: &[Rc<Server>]) {
    let (original, others) = servers.split_first().expect("a member");
    cluster.spare.member_name.replace(Some(original.name()));
    if others.is_empty() || cluster.percent(45) {
        run_beside(cluster, original, others).await;
    } else if cluster.percent(45) {
        move_and_return(cluster, original).await;
    } else {
        compete(cluster, original, others).await;
    }
    cluster.spare.member_name.replace(None);
}

/// The copy cannot reach one voter, so it must not displace the original, whatever else fails.
async fn run_beside(cluster: &Cluster, original: &Rc<Server>, others: &[Rc<Server>]) {
    tracing::info!("operator: runs a copy that misses a voter");
    let set_filter = |filter| {
        if let Some(voter) = others.first() {
            cluster.simulation.set_firewall(&cluster.spare.machine, &voter.machine, filter);
        }
    };
    set_filter(Some(Filter::Drop));
    if cluster.percent(60) {
        // With three members, each side would be a quorum.
        for near in [original].into_iter().chain(others.first()) {
            for far in others.iter().skip(1) {
                cluster.simulation.cut(&near.machine, &far.machine);
            }
        }
    }
    run_both(cluster, original).await;
    set_filter(None);
}

/// The copy reaches all voters, and replaces the original if they all lose contact with that.
async fn compete(cluster: &Cluster, original: &Rc<Server>, others: &[Rc<Server>]) {
    tracing::info!("operator: runs a copy that may win");
    original.is_healthy.set(false);
    original.was_rejected.set(false);
    if cluster.percent(50) {
        for other in others {
            cluster.simulation.cut(&original.machine, &other.machine);
        }
    }
    run_both(cluster, original).await;
    // The first round lets restarted members come back, so that the original meets them all.
    for _ in 0..2 {
        let_members_meet(cluster).await;
    }
    // A declared cluster replaces the original by itself.
    cluster.control_plane.replaceable.borrow_mut().insert(original.index);
    if original.was_rejected.get() {
        replace(cluster, from_ref(original)).await;
    }
    original.is_healthy.set(true);
}

async fn run_both(cluster: &Cluster, original: &Rc<Server>) {
    if cluster.percent(50) {
        original.stop().await;
    }
    cluster.spare.replace_data(Some(&original.copy_data()));
    cluster.spare.is_healthy.set(false);
    cluster.spare.start();
    let restart = async {
        cluster.pause(8000).await;
        original.start();
    };
    let faults = async {
        cluster.pause(8000).await;
        faults::inject(cluster, cluster.time_up_to(8000)).await;
    };
    tokio::join!(restart, faults);
    cluster.spare.stop().await;
}

/// The member moves without an update of its URLs, must serve there, and moves back.
async fn move_and_return(cluster: &Cluster, original: &Rc<Server>) {
    tracing::info!("operator: moves {}", original.name());
    let spare = &cluster.spare;
    move_data(original, spare).await;
    faults::inject(cluster, cluster.time_up_to(8000)).await;
    let serves = async {
        while !cluster.serves(spare).await {
            sleep(RETRY_DELAY).await;
        }
    };
    cluster
        .report
        .within(LIVENESS_BOUND, Rule::ServiceResumes, "a moved member serves", serves)
        .await;
    move_data(spare, original).await;
}

async fn move_data(from: &Server, to: &Rc<Server>) {
    from.stop().await;
    to.replace_data(Some(&from.copy_data()));
    to.is_healthy.set(true);
    to.start();
}
