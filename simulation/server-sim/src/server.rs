//! A simulated machine with a server process, and a supervisor that restarts the process whenever
//! it exits. The supervisor checks that each exit has a legitimate reason.

use std::cell::{Cell, RefCell};
use std::net::Ipv4Addr;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tenure_backup::BootstrapError;
use tenure_net::Url;
use tenure_random::Random;
use tenure_replica::MemberRecord;
use tenure_runtime::NodeId;
use tenure_runtime::simulation::{Crash, DirectoryCopy, Machine, MemoryDisk, SimulatedWorld};
use tenure_server::activity::{AuditLog, RecordOptions};
use tenure_server::{
    AutoCompaction, BackupConfig, Config, Draining, EarlyCommit, Host, MemoryProbe, ServeError,
    StartError, StopError, TlsProtocol, TlsSettings, serve,
};
use tenure_supervisor::{LocalFuture, SupervisorError, supervise};
use tenure_workload::{Report, Rule};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{sleep, timeout};

use crate::plan::Feature::{BucketDenying, BucketDown, BucketFlaky, BucketSlow, BucketTearing};
use crate::plan::{Feature, Plan};
use crate::platform::{ControlPlane, SimulatedPlatform};

pub(crate) const DATA_DIR: &str = "/nonexistent/simulated";
const SPLIT_SYMPTOM: &str = "differs from the one that a quorum agrees on";
pub(crate) const CLIENT_PORT: u16 = 2379;
pub(crate) const PEER_PORT: u16 = 2380;
pub(crate) const METRICS_PORT: u16 = 2381;
const STATUS_PORT: u16 = 2382;
pub(crate) const ZOOKEEPER_PORT: u16 = 2181;
pub(crate) const IMPORT_PORT: u16 = 2378;
/// The memory limit with which a machine begins.
pub(crate) const MEMORY_BYTES: u64 = 32 << 20;
/// The name and the password of the administrator.
pub(crate) const ROOT: &str = "root";
/// The time after which an unused authentication token expires.
pub(crate) const TOKEN_TTL: Duration = Duration::from_secs(8);
/// The time after SIGTERM at which a member of a declared cluster is killed, if it still defers its
/// shutdown.
const GRACE_PERIOD: Duration = Duration::from_secs(40);

fn address(index: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, index as u8 + 1)
}

/// Returns the HTTP URL of a port on the server with the given index.
pub(crate) fn url(index: usize, port: u16) -> Url {
    format!("http://{}:{port}", address(index)).parse().expect("a URL")
}

/// Returns the address of a port for ZooKeeper's protocol on the server with the given index.
pub(crate) fn zookeeper_address(index: usize, port: u16) -> tenure_zookeeper::Address {
    format!("{}:{port}", address(index)).parse().expect("an address")
}

/// A way to end a server process from outside: SIGTERM, or a crash of the process or the machine.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Signal {
    Terminate,
    Kill(Crash),
}

/// A request to a server's supervisor task: the signal with which to end the process, and the
/// downtime before the next start (`None` for no restart).
type Interrupt = (Signal, Option<Duration>);

type Process = LocalFuture<'static, Result<(), ServeError>>;

