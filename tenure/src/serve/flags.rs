//! The flags of `serve`, with etcd's names, defaults and messages, and their conversion to a
//! member's configuration.

use std::sync::Arc;
use std::time::Duration;

use clap::{ArgAction, Args};
use tenure_ctl::boolean::GoBool;
use tenure_server::{
    Config, ConfigError, Draining, EarlyCommit, KeyOptions, MemoryProbe, RootPassword, Url,
    WebOrigin,
};

use super::auth_token::AuthToken;
use super::backup::{self, BackupArguments};
use super::declared::DeclaredArguments;
use super::discovery::DiscoveryArguments;
use super::log_outputs::{self, DEFAULT_OUTPUTS, DEFAULT_ROTATION, Output};
use super::logging::audit::AuditArguments;
use super::tls::TlsArguments;
use super::traces::TraceArguments;
use super::values::{
    ClusterState, CompactionMode, LogFormat, LogLevel, Retention, Urls, auto_compaction,
    go_duration, hosts, memory_budget, notify_interval, origins, retention, root_password,
};
use super::zookeeper::ZooKeeperArguments;
use crate::migrate::TakeOverArguments;

const DEFAULT_TOKEN_TTL_S: u64 = 300;

/// The default URL for client traffic, as in etcd.
const DEFAULT_CLIENT_URL: &str = "http://localhost:2379";
/// The default URL for peer traffic, as in etcd.
const DEFAULT_PEER_URL: &str = "http://localhost:2380";
/// The default of `--max-concurrent-streams`: no limit, as in etcd.
///
/// Clients queue the requests that exceed a limit, so long-lived streams could block them forever.
/// The memory limit for clients bounds the requests of a connection instead.
const DEFAULT_CONCURRENT_STREAMS: u32 = u32::MAX;

/// The space quota that `--quota-backend-bytes 0` selects: 2 GiB, as in etcd.
const DEFAULT_QUOTA_BYTES: u64 = 2 << 30;
const DEFAULT_SLOW_REQUEST: Duration = Duration::from_millis(300);
const DEFAULT_SNAPSHOT_COUNT: u64 = 10_000;
const DEFAULT_CATCHUP_ENTRIES: u64 = 5_000;

