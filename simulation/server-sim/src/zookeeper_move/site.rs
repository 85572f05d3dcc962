//! ZooKeeper's side of one run of the importer, and the mishaps that hit single steps of that run.
//!
//! A step may take only milliseconds, so the random faults would rarely hit it.

use std::rc::Rc;
use std::time::Duration;

use tenure_runtime::simulation::{Crash, Machine};
use tenure_workload::Environment;
use tenure_zookeeper::Address;
use tenure_zookeeper::import::{Database, Source, Step};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::ensemble::Ensemble;
use crate::cluster::Cluster;
use crate::server::{Signal, ZOOKEEPER_PORT, zookeeper_address};

/// The signals that the importer's process can get.
#[derive(Default)]
pub(super) struct Signals {
    pub(super) interrupt: Notify,
    pub(super) kill: Notify,
}

#[derive(Clone, Copy, Debug)]
enum Mishap {
    Interrupt,
    Kill,
    ResetConnections,
    CrashMembers,
}

pub(super) struct Site {
    cluster: Rc<Cluster>,
    ensemble: Rc<Ensemble>,
    machine: Machine,
    database: Database,
    pub(super) signals: Rc<Signals>,
    mishaps: JoinSet<()>,
}

impl Site {
    pub(super) fn new(cluster: &Rc<Cluster>, ensemble: &Rc<Ensemble>, machine: &Machine) -> Site {
        Site {
            cluster: cluster.clone(),
            ensemble: ensemble.clone(),
            machine: machine.clone(),
            database: Database::default(),
            signals: Rc::default(),
            mishaps: JoinSet::new(),
        }
    }

    fn draws_mishap(&self, percent: u64) -> bool {
        !self.ensemble.is_calm.get() && self.cluster.percent(percent)
    }
}

impl Source for Site {
    async fn prove(&mut self) -> Result<(), String> {
        if !self.ensemble.is_running() {
            return Err("ZooKeeper does not run".to_owned());
        }
        self.ensemble.write();
        self.database = self.ensemble.read();
        self.cluster.pause(100).await;
        Ok(())
    }

    async fn stop(&mut self) -> Result<(), String> {
        self.cluster.pause(1000).await;
        if self.draws_mishap(10) {
            return Err("ZooKeeper still listens".to_owned());
        }
        self.ensemble.stop();
        self.cluster.pause(1000).await;
        self.database = self.ensemble.read();
        Ok(())
    }

    async fn cancel(&mut self) -> Result<(), String> {
        // The model's commands end with their futures.
        Ok(())
    }

    fn database(&self) -> &Database {
        &self.database
    }

    fn addresses(&self) -> Vec<Vec<Address>> {
        (0..self.cluster.plan.members)
            .map(|it| vec![zookeeper_address(it, ZOOKEEPER_PORT)])
            .collect()
    }

    async fn rehearse(&mut self, _: &[Address]) {
        self.cluster.pause(2000).await;
    }

    fn on_step(&mut self, step: Step) {
        tracing::info!("importer: {step:?}");
        if !self.draws_mishap(if matches!(step, Step::Commit | Step::Fence) { 60 } else { 6 }) {
            return;
        }
        let mut random = self.cluster.split_random();
        let mishap = random.pick(&[
            Mishap::Interrupt,
            Mishap::Kill,
            Mishap::ResetConnections,
            Mishap::CrashMembers,
        ]);
        let max_delay_ms = random.pick(&[1, 5, 30]);
        let cluster = self.cluster.clone();
        let signals = self.signals.clone();
        let machine = self.machine.clone();
        self.mishaps.spawn_local(async move {
            sleep(Duration::from_millis(random.between(0, max_delay_ms))).await;
            tracing::info!("fault: {mishap:?} during {step:?}");
            match mishap {
                Mishap::Interrupt => signals.interrupt.notify_one(),
                Mishap::Kill => signals.kill.notify_one(),
                Mishap::ResetConnections => machine.reset_connections(),
                Mishap::CrashMembers => {
                    for server in &cluster.servers {
                        if random.percent(60) {
                            server.interrupt(Signal::Kill(Crash::Power), cluster.time_up_to(4000));
                        }
                    }
                }
            }
        });
    }

    fn on_obstacle(&mut self, why: &str) {
        tracing::info!("importer: {why}");
    }
}
