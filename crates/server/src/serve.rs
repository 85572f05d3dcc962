//! Starts a member, runs it, and stops it cleanly.

use std::future::Future;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tenure_kv::{Kv, KvReplica, Proposal};
use tenure_net::tls::{Tls, TlsError};
use tenure_net::{Listener, Url};
use tenure_runtime::{Member, Recovered, StartError, StopError};
use tenure_store::{Command, Limits};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use crate::admission::blocking_pool::BlockingPool;
use crate::admission::fd_budget::{FdBudget, TooFewDescriptors};
use crate::admission::write_admission::Writes;
use crate::auth::{AcceptedTokens, AuthReadiness, Jwt, Passwords, generate_secret, learn_users};
use crate::backup::restore::RestoreError;
use crate::config::{Config, ConfigError};
use crate::http::debugging::OnLogLevel;
use crate::markers;
use crate::member::compaction_hashes::CompactionHashes;
use crate::member::handle::{Handle, Shared};
use crate::member::lease_ids::LeaseIds;
use crate::member::published_state::PublishedState;
use crate::member::publisher::Publisher;
use crate::member::renewals;
use crate::metrics::{Metrics, WatchGauges};
use crate::port::connections::ClientPort;
use crate::port::listeners;
use crate::port::listeners::ListenError;
use crate::port::router::{Scope, Services};
use crate::tasks::auto_compaction;
use crate::tasks::readiness;
use crate::tasks::readiness::{OnPhase, Phase};
use crate::tasks::scrub;
use crate::version::VERSION;
use crate::watch::HubSides;

/// How long requests under way may take when the member stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the remaining ones may take to be told that the member has stopped.
const CLIENTS_GRACE_PERIOD: Duration = Duration::from_millis(500);

/// Why a member did not start, or had to stop.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// Invalid settings.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A certificate, a key, or something else that TLS or tokens need.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// A snapshot cannot be restored.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The limit of open files is too low.
    #[error(transparent)]
    FdBudget(#[from] TooFewDescriptors),
    /// The data directory belongs to etcd.
    #[error(
        "{path} holds the data of an etcd, which Tenure cannot read, and leaves alone: --data-dir takes another \
         directory"
    )]
    EtcdData {
        /// The files of etcd that were found.
        path: PathBuf,
    },
    /// An address cannot be bound.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The member ran, and had to stop.
    #[error(transparent)]
    Stopped(#[from] StopError),
    /// The member did not start.
    #[error(transparent)]
    Start(StartError),
}

impl From<StartError> for ServeError {
    fn from(error: StartError) -> ServeError {
        match error {
            StartError::Options(error) => ServeError::Config(error.into()),
            error => ServeError::Start(error),
        }
    }
}

/// Runs a member until `shutdown` resolves, then transfers its leadership and stops.
pub fn serve(
    config: Config,
    shutdown: Pin<Box<dyn Future<Output = ()>>>,
    on_phase: OnPhase,
    on_log_level: OnLogLevel,
) -> Pin<Box<dyn Future<Output = Result<(), ServeError>>>> {
    // An `async fn` is compiled in the crate that polls it, with all that it spawns. Boxed, the server is compiled
    // once, here, with this crate's optimization level (ADR 34).
    Box::pin(run(config, shutdown, on_phase, on_log_level))
}

async fn run(
    config: Config,
    shutdown: impl Future<Output = ()>,
    on_phase: OnPhase,
    on_log_level: OnLogLevel,
) -> Result<(), ServeError> {
    config.check()?;
    let mut options = config.member_options();
    options.check().map_err(ConfigError::from)?;
    let descriptors = FdBudget::raise()?;
    (options.max_unknown_peers, options.max_handshakes) = (descriptors.peers / 4, descriptors.strangers);
    // Files that nothing uses need not exist, as in etcd.
    let http_urls = config.listen_client_http_urls.iter().chain(&config.listen_metrics_urls);
    let is_encrypted = config.listen_client_urls.iter().chain(http_urls).any(Url::is_encrypted);
    let client_tls = if is_encrypted {
        Tls::for_urls(&config.client_tls, &config.tls_protocol, &config.listen_client_urls)?
    } else {
        None
    };
    let jwt = config.jwt.as_ref().map(Jwt::new).transpose()?;
    let client_listeners = listeners::for_clients(&config, client_tls.as_ref()).await?;
    markers::refuse_etcds(&config.data_dir)?;
    let recovered = Recovered::open(options, Kv::default()).await?;
    // Before the member votes or acknowledges anything.
    markers::keep_etcd_out(&config.data_dir)?;
    let with_data = client_listeners.iter().filter(|(scope, _)| *scope != Scope::Probes);
    listeners::warn_of_plain_text(with_data.map(|(_, listener)| listener).chain(recovered.listeners()));
    let mut running = Running::start(&config, recovered, jwt)?;
    running.serve_clients(&config, descriptors, client_listeners, on_log_level).await;
    running.announce(&config, on_phase.clone());
    let member = running.handle.shared.member.clone();
    let mut leadership = member.leadership();
    let (is_graceful, error) = tokio::select! {
        // The channel closes with the event loop.
        _ = leadership.wait_for(|_| false) => (false, None),
        Some(why) = running.faults.recv() => (false, Some(why)),
        () = shutdown => (true, None),
    };
    on_phase(Phase::Stopping);
    if is_graceful {
        member.resign().await;
    }
    running.stop_clients.send_replace(true);
    if is_graceful {
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, all(&mut running.clients)).await;
    }
    // When the event loop has stopped, all waiting requests get an error; sending the responses takes a moment.
    let (end, _) = tokio::join!(
        member.stop(error),
        tokio::time::timeout(CLIENTS_GRACE_PERIOD, all(&mut running.clients))
    );
    running.tasks.shutdown().await;
    running.clients.shutdown().await;
    Ok(end?)
}

