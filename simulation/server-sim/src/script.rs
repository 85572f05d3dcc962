//! The sequence of a run, from the bootstrap to the final checks.
//!
//! Disasters divide a run into epochs. No write may be lost within an epoch, so each epoch has its
//! own history, which must be linearizable. The backup's writer, the lock holders, the cache and
//! the lasting faults continue through the disasters, and so does the workload if the plan has
//! `BusyDisasters`.

use std::rc::Rc;
use std::sync::Arc;

use tenure_api::pb::etcdserverpb::DeleteRangeRequest;
use tenure_workload::{
    Client, Environment, HISTORY_CHECKERS, Load, Operation, Recorder, Rule, compare,
    read_everything,
};
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, spawn_local};

use crate::audit;
use crate::backup::Backup;
use crate::bad_links;
use crate::clients::{self, Clients};
use crate::cluster::{Cluster, LIVENESS_BOUND, TOKEN_REUSE};
use crate::coverage::Event;
use crate::faults::{self, lasting};
use crate::operator::{self, DeclaredOperator, RecoveryOperator};
use crate::plan::{Bootstrap, Feature, Plan, Step};
use crate::zookeeper_move;

pub(crate) async fn run(cluster: Rc<Cluster>) {
    let plan = &cluster.plan;
    let backup = cluster.uses(Feature::Backup).then(|| Backup::configure(&cluster));
    let tasks = start_lasting_tasks(&cluster, backup.as_ref());
    let recovery = RecoveryOperator::new(&cluster, backup.clone());
    let declared = DeclaredOperator::new(&cluster, &recovery);

    let mut epoch = Box::pin(bootstrap(&cluster, &recovery, &declared)).await;
    if cluster.uses(Feature::ZooKeeperMove) {
        Box::pin(zookeeper_move::take_over(&cluster)).await;
    }
    for &step in &plan.steps {
        faults::inject_and_check(&cluster, cluster.time_up_to(4000)).await;
        declared.begin_step().await;
        match step {
            Step::Mistake(mistake) => Box::pin(operator::make(&cluster, mistake)).await,
            Step::Upgrade => operator::upgrade(&cluster).await,
            Step::Declared(operation) if operation.is_recovery() => {
                epoch.finish(&cluster).await;
                during_disaster(&cluster, declared.perform(operation)).await;
                epoch = Epoch::restart(&cluster).await;
            }
            Step::Declared(operation) => Box::pin(declared.perform(operation)).await,
            Step::BadLinks(kind) => {
                // The workload would take an unknown share of the bandwidth.
                epoch.finish(&cluster).await;
                Box::pin(bad_links::check(&cluster, kind)).await;
                epoch = Epoch::restart(&cluster).await;
            }
            Step::Disaster(disaster) => {
                epoch.finish(&cluster).await;
                during_disaster(&cluster, recovery.recover_from(disaster)).await;
                epoch = Epoch::restart(&cluster).await;
            }
        }
        declared.end_step().await;
    }
    let duration = cluster.time_up_to(if plan.steps.is_empty() { 25_000 } else { 8000 });
    if cluster.uses(Feature::Learner) {
        declared.begin_step().await;
        Box::pin(operator::with_learner(&cluster, faults::inject_and_check(&cluster, duration)))
            .await;
    } else {
        faults::inject_and_check(&cluster, duration).await;
    }
    declared.end_step().await;
    if plan.has(Feature::Placement) {
        Box::pin(faults::placement::check(&cluster)).await;
    }
    if cluster.uses(Feature::ReadReplica) {
        Box::pin(operator::run_read_replica(&cluster)).await;
    }
    epoch.finish(&cluster).await;

    cluster.is_over.set(true);
    for task in tasks {
        // A panic was reported where it happened.
        let _ =
            cluster.report.within(LIVENESS_BOUND, Rule::WaitingEnds, "a client ends", task).await;
    }
    if let Some(backup) = backup {
        Box::pin(backup.finish()).await;
    }
    if plan.has(Feature::ZooKeeperMove) {
        Box::pin(zookeeper_move::hand_back(&cluster)).await;
    }
    clients::check_released(&cluster).await;
    cluster.report.verdict(Rule::MembersConverge, compare(&cluster.members()).await);
}

fn start_lasting_tasks(cluster: &Rc<Cluster>, backup: Option<&Rc<Backup>>) -> Vec<JoinHandle<()>> {
    let mut tasks = Vec::new();
    for member in 0..cluster.plan.members {
        tasks.push(spawn_local(clients::check_published(cluster.clone(), member)));
    }
    if let Some(backup) = backup {
        tasks.push(spawn_local(backup.clone().run()));
        tasks.push(spawn_local(lasting::disturb_bucket(cluster.clone())));
    }
    if cluster.uses(Feature::LockHolders) {
        tasks.push(spawn_local(clients::hold_locks(cluster.clone())));
    }
    if cluster.uses(Feature::AuditLog) {
        for server in cluster.servers.iter().chain([&cluster.spare]) {
            // Nothing waits for these tasks, so they read the logs until the very end.
            spawn_local(audit::check(server.clone(), cluster.report.clone()));
        }
    }
    if cluster.uses(Feature::Cache) {
        tasks.push(spawn_local(clients::keep_cache(cluster.clone())));
    }
    if cluster.uses(Feature::Resizes) {
        tasks.push(spawn_local(clients::resize_memory(cluster.clone())));
    }
    if cluster.plan.has(Feature::WrongClocks) {
        tasks.push(spawn_local(lasting::skew_clocks(cluster.clone())));
    }
    if cluster.plan.has(Feature::DamagedValues) {
        tasks.push(spawn_local(lasting::damage_values(cluster.clone())));
    }
    tasks
}