/// The arguments of `tenure serve`.
#[derive(Clone, Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct ServeArguments {
    /// Name of this member, under which --initial-cluster lists it
    #[arg(long, value_name = "NAME", default_value = "default", help_heading = "Member")]
    pub(crate) name: String,
    /// Path to the data directory [default: NAME.etcd]
    #[arg(long, value_name = "DIR", help_heading = "Member")]
    data_dir: Option<String>,
    /// A separate directory for the WAL, such as on a dedicated disk [default: member/wal in the
    /// data directory]
    #[arg(long, value_name = "DIR", default_value = "", hide_default_value = true)]
    #[arg(help_heading = "Member")]
    wal_dir: String,
    /// URLs to listen on for client traffic, separated by commas [default: http://localhost:2379]
    #[arg(long, value_name = "URLS", help_heading = "Member")]
    listen_client_urls: Option<Urls>,
    /// The client URLs that this member advertises; required if --listen-client-urls is set
    /// [default: http://localhost:2379]
    #[arg(long, value_name = "URLS", help_heading = "Member")]
    advertise_client_urls: Option<Urls>,
    /// URLs for HTTP and JSON only, separated by commas; --listen-client-urls then serves only gRPC
    #[arg(long, value_name = "URLS", help_heading = "Member")]
    listen_client_http_urls: Option<Urls>,
    /// URLs for metrics and health probes only (/metrics, /health, /livez, /readyz), separated by
    /// commas
    #[arg(long, value_name = "URLS", help_heading = "Member")]
    listen_metrics_urls: Option<Urls>,
    /// URLs to listen on for peer traffic
    #[arg(long, value_name = "URLS", default_value = DEFAULT_PEER_URL, help_heading = "Member")]
    listen_peer_urls: Urls,
    /// Set SO_REUSEPORT on all listeners
    #[arg(long, help_heading = "Member")]
    #[expect(clippy::doc_markdown, reason = "it is help text")]
    socket_reuse_port: bool,
    /// etcd's feature gates. With SetMemberLocalAddr=true, connect to peers from the IP address in
    /// --initial-advertise-peer-urls
    #[arg(long, value_name = "GATES", help_heading = "Member")]
    feature_gates: Option<String>,
    /// The peer URLs that this member advertises, read at its first start [default:
    /// http://localhost:2380]
    #[arg(long, value_name = "URLS", help_heading = "Membership")]
    initial_advertise_peer_urls: Option<Urls>,
    /// All members of a new cluster, the same on each of them: name=url,name=url [default: this
    /// member alone]
    #[arg(long, value_name = "MEMBERS", help_heading = "Membership")]
    initial_cluster: Option<String>,
    /// Distinguishes clusters with the same members [default: etcd-cluster]
    #[arg(long, value_name = "TOKEN", help_heading = "Membership")]
    initial_cluster_token: Option<String>,
    /// Whether to bootstrap a new cluster, or join an existing one that has added this member (see
    /// `member add`)
    #[arg(long, value_name = "STATE", default_value = "new", help_heading = "Membership")]
    initial_cluster_state: ClusterState,
    /// Begin a new cluster once a majority of --initial-cluster has started, instead of all. Only
    /// for the first start: a majority that has lost its data would serve an empty store
    #[arg(long, help_heading = "Membership")]
    bootstrap_with_majority: bool,
    /// Begin an empty cluster even if --backup-url has data of an earlier one, or is unreachable.
    /// Only for the first start
    #[arg(long, help_heading = "Membership")]
    bootstrap_despite_backup: bool,
    /// Disaster recovery after a permanent loss of quorum: start a one-member cluster from this
    /// member's data
    #[arg(long, help_heading = "Membership")]
    force_new_cluster: bool,
    /// With --force-new-cluster: let clients renew their leases, as etcd does. Only safe if this
    /// member has all writes
    #[arg(long, help_heading = "Membership")]
    keep_leases: bool,
    #[command(flatten)]
    take_over: TakeOverArguments,
    /// Maximum number of learners awaiting manual promotion
    #[arg(long, value_name = "COUNT", default_value_t = 1, help_heading = "Membership")]
    max_learners: usize,
    /// Maximum number of read replicas
    #[arg(long, value_name = "COUNT", default_value_t = 8, help_heading = "Membership")]
    max_read_replicas: usize,
    /// How often a leader sends heartbeats, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 100, help_heading = "Replication")]
    heartbeat_interval: u64,
    /// How long a follower waits for the leader before it starts an election, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 1000, help_heading = "Replication")]
    election_timeout: u64,
    /// Campaign after a third of the election timeout (at least three heartbeats) if the leader's
    /// heartbeats were regular
    #[arg(long, value_name = "BOOL", default_value_t = true, action = ArgAction::Set)]
    #[arg(help_heading = "Replication")]
    suspect_silent_leader: bool,
    /// Relay through a third member when two members cannot reach each other
    #[arg(long, value_name = "BOOL", default_value_t = true, action = ArgAction::Set)]
    #[arg(help_heading = "Replication")]
    peer_relay: bool,
    /// After a start, wait only one or two heartbeat intervals for a leader
    #[arg(long, go_bool = true, help_heading = "Replication")]
    initial_election_tick_advance: bool,
    /// Move leadership away from a member with a slow network, disk or CPU, and to a member with a
    /// higher election priority
    #[arg(long, value_name = "BOOL", default_value_t = true, action = ArgAction::Set)]
    #[arg(help_heading = "Replication")]
    leader_placement: bool,
    /// Steer clients to other members while this one has no leader, or lags behind it: `true` for
    /// the new calls of clients that retry them, `all` to end watches too and refuse every client,
    /// or `false` to let all calls wait, as with etcd
    #[arg(long, value_name = "WHAT", default_value = "true", value_parser = parse_draining)]
    #[arg(help_heading = "Replication")]
    drain_without_leader: Draining,
    /// Let followers serve writes and reads in one round trip instead of two: `off`, `always`, or
    /// `auto` for where a round trip takes longer than an fsync. The leader's setting applies
    #[arg(long, value_name = "WHEN", default_value = "auto", value_parser = parse_early_commit)]
    #[arg(help_heading = "Replication")]
    early_commit: EarlyCommit,
    /// Take a checkpoint after about this many entries
    #[arg(long, value_name = "ENTRIES", default_value_t = DEFAULT_SNAPSHOT_COUNT)]
    #[arg(help_heading = "Replication")]
    snapshot_count: u64,
    /// Log entries to keep before a checkpoint, so that slow followers can catch up
    #[arg(long, value_name = "ENTRIES", default_value_t = DEFAULT_CATCHUP_ENTRIES)]
    #[arg(help_heading = "Replication")]
    snapshot_catchup_entries: u64,
    /// Largest request to accept, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 1_572_864, help_heading = "Limits")]
    max_request_bytes: usize,
    /// Maximum operations in one transaction
    #[arg(long, value_name = "COUNT", default_value_t = 128, help_heading = "Limits")]
    max_txn_ops: usize,
    /// How long an idempotency key is remembered; a later retry is executed again
    #[arg(long, value_name = "DURATION", default_value = "10m", help_heading = "Limits")]
    #[arg(value_parser = |text: &str| backup::duration(text, Duration::from_secs(1)))]
    idempotency_key_retention: Duration,
    /// Memory for idempotency keys, in bytes; beyond it, new keys are refused. 0 for a sixteenth of
    /// the smallest member's memory budget
    #[arg(long, value_name = "BYTES", default_value_t = 0, help_heading = "Limits")]
    idempotency_key_bytes: u64,
    /// Space quota in bytes; above it, puts are refused with NOSPACE. 0 for 2 GiB, -1 for no limit
    #[arg(long, value_name = "BYTES", default_value_t = 0, allow_negative_numbers = true)]
    #[arg(help_heading = "Limits")]
    quota_backend_bytes: i64,
    /// Memory for this member, in bytes; puts are refused with NOSPACE before it runs out. 0 for
    /// the current limit of its cgroup or the machine's memory, -1 for no limit
    #[arg(
        long,
        value_name = "BYTES",
        default_value_t = 0,
        allow_negative_numbers = true,
        value_parser = memory_budget
    )]
    #[arg(help_heading = "Limits")]
    memory_budget_bytes: i64,
    /// Unit of --auto-compaction-retention: time or revisions
    #[arg(long, value_name = "MODE", default_value = "periodic", help_heading = "Maintenance")]
    auto_compaction_mode: CompactionMode,
    /// How much history to keep: a duration (a plain number is hours), or how many revisions; 0 for
    /// all
    #[arg(long, value_name = "RETENTION", default_value = "0", value_parser = retention)]
    #[arg(help_heading = "Maintenance")]
    auto_compaction_retention: Retention,
    /// Interval between corruption checks of memory and files; 0 checks only files, every 6 hours
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = go_duration)]
    #[arg(help_heading = "Maintenance")]
    corrupt_check_time: Duration,
    /// The cost of hashing a password with bcrypt; each step doubles the time
    #[arg(
        long,
        value_name = "COST",
        default_value_t = 10,
        value_parser = clap::value_parser!(u32).range(4..=31)
    )]
    #[arg(help_heading = "Authentication")]
    bcrypt_cost: u32,
    /// The token type: `simple`, or jwt,sign-method=METHOD,priv-key=FILE,pub-key=FILE,ttl=DURATION.
    /// If it is empty, no password is accepted
    #[arg(long, value_name = "KIND", default_value = "simple", help_heading = "Authentication")]
    auth_token: AuthToken,
    /// Idle timeout of a simple token, in seconds; 0 for the default
    #[arg(long, value_name = "SECONDS", default_value_t = DEFAULT_TOKEN_TTL_S)]
    #[arg(help_heading = "Authentication")]
    auth_token_ttl: u64,
    /// Serve clients only with authentication. If it is disabled, give the user root the password
    /// in this file, and enable it
    #[arg(long, value_name = "FILE", value_parser = root_password, help_heading = "Authentication")]
    root_password_file: Option<RootPassword>,
    /// Origins of the web pages that may send requests, separated by commas: http://host:port, or *
    /// for all [default: none]
    #[arg(long, value_name = "ORIGINS", value_parser = origins)]
    #[arg(help_heading = "Client connections")]
    cors: Option<Urls>,
    /// Host headers accepted on HTTP requests without TLS, separated by commas; * for all
    #[arg(long, value_name = "HOSTS", default_value = "*", help_heading = "Client connections")]
    host_whitelist: String,
    /// Serve the JSON gateway (grpc-gateway) at etcd's paths
    #[arg(long, go_bool = true, help_heading = "Client connections")]
    enable_grpc_gateway: bool,
    /// Maximum requests in flight on one client connection
    #[arg(long, value_name = "COUNT", default_value_t = DEFAULT_CONCURRENT_STREAMS)]
    #[arg(help_heading = "Client connections")]
    max_concurrent_streams: u32,
    /// How long a client's connection may be idle before the server sends a ping; 0 disables pings
    #[arg(long, value_name = "DURATION", default_value = "2h", value_parser = go_duration)]
    #[arg(help_heading = "Client connections")]
    grpc_keepalive_interval: Duration,
    /// How long the response to a ping may take before the connection is closed; 0 disables pings
    #[arg(long, value_name = "DURATION", default_value = "20s", value_parser = go_duration)]
    #[arg(help_heading = "Client connections")]
    grpc_keepalive_timeout: Duration,
    /// How often watches that asked for it get progress notifications; at least 100ms
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = notify_interval)]
    #[arg(help_heading = "Client connections")]
    watch_progress_notify_interval: Duration,
    /// Where the log is written, separated by commas: stderr, stdout, or files
    #[arg(long, value_name = "OUTPUTS", default_value = DEFAULT_OUTPUTS)]
    #[arg(help_heading = "Logs and metrics")]
    log_outputs: String,
    /// Rotate log files by size
    #[arg(long, help_heading = "Logs and metrics")]
    enable_log_rotation: bool,
    /// The size in MB at which a log file is rotated, and how long (in days) and how many old files
    /// are kept; 0 for all
    #[arg(long, value_name = "JSON", default_value = DEFAULT_ROTATION)]
    #[arg(help_heading = "Logs and metrics")]
    log_rotation_config_json: String,
    /// `extensive` adds a histogram of the durations of each call to the metrics
    #[arg(long, value_name = "DETAIL", default_value = "basic", help_heading = "Logs and metrics")]
    metrics: String,
    /// Log requests that take longer than this
    #[arg(long, value_name = "DURATION", default_value = "300ms", value_parser = go_duration)]
    #[arg(help_heading = "Logs and metrics")]
    warning_unary_request_duration: Duration,
    /// The format of the log [default: console; json if this program is called `etcd`]
    #[arg(long, value_name = "FORMAT", help_heading = "Logs and metrics")]
    pub(crate) log_format: Option<LogFormat>,
    /// The lowest level of log lines to write
    #[arg(long, value_name = "LEVEL", default_value = "info", ignore_case = true)]
    #[arg(help_heading = "Logs and metrics")]
    pub(crate) log_level: LogLevel,
    /// Number of worker threads; 1 is best on two cores [default: half the cores]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=1024))]
    #[arg(help_heading = "Limits")]
    pub(crate) worker_threads: Option<u16>,
    /// Stop when standard input is closed: `dev` holds the other end, so that no member outlives it
    #[arg(long, hide = true)]
    pub(crate) stop_with_stdin: bool,
    #[command(flatten)]
    tls: TlsArguments,
    #[command(flatten)]
    pub(super) discovery: DiscoveryArguments,
    #[command(flatten)]
    pub(super) declared: DeclaredArguments,
    #[command(flatten)]
    zookeeper: ZooKeeperArguments,
    #[command(flatten)]
    pub(super) backup: BackupArguments,
    #[command(flatten)]
    pub(super) audit: AuditArguments,
    #[command(flatten)]
    pub(super) traces: TraceArguments,
    /// The parser's warnings, to be logged when the log is set up.
    #[arg(skip)]
    pub(crate) warnings: Vec<String>,
}

