//! Declarations that only some members read, and the checker `declaration-needs-quorum`.

use std::rc::Rc;

use tenure_supervisor::{Declaration, RecoverySource};
use tenure_workload::{Environment, RETRY_DELAY, Rule, TIMEOUT};
use tokio::time::sleep;

use super::DeclaredOperator;
use crate::faults;
use crate::operator::{OBSERVATION_TIME, declaration, partition, start};
use crate::platform::StaleCopy;
use crate::server::Server;

impl DeclaredOperator {
    /// Some members declare only themselves, as before a scale-up, and one of them becomes leader.
    pub(super) async fn declare_stale_members(&self) {
        let cluster = &*self.cluster;
        let servers = cluster.shuffled();
        let (stale, others) = servers.split_at(cluster.any_member().max(1));
        let members = declaration::members(stale);
        self.give_copies(stale, &Declaration { members, ..declaration::current(cluster) });
        faults::move_leader(cluster, &stale[0]).await;
        sleep(OBSERVATION_TIME).await;
        // A quorum may remove the members that it cannot reach, but a minority may not.
        if stale.len() <= others.len() {
            cluster.firewall.set_suspended(false);
            faults::inject(cluster, cluster.time_up_to(8000)).await;
            cluster.firewall.set_suspended(true);
        }
        self.require_service(others).await;
        self.correct_copies().await;
    }

    /// Some members declare a recovery, which the others know nothing of.
    pub(super) async fn declare_stale_recovery(&self) {
        let cluster = &*self.cluster;
        let servers = cluster.shuffled();
        let (stale, others) = servers.split_at(cluster.any_member().max(1));
        let mut from = RecoverySource::Survivors;
        if cluster.percent(40) {
            from = RecoverySource::Snapshot;
            cluster.control_plane.snapshot.replace(Some(self.recovery.back_up(&stale[0]).await));
        }
        if cluster.percent(60) {
            self.kill(stale).await;
            cluster.pause(4000).await;
        }
        let members = declaration::members(if cluster.percent(75) { stale } else { &servers });
        let recovery = Some(declaration::new_recovery(cluster, from));
        self.give_copies(stale, &Declaration { members, recovery });
        start(cluster, stale).await;
        sleep(OBSERVATION_TIME).await;
        self.require_service(others).await;

        // The refusal must outlast a restart, and a partition that hides its reason.
        partition(cluster, stale, others);
        if cluster.percent(50) {
            self.kill(stale).await;
            start(cluster, stale).await;
        }
        sleep(3 * OBSERVATION_TIME).await;
        faults::inject(cluster, cluster.time_up_to(4000)).await;
        if stale.len() <= others.len() {
            self.require_service(others).await;
        } else {
            // The quorum may have removed the others, but must not have lost a write.
            let indexes = others.iter().map(|server| server.index);
            cluster.control_plane.replaceable.borrow_mut().extend(indexes);
            cluster.control_plane.may_raise_level_early.set(true);
        }
        self.correct_copies().await;
    }

    fn give_copies(&self, servers: &[Rc<Server>], declaration: &Declaration) {
        for server in servers {
            tracing::info!("operator: gives {} the declaration {declaration:?}", server.name());
            let copy = StaleCopy { declaration: Some(declaration.clone()), until: None };
            self.cluster.control_plane.stale.borrow_mut().insert(server.index, copy);
        }
    }

    async fn correct_copies(&self) {
        tracing::info!("operator: corrects all declarations");
        self.cluster.control_plane.stale.take();
        // The supervisors' current rounds have begun with the former copies.
        sleep(2 * TIMEOUT).await;
    }

    async fn require_service(&self, servers: &[Rc<Server>]) {
        let cluster = &*self.cluster;
        for server in servers {
            let wait = async {
                while !cluster.serves(server).await {
                    sleep(RETRY_DELAY).await;
                }
            };
            let what = format!("{} serves despite another's declaration", server.name());
            cluster
                .report
                .within(3 * OBSERVATION_TIME, Rule::DeclarationNeedsQuorum, &what, wait)
                .await;
        }
    }
}