/// A running server: what has to be notified or awaited when it stops.
struct Running {
    handle: Handle,
    /// Why a part of the server cannot go on.
    faults: mpsc::UnboundedReceiver<String>,
    /// The background tasks.
    tasks: JoinSet<()>,
    clients: JoinSet<()>,
    stop_clients: watch::Sender<bool>,
}

impl Running {
    fn start(config: &Config, recovered: Recovered<Kv>, jwt: Option<Jwt>) -> Result<Running, ServeError> {
        let thread_error = |source| StartError::Io { what: "cannot start a thread", source };
        let (store, gauges) = (recovered.replica().store(), WatchGauges::default());
        let (report_fault, faults) = mpsc::unbounded_channel();
        let stop_clients = watch::channel(false).0;
        let notify_interval = config.watch_progress_notify_interval;
        let HubSides { hub, slot } = HubSides::start(
            store.changes(),
            notify_interval,
            stop_clients.subscribe(),
            report_fault.clone(),
            gauges.clone(),
        )
        .map_err(thread_error)?;
        let pool = BlockingPool::start().map_err(thread_error)?;
        let compaction_hashes = Arc::new(CompactionHashes::new(pool.clone()));
        let (publish_users, users) = watch::channel(store.users().clone());
        let (publish_users_known, auth_readiness) = watch::channel(AuthReadiness::NotYet);
        let changes_users = |Proposal(command)| matches!(command.without_caller(), Command::Users(_));
        let has_all_users = !recovered.replica().applied_configuration().is_empty()
            && !recovered.unapplied_commands().any(changes_users);
        let state = PublishedState::default();
        let publisher =
            Publisher::new(state.clone(), slot, publish_users, compaction_hashes.clone(), pool.clone());
        let member: Member<Kv> = recovered.start(publisher)?;
        let metrics = Metrics::new(member.metrics(), gauges, config);
        let mut tasks = JoinSet::new();
        let shared = Shared {
            identity: member.identity(),
            limits: Limits { max_txn_ops: config.max_txn_ops },
            max_request_bytes: config.max_request_bytes,
            leadership: member.leadership(),
            state,
            renewals: renewals::start(member.clone(), metrics.renewals.clone(), &mut tasks),
            member,
            metrics,
            passwords: Passwords::new(pool.clone(), config.bcrypt_cost),
            tokens: AcceptedTokens::new(config.auth_token_ttl),
            jwt,
            users,
            auth_readiness,
            pool,
            writes: Writes::default(),
            no_space: crate::member::no_space_alarm::NoSpaceAlarm::default(),
            clients: Arc::default(),
            compaction_hashes,
            watches: hub,
            lease_ids: LeaseIds::start().map_err(|error| thread_error(error.into()))?,
            // As in etcd: one and a half election timeouts, in whole seconds.
            min_lease_ttl_s: (3 * config.election_timeout_ms).div_ceil(2000) as i64,
            stopping: stop_clients.subscribe(),
        };
        let handle = Handle::new(Arc::new(shared));
        let alone_after = Duration::from_millis(2 * config.election_timeout_ms);
        tasks.spawn(learn_users(handle.clone(), publish_users_known, has_all_users, alone_after));
        tasks.spawn(scrub::run(handle.clone(), report_fault, config.corrupt_check_interval));
        Ok(Running { handle, faults, tasks, clients: JoinSet::new(), stop_clients })
    }

    async fn serve_clients(
        &mut self,
        config: &Config,
        descriptors: FdBudget,
        listeners: Vec<(Scope, Listener)>,
        on_log_level: OnLogLevel,
    ) {
        let services = Services::new(&self.handle, config, on_log_level).await;
        let port = ClientPort::new(services, descriptors.clients, &self.handle.shared, config);
        for (scope, listener) in listeners {
            let address = listener.socket.address().map(tracing::field::display);
            tracing::info!(address, traffic = ?scope, tls = listener.tls.is_some(), "serving client traffic");
            self.clients.spawn(port.with_scope(scope).serve(listener, self.stop_clients.subscribe()));
        }
    }

    /// Logs that the member has started, and notifies the supervisor when it is ready.
    fn announce(&mut self, config: &Config, on_phase: OnPhase) {
        let identity = self.handle.shared.identity;
        tracing::info!(
            version = VERSION,
            name = config.name,
            member = format!("{:x}", identity.member_id.as_u64()),
            cluster = format!("{:x}", identity.cluster_id),
            data_dir = %config.data_dir.display(),
            "snapshot-catchup-entries" = config.snapshot_catchup_entries,
            "started"
        );
        let urls = texts(&config.advertise_client_urls);
        self.tasks.spawn(readiness::announce(self.handle.clone(), urls, on_phase));
        self.tasks.spawn(generate_secret(self.handle.clone()));
        self.tasks.spawn(auto_compaction::run(self.handle.clone(), config.auto_compaction));
    }
}

async fn all(tasks: &mut JoinSet<()>) {
    while tasks.join_next().await.is_some() {}
}

fn texts(urls: &[Url]) -> String {
    urls.iter().map(Url::to_string).collect::<Vec<_>>().join(",")
}
