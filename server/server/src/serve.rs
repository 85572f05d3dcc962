//! Starts a member, runs it, and stops it cleanly.

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use tenure_etcd::{OnLogLevel, Scope, VERSION};
use tenure_kv::{Kv, ValueOptions};
use tenure_migrate::{EtcdLock, Layout, Loss, Migration, Settings};
use tenure_net::Url;
use tenure_net::tls::{Tls, TlsSettings};
use tenure_runtime::unstable::{RecoveredMember, check_format, first_panic};
use tenure_service::admission::fd_budget::FdBudget;
use tenure_service::{Jwt, OnPhase, Phase, Running};
use tenure_zookeeper::{Address, ClientAuth, Ports};
use tokio::task::JoinSet;

use crate::backup_config::BackupConfig;
use crate::certificates::{MemberCertificates, check_peer_client_certificate};
use crate::config::{Config, ConfigError};
use crate::directories::Directories;
use crate::error::ServeError;
use crate::listeners;
use crate::offline::check_bootstrap;

/// The time that requests in flight are given to finish when the member stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a stopping member waits for its error responses to reach the clients whose requests
/// were still unfinished.
const CLIENTS_GRACE_PERIOD: Duration = Duration::from_millis(500);
/// The timeout for the last upload to the continuous backup, during a clean stop.
const LAST_UPLOAD_TIMEOUT: Duration = Duration::from_secs(5);

/// The file descriptor limit of a simulated process. It is low enough for a few clients to reach.
const SIMULATED_DESCRIPTORS: u64 = 192;

/// Runs a member until `shutdown` resolves, then transfers its leadership and stops it.
///
/// # Errors
///
/// The future fails if the member cannot start, or has to stop because of a fault.
pub fn serve(
    config: Config,
    shutdown: Pin<Box<dyn Future<Output = ()>>>,
    on_phase: OnPhase,
    on_log_level: OnLogLevel,
) -> Pin<Box<dyn Future<Output = Result<(), ServeError>>>> {
    serve_with(config, shutdown, on_phase, on_log_level, None)
}

/// A callback that receives the service of a member that has just started. The member takes part in
/// Raft at once, but accepts clients and binds its metrics URLs only when the returned future has
/// resolved. Until then, the caller can answer probes at those URLs.
pub type OnStart = Box<dyn Fn(&tenure_service::Service) -> Pin<Box<dyn Future<Output = ()>>>>;

/// Like [`serve`], with a callback for the start of the member.
///
/// # Errors
///
/// The future fails if the member cannot start, or has to stop because of a fault.
pub fn serve_with(
    config: Config,
    shutdown: Pin<Box<dyn Future<Output = ()>>>,
    on_phase: OnPhase,
    on_log_level: OnLogLevel,
    on_start: Option<OnStart>,
) -> Pin<Box<dyn Future<Output = Result<(), ServeError>>>> {
    // An `async fn` is compiled in the crate that polls it, together with all that it spawns.
    // Boxing makes the server compile once, here, at this crate's optimization level
    // (`docs/internals/design/builds.md`).
    Box::pin(run(config, shutdown, on_phase, on_log_level, on_start))
}

async fn run(
    config: Config,
    mut shutdown: Pin<Box<dyn Future<Output = ()>>>,
    on_phase: OnPhase,
    on_log_level: OnLogLevel,
    on_start: Option<OnStart>,
) -> Result<(), ServeError> {
    config.check()?;
    while Box::pin(run_once(&config, &mut shutdown, &on_phase, &on_log_level, on_start.as_ref()))
        .await?
        == AfterStop::Restart
    {}
    Ok(())
}

/// The action to take after a member has stopped without an error.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AfterStop {
    Exit,
    /// Start the member again. While migrating from etcd it has received a snapshot, which must
    /// replace the state that it had imported from etcd.
    Restart,
}