fn parse_draining(text: &str) -> Result<Draining, &'static str> {
    match text {
        "false" => Ok(Draining::Off),
        "true" => Ok(Draining::NewCalls),
        "all" => Ok(Draining::All),
        _ => Err("expected true, all or false"),
    }
}

fn parse_early_commit(text: &str) -> Result<EarlyCommit, &'static str> {
    match text {
        "off" => Ok(EarlyCommit::Off),
        "auto" => Ok(EarlyCommit::Auto),
        "always" => Ok(EarlyCommit::Always),
        _ => Err("expected auto, always or off"),
    }
}

impl ServeArguments {
    /// Returns the log outputs that `--log-outputs` and the rotation flags select.
    pub(super) fn log_outputs(&self) -> Result<Vec<Output>, String> {
        let rotation = self.enable_log_rotation.then_some(&*self.log_rotation_config_json);
        log_outputs::outputs(&self.log_outputs, rotation)
    }

    /// The names of the unrecognised options in `--auth-token`.
    pub(super) fn unknown_token_options(&self) -> &[String] {
        &self.auth_token.unknown
    }

    /// Checks the flags that `Config` cannot check, because it has only their effect.
    fn check_combinations(&self) -> Result<(), ConfigError> {
        // Otherwise the member would advertise the default URL, on which it may not listen.
        if self.listen_client_urls.is_some() && self.advertise_client_urls.is_none() {
            return Err(ConfigError::NothingAdvertised);
        }
        self.traces.collector().map_err(ConfigError::Tracing)?;
        Ok(())
    }

