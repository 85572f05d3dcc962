//! Disasters that destroy a cluster, and the recovery with `--force-new-cluster` or from a backup.
//!
//! The operator of a declared cluster does the same by hand, while the supervisors run.

use std::rc::Rc;
use std::slice::from_ref;

use tenure_runtime::Term;
use tenure_server::{Config, Keep, restore_replayed};
use tenure_workload::{Environment, RETRY_DELAY, Rule, TIMEOUT};
use tokio::time::sleep;

use super::read_replica::make_read_replica;
use super::recovery::{BOOTSTRAP_TIME, RecoveryOperator};
use super::{
    allow_empty_cluster, announce, await_rejection, despite_faults, let_members_meet, replace,
    start, stop, wipe,
};
use crate::cluster::LIVENESS_BOUND;
use crate::coverage::Event;
use crate::plan::{Disaster, Feature};
use crate::server::{DATA_DIR, Server};

const ORIGINAL: &str = "original";

impl RecoveryOperator {
    /// Causes a disaster in a healthy cluster, and recovers from it.
    pub(crate) async fn recover_from(self: &Rc<Self>, disaster: Disaster) {
        let cluster = &*self.cluster;
        let servers = cluster.shuffled();
        tracing::info!("operator: {disaster:?}, first {}", servers[0].name());
        let checkers = self.begin();
        self.name_history(ORIGINAL).await;
        // Replace some members, so that their ids differ from the ids that their initial flags
        // imply.
        for server in cluster.shuffled() {
            if servers.len() > 1 && cluster.percent(15) {
                replace(cluster, from_ref(&server)).await;
                cluster.settle().await;
            }
            server.join_existing.set(false);
        }
        self.kept.write_marker().await;
        match disaster {
            Disaster::MajorityWiped => self.wipe_majority(&servers).await,
            Disaster::Forced => self.force_one(&servers).await,
            Disaster::AllForced => self.force_all(&servers).await,
            Disaster::Restored => self.restore_and_forget_one(&servers).await,
            Disaster::RestoredDifferently => self.restore_differently(&servers).await,
            Disaster::RestoredFromBucket => self.restore_from_bucket(&servers).await,
            Disaster::AllRolledBack => self.roll_back_all(&servers).await,
            Disaster::Split => self.split(&servers).await,
            Disaster::MajorityRolledBack => self.roll_back_majority(&servers).await,
        }
        cluster.note(Event::Disaster(disaster));
        self.end(checkers).await;
    }

    /// Starts two of the three initial members. Then wipes one of them, so that it bootstraps a
    /// second cluster with the third, and recovers from that.
    pub(crate) async fn bootstrap_two_clusters(self: &Rc<Self>) {
        let servers = self.cluster.shuffled();
        let checkers = self.begin();
        allow_empty_cluster(&servers);
        start(&self.cluster, &servers[..2]).await;
        self.name_history(ORIGINAL).await;
        let_members_meet(&self.cluster).await;
        self.bootstrap_second_cluster(&servers).await;
        self.end(checkers).await;
    }

    async fn wipe_majority(&self, servers: &[Rc<Server>]) {
        let cluster = &*self.cluster;
        let (holder, others) = servers.split_at(1);
        let is_holder_down = cluster.percent(60);
        if is_holder_down {
            stop(holder).await;
        }
        wipe(others).await;
        // While the holder of the data is down, the wiped members are indistinguishable from the
        // founders of a new cluster. They may begin one only if they are told to.
        if is_holder_down && cluster.percent(50) {
            allow_empty_cluster(others);
            self.expect(others, None);
        }
        start(cluster, others).await;
        if is_holder_down {
            sleep(BOOTSTRAP_TIME).await;
            if cluster.percent(40) {
                self.force(&holder[0]).await;
            }
            start(cluster, servers).await;
        }
        await_rejection(cluster, others).await;
        if !holder[0].force_new_cluster.get() {
            // The rejected members must stay stopped even while the holder is down.
            stop(holder).await;
            sleep(BOOTSTRAP_TIME).await;
            self.force(&holder[0]).await;
        }
        self.grow(servers).await;
    }

