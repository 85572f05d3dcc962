//! Starts a member, runs it, and stops it cleanly.

use std::collections::BTreeSet;
use std::future::Future;
use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tenure_disk::DiskError;
use tenure_net::tls::{Tls, TlsError, TlsSettings};
use tenure_net::{Listener, Url};
use tenure_replica::data_dir::identity::IdentityError;
use tenure_replica::{RecoveryError, Started};
use tenure_store::Limits;
use tenure_wal::WalError;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, watch};
use tokio::task::{JoinError, JoinHandle, JoinSet};

use crate::client_port::ClientPort;
use crate::clock::Clock;
use crate::cluster::own_info;
use crate::compaction_hashes::CompactionHashes;
use crate::config::{Config, ConfigError};
use crate::core::{self, CoreContext, Leadership};
use crate::debugging::OnLogLevel;
use crate::descriptors::{Descriptors, TooFewDescriptors};
use crate::handle::{Handle, Shared};
use crate::heavy::Heavy;
use crate::input::{Input, MAX_WAITING, Stop};
use crate::lease_ids::LeaseIds;
use crate::listeners::ListenError;
use crate::metrics::Metrics;
use crate::opening::{Opened, find_origin, open, read_flags};
use crate::peer::Peers;
use crate::readiness::{OnPhase, Phase};
use crate::restored_snapshot::RestoreError;
use crate::services::{Scope, Services};
use crate::shown_state::ShownState;
use crate::silence::Silence;
use crate::users::{AcceptedTokens, Jwt, Passwords, UsersKnown, draw_secret, learn_users};
use crate::version::VERSION;
use crate::watching::HubSides;
use crate::workers::{Ended, LOG_THREAD, Workers};
use crate::writes::Writes;
use crate::{auto_compaction, batches, damage, listeners, markers, peer, readiness};

