//! Starts the service on a member, and stops it.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tenure_kv::{Kv, KvReplica, Proposal};
use tenure_raft::Index;
use tenure_runtime::unstable::{RecoveredMember, first_panic};
use tenure_runtime::{Member, StartError};
use tenure_store::{Command, Limits};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::activity::{RecordOptions, Recorder};
use crate::admission::blocking_pool::BlockingPool;
use crate::admission::connections::Connections;
use crate::admission::fair_queue::FairQueue;
use crate::admission::memory_budget::MemoryBudget;
use crate::admission::writes::WriteAdmission;
use crate::auth::jwt::Jwt;
use crate::auth::passwords::{Passwords, RootPassword};
use crate::auth::tokens::AcceptedTokens;
use crate::member::compaction_hashes::CompactionHashes;
use crate::member::fitness::{Draining, Fitness};
use crate::member::key_space::{KeyOptions, KeySpace};
use crate::member::lease_ids::LeaseIds;
use crate::member::no_space_alarm::NoSpaceAlarm;
use crate::member::published_state::PublishedState;
use crate::member::publisher::Publisher;
use crate::member::read_batches::ReadBatches;
use crate::member::renewals;
use crate::member::tree_feed::{TreeFeed, TreeUpdate};
use crate::member::value_reader::ValueReader;
use crate::metrics::Metrics;
use crate::predecessor::Predecessor;
use crate::service::{AuthReadiness, Service, Shared, ZnodeProtection};
use crate::tasks::auto_compaction::{self, AutoCompaction};
use crate::tasks::memory_budget::{self, MemoryProbe, Shares};
use crate::tasks::readiness::{self, OnPhase};
use crate::tasks::{
    auth_ready, endings, history_growth, lost_values, root_user, scrub, secret, space_warnings,
};
use crate::watch::dispatcher::Dispatcher;

/// The backoff before a member that has not caught up retries a failed read.
const CATCH_UP_RETRY: Duration = Duration::from_millis(100);
/// Maximum lease renewals in flight, not counting the first renewal of each keep-alive stream.
const MAX_PIPELINED_RENEWALS: usize = 16 << 10;

/// The settings of the service. Where etcd has the same setting, the default is etcd's.
pub struct Options {
    /// Maximum number of client connections, across all listeners.
    pub max_connections: usize,
    /// Maximum size of a request, in bytes.
    pub max_request_bytes: usize,
    /// Maximum number of operations in a transaction.
    pub max_txn_ops: usize,
    /// The retention of idempotency keys, and their space.
    pub idempotency_keys: KeyOptions,
    /// The member's election timeout, from which the minimum lease TTL is derived.
    pub election_timeout: Duration,
    /// The calls that the member steers to other members while it cannot serve them.
    pub draining: Draining,
    /// The memory that this member may use, in bytes; `None` for no limit. Two thirds are for the
    /// store's in-memory index, a sixteenth for idempotency keys, and up to a thirty-second for the
    /// value cache. Clients get an eighth, and half of what the index does not use.
    pub memory_budget_bytes: Option<u64>,
    /// The source of later values of the memory budget; `None` if the budget is fixed.
    pub memory_probe: Option<MemoryProbe>,
    /// The amount of history that automatic compaction retains.
    pub auto_compaction: AutoCompaction,
    /// Interval between checks of the whole state for memory corruption; zero disables the checks.
    pub corrupt_check_interval: Duration,
    /// The bcrypt cost for hashing passwords. Each increment doubles the time.
    pub bcrypt_cost: u32,
    /// The time after which an unused token expires. It does not apply to JWTs.
    pub auth_token_ttl: Duration,
    /// The signer of JWTs, if JWTs are used instead of tokens that are signed with the cluster's
    /// secret.
    pub jwt: Option<Jwt>,
    /// Whether passwords and tokens are accepted. If not, users can authenticate only with client
    /// certificates.
    pub accept_tokens: bool,
    /// The password of root, if the member must enable authentication before it serves clients.
    pub root_password: Option<RootPassword>,
    /// The znodes that anonymous callers must not get while authentication is disabled.
    pub znode_protection: ZnodeProtection,
    /// Interval between progress notifications to idle watches that have requested them.
    pub watch_progress_notify_interval: Duration,
    /// The etcd cluster that the member follows during a migration.
    pub predecessor: Option<Arc<dyn Predecessor>>,
    /// The duration above which a request is logged as slow.
    pub slow_request: Duration,
    /// The audit log, and the exporter of traces.
    pub records: RecordOptions,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            max_connections: 1 << 10,
            max_request_bytes: 3 << 19,
            max_txn_ops: 128,
            idempotency_keys: KeyOptions::default(),
            election_timeout: Duration::from_secs(1),
            draining: Draining::NewCalls,
            memory_budget_bytes: None,
            memory_probe: None,
            auto_compaction: AutoCompaction::Off,
            corrupt_check_interval: Duration::ZERO,
            bcrypt_cost: 10,
            auth_token_ttl: Duration::from_mins(5),
            jwt: None,
            accept_tokens: true,
            root_password: None,
            znode_protection: ZnodeProtection::Acls,
            watch_progress_notify_interval: Duration::from_mins(10),
            predecessor: None,
            slow_request: Duration::from_millis(300),
            records: RecordOptions::default(),
        }
    }
}