    /// Converts the flags to a member's configuration. Fails if a required flag is missing, or if
    /// the discovery or backup flags are invalid.
    pub(crate) fn config(&self) -> Result<Config, ConfigError> {
        self.check_combinations()?;
        let has_members = self.initial_cluster.as_ref().is_some_and(|members| !members.is_empty());
        let is_discovered = self.discovery.is_used(has_members)?;
        let initial_cluster = if is_discovered { None } else { self.initial_cluster.clone() };
        let client_urls =
            |urls: &Option<Urls>| urls.as_ref().map_or_else(Vec::new, |urls| urls.0.clone());
        // In etcd zero means the default, as in an empty configuration.
        let or_default = |value, default| if value == 0 { default } else { value };
        Ok(Config {
            host: super::local_address::host(
                self.feature_gates.as_deref(),
                &client_urls(&self.initial_advertise_peer_urls),
            )?,
            name: self.name.clone(),
            wal_dir: (!self.wal_dir.is_empty()).then(|| self.wal_dir.clone().into()),
            data_dir: self.data_dir_or_default(),
            listen_client_urls: or_url(client_urls(&self.listen_client_urls), DEFAULT_CLIENT_URL),
            listen_client_http_urls: client_urls(&self.listen_client_http_urls),
            listen_metrics_urls: client_urls(&self.listen_metrics_urls),
            listen_peer_urls: or_url(self.listen_peer_urls.0.clone(), DEFAULT_PEER_URL),
            socket_reuse_port: self.socket_reuse_port,
            advertise_client_urls: or_url(
                client_urls(&self.advertise_client_urls),
                DEFAULT_CLIENT_URL,
            ),
            initial_advertise_peer_urls: self
                .initial_advertise_peer_urls
                .as_ref()
                .map(|urls| or_url(urls.0.clone(), DEFAULT_PEER_URL)),
            initial_cluster,
            initial_cluster_token: self.initial_cluster_token.clone(),
            join_existing: self.initial_cluster_state == ClusterState::Existing,
            bootstrap_with_majority: self.bootstrap_with_majority,
            bootstrap_despite_backup: self.bootstrap_despite_backup,
            force_new_cluster: self.force_new_cluster,
            keep_leases: self.keep_leases,
            accepted_losses: self.take_over.accepted_losses(),
            max_learners: self.max_learners,
            max_read_replicas: self.max_read_replicas,
            heartbeat_interval_ms: self.heartbeat_interval,
            election_timeout_ms: self.election_timeout,
            leader_placement: self.leader_placement,
            drain_without_leader: self.drain_without_leader,
            early_commit: self.early_commit,
            initial_election_tick_advance: self.initial_election_tick_advance,
            suspect_silent_leader: self.suspect_silent_leader,
            peer_relay: self.peer_relay,
            max_request_bytes: self.max_request_bytes,
            max_txn_ops: self.max_txn_ops,
            idempotency_keys: self.key_options(),
            memory_budget_bytes: self.memory_budget(),
            memory_probe: (self.memory_budget_bytes == 0)
                .then(|| MemoryProbe(Arc::new(tenure_server::available_memory_bytes))),
            quota_backend_bytes: match self.quota_backend_bytes {
                0 => Some(DEFAULT_QUOTA_BYTES),
                bytes => u64::try_from(bytes).ok(),
            },
            auto_compaction: auto_compaction(
                self.auto_compaction_mode,
                self.auto_compaction_retention,
            ),
            corrupt_check_time: self.corrupt_check_time,
            bcrypt_cost: self.bcrypt_cost,
            auth_token_ttl: Duration::from_secs(or_default(
                self.auth_token_ttl,
                DEFAULT_TOKEN_TTL_S,
            )),
            accept_tokens: self.auth_token.is_enabled,
            root_password: self.root_password_file.clone(),
            jwt: self.auth_token.jwt.clone(),
            client_tls: self.tls.client(),
            peer_tls: self.tls.peer(),
            tls_protocol: self.tls.protocol(),
            client_cert_auth: self.tls.client_cert_auth,
            cors: self.cors.iter().flat_map(|urls| WebOrigin::list_or_any(&urls.0)).collect(),
            host_whitelist: hosts(&self.host_whitelist),
            enable_grpc_gateway: self.enable_grpc_gateway,
            max_concurrent_streams: self.max_concurrent_streams,
            grpc_keepalive_interval: self.grpc_keepalive_interval,
            grpc_keepalive_timeout: self.grpc_keepalive_timeout,
            watch_progress_notify_interval: self.watch_progress_notify_interval,
            extensive_metrics: self.metrics == "extensive",
            records: tenure_server::activity::RecordOptions::default(),
            warning_unary_request_duration: match self.warning_unary_request_duration {
                Duration::ZERO => DEFAULT_SLOW_REQUEST,
                duration => duration,
            },
            snapshot_count: or_default(self.snapshot_count, DEFAULT_SNAPSHOT_COUNT),
            snapshot_catchup_entries: or_default(
                self.snapshot_catchup_entries,
                DEFAULT_CATCHUP_ENTRIES,
            ),
            listen_zookeeper_urls: self.zookeeper.listen_zookeeper_urls.0.clone(),
            listen_zookeeper_admin_urls: self.zookeeper.listen_zookeeper_admin_urls.clone(),
            listen_zookeeper_import_url: self.zookeeper.listen_zookeeper_import_url.clone(),
            advertise_zookeeper_url: self.zookeeper.advertise_zookeeper_url.clone(),
            zookeeper: self.zookeeper.options().map_err(ConfigError::Jaas)?,
            imitates_next_release: tenure_server::imitates_next_release(),
            steps_down_at_stall: true,
            backup: self.backup.config().map_err(ConfigError::Backup)?,
        })
    }

