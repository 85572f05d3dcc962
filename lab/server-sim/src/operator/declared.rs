//! The operator of a declared cluster, who only changes the declaration, starts and stops
//! processes, and loses volumes. The members must do everything else.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use tenure_api::pb::etcdserverpb::MemberListRequest;
use tenure_api::pb::etcdserverpb::cluster_client::ClusterClient;
use tenure_runtime::simulation::Crash;
use tenure_supervisor::{Declaration, DeclaredMember, RecoverySource};
use tenure_workload::Client;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{Recovery, despite_faults, let_members_meet, start};
use crate::cluster::{Cluster, LIVENESS_BOUND, TIMEOUT};
use crate::coverage::Event;
use crate::faults;
use crate::plan::Operation;
use crate::server::{PEER_PORT, Server, Signal, url};

/// A wait that gives the supervisors enough rounds to make a wrong decision.
const OBSERVATION_TIME: Duration = Duration::from_secs(9);
/// The maximum duration of a shutdown that has no reason to be deferred for long.
const SHUTDOWN_BOUND: Duration = Duration::from_secs(25);

pub(crate) struct DeclaredOperator {
    cluster: Rc<Cluster>,
    recovery: Rc<Recovery>,
    /// The member id of each name, when the cluster last matched its declaration.
    ids: RefCell<BTreeMap<String, u64>>,
}

impl DeclaredOperator {
    pub(crate) fn new(cluster: &Rc<Cluster>, recovery: &Rc<Recovery>) -> DeclaredOperator {
        let ids = RefCell::default();
        DeclaredOperator { cluster: cluster.clone(), recovery: recovery.clone(), ids }
    }

    /// Declares all servers, and starts them.
    pub(crate) async fn install(&self) {
        let cluster = &*self.cluster;
        self.declare_size(cluster.servers.len());
        self.maybe_with_faults(start(cluster, &cluster.shuffled())).await;
        self.converge(&[]).await;
    }