async fn run_once(
    config: &Config,
    mut shutdown: impl Future<Output = ()> + Unpin,
    on_phase: &OnPhase,
    on_log_level: &OnLogLevel,
    on_start: Option<&OnStart>,
) -> Result<AfterStop, ServeError> {
    let mut options = config.member_options();
    // Self-signed certificates and the migration write to the directory before it is opened.
    check_format(&options)?;
    // etcd's files and processes are not simulated.
    let layout = (!config.host.is_simulated()).then(|| config.layout());
    // The lock is taken before the ports are bound: a running etcd holds both, and the lock gives
    // the clearer error.
    let etcd_lock = layout
        .as_ref()
        .filter(|layout| layout.belongs_to_etcd())
        .map(EtcdLock::take)
        .transpose()?;
    if etcd_lock.is_none() {
        options.check().map_err(ConfigError::from)?;
        tokio::select! {
            biased;
            checked = check_bootstrap(config) => checked?,
            () = &mut shutdown => return Ok(AfterStop::Exit),
        }
    }
    let descriptors = if config.host.is_simulated() {
        FdBudget::from_limit(SIMULATED_DESCRIPTORS)
    } else {
        FdBudget::raise()
    }?;
    options.max_unknown_peers = descriptors.peers / 4;
    options.max_handshakes = descriptors.unknown_peers;
    let client_tls = client_tls(config)?;
    check_peer_client_certificate(config)?;
    let jwt = config.jwt.as_ref().map(Jwt::new).transpose()?;
    let is_early = |scope| scope != Scope::Probes || on_start.is_none();
    let mut client_listeners =
        listeners::for_clients(config, client_tls.as_ref(), is_early).await?;
    let zookeeper_ports = zookeeper_ports(config, client_tls.clone()).await?;
    // The take-over comes only now, so that etcd can still be started after a mistake in the flags.
    migrate_directory(config, &options, layout.as_ref(), etcd_lock).await?;
    let values = ValueOptions { max_files: descriptors.value_files, ..ValueOptions::default() };
    let machine = Kv::default().with_values(values).with_keep_leases(config.keep_leases);
    // Reading a large directory must not block the caller's other tasks.
    let recovery = Box::pin(RecoveredMember::open(options.clone(), machine.into()));
    let mut recovered = config.host.off_thread(recovery).await?;
    // The guards against etcd must exist before the member votes or acknowledges anything.
    layout.as_ref().map_or(Ok(()), Layout::keep_etcd_out)?;
    let migration = Migration::attach(&mut recovered, &options, migration_settings(config));
    let with_data = client_listeners.iter().filter(|(scope, _)| *scope != Scope::Probes);
    listeners::warn_of_plain_text(
        with_data
            .map(|(_, listener)| listener)
            .chain(listeners::bound(&zookeeper_ports))
            .chain(recovered.listeners()),
    );
    let service_options = tenure_service::Options {
        predecessor: migration.predecessor(),
        ..config.service_options(jwt, descriptors.clients)
    };
    let certificates = MemberCertificates::new(client_tls.clone(), recovered.tls().clone());
    let mut running = Running::start(service_options, recovered)?;
    certificates.start_warnings(&mut running);
    let service = running.service().clone();
    let directories = Directories::record(config);
    let mut interrupt = pin!(async {
        tokio::select! {
            biased;
            () = shutdown => Cause::Shutdown,
            error = directories.moved() => Cause::Fault(error.to_string()),
        }
    });
    running.spawn(migration.verifier(&service));
    // Until the member's keys are verified, client connections wait in the listeners' backlog.
    let may_serve = async {
        if let Some(on_start) = on_start {
            on_start(&service).await;
        }
        migration.verified().await;
    };
    if let Err(cause) = supervise(&mut running, &migration, &mut interrupt, may_serve).await {
        return stop(running, cause, JoinSet::new(), None, &directories, on_phase).await;
    }
    let late = listeners::for_clients(config, client_tls.as_ref(), |scope| !is_early(scope));
    client_listeners.extend(late.await?);
    let front_end = config.front_end_options(on_log_level.clone(), certificates.for_metrics());
    let mut clients = tenure_etcd::serve(service.clone(), &front_end, client_listeners);
    let tree_updates = running.take_tree_updates();
    tenure_zookeeper::serve(
        running.service(),
        config.zookeeper_options(),
        zookeeper_ports,
        tree_updates,
        &mut clients,
    );
    running.spawn(tenure_zookeeper::advertise(
        running.service().clone(),
        config.advertised_zookeeper_address(),
        config.advertise_zookeeper_url.is_some(),
    ));
    start_backup(&mut running, config);
    log_start(&running, config);
    running.announce(texts(&config.advertise_client_urls), on_phase.clone());
    let end = supervise(&mut running, &migration, interrupt, first_panic(&mut clients)).await;
    let (Ok(cause) | Err(cause)) = end.map(Cause::Fault);
    stop(running, cause, clients, config.backup.as_ref(), &directories, on_phase).await
}