/// How long requests under way may take when the member stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the remaining ones may take to be told that the member has stopped.
const CLIENTS_GRACE_PERIOD: Duration = Duration::from_millis(500);
/// How long shutdown waits for a disk. Acknowledged data is already safe on it.
const DISK_TIMEOUT: Duration = Duration::from_secs(5);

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
    /// The directory for a restored member is in use.
    #[error("{data_dir} is not empty: a snapshot is restored into a new directory")]
    NotEmpty {
        /// The data directory.
        data_dir: PathBuf,
    },
    /// A restore has begun in the directory, and its state is not there.
    #[error(
        "the restore of a snapshot into {data_dir} is incomplete: delete that directory, and restore again"
    )]
    RestoreIncomplete {
        /// The data directory.
        data_dir: PathBuf,
    },
    /// The limit of open files is too low.
    #[error(transparent)]
    Descriptors(#[from] TooFewDescriptors),
    /// The data directory belongs to another member.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The data directory cannot be opened.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The log cannot be opened.
    #[error(transparent)]
    Log(#[from] WalError),
    /// The data directory belongs to etcd.
    #[error(
        "{path} holds the data of an etcd, which Tenure cannot read, and leaves alone: --data-dir takes another \
         directory"
    )]
    EtcdData {
        /// The files of etcd that were found.
        path: PathBuf,
    },
    /// The data cannot be recovered.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    /// An address cannot be bound.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// A file of the data directory cannot be read or written.
    #[error("cannot {op} {path}: {source}")]
    File {
        /// The operation.
        op: &'static str,
        /// The file.
        path: PathBuf,
        /// The system's error.
        r#source: io::Error,
    },
    /// The system provides no more threads or randomness.
    #[error("{what}: {source}")]
    Io {
        /// The operation.
        what: &'static str,
        /// The system's error.
        r#source: io::Error,
    },
    /// The disk is full, and no reserve is left to release.
    #[error(
        "there is no room to start, though very little is needed ({why}): free a megabyte on the volume of --data-dir"
    )]
    NoRoom {
        /// The operation, and the system's error.
        why: String,
    },
    /// The cluster that is to be joined does not know this member, or cannot be asked.
    #[error("{0}")]
    Join(String),
    /// The cluster has not lost these members.
    #[error(
        "--force-new-cluster is for a cluster whose majority is lost for good, but there is {members}. A member that is not \
         to be part of the new cluster must be stopped first, and its data directory emptied"
    )]
    OthersRun {
        /// Their names and addresses.
        members: String,
    },
    /// The member was removed from the cluster, so it cannot start.
    #[error(
        "the member has been permanently removed from the cluster; its data in {data_dir} is of no more use, and \
         must be removed before a new member can begin there"
    )]
    Removed {
        /// The data directory.
        data_dir: PathBuf,
    },
    /// An earlier start has found that a peer knows this member with another data directory.
    #[error(
        "{why}. (An earlier start has found this. If that peer was the one out of date, stop it and delete {path})"
    )]
    Disowned {
        /// The message of that start.
        why: String,
        /// The file that records it.
        path: PathBuf,
    },
    /// The member ran, and had to stop.
    #[error("{0}")]
    Stopped(String),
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
    let founders = read_flags(&config)?;
    let descriptors = Descriptors::raise()?;
    let clock = Clock::start();
    // Files that nothing uses need not exist, as in etcd.
    let http_urls = config.listen_client_http_urls.iter().chain(&config.listen_metrics_urls);
    let is_encrypted = config.listen_client_urls.iter().chain(http_urls).any(Url::is_encrypted);
    let client_tls =
        if is_encrypted { read_tls(&config, &config.client_tls, &config.listen_client_urls)? } else { None };
    let peer_tls = read_tls(&config, &config.peer_tls, &config.listen_peer_urls)?;
    let jwt = config.jwt.as_ref().map(Jwt::new).transpose()?;
    let peer_listeners = listeners::for_peers(&config, peer_tls.as_ref()).await?;
    let client_listeners = listeners::for_clients(&config, client_tls.as_ref()).await?;
    let with_data = client_listeners.iter().filter(|(scope, _)| *scope != Scope::Probes);
    listeners::warn_of_plain_text(with_data.map(|(_, listener)| listener).chain(&peer_listeners));
    let origin = find_origin(&config, founders, peer_tls.as_deref()).await?;
    let opened = open(&config, &origin, clock, peer_tls.as_ref()).await?;
    let mut running = Running::start(&config, clock, opened, descriptors, peer_listeners, peer_tls, jwt)?;
    running.serve_clients(&config, descriptors, client_listeners, on_log_level).await;
    running.announce(&config, on_phase.clone());
    let end = tokio::select! {
        result = &mut running.core => Some(of_core(result)),
        Some(Ended { result, .. }) = running.ended.recv() => Some(of_thread(result, &mut running.core).await),
        () = shutdown => None,
    };
    on_phase(Phase::Stopping);
    running.stop(&config, end).await.map_err(|stop| why_stopped(stop, &config))
}

/// A running member: its core, and what has to be notified or awaited when it stops.
struct Running {
    core: JoinHandle<Result<(), Stop>>,
    /// The runtime of the core and of the connections to the peers.
    core_runtime: Runtime,
    inputs: mpsc::Sender<Input>,
    handle: Handle,
    leadership: watch::Receiver<Leadership>,
    /// How its threads ended.
    ended: mpsc::UnboundedReceiver<Ended>,
    /// The listeners for peers, and similar tasks.
    tasks: JoinSet<()>,
    clients: JoinSet<()>,
    stop_clients: watch::Sender<bool>,
}