pub(crate) struct Server {
    pub(crate) index: usize,
    pub(crate) machine: Machine,
    /// Whether the next process starts with `--initial-cluster-state=existing`.
    pub(crate) join_existing: Cell<bool>,
    /// Whether the next process starts with `--bootstrap-with-majority`.
    bootstrap_with_majority: Cell<bool>,
    /// Whether the next process starts with `--bootstrap-despite-backup`.
    bootstrap_despite_backup: Cell<bool>,
    /// Whether the next process starts with `--force-new-cluster`.
    pub(crate) force_new_cluster: Cell<bool>,
    /// Whether the next process starts with `--listen-zookeeper-import-url`.
    pub(crate) awaits_import: Cell<bool>,
    /// Whether the server is a read replica.
    pub(crate) is_read_replica: Cell<bool>,
    /// The `--name` of the next process, if it is not that of the server.
    pub(crate) member_name: RefCell<Option<String>>,
    /// Whether the next process starts with `--keep-leases`.
    pub(crate) keep_leases: Cell<bool>,
    /// Whether the next process starts without the adaptive mechanisms: early commit, relays,
    /// leader placement and draining.
    pub(crate) is_plain: Cell<bool>,
    /// Whether the server's next start imitates the next release, in a run that tests an upgrade.
    pub(crate) is_upgraded: Cell<bool>,
    /// The continuous backup's configuration for the server's next start, as `--backup-url` would
    /// set it.
    pub(crate) backup: RefCell<Option<BackupConfig>>,
    /// Whether the server is a member with all of its data and the right flags. If so, it is a
    /// violation for the server to exit because its directory or its flags are rejected.
    pub(crate) is_healthy: Cell<bool>,
    /// The memory limit of the server's machine.
    pub(crate) memory_bytes: Arc<AtomicU64>,
    /// Whether the server's disk is stalled, full or about to fail.
    pub(crate) has_disk_fault: Cell<bool>,
    /// Whether the server has exited because its data directory or its flags were rejected.
    pub(crate) was_rejected: Cell<bool>,
    /// The number of times that the operator has replaced the server's data directory.
    pub(crate) directory_replacements: Cell<u32>,
    /// The member in the data directory that the operator has last given the server.
    pub(crate) given_member: Cell<Option<NodeId>>,
    /// The member that was in the data directory when the operator last started the server.
    pub(crate) started_member: Cell<Option<NodeId>>,
    /// Whether the server has exited because the cluster refused it. Later starts on the same data
    /// directory must then fail too, except with `--force-new-cluster`.
    is_refused_permanently: Cell<bool>,
    supervisor: RefCell<Option<(JoinHandle<()>, mpsc::UnboundedSender<Interrupt>)>>,
    /// Whether the process has received SIGTERM, and has not exited yet.
    pub(crate) is_terminating: Cell<bool>,
    /// The audit log, to which all of the server's processes append.
    pub(crate) audit: Option<Arc<AuditLog>>,
    control_plane: Rc<ControlPlane>,
    plan: Rc<Plan>,
    random: RefCell<Random>,
    report: Report,
}

impl Server {
    pub(crate) fn new(
        index: usize,
        simulation: &SimulatedWorld,
        plan: &Rc<Plan>,
        control_plane: &Rc<ControlPlane>,
        random: Random,
        report: &Report,
    ) -> Rc<Server> {
        let includes_reads = index == 0;
        let audit = || Arc::new(AuditLog::new(&format!("n{}", index + 1), includes_reads));
        Rc::new(Server {
            index,
            machine: simulation.machine(address(index)),
            join_existing: false.into(),
            bootstrap_with_majority: false.into(),
            bootstrap_despite_backup: plan.has(Feature::SharedBucket).into(),
            force_new_cluster: false.into(),
            awaits_import: (plan.has(Feature::ZooKeeperMove) && index < plan.members).into(),
            is_read_replica: false.into(),
            member_name: None.into(),
            keep_leases: false.into(),
            is_plain: false.into(),
            is_upgraded: false.into(),
            backup: None.into(),
            is_healthy: true.into(),
            memory_bytes: Arc::new(MEMORY_BYTES.into()),
            has_disk_fault: false.into(),
            was_rejected: false.into(),
            directory_replacements: 0.into(),
            given_member: None.into(),
            started_member: None.into(),
            is_refused_permanently: false.into(),
            supervisor: None.into(),
            is_terminating: false.into(),
            audit: plan.has(Feature::AuditLog).then(audit),
            control_plane: control_plane.clone(),
            plan: plan.clone(),
            random: random.into(),
            report: report.clone(),
        })
    }

    pub(crate) fn name(&self) -> String {
        format!("n{}", self.index + 1)
    }

    /// Starts the server under a supervisor, which restarts it until it is [stopped](Self::stop).
    pub(crate) fn start(self: &Rc<Self>) {
        self.supervisor.borrow_mut().get_or_insert_with(|| {
            self.started_member.set(self.member_id());
            self.control_plane.started.borrow_mut().insert(self.index);
            let (interrupt, interrupts) = mpsc::unbounded_channel();
            (spawn_local(self.clone().supervise(interrupts)), interrupt)
        });
    }

    /// Sets the flags with which the server helps to begin an empty cluster, whatever the other
    /// members and the backup have. They stay until its data directory is replaced.
    pub(crate) fn allow_empty_cluster(&self) {
        self.bootstrap_with_majority.set(true);
        self.bootstrap_despite_backup.set(true);
    }