/// The owner of a running service. Dropping it aborts the service's background tasks.
pub struct Running {
    service: Service,
    faults: mpsc::UnboundedReceiver<String>,
    tasks: JoinSet<()>,
    stopping: watch::Sender<bool>,
    tree_updates: Option<mpsc::UnboundedReceiver<TreeUpdate>>,
}

impl Running {
    /// Starts the member that was recovered from its data directory, and the service on top of it.
    ///
    /// # Errors
    ///
    /// If a thread or the member cannot be started.
    pub fn start(mut options: Options, recovered: RecoveredMember) -> Result<Running, StartError> {
        let users_index = users_index(&recovered);
        let store = recovered.replica().store().clone();
        let host = recovered.host().clone();
        let (report_fault, faults) = mpsc::unbounded_channel();
        let stopping = watch::Sender::new(false);
        let metrics = Metrics::default();
        let mut tasks = JoinSet::new();
        let interval = options.watch_progress_notify_interval;
        let gauges = metrics.watches.clone();
        let (publish_users, users) = watch::channel(store.users().clone());
        let stop = stopping.subscribe();
        let (dispatcher, watches, slot) =
            Dispatcher::new(store.changes(), users.clone(), interval, stop, gauges, &mut tasks);
        let pool = BlockingPool::start_on(&host).map_err(thread_error)?;
        let compaction_hashes = Arc::new(CompactionHashes::new(pool.clone()));
        let (readiness, auth_readiness) = watch::channel(AuthReadiness::NotYet);
        let (publish_lost_count, lost_count) = watch::channel(0);
        let (publish_lost_values, lost_values) = watch::channel(Arc::default());
        let state = PublishedState::default();
        let (tree_feed, tree_updates) = TreeFeed::new(metrics.zookeeper.clone());
        let (publish_endings, ending_notices) = mpsc::unbounded_channel();
        let request_timeout = Duration::from_micros(recovered.replica().request_timeout_us());
        let writes = Arc::new(WriteAdmission::new(options.election_timeout, request_timeout));
        tasks.spawn(writes.clone().keep_time());
        let has_long_acls = Arc::<AtomicBool>::default();
        let key_space = Arc::new(KeySpace::new(options.idempotency_keys));
        let (no_space, warnings) = NoSpaceAlarm::new();
        let index_bytes = Arc::new(AtomicU64::new(store.index_bytes()));
        let publisher = Publisher::new(
            state.clone(),
            slot,
            tree_feed,
            publish_endings,
            publish_users,
            publish_lost_count,
            compaction_hashes.clone(),
            pool.clone(),
            writes.clone(),
            has_long_acls.clone(),
            key_space.clone(),
            no_space.warnings.clone(),
            index_bytes.clone(),
        );
        dispatcher.spawn(&host, report_fault.clone()).map_err(thread_error)?;
        let member = recovered.start(publisher)?;
        let shares = Shares::new(options.memory_budget_bytes, store.index_bytes());
        let memory = Arc::new(MemoryBudget::new(shares.clients));
        let connections =
            Connections::new(options.max_connections, memory.clone(), metrics.connections.clone());
        let (predecessor, renewal_metrics) =
            (options.predecessor.clone(), metrics.renewals.clone());
        let service = Service::new(Shared {
            connections,
            values: ValueReader::new(member.clone(), shares.cache),
            limits: Limits { max_txn_ops: options.max_txn_ops },
            max_request_bytes: options.max_request_bytes,
            leadership: member.leadership(),
            fitness: detect_unfitness(&member, &options, &mut tasks),
            state,
            reads: ReadBatches::new(),
            renewals: renewals::start(member.clone(), predecessor, renewal_metrics, &mut tasks),
            renewal_permits: FairQueue::new(MAX_PIPELINED_RENEWALS, 0),
            member,
            metrics,
            recorder: Recorder::new(host.clone(), options.records.clone(), options.slow_request),
            passwords: Passwords::new(pool.clone(), options.bcrypt_cost),
            tokens: AcceptedTokens::new(options.auth_token_ttl),
            local_tokens: AcceptedTokens::new(options.auth_token_ttl),
            jwt: options.jwt.take(),
            predecessor: options.predecessor.take(),
            accept_tokens: options.accept_tokens,
            znode_protection: options.znode_protection,
            requires_auth: options.root_password.is_some(),
            users,
            auth_readiness,
            pool,
            writes,
            has_long_acls,
            key_space,
            index_bytes,
            replica_index_limit_bytes: u64::MAX.into(),
            refused_proposals: 0.into(),
            lost_values,
            no_space,
            memory,
            compaction_hashes,
            watches,
            other_watches: OnceLock::new(),
            lease_ids: LeaseIds::start(&host),
            // As in etcd: one and a half election timeouts, rounded up to whole seconds.
            min_lease_ttl_s: (3 * options.election_timeout.as_millis()).div_ceil(2000) as i64,
            stopping: stopping.subscribe(),
        });
        let alone_after = 2 * options.election_timeout;
        let lost = lost_count.clone();
        tasks.spawn(auth_ready::run(service.clone(), readiness, users_index, alone_after, lost));
        tasks.spawn(lost_values::run(service.clone(), lost_count, publish_lost_values));
        tasks.spawn(endings::run(service.clone(), ending_notices));
        tasks.spawn(space_warnings::run(service.clone(), warnings));
        spawn_maintenance(&mut tasks, &service, options, report_fault);
        Ok(Running { service, faults, tasks, stopping, tree_updates: Some(tree_updates) })
    }