impl Running {
    fn start(
        config: &Config,
        clock: Clock,
        opened: Opened,
        descriptors: Descriptors,
        peer_listeners: Vec<Listener>,
        peer_tls: Option<Arc<Tls>>,
        jwt: Option<Jwt>,
    ) -> Result<Running, ServeError> {
        let Opened { started, gate, pins, contacts } = opened;
        let Started { replica, log, checkpoints, .. } = started;
        let identity = *replica.identity();
        let (inputs, queue) = mpsc::channel(MAX_WAITING);
        let metrics = Metrics::new(identity.member_id, config);
        let thread_error = |source| ServeError::Io { what: "cannot start a thread", source };
        let (ends, ended) = mpsc::unbounded_channel();
        let workers = Workers::start(log, checkpoints, pins, &inputs, ends.clone(), metrics.clone());
        let workers = workers.map_err(thread_error)?;
        let core_runtime = core_runtime().map_err(thread_error)?;
        let peers = Peers::new(gate.clone(), inputs.clone(), peer_tls, metrics.peers.clone());
        let mut tasks = JoinSet::new();
        let (requests, clients) = batches::start(&mut tasks);
        let (renewing, renewals) = mpsc::channel(MAX_WAITING);
        for listener in peer_listeners {
            let accept = peer::accept(listener, descriptors, gate.clone(), inputs.clone());
            tasks.spawn_on(accept, core_runtime.handle());
        }
        let first = Leadership { leader_id: None, raft_term: 0, is_leader: false, is_learner: false };
        let (leadership, leadership_seen) = watch::channel(first);
        let stop_clients = watch::channel(false).0;
        let HubSides { hub, slot } = HubSides::start(
            replica.store().changes(),
            config.watch_progress_notify_interval,
            stop_clients.subscribe(),
            ends,
            metrics.watches.clone(),
        )
        .map_err(thread_error)?;
        let heavy = Heavy::start().map_err(thread_error)?;
        let compaction_hashes = Arc::new(CompactionHashes::new(heavy.clone()));
        let (users, users_seen) = watch::channel(replica.store().users().clone());
        let (users_known, users_known_seen) = watch::channel(UsersKnown::NotYet);
        let has_all_users = replica.has_all_users();
        let shared = Shared {
            identity,
            limits: Limits { max_txn_ops: config.max_txn_ops },
            max_request_bytes: config.max_request_bytes,
            leadership: leadership_seen.clone(),
            state: ShownState::default(),
            renewals: renewing,
            metrics: metrics.clone(),
            passwords: Passwords::new(heavy.clone(), config.bcrypt_cost),
            tokens: AcceptedTokens::new(config.auth_token_ttl),
            jwt,
            users: users_seen,
            users_known: users_known_seen,
            heavy: heavy.clone(),
            writes: Writes::default(),
            no_space: crate::no_space_alarm::NoSpaceAlarm::default(),
            clients: Arc::default(),
            compaction_hashes: compaction_hashes.clone(),
            watches: hub,
            lease_ids: LeaseIds::start().map_err(|error| thread_error(error.into()))?,
            // As in etcd: one and a half election timeouts, in whole seconds.
            min_lease_ttl_s: (3 * config.election_timeout_ms).div_ceil(2000) as i64,
            stopping: stop_clients.subscribe(),
        };
        let context = CoreContext {
            clock,
            inputs: queue,
            clients,
            renewals,
            inputs_of_core: inputs.clone(),
            workers,
            gate,
            peers,
            contacts,
            leadership,
            state: shared.state.clone(),
            metrics,
            compaction_hashes,
            heavy,
            changes: slot,
            silence: config
                .suspects_silent_leader
                .then(|| Silence::new(config.heartbeat_interval_ms, config.election_timeout_ms)),
            users,
        };
        let own_info = own_info(config, identity.directory_id);
        let handle = Handle::new(Arc::new(shared), requests);
        let alone_after = Duration::from_millis(2 * config.election_timeout_ms);
        tasks.spawn(learn_users(handle.clone(), users_known, has_all_users, alone_after));
        Ok(Running {
            core: core_runtime.spawn(core::run(replica, own_info, context)),
            core_runtime,
            handle,
            inputs,
            leadership: leadership_seen,
            ended,
            tasks,
            clients: JoinSet::new(),
            stop_clients,
        })
    }

    async fn serve_clients(
        &mut self,
        config: &Config,
        descriptors: Descriptors,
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
        self.tasks.spawn(draw_secret(self.handle.clone()));
        self.tasks.spawn(auto_compaction::run(self.handle.clone(), config.auto_compaction));
        let check_interval = config.corrupt_check_interval;
        self.tasks.spawn(damage::look_for_it(self.handle.clone(), self.inputs.clone(), check_interval));
    }

    /// Stops what still runs: cleanly, unless something has already failed.
    async fn stop(mut self, config: &Config, end: Option<Result<(), Stop>>) -> Result<(), Stop> {
        let end = if let Some(end) = end {
            self.core.abort();
            end
        } else {
            self.leave(config).await
        };
        let _ = self.stop_clients.send(true);
        // When the core has stopped, all waiting requests get an error; sending the answers takes a moment.
        let _ = tokio::time::timeout(CLIENTS_GRACE_PERIOD, all(&mut self.clients)).await;
        self.tasks.shutdown().await;
        self.clients.shutdown().await;
        let (mut ended, mut threads) = (BTreeSet::new(), Ok(()));
        let all = all_threads(&mut self.ended, &mut ended, &mut threads);
        if tokio::time::timeout(DISK_TIMEOUT, all).await.is_err() {
            if ended.contains(LOG_THREAD) {
                // A checkpoint is written completely or does not count, and the log still has its entries.
                tracing::info!("stopping without waiting for what is under way in the background");
            } else if threads.is_ok() {
                threads = Err("the disk does not answer: stopped without closing the log".to_owned());
            }
        }
        self.core_runtime.shutdown_background();
        end.and(threads.map_err(Stop::Failed))
    }