    pub(crate) fn is_started(&self) -> bool {
        self.supervisor.borrow().is_some()
    }

    /// Ends the current process with `signal`. The supervisor starts a new process after
    /// `downtime`.
    pub(crate) fn interrupt(&self, signal: Signal, downtime: Duration) {
        if let Some((_, interrupt)) = &*self.supervisor.borrow() {
            let _ = interrupt.send((signal, Some(downtime)));
        }
    }

    /// Ends the process by SIGTERM, a process crash or a power failure, chosen at random. The
    /// process is not restarted.
    pub(crate) async fn stop(&self) {
        let signals = [Signal::Terminate, Signal::Kill(Crash::Process), Signal::Kill(Crash::Power)];
        let signal = self.random.borrow_mut().pick(&signals);
        self.stop_with(signal).await;
    }

    /// Ends the process with SIGTERM. The process is not restarted.
    pub(crate) async fn terminate(&self) {
        self.stop_with(Signal::Terminate).await;
    }

    /// Ends the process with `signal`. The process is not restarted.
    pub(crate) async fn stop_with(&self, signal: Signal) {
        let Some((task, interrupt)) = self.supervisor.take() else { return };
        self.control_plane.started.borrow_mut().remove(&self.index);
        let _ = interrupt.send((signal, None));
        // A panic is reported where it happens.
        let _ = task.await;
    }

    /// Whether the next process starts with `--declared-cluster`, which a forced member and a read
    /// replica cannot have.
    pub(crate) fn is_declared(&self) -> bool {
        self.control_plane.is_used.get()
            && self.index < self.plan.members
            && !self.force_new_cluster.get()
            && !self.is_read_replica.get()
    }

    pub(crate) fn member_id(&self) -> Option<NodeId> {
        Some(self.record()?.identity.member_id)
    }

    /// The record of the member in the server's data directory.
    pub(crate) fn record(&self) -> Option<MemberRecord> {
        let disk = self.machine.directories().remove(&Path::new(DATA_DIR).join("member"))?;
        MemberRecord::parse(&disk.content("identity")?)
    }

    pub(crate) fn copy_data(&self) -> DirectoryCopy {
        self.machine.copy_directory(DATA_DIR)
    }

    /// Replaces the server's data directory with `copy`, or empties it if `copy` is `None`. The
    /// server must be stopped.
    pub(crate) fn replace_data(&self, copy: Option<&DirectoryCopy>) {
        assert!(!self.is_started(), "the operator stops a server first");
        tracing::info!(
            "operator: {} gets {} directory",
            self.name(),
            if copy.is_some() { "a copied" } else { "an empty" }
        );
        self.machine.remove_directory(DATA_DIR);
        if let Some(copy) = copy {
            self.machine.replace_directory(DATA_DIR, copy);
        }
        self.bootstrap_with_majority.set(false);
        self.bootstrap_despite_backup.set(false);
        self.directory_replacements.update(|count| count + 1);
        self.given_member.set(self.member_id());
        self.control_plane.replaceable.borrow_mut().insert(self.index);
        self.was_rejected.set(false);
        self.is_refused_permanently.set(false);
    }

    async fn supervise(self: Rc<Self>, mut interrupts: mpsc::UnboundedReceiver<Interrupt>) {
        loop {
            let Some(mut downtime) = self.run_process(&mut interrupts).await else { return };
            while let Ok(interrupt) = timeout(downtime, interrupts.recv()).await {
                let Some((_, Some(next))) = interrupt else { return };
                downtime = next;
            }
        }
    }