    async fn bootstrap_second_cluster(&self, servers: &[Rc<Server>]) {
        let cluster = &*self.cluster;
        let (holder, others) = servers.split_at(1);
        stop(holder).await;
        wipe(&others[..1]).await;
        allow_empty_cluster(others);
        start(cluster, others).await;
        self.name_history("second").await;
        start(cluster, holder).await;
        await_rejection(cluster, &others[..1]).await;
        // Give the holder and the late founder time to make the mistake of joining: they would be a
        // quorum, and their logs have the same indexes and terms.
        sleep(BOOTSTRAP_TIME).await;
        self.force(&holder[0]).await;
        self.grow(servers).await;
    }

    async fn force_one(&self, servers: &[Rc<Server>]) {
        let cluster = &*self.cluster;
        let (survivor, lost) = servers.split_at(1);
        if cluster.uses(Feature::ReadReplica) {
            make_read_replica(cluster, &survivor[0]).await;
            survivor[0].join_existing.set(false);
            let_members_meet(cluster).await;
        }
        stop(survivor).await;
        if cluster.percent(50) {
            // The survivor, which is down, misses both this write and the new member.
            self.name_history("later").await;
            self.kept.write_marker().await;
            if lost.len() > 2 {
                replace(cluster, &lost[..1]).await;
                cluster.settle().await;
            }
        } else if cluster.percent(50) {
            // The operator first forces another member, twice, and then abandons that member.
            for _ in 0..2 {
                self.force(&lost[0]).await;
                lost[0].stop().await;
                lost[0].force_new_cluster.set(false);
                lost[0].start();
                cluster.settle().await;
            }
            self.force(&survivor[0]).await;
            announce(cluster, &lost[0]).await;
            start(cluster, &lost[..1]).await;
            sleep(BOOTSTRAP_TIME).await;
            return self.grow(servers).await;
        }
        self.force(&survivor[0]).await;
        if cluster.percent(30) {
            wipe(&lost[..1]).await;
            lost[0].join_existing.set(false);
        } else if cluster.percent(40) {
            // The lost members bootstrap an empty cluster while the survivor is down.
            stop(survivor).await;
            wipe(lost).await;
            allow_empty_cluster(lost);
            self.expect(lost, None);
            for server in lost {
                server.join_existing.set(false);
            }
            start(cluster, lost).await;
            sleep(BOOTSTRAP_TIME).await;
            start(cluster, survivor).await;
        }
        start(cluster, lost).await;
        await_rejection(cluster, lost).await;
        self.grow(servers).await;
    }

    async fn force_all(&self, servers: &[Rc<Server>]) {
        let RecoveryOperator { cluster, .. } = self;
        stop(servers).await;
        for server in servers {
            server.is_healthy.set(false);
            server.force_new_cluster.set(true);
        }
        start(cluster, servers).await;
        sleep(2 * BOOTSTRAP_TIME).await;
        let mut serving = Vec::new();
        for server in servers {
            serving.extend(cluster.serves(server).await.then_some(server));
        }
        // A forced member dials no former member, so one that cannot dial it may be forced too.
        let is_connected = |(at, first): (usize, &&Rc<Server>)| {
            serving[..at].iter().any(|second| cluster.firewall.is_open(first, second))
        };
        let is_apart = !serving.iter().enumerate().any(is_connected);
        let excuse = is_apart.then_some("the forced members cannot dial each other");
        cluster.report.require_unless(excuse, serving.len() <= 1, Rule::OneCluster, || {
            let names: Vec<String> = serving.iter().map(|server| server.name()).collect();
            format!("{names:?} each go on alone")
        });

        // Follow the advice: "Start this member without it, and then with it."
        stop(servers).await;
        servers[0].force_new_cluster.set(false);
        servers[0].start();
        sleep(TIMEOUT).await;
        // A process of a declared cluster polls its peers before it starts its member.
        let started = async {
            while servers[0].record().is_some_and(|record| record.was_forced) {
                sleep(RETRY_DELAY).await;
            }
        };
        let what = "a start without --force-new-cluster";
        cluster.report.within(LIVENESS_BOUND, Rule::AdviceWorks, what, started).await;
        self.force(&servers[0]).await;
        self.grow(servers).await;
    }

    async fn roll_back_all(&self, servers: &[Rc<Server>]) {
        let cluster = &*self.cluster;
        if cluster.percent(50) {
            stop(servers).await;
        }
        let copies: Vec<_> = servers.iter().map(|server| server.copy_data()).collect();
        start(cluster, servers).await;
        // After a short pause the backup may be behind the copies. After a long one it may have
        // several newer snapshots.
        cluster.pause(if cluster.percent(50) { 2000 } else { 15_000 }).await;
        stop(servers).await;
        for (server, copy) in servers.iter().zip(&copies) {
            server.replace_data(Some(copy));
        }
        cluster.rollbacks.update(|count| count + 1);
        despite_faults(cluster, start(cluster, servers)).await;
    }

