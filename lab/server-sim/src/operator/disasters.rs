//! Disasters that destroy a cluster, and the recovery with `--force-new-cluster` or from a backup.
//!
//! A disaster may lose acknowledged writes, so linearizability is not checked. Instead, the value
//! of the key `history` names each data set, and a server must serve only the data set that the
//! operator has given it.

use std::cell::{Cell, RefCell};
use std::fs::File;
use std::io::Seek;
use std::rc::Rc;
use std::slice::from_ref;
use std::time::Duration;

use tenure_kv::Kv;
use tenure_runtime::unstable::inherit::read_stopped;
use tenure_runtime::{Host, Options, Term};
use tenure_server::{Config, Keep, RestoreOptions, ServeError, restore_replayed};
use tenure_store::Snapshot;
use tenure_workload::Client;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::read_replica::make_read_replica;
use super::{
    add_all, announce, await_rejection, despite_faults, force, let_members_meet, replace, start,
    stop, wipe,
};
use crate::backup::Backup;
use crate::cluster::{Cluster, LIVENESS_BOUND, RETRY_DELAY, TIMEOUT, get, put};
use crate::coverage::Event;
use crate::plan::{Disaster, Feature};
use crate::server::{DATA_DIR, Server};

const KEY: &str = "history";
const ORIGINAL: &str = "original";
/// A wait that is long enough for members with empty directories to stop waiting for absent initial
/// members, and to elect a leader.
const BOOTSTRAP_TIME: Duration = Duration::from_secs(9);

/// The operator's actions during disasters, and the checks of the data that the servers serve
/// meanwhile.
pub(crate) struct Recovery {
    cluster: Rc<Cluster>,
    backup: Option<Rc<Backup>>,
    /// For each server, the data set that it must serve, if it serves at all. A data set is
    /// identified by the value of the marker key `history`. `None` allows any value.
    expected: RefCell<Vec<Option<&'static str>>>,
    /// The highest revision and term that any server has shown.
    highest: Cell<(i64, u64)>,
    /// For each server, the revision and term that its responses must exceed, so that neither goes
    /// backwards in a recovery. Set when the server is restored or started with
    /// `--force-new-cluster`.
    floors: RefCell<Vec<(i64, u64)>>,
}

