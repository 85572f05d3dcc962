//! The clients that run in addition to the workload. Each checks its responses as they arrive, and
//! runs final checks when the faults have ended.

mod auth;
mod budgets;
mod cache;
mod idempotency_keys;
mod lock_holders;
mod member_list;
mod patient;
mod revisions;
mod tenants;
mod zookeeper_lock;

use std::rc::Rc;

use tenure_workload::Rule;
use tenure_workload::clients::{leases, watches, zookeeper};
use tokio::task::{JoinHandle, spawn_local};

pub(crate) use self::budgets::{check_released, resize_memory, scrape};
pub(crate) use self::cache::run as keep_cache;
pub(crate) use self::member_list::check_published;
use crate::cluster::{Cluster, LIVENESS_BOUND};
use crate::plan::Feature;

/// The client tasks that run until the next deliberate loss of the cluster, or the end of the run.
pub(crate) struct Clients {
    tasks: Vec<(&'static str, JoinHandle<()>)>,
    events: Rc<watches::Events>,
}

/// Runs clients that compete for a lock until the run is over. They keep their sessions even across
/// recoveries that may lose writes.
pub(crate) async fn hold_locks(cluster: Rc<Cluster>) {
    let by_zookeeper = async {
        if cluster.plan.has(Feature::ZooKeeper) {
            lock_holders::run::<zookeeper_lock::ZooKeeperSession>(cluster.clone()).await;
        }
    };
    tokio::join!(lock_holders::run::<lock_holders::EtcdSession>(cluster.clone()), by_zookeeper);
}

/// Starts the checking clients for the features that this run tests. They run until the next
/// deliberate loss of the cluster, or the end of the run. `revision` is the store's revision at
/// their start.
pub(crate) fn start(cluster: &Rc<Cluster>, revision: i64) -> Clients {
    let mut tasks = Vec::new();
    let events = Rc::<watches::Events>::default();
    for server in &cluster.servers {
        tasks.push(("a reader ends", spawn_local(revisions::run(cluster.clone(), server.clone()))));
    }
    tasks.push(("a write with a key ends", spawn_local(idempotency_keys::run(cluster.clone()))));
    if cluster.uses(Feature::PatientClients) {
        let acknowledged = Rc::default();
        for member in 0..cluster.plan.members {
            let client = patient::run(cluster.clone(), member, Rc::clone(&acknowledged));
            tasks.push(("a patient client ends", spawn_local(client)));
        }
    }
    if cluster.uses(Feature::Auth) {
        tasks.push(("the administrator ends", spawn_local(auth::run(cluster.clone()))));
    }
    if cluster.uses(Feature::Watches) {
        for prefix in ["", "", "0"] {
            let watcher = watches::run(cluster.clone(), events.clone(), prefix, revision + 1);
            tasks.push(("a watcher has all events", spawn_local(watcher)));
        }
    }
    if cluster.uses(Feature::Leases) {
        let holder = Rc::default();
        for _ in 0..3 {
            tasks.push((
                "all leases expire",
                spawn_local(leases::run(cluster.clone(), Rc::clone(&holder))),
            ));
        }
        tasks.push((
            "a repeated write gets its response",
            spawn_local(leases::write_once(cluster.clone())),
        ));
    }
    if cluster.uses(Feature::ZooKeeper) {
        let version = Rc::default();
        for _ in 0..3 {
            let client = zookeeper::run(cluster.clone(), Rc::clone(&version));
            tasks.push(("all sessions expire", spawn_local(client)));
        }
    }
    if cluster.uses(Feature::GreedyClients) {
        tasks.push(("the greedy client ends", spawn_local(budgets::be_greedy(cluster.clone()))));
    }
    if cluster.uses(Feature::Tenants) {
        tasks.push(("the write rate is removed", spawn_local(tenants::run(cluster.clone()))));
    }
    Clients { tasks, events }
}

impl Clients {
    /// Waits until the clients have run their final checks. Returns the events that the watchers
    /// have received.
    pub(crate) async fn finish(self, cluster: &Cluster) -> Rc<watches::Events> {
        for (what, task) in self.tasks {
            // A panic was reported where it happened.
            let _ = cluster.report.within(LIVENESS_BOUND, Rule::WaitingEnds, what, task).await;
        }
        self.events
    }
}
