//! The operator's routine in a declared cluster: changing the declaration, starting and stopping
//! processes, and losing volumes. The members must do everything else.

mod stale;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use tenure_api::pb::etcdserverpb::MemberListRequest;
use tenure_api::pb::etcdserverpb::cluster_client::ClusterClient;
use tenure_runtime::simulation::Crash;
use tenure_supervisor::RecoverySource;
use tenure_workload::{Client, Environment, Rule, TIMEOUT};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::declaration::{self, await_copies, declare_members, declare_recovery, edit};
use super::read_replica::make_read_replica;
use super::{OBSERVATION_TIME, RecoveryOperator, despite_faults, let_members_meet, start};
use crate::cluster::{Cluster, LIVENESS_BOUND};
use crate::coverage::Event;
use crate::faults;
use crate::plan::Operation;
use crate::server::{Server, Signal};

/// The maximum duration of a shutdown that has no reason to be deferred for long.
const SHUTDOWN_BOUND: Duration = Duration::from_secs(25);

pub(crate) struct DeclaredOperator {
    cluster: Rc<Cluster>,
    recovery: Rc<RecoveryOperator>,
    /// The member id of each name, when the cluster last matched its declaration.
    ids: RefCell<BTreeMap<String, u64>>,
}

impl DeclaredOperator {
    pub(crate) fn new(cluster: &Rc<Cluster>, recovery: &Rc<RecoveryOperator>) -> DeclaredOperator {
        let ids = RefCell::default();
        DeclaredOperator { cluster: cluster.clone(), recovery: recovery.clone(), ids }
    }

    /// Declares all servers, and starts them.
    pub(crate) async fn install(&self) {
        let cluster = &*self.cluster;
        cluster.firewall.set_suspended(true);
        cluster.control_plane.is_used.set(true);
        declare_members(cluster, &cluster.servers);
        self.maybe_with_faults(start(cluster, &cluster.shuffled())).await;
        self.end_step().await;
    }

    /// Converts a cluster that was bootstrapped by hand, if the plan has a declaration.
    pub(crate) async fn convert(&self) {
        let cluster = &*self.cluster;
        if !cluster.plan.is_declared {
            return;
        }
        declare_members(cluster, &cluster.servers);
        cluster.control_plane.is_used.set(true);
        for server in cluster.shuffled() {
            server.stop().await;
            server.start();
            cluster.pause(3000).await;
        }
        self.end_step().await;
    }

    /// Prepares a declared cluster for a step of the plan, by following the advice: "Each member
    /// must be able to connect to all others."
    pub(crate) async fn begin_step(&self) {
        if self.cluster.plan.is_declared {
            self.cluster.firewall.set_suspended(true);
            self.converge(&[]).await;
        }
    }

    /// Waits until a declared cluster matches its declaration, and restores its one-way links.
    pub(crate) async fn end_step(&self) {
        if self.cluster.plan.is_declared {
            self.converge(&[]).await;
            self.cluster.firewall.set_suspended(false);
        }
    }

    /// Performs an operation, and waits until all servers are voters again.
    pub(crate) async fn perform(&self, operation: Operation) {
        let_members_meet(&self.cluster).await;
        tracing::info!("operator: {operation:?}");
        self.cluster.note(Event::Declared(operation));
        match operation {
            Operation::Resize => self.resize().await,
            Operation::ScaleToZero => self.scale_to_zero().await,
            Operation::LoseVolumes => self.lose_volumes().await,
            Operation::UpdateWhileDegraded => self.update_while_degraded().await,
            Operation::FailedRestore => self.fail_to_restore().await,
            Operation::RecoverFromSurvivors => self.recover_from_survivors().await,
            Operation::Restore => self.restore().await,
            Operation::StaleMembers => self.declare_stale_members().await,
            Operation::StaleRecovery => self.declare_stale_recovery().await,
            Operation::LoseVoters => self.lose_voters().await,
        }
    }