    /// Runs one server process until it exits or gets a signal. Returns the downtime before the
    /// next process, or `None` if the supervisor must stop.
    async fn run_process(
        &self,
        interrupts: &mut mpsc::UnboundedReceiver<Interrupt>,
    ) -> Option<Duration> {
        tracing::info!("supervisor: starts {}", self.name());
        let (terminate, terminated) = oneshot::channel::<()>();
        let shutdown = Box::pin(async { _ = terminated.await });
        let mut process = self.launch(shutdown);
        // A member that was refused can still be started with `--force-new-cluster`. In a declared
        // cluster, its process waits for a new member.
        self.is_refused_permanently.update(|is_refused| {
            is_refused && !self.force_new_cluster.get() && !self.is_declared()
        });
        let must_fail = self.is_refused_permanently.get();
        // A joining server is not refused at once: it first checks whether the cluster has a new
        // member at its address.
        let refusal_delay =
            if self.join_existing.get() { Duration::from_secs(30) } else { Duration::ZERO };
        let starts_again = || format!("{} was refused, and starts again", self.name());
        let (result, downtime) = tokio::select! {
            biased;
            result = &mut process => {
                if result.is_ok() {
                    let what = format!("{} exits without an error", self.name());
                    self.report.fail(Rule::MemberRuns, what);
                }
                let has_started = !matches!(result, Err(ServeError::Start(_)));
                if must_fail {
                    self.report.require(!has_started, Rule::RefusalPersists, starts_again);
                }
                (result, Some(Duration::from_millis(self.random.borrow_mut().between(100, 1500))))
            }
            () = sleep(refusal_delay), if must_fail => {
                self.report.fail(Rule::RefusalPersists, starts_again());
                return None;
            }
            interrupt = interrupts.recv() => {
                let (signal, downtime) = interrupt?;
                tracing::info!("supervisor: {} gets {signal:?}", self.name());
                if let Signal::Kill(crash) = signal {
                    self.machine.crash(crash);
                    return downtime;
                }
                drop(terminate);
                (self.await_exit(process).await, downtime)
            }
        };
        let has_power_failed =
            self.machine.directories().values().any(MemoryDisk::has_power_failed);
        if let Err(error) = result {
            self.check_exit(&error, has_power_failed || self.has_disk_fault.get());
        }
        self.machine.crash(if has_power_failed { Crash::Power } else { Crash::Process });
        downtime
    }

    /// Returns the future of a new server process.
    fn launch(&self, shutdown: LocalFuture<'static, ()>) -> Process {
        let mut config = self.new_process();
        if !self.is_declared() {
            return serve(config, shutdown, Arc::new(|_| ()), Arc::new(|_| ()));
        }
        config.initial_cluster = None;
        config.join_existing = false;
        let control_plane = self.control_plane.clone();
        let options = tenure_supervisor::Options {
            platform: Box::new(SimulatedPlatform {
                index: self.index,
                control_plane,
                host: config.host.clone(),
            }),
            config,
            status_port: STATUS_PORT,
            on_phase: Arc::new(|_| ()),
            on_log_level: Arc::new(|_| ()),
        };
        Box::pin(async {
            supervise(options, shutdown).await.map_err(|error| match error {
                SupervisorError::Member(error) => error,
                error => StopError::Failed(error.to_string()).into(),
            })
        })
    }

    /// Waits for a process that has received SIGTERM.
    async fn await_exit(&self, process: Process) -> Result<(), ServeError> {
        if !self.plan.is_declared {
            let what = "SIGTERM ends a server";
            return self
                .report
                .within(Duration::from_mins(1), Rule::MemberStops, what, process)
                .await;
        }
        self.is_terminating.set(true);
        let result = timeout(GRACE_PERIOD, process).await;
        self.is_terminating.set(false);
        if result.is_ok() || self.is_needed_by_quorum() {
            self.report.pass(Rule::MemberStops);
        } else {
            self.report.skip(Rule::MemberStops, "faults may make the quorum need the member");
        }
        result.unwrap_or(Ok(()))
    }

    /// Whether some other members are started, but too few for a quorum.
    fn is_needed_by_quorum(&self) -> bool {
        let started = self.control_plane.started.borrow();
        let others = started.range(..self.plan.members).filter(|&&index| index != self.index);
        (1..=self.plan.members / 2).contains(&others.count())
    }