fn migration_settings(config: &Config) -> Settings {
    Settings {
        auth_token_ttl: config.auth_token_ttl,
        skips_v2_keys: config.accepted_losses.contains(&Loss::V2Keys),
    }
}

fn log_start(running: &Running, config: &Config) {
    if config.bootstrap_with_majority || config.bootstrap_despite_backup {
        tracing::warn!(
            "remove --bootstrap-with-majority and --bootstrap-despite-backup once the cluster has \
             begun: after a loss of data, they would let it begin again with none"
        );
    }
    let identity = running.service().identity();
    tracing::info!(
        version = VERSION,
        name = config.name,
        member = format!("{:x}", identity.member_id.as_u64()),
        cluster = format!("{:x}", identity.cluster_id),
        data_dir = %config.data_dir.display(),
        memory_budget_bytes = config.memory_budget_bytes,
        "snapshot-catchup-entries" = config.snapshot_catchup_entries,
        "started"
    );
}

/// Takes over etcd's data directory, joins an etcd cluster, or completes an interrupted step of a
/// migration, if any of these applies.
async fn migrate_directory(
    config: &Config,
    options: &tenure_runtime::Options,
    layout: Option<&Layout>,
    etcd_lock: Option<EtcdLock>,
) -> Result<(), ServeError> {
    if let Some(lock) = etcd_lock {
        tenure_migrate::take_over(
            options,
            config.memory_budget_bytes,
            &config.accepted_losses,
            lock,
        )
        .await?;
    } else if let Some(layout) = layout {
        if !layout.belongs_to_tenure() {
            tenure_migrate::join(options).await?;
        } else if let Some(path) = layout.stray_segment() {
            return Err(ServeError::EtcdData { path });
        } else {
            tenure_migrate::finish_snapshot(options)?;
        }
    }
    Ok(())
}

/// Spawns the tasks of the continuous backup, if one is configured.
fn start_backup(running: &mut Running, config: &Config) {
    if let Some(BackupConfig { archive, settings, .. }) = config.backup.clone() {
        let member = running.service().member().clone();
        running.spawn(Box::pin(async move {
            archive.upload(member, settings).await.expect("the configuration was checked");
        }));
    }
}

/// Loads the certificates of the client ports. Returns `None` if no such port uses TLS.
fn client_tls(config: &Config) -> Result<Option<Arc<Tls>>, ServeError> {
    // As in etcd, the certificate files need not exist if no listener uses TLS.
    let http_urls = config.listen_client_http_urls.iter().chain(&config.listen_metrics_urls);
    let zookeeper_urls = config.listen_zookeeper_urls.iter().map(Address::url);
    let is_encrypted = config
        .listen_client_urls
        .iter()
        .chain(http_urls)
        .chain(zookeeper_urls)
        .any(Url::is_encrypted);
    if !is_encrypted {
        return Ok(None);
    }
    let settings = client_tls_settings(config);
    let protocol = config.tls_protocol_with_flag_names();
    Ok(Some(Tls::for_urls(&settings, &protocol, &config.listen_client_urls)?))
}

/// Binds the ZooKeeper ports. They share `client_tls` unless they need settings of their own.
async fn zookeeper_ports(
    config: &Config,
    client_tls: Option<Arc<Tls>>,
) -> Result<Ports, ServeError> {
    if let Some(kerberos) = &config.zookeeper.kerberos {
        kerberos.start().await?;
    }
    let tls = zookeeper_tls(config)?.or(client_tls);
    Ok(listeners::for_zookeeper(config, tls).await?)
}