    /// Waits until exactly the declared servers are voters, and serve. Checks that only the servers
    /// in `replaceable`, and those whose data was replaced, have become new members since the
    /// previous call.
    async fn converge(&self, replaceable: &[Rc<Server>]) {
        let Cluster { report, servers, control_plane, .. } = &*self.cluster;
        await_copies(&self.cluster).await;
        self.cluster.settle().await;
        let ids = self.await_members(|_| true).await;
        let mut replaceable = replaceable.to_vec();
        let indexes = control_plane.replaceable.take();
        replaceable.extend(indexes.into_iter().filter_map(|index| servers.get(index).cloned()));
        for (name, id) in self.ids.replace(ids.clone()) {
            if replaceable.iter().any(|server| server.name() == name) {
                continue;
            }
            report.require(ids.get(&name) == Some(&id), Rule::MemberKept, || {
                format!("{name} has been replaced, although it has all its data")
            });
        }
    }

    /// Waits until the members are the declared ones, are voters, and have ids that `accepts`.
    async fn await_members(&self, accepts: impl Fn(&[u64]) -> bool) -> BTreeMap<String, u64> {
        let declared = declaration::current(&self.cluster).members;
        let list = async |client: Client| {
            let request = MemberListRequest { linearizable: true };
            let mut service = ClusterClient::new(client.grpc());
            let members = client.with_timeout(service.member_list(request)).await.ok()?.members;
            let listed: Vec<u64> = members.iter().map(|it| it.id).collect();
            let is_settled = members.iter().all(|it| !it.is_learner) && accepts(&listed);
            let ids: BTreeMap<_, _> = members.into_iter().map(|it| (it.name, it.id)).collect();
            (is_settled && ids.keys().eq(declared.iter().map(|it| &it.name))).then_some(ids)
        };
        let what = "the members match the declaration";
        let listed = self.cluster.retry(list);
        self.cluster.report.within(2 * LIVENESS_BOUND, Rule::DeclarationHolds, what, listed).await
    }

    /// Waits until each of `servers` has become a new member.
    async fn await_replacement(&self, servers: &[Rc<Server>]) {
        let old: Vec<u64> = servers.iter().map(|it| self.ids.borrow()[&it.name()]).collect();
        self.await_members(|ids| !ids.iter().any(|id| old.contains(id))).await;
    }

    async fn resize(&self) {
        let cluster = &*self.cluster;
        let (staying, leaving) = cluster.servers.split_at(cluster.any_member().max(1));
        declare_members(cluster, staying);
        await_copies(cluster).await;
        // The same upgrade may also change the pod template.
        if cluster.percent(30) {
            staying[staying.len() - 1].interrupt(Signal::Terminate, cluster.time_up_to(2000));
        }
        if cluster.percent(50) {
            cluster.control_plane.is_flaky.set(cluster.percent(30));
            tokio::join!(terminate(leaving), async {
                sleep(OBSERVATION_TIME).await;
                cluster.control_plane.is_flaky.set(false);
            });
            self.converge(leaving).await;
        } else {
            // A leaving member that crashes is not restarted, which may cost the quorum until the
            // former size is declared again.
            tokio::join!(faults::inject(cluster, cluster.time_up_to(6000)), async {
                cluster.pause(3000).await;
                terminate(leaving).await;
            });
        }
        declare_members(cluster, &cluster.servers);
        self.maybe_with_faults(start(cluster, leaving)).await;
        await_copies(cluster).await;
        // A removal that was in the log when the quorum was lost may be committed only now.
        let_members_meet(cluster).await;
        self.converge(leaving).await;
    }

    async fn scale_to_zero(&self) {
        let cluster = &*self.cluster;
        // Without a declaration, as after an uninstall, the members must stop too.
        let declaration = cluster.control_plane.declaration.take();
        if cluster.percent(50) {
            declare_members(cluster, &[]);
            await_copies(cluster).await;
            cluster.pause(4000).await;
        }
        self.terminate_promptly(&cluster.servers).await;
        cluster.control_plane.declaration.replace(declaration);
        self.maybe_with_faults(start(cluster, &cluster.shuffled())).await;
        self.converge(&[]).await;
    }

