//! The move from ZooKeeper and back, under faults.
//!
//! The importer is the one of `tenure zk migrate`, and only ZooKeeper is a model. The operator does
//! what each verdict says, and repeats the command until the cluster has taken over.

mod back;
mod clients;
mod ensemble;
mod site;

use std::num::NonZeroI16;
use std::rc::Rc;
use std::sync::Arc;

use tenure_net::tls::{Tls, TlsProtocol, TlsSettings};
use tenure_runtime::Host;
use tenure_runtime::simulation::{Crash, Machine};
use tenure_workload::{Environment, RETRY_DELAY, Rule};
use tenure_zookeeper::Rehearsal;
use tenure_zookeeper::import::{Importer, Members, Outcome, Plan, Verdict};
use tokio::task::JoinSet;
use tokio::time::sleep;

pub(crate) use self::back::hand_back;
use self::ensemble::{Ensemble, SESSIONS};
use self::site::Site;
use crate::cluster::{Cluster, LIVENESS_BOUND};
use crate::faults;
use crate::server::{IMPORT_PORT, zookeeper_address};

const PORT_OFFSET: NonZeroI16 = NonZeroI16::new(10_000).expect("it is not 0");
/// The most series of faults during a move. Each series ends with a calm period.
const MAX_FAULT_SERIES: usize = 3;

fn without_certificates() -> Arc<Tls> {
    Tls::for_urls(&TlsSettings::default(), &TlsProtocol::lenient(), &[]).expect("it reads no file")
}

/// Takes over from ZooKeeper, and checks the tree and the sessions.
pub(crate) async fn take_over(cluster: &Rc<Cluster>) {
    let ensemble = Rc::new(Ensemble::new(cluster.split_random()));
    let mut tasks = JoinSet::new();
    for session in SESSIONS {
        tasks.spawn_local(clients::keep_session(cluster.clone(), ensemble.clone(), session));
    }
    tasks.spawn_local(clients::rehearse(cluster.clone(), ensemble.clone()));
    let disturb = async {
        for _ in 0..MAX_FAULT_SERIES {
            if !ensemble.is_replaced.get() {
                faults::inject(cluster, cluster.time_up_to(8000)).await;
            }
        }
        ensemble.is_calm.set(true);
    };
    let attempts = repeat_until_taken_over(cluster, &ensemble);
    let attempts =
        cluster.report.within(3 * LIVENESS_BOUND, Rule::AdviceWorks, "a move ends", attempts);
    tokio::join!(disturb, attempts);
    cluster.settle().await;
    let checks = async {
        clients::check_tree(cluster, &ensemble).await;
        while tasks.join_next().await.is_some() {}
    };
    cluster.report.within(LIVENESS_BOUND, Rule::ServiceResumes, "the tree is served", checks).await;
    for server in &cluster.servers {
        server.awaits_import.set(false);
    }
}

async fn repeat_until_taken_over(cluster: &Rc<Cluster>, ensemble: &Rc<Ensemble>) {
    let machine = cluster.simulation.machine([10, 0, 4, 1]);
    loop {
        let mut verdict = migrate(cluster, ensemble, &machine).await;
        if verdict == Verdict::Unknown {
            tracing::info!("operator: aborts the move");
            verdict = match members(cluster, &machine).settle(|_| ()).await {
                Outcome::HandedOver => Verdict::TakenOver,
                Outcome::Aborted => Verdict::MayRestart,
            };
        }
        tracing::info!("operator: the move ends with {verdict:?}");
        if matches!(verdict, Verdict::Served | Verdict::TakenOver) {
            cluster.report.require(!ensemble.is_running(), Rule::OneSystemServes, || {
                "the cluster has taken over, but ZooKeeper runs".to_owned()
            });
            return ensemble.is_replaced.set(true);
        }
        ensemble.start();
        cluster.pause(2000).await;
    }
}

/// Starts a process on the operator's machine, which knows the import port of one member.
fn members(cluster: &Cluster, machine: &Machine) -> Members {
    Members {
        import_ports: vec![zookeeper_address(cluster.any_member(), IMPORT_PORT)],
        host: Host::simulated(machine),
        tls: without_certificates(),
    }
}

/// Runs `tenure zk migrate`. A process that is killed gives no verdict.
async fn migrate(cluster: &Rc<Cluster>, ensemble: &Rc<Ensemble>, machine: &Machine) -> Verdict {
    let importer = Importer {
        members: members(cluster, machine),
        plan: Plan { rehearses: cluster.percent(70), is_dry_run: cluster.percent(10) },
        rehearsal: Rehearsal { port_offset: PORT_OFFSET, serves_tree: cluster.percent(70) },
        digest: None,
        keytab: None,
    };
    if importer.members.check().await.is_err() {
        sleep(RETRY_DELAY).await;
        return Verdict::Unchanged;
    }
    let mut site = Site::new(cluster, ensemble, machine);
    let signals = site.signals.clone();
    tokio::select! {
        biased;
        () = signals.kill.notified() => {
            machine.crash(Crash::Process);
            Verdict::Unknown
        }
        ending = importer.run(&mut site, async || signals.interrupt.notified().await) => {
            tracing::info!("operator: the last error was {:?}", ending.error);
            ending.verdict
        }
    }
}