async fn bootstrap(
    cluster: &Rc<Cluster>,
    recovery: &Rc<RecoveryOperator>,
    declared: &DeclaredOperator,
) -> Epoch {
    let plan = &cluster.plan;
    cluster.note(Event::Bootstrap(plan.bootstrap));
    if plan.members == 1 {
        cluster.note(Event::SingleMember);
    }
    // These are settings, which take effect with the first start.
    for feature in [
        Feature::DifferingSnapshots,
        Feature::OneWayLinks,
        Feature::EarlyCommit,
        Feature::NoDraining,
        Feature::DrainedStreams,
        Feature::CorruptCheck,
    ] {
        cluster.uses(feature);
    }
    if plan.bootstrap == Bootstrap::WithSecondCluster {
        during_disaster(cluster, recovery.bootstrap_two_clusters()).await;
        declared.convert().await;
        return Epoch::restart(cluster).await;
    }
    let epoch = Epoch::start(cluster, 1);
    if plan.is_declared && plan.bootstrap == Bootstrap::Together {
        declared.install().await;
    } else {
        operator::bootstrap(cluster, plan.bootstrap).await;
        declared.convert().await;
    }
    epoch
}

/// Runs `disaster`, which loses the cluster and recovers it. With the feature `BusyDisasters`, the
/// workload runs meanwhile. Writes may be lost, so each response is validated, but linearizability
/// is not checked.
async fn during_disaster(cluster: &Cluster, disaster: impl Future<Output = ()>) {
    let recorder = Arc::new(Recorder::start());
    let load = cluster.uses(Feature::BusyDisasters).then(|| start_load(cluster, &recorder));
    Box::pin(disaster).await;
    if let Some(load) = load {
        finish_load(cluster, load, &recorder).await;
    }
}

fn start_load(cluster: &Cluster, recorder: &Arc<Recorder>) -> Load {
    let (sender, mut violations) = mpsc::unbounded_channel();
    let report = cluster.report.clone();
    spawn_local(async move {
        while let Some(violation) = violations.recv().await {
            report.verdict(Rule::ValidResponses, Err(violation));
        }
    });
    let mut random = cluster.split_random();
    let Plan { intensity, key_percent, .. } = *cluster.plan;
    Load::start_with_keys(
        recorder,
        &cluster.members(),
        intensity,
        &mut random,
        &sender,
        key_percent,
    )
}

async fn finish_load(cluster: &Cluster, load: Load, recorder: &Recorder) {
    // A panic was reported where it happened.
    let _ = cluster
        .report
        .within(LIVENESS_BOUND, Rule::ServiceResumes, "the workload ends", load.finish())
        .await;
    if recorder.operations(|_| true).iter().any(Operation::is_completed) {
        cluster.report.pass(Rule::ValidResponses);
    }
}

/// A part of a run in which no acknowledged write may be lost. A deliberate loss of the cluster
/// ends it. Holds the running clients, and the recorder of their operations.
struct Epoch {
    recorder: Arc<Recorder>,
    load: Load,
    clients: Clients,
}

impl Epoch {
    fn start(cluster: &Rc<Cluster>, revision: i64) -> Epoch {
        cluster.epoch.update(|epoch| epoch + 1);
        cluster.is_epoch_over.set(false);
        let recorder = Arc::new(Recorder::start());
        let load = start_load(cluster, &recorder);
        Epoch { recorder, load, clients: clients::start(cluster, revision) }
    }

    /// Starts new clients, with a new operation history for the linearizability check. First
    /// deletes the keys of earlier workloads, which all begin with a digit.
    async fn restart(cluster: &Rc<Cluster>) -> Epoch {
        let delete = async |client: Client| {
            let request =
                DeleteRangeRequest { key: "0".into(), range_end: ":".into(), prev_kv: false };
            client.with_timeout(client.kv().delete_range(request)).await.ok()?.header
        };
        let header = cluster
            .report
            .within(LIVENESS_BOUND, Rule::ServiceResumes, "a delete", cluster.retry(delete))
            .await;
        // Serializable reads must not find the keys on any member.
        cluster.settle().await;
        Epoch::start(cluster, header.revision)
    }

    async fn finish(self, cluster: &Cluster) {
        let report = &cluster.report;
        cluster.settle().await;
        finish_load(cluster, self.load, &self.recorder).await;
        cluster.is_epoch_over.set(true);
        let events = self.clients.finish(cluster).await;
        // The administrator may just have invalidated all tokens, so wait until the cached token is
        // no longer used.
        tokio::time::sleep(TOKEN_REUSE).await;
        let result = read_everything(&self.recorder, &cluster.members()).await;
        report.verdict(Rule::ServiceResumes, result);
        let operations = self.recorder.operations(|_| true);
        for (name, check) in HISTORY_CHECKERS {
            report.verdict(Rule::from_name(name).expect("it is listed"), check(&operations));
        }
        events.check(&operations, report);
    }
}