    /// The handle for making requests, with an anonymous caller.
    pub fn service(&self) -> &Service {
        &self.service
    }

    /// Returns the receiver of all znode changes that are applied since the start. Updates queue up
    /// without a limit, so take the receiver and drop it if they are not needed.
    ///
    /// # Panics
    ///
    /// If called more than once.
    pub fn take_tree_updates(&mut self) -> mpsc::UnboundedReceiver<TreeUpdate> {
        self.tree_updates.take().expect("there is one reader")
    }

    /// Spawns a task that reports the member's progress to `on_phase` and in the log, until the
    /// member is ready. `client_urls` appears in the log message.
    pub fn announce(&mut self, client_urls: String, on_phase: OnPhase) {
        self.tasks.spawn(readiness::announce(self.service.clone(), client_urls, on_phase));
    }

    /// Spawns an additional background task, which is aborted when this value is dropped.
    pub fn spawn(&mut self, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        self.tasks.spawn(task);
    }

    /// Waits until a background task panics, or detects a fault that must stop the member. Returns
    /// the reason.
    pub async fn fault(&mut self) -> String {
        tokio::select! {
            biased;
            Some(why) = self.faults.recv() => why,
            why = first_panic(&mut self.tasks) => why,
        }
    }

    /// Ends all watches, and signals the front ends to stop through [`Service::stopping`].
    pub fn stop_clients(&self) {
        self.stopping.send_replace(true);
    }
}

/// Spawns the background tasks that need nothing from the event loop's publisher.
fn spawn_maintenance(
    tasks: &mut JoinSet<()>,
    service: &Service,
    options: Options,
    report_fault: mpsc::UnboundedSender<String>,
) {
    tasks.spawn(scrub::run(service.clone(), report_fault.clone(), options.corrupt_check_interval));
    let budget_bytes = options.memory_budget_bytes;
    tasks.spawn(memory_budget::run(
        service.clone(),
        budget_bytes,
        options.memory_probe,
        report_fault,
    ));
    tasks.spawn(history_growth::run(service.clone()));
    tasks.spawn(secret::run(service.clone()));
    if let Some(password) = options.root_password {
        tasks.spawn(root_user::run(service.clone(), password));
    }
    tasks.spawn(auto_compaction::run(service.clone(), options.auto_compaction));
}

fn detect_unfitness(member: &Member<Kv>, options: &Options, tasks: &mut JoinSet<()>) -> Fitness {
    let reader = member.clone();
    let catch_up = async move {
        while reader.read(|_| ()).await.is_err() {
            tokio::time::sleep(CATCH_UP_RETRY).await;
        }
    };
    let (fitness, detection) =
        Fitness::new(member.leadership(), catch_up, options.election_timeout, options.draining);
    tasks.spawn(detection);
    fitness
}

/// Returns the index up to which the member must apply its log to have all changes to users in it.
/// Returns `None` for a member that joins, and has no state yet.
fn users_index(recovered: &RecoveredMember) -> Option<Index> {
    let changes = recovered
        .unapplied_commands::<Kv>()
        .filter(|(_, Proposal(command))| matches!(command.without_caller(), Command::Users(_)));
    let last = changes.last().map(|(index, _)| index);
    (!recovered.replica().applied_configuration().is_empty()).then(|| last.unwrap_or_default())
}

fn thread_error(source: io::Error) -> StartError {
    StartError::Io { what: "cannot start a thread", source }
}
