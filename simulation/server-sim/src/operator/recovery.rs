//! The operator's means of recovering from a disaster, and the checks that run meanwhile.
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
use tenure_replica::State;
use tenure_replica::identity::Relation;
use tenure_runtime::simulation::Crash;
use tenure_server::{Config, RestoreOptions, ServeError};
use tenure_workload::{Client, Environment, RETRY_DELAY, Rule, TIMEOUT, get, put};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::kept_data::KeptData;
use super::{OBSERVATION_TIME, add_all, declaration, despite_faults, force, start, stop, wipe};
use crate::backup::Backup;
use crate::cluster::{Cluster, LIVENESS_BOUND};
use crate::plan::Feature;
use crate::server::{Server, Signal};

const KEY: &str = "history";
/// A wait that is long enough for members with empty directories to stop waiting for absent initial
/// members, and to elect a leader.
pub(super) const BOOTSTRAP_TIME: Duration = Duration::from_secs(9);

/// The operator's actions during disasters, and the checks of the data that the servers serve
/// meanwhile.
pub(crate) struct RecoveryOperator {
    pub(super) cluster: Rc<Cluster>,
    pub(super) backup: Option<Rc<Backup>>,
    pub(super) kept: KeptData,
    /// For each server, the data set that it must serve, if it serves at all. A data set is
    /// identified by the value of the marker key `history`. `None` allows any value.
    expected: RefCell<Vec<Option<&'static str>>>,
    /// The highest revision and term that any server has shown.
    highest: Cell<(i64, u64)>,
    /// For each server, the revision and term that its responses must exceed, so that neither goes
    /// backwards in a recovery. Set when the server is restored or started with
    /// `--force-new-cluster`.
    floors: RefCell<Vec<Option<Floor>>>,
}

/// The highest revision and term before a recovery.
#[derive(Clone, Copy)]
struct Floor {
    numbers: (i64, u64),
    /// Whether an earlier recovery may have derived the numbers from a wrong wall clock.
    may_be_too_high: bool,
}

impl RecoveryOperator {
    pub(crate) fn new(cluster: &Rc<Cluster>, backup: Option<Rc<Backup>>) -> Rc<RecoveryOperator> {
        let count = cluster.servers.len();
        Rc::new(RecoveryOperator {
            cluster: cluster.clone(),
            backup,
            kept: KeptData::new(cluster),
            expected: vec![None; count].into(),
            highest: Cell::default(),
            floors: vec![None; count].into(),
        })
    }