impl Recovery {
    pub(crate) fn new(cluster: &Rc<Cluster>, backup: Option<Rc<Backup>>) -> Rc<Recovery> {
        let count = cluster.servers.len();
        Rc::new(Recovery {
            cluster: cluster.clone(),
            backup,
            expected: vec![None; count].into(),
            highest: Cell::default(),
            floors: vec![(0, 0); count].into(),
        })
    }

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
        let_members_meet(cluster).await;
        match disaster {
            Disaster::MajorityWiped => self.wipe_majority(&servers).await,
            Disaster::Forced => self.force_one(&servers).await,
            Disaster::AllForced => self.force_all(&servers).await,
            Disaster::Restored => self.restore_and_forget_one(&servers).await,
            Disaster::RestoredDifferently => self.restore_differently(&servers).await,
            Disaster::RestoredFromBucket => self.restore_from_bucket(&servers).await,
            Disaster::AllRolledBack => self.roll_back_all(&servers).await,
            Disaster::Split => self.split(&servers).await,
        }
        cluster.note(Event::Disaster(disaster));
        self.end(checkers).await;
    }

    /// Starts two of the three initial members. Then wipes one of them, so that it bootstraps a
    /// second cluster with the third, and recovers from that.
    pub(crate) async fn bootstrap_two_clusters(self: &Rc<Self>) {
        let servers = self.cluster.shuffled();
        let checkers = self.begin();
        start(&self.cluster, &servers[..2]).await;
        self.name_history(ORIGINAL).await;
        let_members_meet(&self.cluster).await;
        self.bootstrap_second_cluster(&servers).await;
        self.end(checkers).await;
    }

    /// Marks the start of a disaster. Spawns and returns the tasks that check the servers during
    /// it.
    pub(super) fn begin(self: &Rc<Self>) -> JoinSet<()> {
        self.cluster.recovered_at.set(None);
        self.expect(&self.cluster.servers, None);
        let mut checkers = JoinSet::new();
        for server in &self.cluster.servers {
            server.machine.set_max_delay(self.cluster.time_up_to(20));
            checkers.spawn_local(self.clone().check_history(server.clone()));
        }
        checkers
    }

    pub(super) async fn end(&self, checkers: JoinSet<()>) {
        let cluster = &*self.cluster;
        assert!(
            cluster.servers.iter().all(|server| server.is_healthy.get() && server.is_started()),
            "the recovery is complete"
        );
        cluster.recovered_at.set(Some(Instant::now()));
        cluster.recoveries.update(|count| count + 1);
        cluster.settle().await;
        sleep(TIMEOUT).await;
        drop(checkers);
        // `--force-new-cluster` only takes effect again after the member has started once without
        // it.
        for server in cluster.servers.iter().filter(|server| server.force_new_cluster.get()) {
            server.stop().await;
            server.force_new_cluster.set(false);
            server.start();
            cluster.settle().await;
        }
    }

    /// Returns the revision and the term that the cluster must exceed after a restore or
    /// `--force-new-cluster`: the highest seen so far. A recovery derives both from the wall clock,
    /// so there is no bound, `(0, 0)`, if an earlier recovery may have used a wrong clock.
    fn floor(&self) -> (i64, u64) {
        let (revision, term) = self.highest.get();
        let is_from_clock = revision > i64::from(u32::MAX);
        if is_from_clock && self.cluster.plan.has(Feature::WrongClocks) {
            (0, 0)
        } else {
            (revision, term)
        }
    }

    async fn check_history(self: Rc<Self>, server: Rc<Server>) {
        loop {
            sleep(RETRY_DELAY).await;
            let expected = self.expected.borrow()[server.index];
            let Some(found) = self.history_at(&server).await else { continue };
            let may_have_changed = expected != self.expected.borrow()[server.index];
            let holds = may_have_changed || expected.is_none() || found.as_deref() == expected;
            let what =
                || format!("{} serves the history {found:?}, not {expected:?}", server.name());
            self.cluster.report.require(holds, "history-kept", what);
        }
    }

    /// Reads the marker key `history`, whose value names the data set that `server` serves, and
    /// checks the response's revision and term. Returns `None` if the server does not serve, and
    /// `Some(None)` if the key does not exist.
    async fn history_at(&self, server: &Server) -> Option<Option<String>> {
        let client = self.cluster.dialer.root(server.index, TIMEOUT).await?;
        let floor = self.floors.borrow()[server.index];
        let directory = server.directory_replacements.get();
        let response = client.with_timeout(client.kv().range(get(KEY))).await.ok()?;
        let header = response.header.unwrap_or_default();
        let shown = (header.revision, header.raft_term);
        self.highest.update(|highest| (highest.0.max(shown.0), highest.1.max(shown.1)));
        // If the directory was wiped meanwhile, the response may come from a new, empty cluster.
        let is_judged = response.count > 0
            && directory == server.directory_replacements.get()
            && server.is_healthy.get();
        let what =
            || format!("{} shows the revision and term {shown:?} after {floor:?}", server.name());
        let holds = !is_judged || shown.0 > floor.0 && shown.1 > floor.1;
        self.cluster.report.require(holds, "numbers-never-repeat", what);
        Some(response.kvs.first().map(|pair| String::from_utf8_lossy(&pair.value).into_owned()))
    }

    pub(super) fn expect(&self, servers: &[Rc<Server>], history: Option<&'static str>) {
        for server in servers {
            self.expected.borrow_mut()[server.index] = history;
        }
    }

    /// Labels the cluster's current data by writing `name` to the marker key `history`. From then
    /// on, all started servers must return that value. Only one cluster may be running.
    pub(super) async fn name_history(&self, name: &'static str) {
        let Recovery { cluster, .. } = self;
        let running: Vec<_> =
            cluster.servers.iter().filter(|server| server.is_started()).cloned().collect();
        self.expect(&running, None);
        cluster.settle().await;
        self.write_history(name).await;
        cluster.settle().await;
        self.expect(&running, Some(name));
    }

    /// Writes `name` to the marker key `history`, as soon as any server accepts it.
    pub(super) async fn write_history(&self, name: &'static str) {
        let cluster = &*self.cluster;
        let write = cluster.retry(async |client: Client| {
            client.with_timeout(client.kv().put(put(KEY, name))).await.ok()
        });
        cluster.report.within(LIVENESS_BOUND, "service-resumes", "a write", write).await;
    }

    /// Writes a snapshot file from a copy of a server's data directory.
    pub(super) async fn back_up(&self, server: &Server) -> File {
        self.cluster.settle().await;
        let spare = &self.cluster.spare;
        spare.replace_data(Some(&server.copy_data()));
        let mut options =
            Options::new("backup", DATA_DIR, "").host(Host::simulated(&spare.machine));
        options.imitates_next_release = server.is_upgraded.get();
        let state =
            read_stopped(&options, Kv::default().salvaging()).expect("a copy can be read").state;
        snapshot_file(&state.machine().salvaged().state, 1)
    }

    async fn restore(&self, servers: &[Rc<Server>], backup: &File, history: &'static str) {
        let create = async |config: &Config| {
            let mut file = backup.try_clone().expect("a descriptor");
            file.rewind().expect("a file");
            tenure_server::restore(config, file, RestoreOptions::default()).await
        };
        self.restore_with(servers, create, history).await;
    }

    async fn restore_with(
        &self,
        servers: &[Rc<Server>],
        create: impl AsyncFn(&Config) -> Result<(), ServeError>,
        history: &'static str,
    ) {
        for server in servers {
            wipe(from_ref(server)).await;
            tracing::info!("operator: restores {history} to {}", server.name());
            server.join_existing.set(false);
            server.force_new_cluster.set(false);
            create(&server.config()).await.expect("an empty directory");
            server.is_healthy.set(true);
            // A member that is restored after the others have started catches up with them, so it
            // has no floor of its own.
            let is_late = self.cluster.servers.iter().any(|other| other.is_started());
            self.floors.borrow_mut()[server.index] = if is_late { (0, 0) } else { self.floor() };
        }
        self.expect(servers, Some(history));
    }

    async fn force(&self, survivor: &Rc<Server>) {
        stop(&self.cluster.servers).await;
        self.floors.borrow_mut()[survivor.index] = self.floor();
        force(&self.cluster, survivor).await;
    }

    /// Regrows a cluster after `--force-new-cluster` on `servers[0]`, by following the server's
    /// advice: "Add the others to it with empty directories." Then restarts `servers[0]` with the
    /// flag still set, as if it were left in a systemd unit file.
    async fn grow(&self, servers: &[Rc<Server>]) {
        let Recovery { cluster, .. } = self;
        stop(&servers[1..]).await;
        self.expect(&servers[1..], self.expected.clone().into_inner()[servers[0].index]);
        add_all(cluster, &servers[1..]).await;
        servers[0].stop().await;
        servers[0].start();
    }

    async fn wipe_majority(&self, servers: &[Rc<Server>]) {
        let cluster = &*self.cluster;
        let (holder, others) = servers.split_at(1);
        let is_holder_down = cluster.percent(60);
        if is_holder_down {
            // While the holder of the data is down, the wiped members are indistinguishable from
            // the founders of a new cluster.
            stop(holder).await;
            self.expect(others, None);
        }
        wipe(others).await;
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

    async fn split(&self, servers: &[Rc<Server>]) {
        let cluster = &*self.cluster;
        let [copied, witness, absent] = [0, 1, 2].map(|at| from_ref(&servers[at]));
        self.expect(servers, None);
        stop(absent).await;
        stop(copied).await;
        let copy = copied[0].copy_data();
        start(cluster, copied).await;
        // Either log may be the longer one, and may have a checkpoint after the split.
        for _ in 0..if cluster.percent(50) { 40 } else { 1 } {
            self.name_history("first").await;
        }
        stop(servers).await;
        self.expect(servers, None);
        copied[0].replace_data(Some(&copy));
        start(cluster, copied).await;
        start(cluster, absent).await;
        for _ in 0..if cluster.percent(30) { 40 } else { 1 } {
            self.name_history("second").await;
        }
        self.expect(servers, None);
        for server in servers {
            server.is_healthy.set(false);
        }
        start(cluster, witness).await;
        await_rejection(cluster, copied).await;
        sleep(2 * BOOTSTRAP_TIME).await;
        // One of the other two members must have stopped, or have discarded its entries before it
        // applied them.
        let mut histories = Vec::new();
        for server in &servers[1..] {
            histories.extend(self.history_at(server).await);
        }
        let is_split = histories.windows(2).any(|pair| pair[0] != pair[1]);
        cluster
            .report
            .require(!is_split, "one-cluster", || format!("one cluster serves {histories:?}"));
        let mut servers = servers.to_vec();
        servers.swap(0, 1 + usize::from(cluster.percent(50)));
        self.force(&servers[0]).await;
        self.grow(&servers).await;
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
        let Recovery { cluster, .. } = self;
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
        for (at, first) in serving.iter().enumerate() {
            for second in serving[..at].iter().filter(|it| cluster.firewall.is_open(first, it)) {
                let what = format!("{} and {} each go on alone", first.name(), second.name());
                cluster.report.fail("one-cluster", what);
            }
        }

        // Follow the advice: "Start this member without it, and then with it."
        stop(servers).await;
        servers[0].force_new_cluster.set(false);
        servers[0].start();
        sleep(TIMEOUT).await;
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
            let create = async |config: &Config| {
                let state = restored.state.clone();
                restore_replayed(config, state, Term(restored.term), Keep::default()).await
            };
            self.restore_with(servers, create, ORIGINAL).await;
            self.expect(servers, None);
        }
        despite_faults(&self.cluster, start(&self.cluster, servers)).await;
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
        let Recovery { cluster, .. } = self;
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

fn snapshot_file(state: &Snapshot, term: u64) -> File {
    let mut file = tempfile::tempfile().expect("a temporary file");
    tenure_etcd::write_snapshot(state, term, &mut file).expect("all values can be read");
    file
}