    /// Transfers leadership and waits for requests under way; then the core stops.
    async fn leave(&mut self, config: &Config) -> Result<(), Stop> {
        hand_over(&self.handle, &mut self.leadership, config).await;
        // All receivers are gone, as intended.
        let _ = self.stop_clients.send(true);
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, all(&mut self.clients)).await;
        let _ = self.inputs.send(Input::Stop).await;
        of_core((&mut self.core).await)
    }
}

fn why_stopped(stop: Stop, config: &Config) -> ServeError {
    match stop {
        Stop::Removed => ServeError::Removed { data_dir: config.data_dir.clone() },
        Stop::Disowned(why) => {
            markers::mark_disowned(&config.data_dir, &why);
            ServeError::Stopped(why)
        }
        Stop::Failed(why) => ServeError::Stopped(why),
    }
}

/// A thread only for the core and its peers, whatever the number of processor cores: client requests must never
/// delay a heartbeat.
fn core_runtime() -> io::Result<Runtime> {
    Builder::new_multi_thread().worker_threads(1).thread_name("core").enable_all().build()
}

/// How the core's task ended.
fn of_core(result: Result<Result<(), Stop>, JoinError>) -> Result<(), Stop> {
    match result {
        Ok(result) => result,
        Err(error) => Err(Stop::Failed(format!("a bug in this program: {error}"))),
    }
}

/// The meaning of a thread's end: either it failed, or the core is gone, which then reports the reason.
async fn of_thread(result: Result<(), String>, core: &mut JoinHandle<Result<(), Stop>>) -> Result<(), Stop> {
    match result {
        Ok(()) => of_core(core.await),
        Err(why) => Err(Stop::Failed(why)),
    }
}

async fn all(tasks: &mut JoinSet<()>) {
    while tasks.join_next().await.is_some() {}
}

/// Waits until the threads have ended; returns which have, and the first error.
async fn all_threads(
    ends: &mut mpsc::UnboundedReceiver<Ended>,
    ended: &mut BTreeSet<&'static str>,
    result: &mut Result<(), String>,
) {
    while let Some(Ended { name, result: end }) = ends.recv().await {
        tracing::debug!(name, "a thread has ended");
        ended.insert(name);
        if result.is_ok() {
            *result = end;
        }
    }
}

/// The certificates of a port, if there are any.
fn read_tls(config: &Config, settings: &TlsSettings, urls: &[Url]) -> Result<Option<Arc<Tls>>, ServeError> {
    if settings.is_empty() {
        return Ok(None);
    }
    for url in urls.iter().filter(|url| !url.is_encrypted()) {
        tracing::warn!(%url, "this address is not encrypted, though there are certificates: they are not used for it");
    }
    let hosts = urls.iter().map(|url| url.host().to_owned()).collect();
    Ok(Some(Arc::new(Tls::new(settings, &config.tls_protocol, hosts)?)))
}

/// Transfers leadership to another member, if there is one, and waits until it is done.
async fn hand_over(handle: &Handle, leadership: &mut watch::Receiver<Leadership>, config: &Config) {
    if !leadership.borrow().is_leader {
        return;
    }
    // A single member has no successor.
    let is_alone = async { handle.status().await.is_ok_and(|status| status.configuration.voters.len() == 1) };
    if is_alone.await {
        return;
    }
    tracing::info!("handing leadership over");
    if let Ok(Ok(())) = handle.transfer(None).await {
        let gone = leadership.wait_for(|leadership| !leadership.is_leader && leadership.leader_id.is_some());
        let timeout = Duration::from_millis(config.election_timeout_ms);
        if tokio::time::timeout(timeout, gone).await.is_err() {
            tracing::warn!("nobody took leadership over in time");
        }
    }
}

fn texts(urls: &[Url]) -> String {
    urls.iter().map(Url::to_string).collect::<Vec<_>>().join(",")
}
