//! Changes of a cluster's declaration, of which each member reads its own copy.

use std::rc::Rc;

use tenure_supervisor::{Declaration, DeclaredMember, Recovery, RecoverySource};
use tenure_workload::Environment;
use tokio::time::{Instant, sleep_until};

use crate::cluster::Cluster;
use crate::plan::Feature;
use crate::platform::StaleCopy;
use crate::server::{PEER_PORT, Server, url};

/// Changes the declaration. With `LateDeclarations`, some servers see the change seconds later.
pub(super) fn edit<T>(cluster: &Cluster, change: impl FnOnce(&mut Declaration) -> T) -> T {
    let control_plane = &cluster.control_plane;
    for server in &cluster.servers {
        if cluster.uses(Feature::LateDeclarations) && cluster.percent(50) {
            let declaration = control_plane.declaration_at(server.index);
            let until = Some(Instant::now() + cluster.time_up_to(10_000));
            control_plane.stale.borrow_mut().insert(server.index, StaleCopy { declaration, until });
        }
    }
    let mut declaration = control_plane.declaration.borrow_mut();
    change(declaration.get_or_insert(Declaration { members: Vec::new(), recovery: None }))
}

/// Waits until all servers can read the latest change.
pub(super) async fn await_copies(cluster: &Cluster) {
    let last = cluster.control_plane.stale.borrow().values().filter_map(|copy| copy.until).max();
    if let Some(last) = last {
        sleep_until(last).await;
    }
}

pub(super) fn current(cluster: &Cluster) -> Declaration {
    cluster.control_plane.declaration.borrow().clone().expect("the cluster is declared")
}

/// Returns the entries of `servers` in a declaration, ordered by name.
pub(super) fn members(servers: &[Rc<Server>]) -> Vec<DeclaredMember> {
    let member = |server: &Rc<Server>| {
        DeclaredMember::new(server.name(), url(server.index, PEER_PORT).to_string())
    };
    let mut members: Vec<_> = servers.iter().map(member).collect();
    members.sort_by(|first, second| first.name.cmp(&second.name));
    members
}

pub(super) fn declare_members(cluster: &Cluster, servers: &[Rc<Server>]) {
    tracing::info!("operator: declares {} members", servers.len());
    edit(cluster, |declaration| declaration.members = members(servers));
}

/// Returns a recovery with a higher number than all earlier ones.
pub(super) fn new_recovery(cluster: &Cluster, from: RecoverySource) -> Recovery {
    let number = cluster.simulation.elapsed().as_secs();
    tracing::info!("operator: declares recovery {number} from {from:?}");
    Recovery { number, from, args: Vec::new(), survivor: None }
}

/// Declares a new recovery, and returns the previous one.
pub(super) fn declare_recovery(cluster: &Cluster, from: RecoverySource) -> Option<Recovery> {
    cluster.control_plane.may_raise_level_early.set(true);
    edit(cluster, |declaration| declaration.recovery.replace(new_recovery(cluster, from)))
}