    fn key_options(&self) -> KeyOptions {
        let max_bytes = Some(self.idempotency_key_bytes).filter(|&bytes| bytes > 0);
        KeyOptions { retention: self.idempotency_key_retention, max_bytes }
    }

    fn data_dir_or_default(&self) -> std::path::PathBuf {
        match self.data_dir.as_deref() {
            None | Some("") => format!("{}.etcd", self.name).into(),
            Some(directory) => directory.into(),
        }
    }

    /// Returns the memory budget in bytes; `None` if there is no limit.
    fn memory_budget(&self) -> Option<u64> {
        match self.memory_budget_bytes {
            0 => tenure_server::available_memory_bytes(),
            bytes => u64::try_from(bytes).ok(),
        }
    }
}

/// Returns `urls`, or `default` if the flag's value was empty.
fn or_url(urls: Vec<Url>, default: &str) -> Vec<Url> {
    if urls.is_empty() { vec![default.parse().expect("the default is a URL")] } else { urls }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use clap::{Command, FromArgMatches};
    use tenure_server::AutoCompaction;

    use super::*;

    fn arguments(words: &str) -> Result<ServeArguments, clap::Error> {
        let command = ServeArguments::augment_args(Command::new("serve").no_binary_name(true));
        ServeArguments::from_arg_matches(&command.try_get_matches_from(words.split_whitespace())?)
    }

    fn config(words: &str) -> Config {
        arguments(words).expect("arguments").config().expect("a configuration")
    }

    fn texts(urls: &[Url]) -> Vec<String> {
        urls.iter().map(Url::to_string).collect()
    }

    #[test]
    fn no_flags_give_a_single_member_cluster_with_etcds_defaults() {
        let config = config("");
        assert_eq!(config.check(), Ok(()));
        assert_eq!(config.name, "default");
        assert_eq!(config.data_dir, PathBuf::from("default.etcd"));
        assert_eq!(texts(&config.listen_client_urls), [DEFAULT_CLIENT_URL]);
        assert_eq!(config.initial_cluster, None);
        assert_eq!((config.heartbeat_interval_ms, config.election_timeout_ms), (100, 1000));
        assert_eq!((config.max_request_bytes, config.max_txn_ops), (1_572_864, 128));
        assert_eq!((config.snapshot_count, config.snapshot_catchup_entries), (10_000, 5_000));
        let hours = Duration::from_hours;
        let keepalive = (config.grpc_keepalive_interval, config.grpc_keepalive_timeout);
        assert_eq!(keepalive, (hours(2), Duration::from_secs(20)));
    }

    #[test]
    fn urls_are_a_set() {
        let config =
            config("--listen-peer-urls http://10.0.0.2:1,http://10.0.0.1:1,http://10.0.0.2:1");
        assert_eq!(texts(&config.listen_peer_urls), ["http://10.0.0.1:1", "http://10.0.0.2:1"]);
    }

    #[test]
    fn zero_means_the_default_as_in_etcd() {
        let config = config("--snapshot-count 0 --snapshot-catchup-entries 0 --data-dir=");
        assert_eq!((config.snapshot_count, config.snapshot_catchup_entries), (10_000, 5_000));
        assert_eq!(config.data_dir, PathBuf::from("default.etcd"));
    }

    #[test]
    fn listen_client_urls_requires_advertise_client_urls() {
        let arguments = arguments("--listen-client-urls http://0.0.0.0:2379").expect("arguments");
        let error = arguments.config().expect_err("nothing advertised");
        assert_eq!(error, ConfigError::NothingAdvertised);
    }

    #[test]
    fn compaction_retention_is_hours_a_duration_or_revisions() {
        for (words, expected) in [
            ("", AutoCompaction::Off),
            ("--auto-compaction-retention=0", AutoCompaction::Off),
            ("--auto-compaction-retention=0s --auto-compaction-mode=revision", AutoCompaction::Off),
            ("--auto-compaction-retention=8", AutoCompaction::Periodic(Duration::from_hours(8))),
            ("--auto-compaction-retention=5m", AutoCompaction::Periodic(Duration::from_mins(5))),
            (
                "--auto-compaction-retention=8 --auto-compaction-mode=revision",
                AutoCompaction::Revisions(8),
            ),
        ] {
            assert_eq!(config(words).auto_compaction, expected, "{words}");
        }
    }

    #[test]
    fn invalid_flag_values_are_rejected() {
        for words in [
            "--listen-peer-urls foo:1",
            "--listen-peer-urls http://h:1,",
            "--initial-cluster-state old",
            "--heartbeat-interval x",
            "--heartbeat-interval -1",
            "--max-txn-ops 1.5",
            "--log-format xml",
            "--log-level loud",
            "--worker-threads 0",
        ] {
            assert!(arguments(words).is_err(), "{words}");
        }
    }
}