    /// Performs an operation, and waits until all servers are voters again.
    pub(crate) async fn perform(&self, operation: Operation) {
        self.converge(&[]).await;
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
        }
    }

    /// Waits until exactly the declared servers are voters, and serve. Checks that only the servers
    /// in `replaceable` have become new members since the previous call.
    pub(crate) async fn converge(&self, replaceable: &[Rc<Server>]) {
        let Cluster { report, .. } = &*self.cluster;
        self.cluster.settle().await;
        let ids = self.await_members(|_| true).await;
        for (name, id) in self.ids.replace(ids.clone()) {
            let may_change = replaceable.iter().any(|server| server.name() == name);
            report.require(may_change || ids.get(&name) == Some(&id), "member-kept", || {
                format!("{name} has been replaced, although it has all its data")
            });
        }
    }

    /// Waits until the members are the declared ones, are voters, and have ids that `accepts`.
    async fn await_members(&self, accepts: impl Fn(&[u64]) -> bool) -> BTreeMap<String, u64> {
        let declared = self.edit(|declaration| declaration.members.clone());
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
        self.cluster.report.within(2 * LIVENESS_BOUND, "declaration-holds", what, listed).await
    }

    /// Waits until each of `servers` has become a new member.
    async fn await_replacement(&self, servers: &[Rc<Server>]) {
        let old: Vec<u64> = servers.iter().map(|it| self.ids.borrow()[&it.name()]).collect();
        self.await_members(|ids| !ids.iter().any(|id| old.contains(id))).await;
    }

    async fn resize(&self) {
        let cluster = &*self.cluster;
        let (staying, leaving) = cluster.servers.split_at(cluster.any_member().max(1));
        self.declare_size(staying.len());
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
        self.declare_size(cluster.servers.len());
        self.maybe_with_faults(start(cluster, leaving)).await;
        // A removal that was in the log when the quorum was lost may be committed only now.
        let_members_meet(cluster).await;
        self.converge(leaving).await;
    }

    async fn scale_to_zero(&self) {
        let cluster = &*self.cluster;
        // Without a declaration, as after an uninstall, the members must stop too.
        let declaration = cluster.control_plane.declaration.take();
        if cluster.percent(50) {
            self.declare_size(0);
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
        let stays = |member: &DeclaredMember| lost.iter().any(|it| it.name() == member.name);
        self.edit(|declaration| declaration.members.retain(stays));
        cluster.control_plane.may_raise_level_early.set(true);
        start(cluster, lost).await;
        self.await_replacement(lost).await;
        self.declare_size(cluster.servers.len());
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
            cluster.report.require(up[0].is_terminating.get(), "quorum-kept", || {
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
        let previous = self.declare_recovery(RecoverySource::Snapshot);
        self.maybe_with_faults(async {
            self.cluster.pause(10_000).await;
            self.edit(|declaration| declaration.recovery = previous);
        })
        .await;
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
        recovery.expect(&servers, Some("latest"));
        self.kill(survivors).await;
        self.empty(lost).await;
        // The empty servers must not bootstrap while the survivors are down.
        start(cluster, lost).await;
        sleep(OBSERVATION_TIME).await;
        self.declare_recovery(RecoverySource::Survivors);
        cluster.forced_clusters.update(|count| count + 1);
        // Nor may the recovery begin without the best survivor.
        start(cluster, &survivors[1..]).await;
        cluster.pause(6000).await;
        despite_faults(cluster, start(cluster, survivors)).await;
        // Two survivors can form a quorum before they read the declaration. The second one then
        // catches up, so either may be the one that keeps its id.
        let old = self.ids.borrow().clone();
        let kept_count = |ids: &[u64]| old.values().filter(|id| ids.contains(id)).count();
        let new = self.await_members(|ids| kept_count(ids) <= 1).await;
        let kept = survivors.iter().position(|it| old[&it.name()] == new[&it.name()]);
        let mut replaced = servers.clone();
        replaced.remove(kept.unwrap_or(0));
        self.converge(&replaced).await;
        recovery.end(checkers).await;
    }

    async fn restore(&self) {
        let DeclaredOperator { cluster, recovery, .. } = self;
        let checkers = recovery.begin();
        let servers = cluster.shuffled();
        recovery.name_history("saved").await;
        cluster.control_plane.snapshot.replace(Some(recovery.back_up(&servers[0]).await));
        recovery.name_history("unwanted").await;
        recovery.expect(&servers, None);
        let previous = self.declare_recovery(RecoverySource::Snapshot);
        if cluster.percent(40) {
            cluster.pause(8000).await;
            self.edit(|declaration| declaration.recovery = previous);
            // Either outcome is right, but a write after the withdrawal must not be lost. The wait
            // covers the rounds that began before the withdrawal.
            sleep(TIMEOUT / 2).await;
            recovery.write_history("withdrawn").await;
            recovery.expect(&servers, Some("withdrawn"));
            sleep(OBSERVATION_TIME).await;
        } else {
            self.empty(&servers[cluster.any_member()..]).await;
            despite_faults(cluster, start(cluster, &servers)).await;
            self.await_replacement(&servers).await;
            recovery.expect(&servers, Some("saved"));
        }
        self.converge(&servers).await;
        recovery.end(checkers).await;
    }

    // ---- The operator's means -------------------------------------------------------------------

    fn edit<T>(&self, change: impl FnOnce(&mut Declaration) -> T) -> T {
        let mut declaration = self.cluster.control_plane.declaration.borrow_mut();
        change(declaration.get_or_insert(Declaration { members: Vec::new(), recovery: None }))
    }

    fn declare_size(&self, size: usize) {
        tracing::info!("operator: declares {size} members");
        let member = |server: &Rc<Server>| DeclaredMember {
            name: server.name(),
            peer_url: url(server.index, PEER_PORT).to_string(),
            votes: None,
            priority: None,
        };
        self.edit(|it| it.members = self.cluster.servers[..size].iter().map(member).collect());
    }

    /// Declares a recovery with a new number, and returns the previous one.
    fn declare_recovery(&self, from: RecoverySource) -> Option<tenure_supervisor::Recovery> {
        let number = self.cluster.simulation.elapsed().as_secs();
        tracing::info!("operator: declares recovery {number} from {from:?}");
        self.cluster.control_plane.may_raise_level_early.set(true);
        let recovery =
            tenure_supervisor::Recovery { number, from, args: Vec::new(), survivor: None };
        self.edit(|declaration| declaration.recovery.replace(recovery))
    }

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
        self.cluster.report.within(SHUTDOWN_BOUND, "member-stops", what, terminate(servers)).await;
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