    fn check_exit(&self, error: &ServeError, has_disk_fault: bool) {
        use ServeError::{Backup, Start, Stopped};
        let what = || format!("{} exits: {error}", self.name());
        tracing::info!("supervisor: {}", what());
        let is_split = self.plan.may_fork();
        match error {
            Stopped(StopError::Refused { .. } | StopError::Removed { .. })
            | Backup(BootstrapError::Timelines(_))
            | Start(
                StartError::Refused { .. }
                | StartError::OtherMember { .. }
                | StartError::OthersRun { .. }
                | StartError::RestoreIncomplete { .. },
            ) => {
                self.report.require(!self.is_healthy.get(), Rule::HealthyMemberRuns, what);
                self.was_rejected.set(true);
                if matches!(error, Stopped(StopError::Refused { .. })) && !has_disk_fault {
                    self.is_refused_permanently.set(true);
                }
            }
            Backup(_) => {
                let faults = [BucketDown, BucketFlaky, BucketDenying, BucketSlow, BucketTearing];
                let may_fail = faults.into_iter().any(|fault| self.plan.has(fault));
                self.report.require(may_fail, Rule::MemberRuns, what);
            }
            // A recovery or a resize during an upgrade can leave only new members, which raise the
            // feature level. The advice works: this server's next start has the new release.
            _ if self.control_plane.may_raise_level_early.get()
                && what().contains("a newer version") =>
            {
                self.report.skip(Rule::MemberRuns, "the feature level may have risen early");
            }
            // After a split, the states may be compared before the logs are.
            _ if is_split && !self.is_healthy.get() && what().contains(SPLIT_SYMPTOM) => {
                self.report.skip(Rule::MemberRuns, "the states may differ after a split");
            }
            // The server could not reach the cluster, or reached only members that list another
            // member at its address. Those members may be out of date, so this is no violation.
            Start(StartError::Join(why)) => {
                self.report.skip(Rule::MemberRuns, "a joining server may have had no peer to ask");
                self.was_rejected.update(|was| {
                    was || !self.is_healthy.get() && why.contains("already been bootstrapped")
                });
            }
            _ => self.report.require(
                has_disk_fault && !what().contains("a bug"),
                Rule::MemberRuns,
                what,
            ),
        }
    }

    /// The factor by which the server's settings for snapshots differ from the plan's.
    fn snapshot_scale(&self) -> u64 {
        if self.plan.has(Feature::DifferingSnapshots) { 1 + 2 * self.index as u64 } else { 1 }
    }

    pub(crate) fn catch_up_entries(&self) -> u64 {
        self.plan.catch_up_entries / self.snapshot_scale()
    }

    /// Ends the server's running process, if any, and returns the configuration for the next one.
    pub(crate) fn new_process(&self) -> Config {
        let own = |port| vec![url(self.index, port)];
        let is_neighbour = self.index > self.plan.members;
        // A member on the spare machine must list itself too.
        let is_added = self.is_read_replica.get() || self.join_existing.get();
        let own_end = if is_added { self.index + 1 } else { 0 };
        let founders = if is_neighbour {
            self.index..self.index + 1
        } else {
            0..self.plan.members.max(own_end)
        };
        let founders: Vec<String> =
            founders.map(|at| format!("n{}={}", at + 1, url(at, PEER_PORT))).collect();
        let import_url = zookeeper_address(self.index, IMPORT_PORT);
        let memory_bytes = self.memory_bytes.clone();
        let probe = move || Some(memory_bytes.load(Ordering::Relaxed));
        let name = self.member_name.borrow().clone().unwrap_or_else(|| self.name());
        Config {
            listen_client_urls: own(CLIENT_PORT),
            listen_peer_urls: own(PEER_PORT),
            listen_metrics_urls: own(METRICS_PORT),
            advertise_client_urls: own(CLIENT_PORT),
            initial_advertise_peer_urls: Some(own(PEER_PORT)),
            initial_cluster: Some(founders.join(",")),
            join_existing: self.join_existing.get(),
            bootstrap_with_majority: self.bootstrap_with_majority.get(),
            bootstrap_despite_backup: self.bootstrap_despite_backup.get(),
            force_new_cluster: self.force_new_cluster.get(),
            keep_leases: self.keep_leases.get(),
            backup: self.backup.borrow().clone(),
            memory_budget_bytes: probe(),
            memory_probe: Some(MemoryProbe(Arc::new(probe))),
            corrupt_check_time: if self.plan.has(Feature::CorruptCheck) {
                Duration::from_secs(7)
            } else {
                Duration::ZERO
            },
            auth_token_ttl: TOKEN_TTL,
            root_password: (self.plan.has(Feature::RootPassword) && !is_neighbour)
                .then(|| ROOT.parse().expect("a password")),
            watch_progress_notify_interval: Duration::from_secs(1),
            imitates_next_release: self.is_upgraded.get(),
            drain_without_leader: if self.is_plain.get() || self.plan.has(Feature::NoDraining) {
                Draining::Off
            } else if self.plan.has(Feature::DrainedStreams) {
                Draining::All
            } else {
                Draining::NewCalls
            },
            steps_down_at_stall: !self.is_plain.get(),
            peer_relay: !self.is_plain.get(),
            leader_placement: !self.is_plain.get(),
            early_commit: if self.is_plain.get() {
                EarlyCommit::Off
            } else if self.plan.has(Feature::EarlyCommit) {
                EarlyCommit::Always
            } else {
                EarlyCommit::Auto
            },
            snapshot_count: self.plan.snapshot_count * self.snapshot_scale(),
            snapshot_catchup_entries: self.catch_up_entries(),
            listen_zookeeper_urls: if self.plan.has(Feature::ZooKeeper) {
                vec![zookeeper_address(self.index, ZOOKEEPER_PORT)]
            } else {
                Vec::new()
            },
            listen_zookeeper_import_url: self.awaits_import.get().then_some(import_url),
            zookeeper: tenure_zookeeper::Options {
                linearizable_reads: self.plan.has(Feature::LinearizableZnodeReads),
                // A znode has an ACL, and the operator does not always log in.
                expose_znodes: true,
                ..tenure_zookeeper::Options::default()
            },
            records: RecordOptions { audit: self.audit.clone(), tracer: None },
            ..base_config(&self.machine, name)
        }
    }
}