    async fn lose_volumes(&self) {
        let cluster = &*self.cluster;
        let mut lost = cluster.shuffled();
        if cluster.percent(30) {
            lost.truncate(1);
            lost[0].stop().await;
            let copy = lost[0].copy_data();
            lost[0].start();
            let_members_meet(cluster).await;
            lost[0].stop().await;
            lost[0].replace_data(Some(&copy));
        } else {
            lost.truncate((lost.len() - 1) / 2);
            self.empty(&lost).await;
        }
        if !lost.is_empty() && cluster.percent(40) {
            return self.shrink_to(&lost).await;
        }
        self.maybe_with_faults(start(cluster, &lost)).await;
        self.await_replacement(&lost).await;
        self.converge(&lost).await;
    }

    /// Declares only the stopped servers `lost`, which must get the data from the undeclared ones.
    /// Then declares all servers again.
    async fn shrink_to(&self, lost: &[Rc<Server>]) {
        let cluster = &*self.cluster;
        declare_members(cluster, lost);
        // An undeclared member helps only once it has read the declaration.
        await_copies(cluster).await;
        cluster.control_plane.may_raise_level_early.set(true);
        start(cluster, lost).await;
        self.await_replacement(lost).await;
        declare_members(cluster, &cluster.servers);
        self.converge(&cluster.servers).await;
    }

    async fn update_while_degraded(&self) {
        let cluster = &*self.cluster;
        let servers = cluster.shuffled();
        let (down, up) = servers.split_at((servers.len() - 1) / 2);
        self.kill(down).await;
        let_members_meet(cluster).await;
        let returns = async {
            sleep(OBSERVATION_TIME).await;
            cluster.report.require(up[0].is_terminating.get(), Rule::QuorumKept, || {
                format!("{} has stopped, although the quorum needs it", up[0].name())
            });
            start(cluster, down).await;
        };
        tokio::join!(self.terminate_promptly(&up[..1]), returns);
        up[0].start();
        self.converge(&[]).await;
    }

    async fn fail_to_restore(&self) {
        self.cluster.control_plane.snapshot.take();
        let previous = declare_recovery(&self.cluster, RecoverySource::Snapshot);
        self.maybe_with_faults(async {
            self.cluster.pause(10_000).await;
            edit(&self.cluster, |declaration| declaration.recovery = previous);
        })
        .await;
        await_copies(&self.cluster).await;
        sleep(OBSERVATION_TIME).await;
        self.converge(&[]).await;
    }

    async fn recover_from_survivors(&self) {
        let DeclaredOperator { cluster, recovery, .. } = self;
        let checkers = recovery.begin();
        let servers = cluster.shuffled();
        recovery.name_history("earlier").await;
        // The first server has every write. The second may survive too, with a shorter log.
        let survivor_count = if servers.len() > 1 && cluster.percent(50) { 2 } else { 1 };
        let (survivors, lost) = servers.split_at(survivor_count);
        self.kill(&survivors[1..]).await;
        recovery.name_history("latest").await;
        recovery.kept.write_marker().await;
        recovery.expect(&servers, Some("latest"));
        self.kill(survivors).await;
        self.empty(lost).await;
        // The empty servers must not bootstrap while the survivors are down.
        start(cluster, lost).await;
        sleep(OBSERVATION_TIME).await;
        declare_recovery(&self.cluster, RecoverySource::Survivors);
        cluster.forced_clusters.update(|count| count + 1);
        // Nor may the recovery begin without the best survivor.
        start(cluster, &survivors[1..]).await;
        cluster.pause(6000).await;
        despite_faults(cluster, start(cluster, survivors)).await;
        // Two survivors can form a quorum before they read the declaration. The others then catch
        // up, so the recovery may continue from any server.
        let old = self.ids.borrow().clone();
        let kept_count = |ids: &[u64]| old.values().filter(|id| ids.contains(id)).count();
        self.await_members(|ids| kept_count(ids) <= 1).await;
        self.converge(if survivor_count == 1 { lost } else { &servers }).await;
        recovery.end(checkers).await;
    }