    async fn restore_from_bucket(&self, servers: &[Rc<Server>]) {
        let backup = self.backup.as_ref().expect("the plan has a backup");
        let restored = if self.cluster.percent(50) {
            backup.stop_cleanly().await
        } else {
            stop(servers).await;
            backup.any_state().await
        };
        // The operator checks the backup before wiping anything.
        if let Some(restored) = restored {
            self.start_beside_backup(servers).await;
            let create = async |config: &Config| {
                let state = restored.state.clone();
                let keys = restored.keys.clone();
                restore_replayed(config, state, keys, Term(restored.term), Keep::default()).await
            };
            self.restore_with(servers, create, ORIGINAL).await;
            self.expect(servers, None);
        }
        despite_faults(&self.cluster, start(&self.cluster, servers)).await;
    }

    /// Sometimes wipes and starts all members, whose backup has a timeline. None of them may serve.
    async fn start_beside_backup(&self, servers: &[Rc<Server>]) {
        let cluster = &*self.cluster;
        let may_look_unused =
            cluster.plan.has(Feature::DeletedObjects) || cluster.plan.has(Feature::DifferingBucket);
        if may_look_unused || cluster.percent(30) {
            return;
        }
        self.withdraw_declared_recovery().await;
        wipe(servers).await;
        start(cluster, servers).await;
        sleep(2 * BOOTSTRAP_TIME).await;
        stop(servers).await;
    }

    async fn restore_and_forget_one(&self, servers: &[Rc<Server>]) {
        let cluster = &*self.cluster;
        let (forgotten, others) = servers.split_at(1);
        let backup = self.back_up(&servers[0]).await;
        if cluster.percent(50) {
            stop(servers).await;
            self.restore(servers, &backup, ORIGINAL).await;
            start(cluster, servers).await;
        }
        self.name_history("later").await;
        let_members_meet(cluster).await;
        stop(servers).await;
        forgotten[0].is_healthy.set(false);
        if cluster.percent(30) {
            // A restored member cannot know that the forgotten member, which has the old data, is
            // unwanted. So the restored members may be rejected too.
            self.restore(others, &backup, ORIGINAL).await;
            for server in others {
                server.is_healthy.set(false);
            }
            start(cluster, servers).await;
            sleep(BOOTSTRAP_TIME).await;
            stop(servers).await;
        }
        self.restore(others, &backup, ORIGINAL).await;
        despite_faults(cluster, start(cluster, others)).await;
        cluster.settle().await;
        start(cluster, forgotten).await;
        sleep(BOOTSTRAP_TIME).await;
        cluster.settle().await;
        self.restore(forgotten, &backup, ORIGINAL).await;
        start(cluster, forgotten).await;
    }

    async fn restore_differently(&self, servers: &[Rc<Server>]) {
        let RecoveryOperator { cluster, .. } = self;
        let older = self.back_up(&servers[0]).await;
        self.name_history("later").await;
        let backup = self.back_up(&servers[0]).await;
        stop(servers).await;
        self.restore(servers, &backup, "later").await;
        let mut wrong = &servers[..(servers.len() - 1) / 2];
        if cluster.percent(40) {
            self.restore(wrong, &older, ORIGINAL).await;
        } else if cluster.percent(50) {
            // Wipe any number of members but one: empty members must not outvote a member that has
            // the backup.
            wrong = &servers[..cluster.any_member().max(1)];
            wipe(wrong).await;
        } else {
            // The restore was interrupted before it had written the state.
            for server in wrong {
                server.machine.remove_directory(format!("{DATA_DIR}/member/snap"));
                server.force_new_cluster.set(cluster.percent(50));
                server.is_healthy.set(false);
                server.start();
            }
            sleep(BOOTSTRAP_TIME).await;
        }
        for server in wrong {
            server.is_healthy.set(false);
        }
        despite_faults(cluster, start(cluster, &cluster.shuffled())).await;
        await_rejection(cluster, wrong).await;
        // Follow the advice: "Delete this data directory, and restore it again."
        self.restore(wrong, &backup, "later").await;
        start(cluster, wrong).await;
    }
}