/// Loads the certificates again for the ZooKeeper port, if it demands less of clients than the
/// other client ports do.
fn zookeeper_tls(config: &Config) -> Result<Option<Arc<Tls>>, ServeError> {
    let mut settings = client_tls_settings(config);
    settings.client_cert_auth = false;
    let options = config.zookeeper_options();
    if !options.has_certificates {
        return Ok(None);
    }
    match options.client_auth {
        None | Some(ClientAuth::Need) => return Ok(None),
        Some(ClientAuth::Want) => settings.client_cert_optional = true,
        Some(ClientAuth::None) => settings.trusted_ca_file = None,
    }
    let urls = config.listen_zookeeper_urls.iter().map(Address::url);
    let urls: Vec<Url> = urls.filter(|url| url.is_encrypted()).cloned().collect();
    Ok(Some(Tls::for_urls(&settings, &config.tls_protocol_with_flag_names(), &urls)?))
}

fn client_tls_settings(config: &Config) -> TlsSettings {
    // The self-signed certificate is stored where etcd stores it: scripts read it there, and
    // clients may be configured to trust it.
    let self_signed_dir = Some(config.data_dir.join("fixtures/client"));
    let mut settings = config.client_tls.clone();
    settings.self_signed_dir = self_signed_dir;
    settings
}

/// The reason why a member stops.
enum Cause {
    Shutdown,
    /// The event loop has ended. Stopping the member returns the loop's error, if there is one.
    Ended,
    Fault(String),
    Restart,
}

/// Waits for the future `step` while the member runs, and returns its result. If the member has to
/// stop first, because of `interrupt`, a fault or a restart, returns that reason as the error.
async fn supervise<T>(
    running: &mut Running,
    migration: &Migration,
    interrupt: impl Future<Output = Cause>,
    step: impl Future<Output = T>,
) -> Result<T, Cause> {
    let mut leadership = running.service().member().leadership();
    tokio::select! {
        // The channel closes when the event loop ends.
        _ = leadership.wait_for(|_| false) => Err(Cause::Ended),
        why = running.fault() => Err(Cause::Fault(why)),
        () = migration.needs_restart() => Err(Cause::Restart),
        result = step => Ok(result),
        cause = interrupt => Err(cause),
    }
}

/// Stops a member. On a graceful shutdown it first transfers the leadership, drains the clients,
/// and flushes the continuous backup.
async fn stop(
    running: Running,
    cause: Cause,
    mut clients: JoinSet<()>,
    backup: Option<&BackupConfig>,
    directories: &Directories,
    on_phase: &OnPhase,
) -> Result<AfterStop, ServeError> {
    let member = running.service().member();
    let is_graceful = matches!(cause, Cause::Shutdown);
    let then = if matches!(cause, Cause::Restart) { AfterStop::Restart } else { AfterStop::Exit };
    let error = if let Cause::Fault(why) = cause { Some(why) } else { None };
    if then == AfterStop::Exit {
        on_phase(Phase::Stopping);
    }
    if is_graceful {
        member.begin_shutdown().await;
    }
    running.stop_clients();
    if is_graceful {
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, all(&mut clients)).await;
        if let Some(BackupConfig { archive, settings, .. }) = backup
            && !archive.flush(member, *settings, LAST_UPLOAD_TIMEOUT).await
        {
            tracing::warn!(
                "stopping without a last upload: the continuous backup may lack the newest writes"
            );
        }
    }
    // When the event loop stops, all waiting requests get an error, and sending those responses
    // takes a moment.
    let (end, _) = tokio::join!(
        member.stop(error),
        tokio::time::timeout(CLIENTS_GRACE_PERIOD, all(&mut clients))
    );
    clients.shutdown().await;
    match end {
        Ok(()) => Ok(then),
        Err(error) => Err(directories.explain(error.into()).await),
    }
}

async fn all(tasks: &mut JoinSet<()>) {
    while tasks.join_next().await.is_some() {}
}

fn texts(urls: &[Url]) -> String {
    urls.iter().map(Url::to_string).collect::<Vec<_>>().join(",")
}