    async fn restore(&self) {
        let DeclaredOperator { cluster, recovery, .. } = self;
        let checkers = recovery.begin();
        let servers = cluster.shuffled();
        recovery.name_history("saved").await;
        cluster.control_plane.snapshot.replace(Some(recovery.back_up(&servers[0]).await));
        recovery.name_history("unwanted").await;
        recovery.kept.write_marker().await;
        recovery.expect(&servers, None);
        let previous = declare_recovery(&self.cluster, RecoverySource::Snapshot);
        if cluster.percent(40) {
            cluster.pause(8000).await;
            edit(&self.cluster, |declaration| declaration.recovery = previous);
            // Either outcome is right, but a write after the withdrawal must not be lost. The wait
            // covers the rounds that began before the withdrawal.
            await_copies(cluster).await;
            sleep(TIMEOUT / 2).await;
            recovery.write_history("withdrawn").await;
            recovery.expect(&servers, Some("withdrawn"));
            sleep(OBSERVATION_TIME).await;
        } else {
            // Without the recovery, servers that are all empty would bootstrap.
            await_copies(cluster).await;
            self.empty(&servers[cluster.any_member()..]).await;
            despite_faults(cluster, start(cluster, &servers)).await;
            self.await_replacement(&servers).await;
            recovery.expect(&servers, Some("saved"));
        }
        self.converge(&servers).await;
        recovery.end(checkers).await;
    }

    async fn lose_voters(&self) {
        let DeclaredOperator { cluster, recovery, .. } = self;
        let replica = &cluster.spare;
        make_read_replica(cluster, replica).await;
        // A recovery that stayed in the declaration would act again on the empty volumes.
        edit(cluster, |declaration| declaration.recovery = None);
        await_copies(cluster).await;
        let checkers = recovery.begin();
        recovery.name_history("replicated").await;
        let_members_meet(cluster).await;
        cluster.control_plane.snapshot.replace(Some(recovery.back_up(replica).await));
        self.empty(&cluster.servers).await;
        start(cluster, &cluster.shuffled()).await;
        sleep(3 * OBSERVATION_TIME).await;
        declare_recovery(cluster, RecoverySource::Snapshot);
        self.converge(&[]).await;
        replica.stop().await;
        replica.is_read_replica.set(false);
        replica.join_existing.set(false);
        recovery.end(checkers).await;
    }

    // ---- The operator's means -------------------------------------------------------------------

    async fn maybe_with_faults(&self, step: impl Future<Output = ()>) {
        let cluster = &*self.cluster;
        if cluster.percent(60) {
            tokio::join!(step, faults::inject(cluster, cluster.time_up_to(8000)));
        } else {
            step.await;
        }
    }

    async fn terminate_promptly(&self, servers: &[Rc<Server>]) {
        let what = "SIGTERM ends a server";
        self.cluster
            .report
            .within(SHUTDOWN_BOUND, Rule::MemberStops, what, terminate(servers))
            .await;
    }

    async fn kill(&self, servers: &[Rc<Server>]) {
        for server in servers {
            let crash = if self.cluster.percent(50) { Crash::Power } else { Crash::Process };
            server.stop_with(Signal::Kill(crash)).await;
        }
    }

    async fn empty(&self, servers: &[Rc<Server>]) {
        self.kill(servers).await;
        for server in servers {
            server.replace_data(None);
        }
    }
}

/// Sends SIGTERM to all `servers` at once, and waits until they have exited.
async fn terminate(servers: &[Rc<Server>]) {
    let mut exits = JoinSet::new();
    for server in servers {
        let server = server.clone();
        exits.spawn_local(async move { server.terminate().await });
    }
    exits.join_all().await;
}