    /// Marks the start of a disaster. Spawns and returns the tasks that check the servers during
    /// it.
    pub(super) fn begin(self: &Rc<Self>) -> JoinSet<()> {
        self.cluster.recovered_at.set(None);
        self.cluster.control_plane.may_raise_level_early.set(self.cluster.plan.is_declared);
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
        self.kept.check();
        self.kept.forget();
        cluster.control_plane.replaceable.borrow_mut().extend(0..cluster.servers.len());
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
    /// `--force-new-cluster`: the highest seen so far.
    fn floor(&self) -> Floor {
        let numbers = self.highest.get();
        let is_from_clock = numbers.0 > i64::from(u32::MAX);
        let may_be_too_high = is_from_clock && self.cluster.plan.has(Feature::WrongClocks);
        Floor { numbers, may_be_too_high }
    }

    async fn check_history(self: Rc<Self>, server: Rc<Server>) {
        loop {
            sleep(RETRY_DELAY).await;
            let expected = self.expected.borrow()[server.index];
            let Some(found) = self.history_at(&server).await else { continue };
            let Some(name) = expected else { continue };
            let may_have_changed = expected != self.expected.borrow()[server.index];
            let excuse = may_have_changed.then_some("the operator has changed the data meanwhile");
            let holds = found.as_deref() == expected;
            self.cluster.report.require_unless(excuse, holds, Rule::HistoryKept, || {
                format!("{} serves the history {found:?}, not {name}", server.name())
            });
        }
    }

    /// Reads the marker key `history`, whose value names the data set that `server` serves, and
    /// checks the response's revision and term. Returns `None` if the server does not serve, and
    /// `Some(None)` if the key does not exist.
    pub(super) async fn history_at(&self, server: &Server) -> Option<Option<String>> {
        let client = self.cluster.dialer.root(server.index, TIMEOUT).await?;
        let floor = self.floors.borrow()[server.index];
        let directory = server.directory_replacements.get();
        let response = client.with_timeout(client.kv().range(get(KEY))).await.ok()?;
        let header = response.header.unwrap_or_default();
        let shown = (header.revision, header.raft_term);
        self.highest.update(|highest| (highest.0.max(shown.0), highest.1.max(shown.1)));
        // Without the marker, or from an unfit server, the response is not the recovered cluster's.
        if let Some(Floor { numbers, may_be_too_high }) = floor
            && response.count > 0
            && server.is_healthy.get()
        {
            let excuse = if directory == server.directory_replacements.get() {
                may_be_too_high.then_some("an earlier recovery may have used a wrong clock")
            } else {
                Some("the operator has changed the data meanwhile")
            };
            let holds = shown.0 > numbers.0 && shown.1 > numbers.1;
            self.cluster.report.require_unless(excuse, holds, Rule::NumbersNeverRepeat, || {
                format!("{} shows the revision and term {shown:?} after {numbers:?}", server.name())
            });
        }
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
        let RecoveryOperator { cluster, .. } = self;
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
        cluster.report.within(LIVENESS_BOUND, Rule::ServiceResumes, "a write", write).await;
    }

    /// Writes a snapshot file from a copy of a server's data directory.
    pub(super) async fn back_up(&self, server: &Server) -> File {
        self.cluster.settle().await;
        snapshot_file(&self.kept.read_member(server).expect("a copy can be read"))
    }

    pub(super) async fn restore(
        &self,
        servers: &[Rc<Server>],
        backup: &File,
        history: &'static str,
    ) {
        let create = async |config: &Config| {
            let mut file = backup.try_clone().expect("a descriptor");
            file.rewind().expect("a file");
            tenure_server::restore(config, file, RestoreOptions::default()).await
        };
        self.restore_with(servers, create, history).await;
    }

    pub(super) async fn restore_with(
        &self,
        servers: &[Rc<Server>],
        create: impl AsyncFn(&Config) -> Result<(), ServeError>,
        history: &'static str,
    ) {
        self.withdraw_declared_recovery().await;
        for server in servers {
            wipe(from_ref(server)).await;
            tracing::info!("operator: restores {history} to {}", server.name());
            server.join_existing.set(false);
            server.force_new_cluster.set(false);
            create(&server.new_process()).await.expect("an empty directory");
            server.is_healthy.set(true);
            // A member that is restored after the others have started catches up with them, so it
            // has no floor of its own.
            let is_late = self.cluster.servers.iter().any(|other| other.is_started());
            self.floors.borrow_mut()[server.index] = (!is_late).then(|| self.floor());
        }
        self.expect(servers, Some(history));
    }

    /// Removes a recovery that has stayed in the declaration, and would act on other data too.
    pub(super) async fn withdraw_declared_recovery(&self) {
        if self.cluster.control_plane.is_used.get() {
            declaration::edit(&self.cluster, |declaration| declaration.recovery = None);
            declaration::await_copies(&self.cluster).await;
        }
    }

    pub(super) async fn force(&self, survivor: &Rc<Server>) {
        stop(&self.cluster.servers).await;
        self.floors.borrow_mut()[survivor.index] = Some(self.floor());
        force(&self.cluster, survivor).await;
    }

    /// Regrows a cluster after `--force-new-cluster` on `servers[0]`, by following the server's
    /// advice: "Add the others to it with empty directories." Then restarts `servers[0]` with the
    /// flag still set, as if it were left in a systemd unit file.
    pub(super) async fn grow(&self, servers: &[Rc<Server>]) {
        let RecoveryOperator { cluster, .. } = self;
        if cluster.control_plane.is_used.get() {
            return self.grow_declared(servers).await;
        }
        stop(&servers[1..]).await;
        self.kept.check();
        self.expect(&servers[1..], self.expected.clone().into_inner()[servers[0].index]);
        add_all(cluster, &servers[1..]).await;
        servers[0].stop().await;
        servers[0].start();
    }

    /// Starts all servers with `--declared-cluster` again, after `--force-new-cluster` on
    /// `servers[0]`. For those with another history, follows the advice: "Delete the data of the
    /// cluster that you do not want."
    async fn grow_declared(&self, servers: &[Rc<Server>]) {
        let cluster = &*self.cluster;
        let others = &servers[1..];
        stop(servers).await;
        self.expect(others, None);
        for server in servers {
            server.force_new_cluster.set(false);
        }
        start(cluster, &cluster.shuffled()).await;
        sleep(2 * OBSERVATION_TIME).await;
        self.kept.check();
        let wanted = servers[0].record().expect("the survivor has data").history;
        for server in others {
            if server.record().is_some_and(|it| it.history.compare(&wanted) == Relation::Unrelated)
            {
                server.stop_with(Signal::Kill(Crash::Process)).await;
                server.replace_data(None);
            }
            server.is_healthy.set(true);
        }
        self.expect(others, self.expected.clone().into_inner()[servers[0].index]);
        despite_faults(cluster, start(cluster, others)).await;
        cluster.settle().await;
    }
}

fn snapshot_file(state: &State) -> File {
    let mut file = tempfile::tempfile().expect("a temporary file");
    let store = state.machine::<Kv>().salvaged().state;
    tenure_etcd::write_snapshot(&store, state.saved_keys(), 1, &mut file)
        .expect("all values can be read");
    file
}
