//! Rollbacks that give one history two logs, because no member that could detect them is reachable.

use std::rc::Rc;
use std::slice::from_ref;

use tenure_supervisor::RecoverySource;
use tenure_workload::{Environment, RETRY_DELAY, Rule};
use tokio::time::{Instant, sleep};

use super::recovery::{BOOTSTRAP_TIME, RecoveryOperator};
use super::withheld_snapshot::run_unless_withheld;
use super::{OBSERVATION_TIME, await_rejection, declaration, partition, remove, start, stop};
use crate::cluster::LIVENESS_BOUND;
use crate::faults;
use crate::server::Server;

/// The parts that the servers play in a fork.
#[derive(Clone, Copy)]
struct Parts<'a> {
    /// The servers that keep the first log.
    intact: &'a [Rc<Server>],
    /// The servers that are rolled back.
    copied: &'a [Rc<Server>],
    /// The servers that are down while the first log grows.
    absent: &'a [Rc<Server>],
}

impl RecoveryOperator {
    pub(super) async fn split(&self, servers: &[Rc<Server>]) {
        let [intact, copied, absent] = [0, 1, 2].map(|at| from_ref(&servers[at]));
        self.fork(Parts { intact, copied, absent }).await;
    }

    pub(super) async fn roll_back_majority(&self, servers: &[Rc<Server>]) {
        let (intact, copied) = servers.split_at((servers.len() - 1) / 2);
        self.fork(Parts { intact, copied, absent: &[] }).await;
    }

    async fn fork(&self, parts: Parts<'_>) {
        let cluster = &*self.cluster;
        let Parts { intact, copied, absent } = parts;
        let majority = [copied, absent].concat();
        stop(absent).await;
        let is_cold = cluster.percent(40);
        if is_cold {
            stop(copied).await;
        }
        let copies: Vec<_> = copied.iter().map(|server| server.copy_data()).collect();
        start(cluster, copied).await;
        self.grow_log("first").await;
        let marker = self.kept.write_marker().await;

        partition(cluster, intact, &majority);
        if cluster.percent(50) {
            stop(intact).await;
        } else {
            cluster.has_run_both_forks.set(true);
        }
        stop(copied).await;
        for server in intact {
            server.is_healthy.set(false);
        }
        for (server, copy) in copied.iter().zip(&copies) {
            server.replace_data(Some(copy));
        }
        start(cluster, &majority).await;
        let serves = run_unless_withheld(cluster, &majority, self.grow_log("second")).await;
        if serves && cluster.percent(50) {
            self.kept.write_marker().await;
        }
        let is_removed = serves && cluster.percent(20);
        if is_removed {
            let removal = remove(cluster, &intact[0]);
            cluster.report.within(LIVENESS_BOUND, Rule::AdviceWorks, "a removal", removal).await;
        }

        for server in &majority {
            server.is_healthy.set(false);
        }
        cluster.simulation.heal();
        tokio::join!(start(cluster, intact), self.check_reads(&intact[0], &majority));
        if is_cold && !is_removed && !absent.is_empty() {
            await_rejection(cluster, copied).await;
        }
        self.check_one_cluster().await;
        self.kept.check();
        self.recover_from_fork(&intact[0], &marker).await;
    }

    /// Writes `name` once or many times. So either log may be the longer one, and may have a
    /// checkpoint after the fork.
    async fn grow_log(&self, name: &'static str) {
        self.expect(&self.cluster.servers, None);
        self.cluster.settle().await;
        for _ in 0..if self.cluster.percent(40) { 150 } else { 1 } {
            self.write_history(name).await;
        }
    }

    /// Checks that `intact` serves no linearizable read from its own log under a leader that has
    /// the other log.
    async fn check_reads(&self, intact: &Server, majority: &[Rc<Server>]) {
        let cluster = &*self.cluster;
        let until = Instant::now() + 2 * BOOTSTRAP_TIME;
        while Instant::now() < until {
            let what = || format!("{} serves another log than its leader", intact.name());
            match self.serves_other_log(intact, majority).await {
                Some(differs) => cluster.report.require(!differs, Rule::ReadMatchesLeader, what),
                None => cluster.report.skip(Rule::ReadMatchesLeader, "no leader responds"),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Whether `intact` serves the first log while a leader in `majority` serves the second.
    async fn serves_other_log(&self, intact: &Server, majority: &[Rc<Server>]) -> Option<bool> {
        if self.history_at(intact).await.flatten().is_none_or(|name| name != "first") {
            return Some(false);
        }
        let leader = faults::leader(&self.cluster).await?;
        if majority.iter().all(|server| server.index != leader.index) {
            return Some(false);
        }
        Some(self.history_at(&leader).await?.is_some_and(|name| name == "second"))
    }

    async fn check_one_cluster(&self) {
        let mut histories = Vec::new();
        for server in &self.cluster.servers {
            histories.extend(self.history_at(server).await);
        }
        let is_split = histories.windows(2).any(|pair| pair[0] != pair[1]);
        let what = || format!("one cluster serves {histories:?}");
        self.cluster.report.require(!is_split, Rule::OneCluster, what);
    }

    /// Continues with either log. `marker` is a key that only the log of `intact` had.
    async fn recover_from_fork(&self, intact: &Server, marker: &str) {
        let cluster = &*self.cluster;
        let servers = cluster.shuffled();
        if !cluster.control_plane.is_used.get() || cluster.percent(30) {
            self.force(&servers[0]).await;
            return self.grow(&servers).await;
        }
        let had_marker = self.kept.member_has(intact, marker);
        declaration::declare_recovery(cluster, RecoverySource::Survivors);
        cluster.forced_clusters.update(|count| count + 1);
        declaration::await_copies(cluster).await;
        sleep(3 * OBSERVATION_TIME).await;
        if cluster.serves(intact).await {
            // A removed member has moved its data aside, and is no survivor with that write.
            if had_marker {
                let is_kept = self.kept.member_has(intact, marker);
                cluster.report.require(is_kept, Rule::RecoveryKeepsWrites, || {
                    format!("the recovered cluster lacks {marker}, which {} had", intact.name())
                });
            }
        } else {
            // The recovery waits for the operator.
            cluster.report.pass(Rule::RecoveryKeepsWrites);
            // Follow the advice: "Set the recovery's survivor."
            declaration::edit(cluster, |declaration| {
                declaration.recovery.as_mut().expect("it was declared").survivor =
                    Some(servers[0].name());
            });
        }
        for server in &servers {
            server.is_healthy.set(true);
        }
        cluster.settle().await;
    }
}