/// Returns a server configuration for a simulated machine, without any URLs. Its modes are the
/// defaults of `tenure serve`, and only some sizes and times differ.
pub fn base_config(machine: &Machine, name: String) -> Config {
    Config {
        host: Host::simulated(machine),
        name,
        data_dir: DATA_DIR.into(),
        wal_dir: None,
        listen_client_urls: Vec::new(),
        listen_peer_urls: Vec::new(),
        listen_client_http_urls: Vec::new(),
        listen_metrics_urls: Vec::new(),
        socket_reuse_port: false,
        advertise_client_urls: Vec::new(),
        initial_advertise_peer_urls: None,
        initial_cluster: None,
        initial_cluster_token: None,
        join_existing: false,
        bootstrap_with_majority: false,
        bootstrap_despite_backup: false,
        force_new_cluster: false,
        keep_leases: false,
        accepted_losses: Vec::new(),
        max_learners: 1,
        max_read_replicas: 1,
        heartbeat_interval_ms: 100,
        election_timeout_ms: 1000,
        leader_placement: true,
        drain_without_leader: Draining::NewCalls,
        early_commit: EarlyCommit::Auto,
        suspect_silent_leader: true,
        peer_relay: true,
        initial_election_tick_advance: true,
        max_request_bytes: 3 << 19,
        max_txn_ops: 128,
        idempotency_keys: tenure_server::KeyOptions::default(),
        quota_backend_bytes: Some(2 << 30),
        memory_budget_bytes: Some(MEMORY_BYTES),
        memory_probe: None,
        auto_compaction: AutoCompaction::Off,
        corrupt_check_time: Duration::ZERO,
        bcrypt_cost: 4,
        auth_token_ttl: Duration::from_mins(5),
        accept_tokens: true,
        root_password: None,
        jwt: None,
        client_tls: TlsSettings::default(),
        peer_tls: TlsSettings::default(),
        tls_protocol: TlsProtocol::default(),
        client_cert_auth: false,
        cors: Vec::new(),
        host_whitelist: Vec::new(),
        enable_grpc_gateway: true,
        max_concurrent_streams: u32::MAX,
        grpc_keepalive_interval: Duration::from_hours(2),
        grpc_keepalive_timeout: Duration::from_secs(20),
        watch_progress_notify_interval: Duration::from_mins(10),
        extensive_metrics: false,
        records: RecordOptions::default(),
        warning_unary_request_duration: Duration::from_mins(1),
        snapshot_count: 10_000,
        snapshot_catchup_entries: 5000,
        listen_zookeeper_urls: Vec::new(),
        listen_zookeeper_admin_urls: Vec::new(),
        listen_zookeeper_import_url: None,
        advertise_zookeeper_url: None,
        zookeeper: tenure_zookeeper::Options::default(),
        backup: None,
        imitates_next_release: false,
        steps_down_at_stall: true,
    }
}
