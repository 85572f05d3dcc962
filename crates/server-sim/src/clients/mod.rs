//! The clients besides the workload. Each checks its responses at once, and makes some last checks when the faults have ended.

mod auth;
mod budgets;
mod leases;
mod patient;
mod revisions;
mod watches;
mod zookeeper;

use std::rc::Rc;

use tokio::task::{JoinHandle, spawn_local};

pub(crate) use self::budgets::{check_released, scrape};
use crate::cluster::{Cluster, LIVENESS_BOUND};

/// The clients of a run.
pub(crate) struct Clients {
    tasks: Vec<(&'static str, JoinHandle<()>)>,
    events: Rc<watches::Events>,
}

/// Starts those that the plan has.
pub(crate) fn start(cluster: &Rc<Cluster>) -> Clients {
    let (plan, mut tasks, events) = (&cluster.plan, Vec::new(), Rc::<watches::Events>::default());
    for server in &cluster.servers {
        tasks.push(("a reader ends", spawn_local(revisions::run(cluster.clone(), server.clone()))));
    }
    let acknowledged = Rc::default();
    for member in (0..plan.members).filter(|_| plan.has_patient_clients) {
        tasks.push((
            "a patient client ends",
            spawn_local(patient::run(cluster.clone(), member, Rc::clone(&acknowledged))),
        ));
    }
    if plan.has_auth {
        tasks.push(("the administrator ends", spawn_local(auth::run(cluster.clone()))));
    }
    for prefix in ["", "", "0"].into_iter().filter(|_| plan.has_watches) {
        tasks.push((
            "a watcher has all events",
            spawn_local(watches::run(cluster.clone(), events.clone(), prefix)),
        ));
    }
    if plan.has_leases {
        let holder = Rc::default();
        for _ in 0..3 {
            tasks.push(("all leases expire", spawn_local(leases::run(cluster.clone(), Rc::clone(&holder)))));
        }
        tasks.push(("a repeated write gets its response", spawn_local(leases::write_once(cluster.clone()))));
    }
    let version = Rc::default();
    for _ in (0..3).filter(|_| plan.has_zookeeper) {
        tasks
            .push(("all sessions expire", spawn_local(zookeeper::run(cluster.clone(), Rc::clone(&version)))));
    }
    if plan.has_greedy_clients {
        tasks.push(("the greedy client ends", spawn_local(budgets::be_greedy(cluster.clone()))));
    }
    Clients { tasks, events }
}

impl Clients {
    /// Waits for their last checks. Returns what the watchers have seen.
    pub(crate) async fn finish(self, cluster: &Cluster) -> Rc<watches::Events> {
        for (what, task) in self.tasks {
            // A panic was reported where it happened.
            let _ = cluster.report.within(LIVENESS_BOUND, "waiting-ends", what, task).await;
        }
        self.events
    }
}
