//! The settings with which a member is started, and their validation.
//!
//! Most settings are named after etcd's flags. The binary reads them from the command line and the
//! environment.

use std::path::PathBuf;
use std::time::Duration;

use tenure_etcd::{OnLogLevel, WebOrigin};
use tenure_migrate::{Layout, Loss, MigrateError};
use tenure_net::Url;
use tenure_net::tls::{TlsProtocol, TlsSettings};
use tenure_replica::data_dir::{CHECKPOINT_DIR, LOG_DIR, MEMBER_DIR};
use tenure_runtime::{EarlyCommit, Host, Options, OptionsError};
use tenure_service::activity::RecordOptions;
use tenure_service::{AutoCompaction, Draining, Jwt, JwtSettings, MemoryProbe, RootPassword};
use tenure_zookeeper::{Address, ClientAuth, Scheme};

use crate::backup_config::BackupConfig;
use crate::flag_names::{FLAG_NAMES, TLS_FLAG_NAMES};

/// Maximum size of a command in the Raft log. It is enough for the largest etcd or ZooKeeper
/// request. It is not configurable, because the leader must accept every command that any member
/// accepts.
const MAX_COMMAND_BYTES: usize = 48 << 20;

/// The settings of a member.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub struct Config {
    /// The member's name, which identifies it in `initial_cluster`.
    pub name: String,
    /// The member's data directory.
    pub data_dir: PathBuf,
    /// A separate directory for the WAL, if it is not in the data directory.
    pub wal_dir: Option<PathBuf>,
    /// The URLs on which the member listens for etcd clients.
    pub listen_client_urls: Vec<Url>,
    /// The URLs on which the member listens for its peers.
    pub listen_peer_urls: Vec<Url>,
    /// The URLs that serve only HTTP and JSON. If there are any, `listen_client_urls` serve only
    /// gRPC.
    pub listen_client_http_urls: Vec<Url>,
    /// The URLs that serve only metrics and health probes.
    pub listen_metrics_urls: Vec<Url>,
    /// Whether other processes may listen on the same TCP ports (`SO_REUSEPORT`).
    pub socket_reuse_port: bool,
    /// The client URLs that this member advertises.
    pub advertise_client_urls: Vec<Url>,
    /// The peer URLs that this member advertises, or `None` for etcd's default.
    pub initial_advertise_peer_urls: Option<Vec<Url>>,
    /// The unparsed value of `--initial-cluster`: the members of a new cluster and their peer URLs.
    /// `None` means this member alone.
    ///
    /// Only a new member parses the value. Later starts ignore it, even if it is invalid.
    pub initial_cluster: Option<String>,
    /// A token that distinguishes clusters that would otherwise have the same ids, or `None` for
    /// etcd's default.
    pub initial_cluster_token: Option<String>,
    /// Whether the member joins an existing cluster that has already added it, instead of
    /// bootstrapping a new cluster.
    pub join_existing: bool,
    /// Whether a majority of the initial members may begin an empty cluster without the others.
    pub bootstrap_with_majority: bool,
    /// Whether an empty cluster may begin although its backup has a timeline, or cannot be listed.
    pub bootstrap_despite_backup: bool,
    /// Whether to restart as a one-member cluster after a permanent loss of quorum. Takes effect
    /// only once.
    pub force_new_cluster: bool,
    /// Whether clients can still renew their existing leases after a restart with
    /// `force_new_cluster`.
    pub keep_leases: bool,
    /// The data that a take-over from etcd may leave out.
    pub accepted_losses: Vec<Loss>,
    /// The maximum number of learners awaiting manual promotion.
    pub max_learners: usize,
    /// The maximum number of read replicas.
    pub max_read_replicas: usize,
    /// The interval between a leader's heartbeats, in milliseconds.
    pub heartbeat_interval_ms: u64,
    /// The time without contact to a leader after which a follower campaigns, in milliseconds.
    pub election_timeout_ms: u64,
    /// Whether a follower campaigns early when the leader's heartbeats were regular and then stop.
    pub suspect_silent_leader: bool,
    /// Whether two members that cannot reach each other communicate through a third.
    pub peer_relay: bool,
    /// Whether a member that has just started waits only one or two heartbeat intervals for a
    /// leader.
    pub initial_election_tick_advance: bool,
    /// Whether leadership moves automatically, by measured latencies and election priorities.
    pub leader_placement: bool,
    /// The calls that a member steers to other members while it cannot serve them.
    pub drain_without_leader: Draining,
    /// The conditions under which followers commit without waiting for the leader.
    pub early_commit: EarlyCommit,
    /// The maximum size of a request, in bytes.
    pub max_request_bytes: usize,
    /// The maximum number of operations in a transaction.
    pub max_txn_ops: usize,
    /// The retention of idempotency keys, and their space.
    pub idempotency_keys: tenure_service::KeyOptions,
    /// The space quota in bytes, above which puts are rejected. `None` for no limit.
    pub quota_backend_bytes: Option<u64>,
    /// The memory that this member may use, in bytes. `None` for no limit.
    pub memory_budget_bytes: Option<u64>,
    /// The source of later values of the memory budget; `None` if the budget is fixed.
    pub memory_probe: Option<MemoryProbe>,
    /// The policy by which the leader periodically compacts the history of the keys.
    pub auto_compaction: AutoCompaction,
    /// The interval at which the whole state is checked for corruption in memory and in files. If
    /// it is zero, only the files are checked, every six hours.
    pub corrupt_check_time: Duration,
    /// The bcrypt cost for hashing passwords. Each increment doubles the time.
    pub bcrypt_cost: u32,
    /// The time after which an unused auth token expires.
    pub auth_token_ttl: Duration,
    /// Whether passwords and tokens are accepted. If not, users can authenticate only with
    /// certificates.
    pub accept_tokens: bool,
    /// The password of root, if the member must enable authentication before it serves clients.
    pub root_password: Option<RootPassword>,
    /// The settings for signing tokens as JWTs, or `None` to sign tokens with a secret of the
    /// cluster. They must be the same on all members.
    pub jwt: Option<JwtSettings>,
    /// The TLS settings of the client ports.
    pub client_tls: TlsSettings,
    /// The TLS settings of the peer port, and of this member's connections to its peers.
    pub peer_tls: TlsSettings,
    /// The TLS protocol settings that the client and peer ports share.
    pub tls_protocol: TlsProtocol,
    /// Whether a client without a token is authenticated by its certificate's common name.
    pub client_cert_auth: bool,
    /// The origins of the web pages that may send requests (`--cors`).
    pub cors: Vec<WebOrigin>,
    /// The `Host` headers that are accepted in HTTP requests without TLS. An empty list accepts
    /// all.
    pub host_whitelist: Vec<String>,
    /// Whether the client ports also serve the JSON gateway.
    pub enable_grpc_gateway: bool,
    /// The maximum number of requests that a client may have in flight on one connection.
    pub max_concurrent_streams: u32,
    /// The idle time after which the server pings a client's connection. Zero disables pings.
    pub grpc_keepalive_interval: Duration,
    /// The timeout for the response to a ping. Zero disables pings.
    pub grpc_keepalive_timeout: Duration,
    /// The interval between progress notifications for idle watches that have requested them.
    pub watch_progress_notify_interval: Duration,
    /// Whether the metrics include a latency histogram for each gRPC method.
    pub extensive_metrics: bool,
    /// The duration above which a request is logged as slow.
    pub warning_unary_request_duration: Duration,
    /// The audit log, and the exporter of traces.
    pub records: RecordOptions,
    /// The number of entries between two checkpoints. Each member varies the number by up to an
    /// eighth.
    pub snapshot_count: u64,
    /// The number of entries before a checkpoint that are retained for slightly lagging followers.
    pub snapshot_catchup_entries: u64,
    /// The addresses on which the member listens for ZooKeeper clients. There are none by default.
    pub listen_zookeeper_urls: Vec<Address>,
    /// The URLs of ZooKeeper's AdminServer. There are none by default.
    pub listen_zookeeper_admin_urls: Vec<Url>,
    /// The address that accepts an import. If there is one, the member opens its other ZooKeeper
    /// ports only once the cluster has znodes.
    pub listen_zookeeper_import_url: Option<Address>,
    /// The client address that the member lists in `/zookeeper/config`. There is none by default.
    pub advertise_zookeeper_url: Option<Address>,
    /// The settings of the ZooKeeper front end.
    pub zookeeper: tenure_zookeeper::Options,
    /// The configuration of the continuous backup, if it is enabled.
    pub backup: Option<BackupConfig>,
    /// Whether the member announces an artificial next peer protocol version and feature level, for
    /// tests of upgrades.
    pub imitates_next_release: bool,
    /// Whether a leader steps down when its disk or its links stall. Only the control of a fault
    /// map does not.
    pub steps_down_at_stall: bool,
    /// The environment in which the member runs: the operating system, or a simulation.
    pub host: Host,
}

/// An error in the settings of a member.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ConfigError {
    /// The flags that describe the cluster are invalid.
    #[error(transparent)]
    Cluster(#[from] OptionsError),
    /// The flags of the continuous backup are invalid.
    #[error("{0}")]
    Backup(String),
    /// The flags of distributed tracing are invalid.
    #[error("{0}")]
    Tracing(String),
    /// The member is to connect to its peers from an address that this machine does not have.
    #[error(
        "--feature-gates=SetMemberLocalAddr=true: this machine does not have the address {0}. List \
         one of its own first in --initial-advertise-peer-urls, or disable the gate"
    )]
    ForeignLocalAddress(std::net::IpAddr),
    /// A flag that requires a value is empty.
    #[error("--{flag} must not be empty")]
    Empty {
        /// The name of the flag, without the leading dashes.
        flag: &'static str,
    },
    /// The election timeout is less than five heartbeat intervals, so followers might campaign
    /// between two heartbeats.
    #[error(
        "--election-timeout[{election_timeout_ms}ms] should be at least as 5 times as \
         --heartbeat-interval[{heartbeat_interval_ms}ms]"
    )]
    ElectionTooShort {
        /// The configured election timeout, in milliseconds.
        election_timeout_ms: u64,
        /// The configured heartbeat interval, in milliseconds.
        heartbeat_interval_ms: u64,
    },
    /// The election timeout, given in milliseconds, exceeds etcd's limit of 50 seconds.
    #[error("--election-timeout[{0}ms] is too long, and should be set less than 50000ms")]
    ElectionTooLong(u64),
    /// `--max-request-bytes` allows requests that would be too large for a peer message or a log
    /// write.
    #[error("--max-request-bytes={found_bytes} is too large: the maximum is {limit_bytes}")]
    RequestTooLarge {
        /// The configured value of `--max-request-bytes`.
        found_bytes: usize,
        /// The largest allowed value of `--max-request-bytes`.
        limit_bytes: usize,
    },
    /// `--listen-client-urls` is set without `--advertise-client-urls`, so clients would be sent to
    /// an address where no server listens.
    #[error("--advertise-client-urls is required when --listen-client-urls is set explicitly")]
    NothingAdvertised,
    /// More than one bootstrap or discovery flag is set.
    #[error(
        "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \
         \"discovery-endpoints\" or \"discovery-srv\""
    )]
    TwoClusters,
    /// Only one of `--discovery-token` and `--discovery-endpoints` is set.
    #[error("both --discovery-token and --discovery-endpoints must be set")]
    DiscoveryIncomplete,
    /// A listen URL uses TLS, but no certificate is configured for it.
    #[error(
        "{url} needs a certificate and a key: --{flag}cert-file and --{flag}key-file, or \
         --{flag}auto-tls"
    )]
    NoCertificate {
        /// The listen URL that needs a certificate.
        url: String,
        /// The prefix of the certificate flags for that URL: `peer-`, or empty for clients.
        flag: &'static str,
    },
    /// A metrics URL uses TLS, but no certificate is configured for the client ports.
    #[error(
        "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url"
    )]
    NoCertificateForMetrics,
    /// A flag requires checks of remote certificates, but no CA is configured to verify them.
    #[error("--{flag} needs --{authorities}: without CAs, no certificate can be checked")]
    NoAuthority {
        /// The name of the flag that requires the checks.
        flag: &'static str,
        /// The name of the missing flag that configures the CAs.
        authorities: &'static str,
    },
    /// The minimum ZooKeeper session timeout is above the maximum.
    #[error("--zookeeper-min-session-timeout must not be above --zookeeper-max-session-timeout")]
    SessionTimeouts,
    /// ZooKeeper clients are required to authenticate with this scheme, but it is not configured.
    #[error(
        "--zookeeper-require-auth {0} cannot be met: sasl needs --zookeeper-jaas-file, and x509 a \
         tls:// address with --trusted-ca-file, and not --zookeeper-client-auth none"
    )]
    UnavailableScheme(&'static str),
    /// The SASL users of the ZooKeeper port cannot be read from the JAAS file.
    #[error("--zookeeper-jaas-file: {0}")]
    Jaas(tenure_zookeeper::JaasError),
    /// The ZooKeeper super user's digest has the wrong length for the digest algorithm, so no
    /// password would match it.
    #[error("--zookeeper-super-digest does not match --zookeeper-digest-algorithm")]
    SuperDigest,
    /// Authentication would be enabled, although the member accepts no way to authenticate.
    #[error(
        "with --root-password-file and an empty --auth-token, no client could log in: set \
         --auth-token or --client-cert-auth"
    )]
    NoLogin,
    /// ZooKeeper clients are to be asked for certificates, but none could be verified.
    #[error(
        "--zookeeper-client-auth asks for certificates, which needs --trusted-ca-file and a tls:// \
         address in --listen-zookeeper-urls"
    )]
    ZooKeeperClientAuth,
    /// There is an X.509 super user, but no ZooKeeper client can present a certificate.
    #[error(
        "--zookeeper-x509-super-user needs --trusted-ca-file and a tls:// address in \
         --listen-zookeeper-urls, and not --zookeeper-client-auth none"
    )]
    X509SuperUser,
    /// A further port of the ZooKeeper front end, whose flag is given, has no client port to go
    /// with.
    #[error("--{0} needs --listen-zookeeper-urls")]
    NoZooKeeperPort(&'static str),
    /// Such a port is encrypted, and would share the TLS settings of a client port that has none.
    #[error("TLS in --{0} needs a tls:// address in --listen-zookeeper-urls")]
    NoZooKeeperTls(&'static str),
    /// A flag that must be positive is zero.
    #[error("--{flag} must be at least 1")]
    Zero {
        /// The name of the flag, without the leading dashes.
        flag: &'static str,
    },
}

/// etcd's default peer URL.
const DEFAULT_PEER_URL: &str = "http://localhost:2380";
const MAX_ELECTION_TIMEOUT_MS: u64 = 50_000;
/// The largest allowed value of `--max-request-bytes`. A request of this size, encoded as a log
/// entry, still fits into one message between members.
const MAX_REQUEST_BYTES: usize = 32 << 20;

/// The names of the flags that enable checks of client certificates, in the order in which
/// [`TlsSettings::requirements`] lists those checks.
const CLIENT_REQUIREMENTS: [&str; 4] = [
    "client-cert-auth",
    "client-cert-allowed-hostname",
    "client-cert-allowed-cn",
    "client-crl-file",
];
const PEER_REQUIREMENTS: [&str; 4] = [
    "peer-client-cert-auth",
    "peer-cert-allowed-hostname",
    "peer-cert-allowed-cn",
    "peer-crl-file",
];

impl Config {
    /// Checks that the settings are valid and consistent.
    ///
    /// # Errors
    ///
    /// Returns the first problem that is found.
    pub fn check(&self) -> Result<(), ConfigError> {
        if let Some(backup) = &self.backup {
            backup.settings.check().map_err(|error| ConfigError::Backup(error.to_string()))?;
        }
        let Config { heartbeat_interval_ms, election_timeout_ms, .. } = *self;
        for (flag, value) in [
            ("heartbeat-interval", heartbeat_interval_ms),
            ("max-request-bytes", self.max_request_bytes as u64),
            ("max-txn-ops", self.max_txn_ops as u64),
            ("idempotency-key-retention", self.idempotency_keys.retention.as_secs()),
            ("snapshot-count", self.snapshot_count),
        ] {
            if value == 0 {
                return Err(ConfigError::Zero { flag });
            }
        }
        // Clients treat a member without a name as one that has not started.
        if self.name.is_empty() {
            return Err(ConfigError::Empty { flag: "name" });
        }
        if self.root_password.is_some() && !self.accept_tokens && !self.client_cert_auth {
            return Err(ConfigError::NoLogin);
        }
        if heartbeat_interval_ms.saturating_mul(5) > election_timeout_ms {
            return Err(ConfigError::ElectionTooShort {
                election_timeout_ms,
                heartbeat_interval_ms,
            });
        }
        if self.max_request_bytes > MAX_REQUEST_BYTES {
            let found_bytes = self.max_request_bytes;
            let limit_bytes = MAX_REQUEST_BYTES;
            return Err(ConfigError::RequestTooLarge { found_bytes, limit_bytes });
        }
        if election_timeout_ms > MAX_ELECTION_TIMEOUT_MS {
            return Err(ConfigError::ElectionTooLong(election_timeout_ms));
        }
        for (flag, urls) in [
            ("listen-client-urls", &self.listen_client_urls),
            ("listen-peer-urls", &self.listen_peer_urls),
            ("advertise-client-urls", &self.advertise_client_urls),
        ] {
            if urls.is_empty() {
                return Err(ConfigError::Empty { flag });
            }
        }
        for (flag, urls, tls) in [
            ("", &self.listen_client_urls, &self.client_tls),
            ("", &self.listen_client_http_urls, &self.client_tls),
            ("peer-", &self.listen_peer_urls, &self.peer_tls),
        ] {
            if let Some(url) = urls.iter().find(|url| url.is_encrypted() && tls.is_empty()) {
                return Err(ConfigError::NoCertificate { url: url.to_string(), flag });
            }
        }
        if let Some(address) = self
            .listen_zookeeper_urls
            .iter()
            .find(|it| it.url().is_encrypted() && self.client_tls.is_empty())
        {
            return Err(ConfigError::NoCertificate { url: address.to_string(), flag: "" });
        }
        self.check_zookeeper()?;
        if self.client_tls.is_empty() && self.listen_metrics_urls.iter().any(Url::is_encrypted) {
            return Err(ConfigError::NoCertificateForMetrics);
        }
        check_authorities(&self.client_tls, "trusted-ca-file", CLIENT_REQUIREMENTS)?;
        check_authorities(&self.peer_tls, "peer-trusted-ca-file", PEER_REQUIREMENTS)
    }

    fn check_zookeeper(&self) -> Result<(), ConfigError> {
        let has_tls = self.listen_zookeeper_urls.iter().any(|it| it.url().is_encrypted());
        let import = self.listen_zookeeper_import_url.iter().map(Address::url);
        let import = import.map(|url| ("listen-zookeeper-import-url", url));
        let admin = self.listen_zookeeper_admin_urls.iter();
        for (flag, url) in import.chain(admin.map(|url| ("listen-zookeeper-admin-urls", url))) {
            if self.listen_zookeeper_urls.is_empty() {
                return Err(ConfigError::NoZooKeeperPort(flag));
            }
            if url.is_encrypted() && !has_tls {
                return Err(ConfigError::NoZooKeeperTls(flag));
            }
        }
        if self.zookeeper.min_session_timeout_ms > self.zookeeper.max_session_timeout_ms {
            return Err(ConfigError::SessionTimeouts);
        }
        let zookeeper = self.zookeeper_options();
        if let Some(scheme) =
            zookeeper.required_schemes.iter().find(|&&scheme| !zookeeper.offers(scheme))
        {
            return Err(ConfigError::UnavailableScheme(scheme.name()));
        }
        if self
            .zookeeper
            .super_digest
            .as_ref()
            .is_some_and(|id| !self.zookeeper.digest_algorithm.fits(id))
        {
            return Err(ConfigError::SuperDigest);
        }
        let asks_for_certificates =
            matches!(zookeeper.client_auth, Some(ClientAuth::Want | ClientAuth::Need));
        if asks_for_certificates && !zookeeper.has_certificates {
            return Err(ConfigError::ZooKeeperClientAuth);
        }
        if zookeeper.x509_super_user.is_some() && !zookeeper.offers(Scheme::X509) {
            return Err(ConfigError::X509SuperUser);
        }
        Ok(())
    }

    /// Checks that the data directory is readable, if it exists. An unreadable directory would look
    /// empty, and the member would try to join as a new member.
    ///
    /// # Errors
    ///
    /// Fails if the data directory, or the snapshot or log directory, cannot be listed.
    pub fn check_access(&self) -> Result<(), MigrateError> {
        if matches!(self.data_dir.try_exists(), Ok(false)) {
            Ok(())
        } else {
            self.layout().check_access()
        }
    }

    /// Whether the member was started before, by Tenure or by etcd. If so, the flags that describe
    /// a new cluster are ignored and may be invalid, as in etcd.
    pub fn is_initialized(&self) -> bool {
        self.layout().belongs_to_tenure() || self.layout().belongs_to_etcd()
    }

    pub(crate) fn layout(&self) -> Layout {
        Layout::new(&self.data_dir, self.wal_dir.as_deref())
    }

    /// Returns the peer URLs that this member advertises: the configured ones, or etcd's default.
    pub fn advertised_peer_urls(&self) -> Vec<Url> {
        let default = || vec![DEFAULT_PEER_URL.parse().expect("the default is a URL")];
        self.initial_advertise_peer_urls.clone().unwrap_or_else(default)
    }

    /// Checks the flags that only a new member reads, such as `--initial-cluster`.
    ///
    /// # Errors
    ///
    /// Returns [`ConfigError::Cluster`] if they are invalid.
    pub fn check_bootstrap(&self) -> Result<(), ConfigError> {
        Ok(self.member_options().check()?)
    }

    /// Returns the id that this member gets if it is a founding member of a cluster. The id does
    /// not depend on the other members.
    pub fn founder_id(&self) -> u64 {
        let options =
            self.member_options().initial_advertise_peer_urls(Some(self.advertised_peer_urls()));
        options.founder_id().expect("its URLs are known").as_u64()
    }

    /// Returns the options for `tenure_service`, the key-value service behind both client
    /// protocols.
    pub(crate) fn service_options(
        &self,
        jwt: Option<Jwt>,
        max_connections: usize,
    ) -> tenure_service::Options {
        tenure_service::Options {
            max_connections,
            max_request_bytes: self.max_request_bytes,
            draining: self.drain_without_leader,
            max_txn_ops: self.max_txn_ops,
            idempotency_keys: self.idempotency_keys,
            memory_budget_bytes: self.memory_budget_bytes,
            memory_probe: self.memory_probe.clone(),
            auto_compaction: self.auto_compaction,
            corrupt_check_interval: self.corrupt_check_time,
            bcrypt_cost: self.bcrypt_cost,
            auth_token_ttl: self.auth_token_ttl,
            watch_progress_notify_interval: self.watch_progress_notify_interval,
            election_timeout: Duration::from_millis(self.election_timeout_ms),
            accept_tokens: self.accept_tokens,
            root_password: self.root_password.clone(),
            znode_protection: self.znode_protection(),
            jwt,
            predecessor: None,
            slow_request: self.warning_unary_request_duration,
            records: self.records.clone(),
        }
    }

    /// Returns the options for the etcd front end.
    pub(crate) fn front_end_options(
        &self,
        on_log_level: OnLogLevel,
        read_validity: tenure_etcd::ReadValidity,
    ) -> tenure_etcd::Options {
        let member_dir = self.data_dir.join(MEMBER_DIR);
        tenure_etcd::Options {
            on_log_level,
            read_validity,
            quota_bytes: self.quota_backend_bytes,
            data_dir: member_dir.join(CHECKPOINT_DIR),
            log_dir: self.wal_dir.clone().unwrap_or_else(|| member_dir.join(LOG_DIR)),
            client_cert_auth: self.client_cert_auth,
            cors: self.cors.clone(),
            host_whitelist: self.host_whitelist.clone(),
            enable_grpc_gateway: self.enable_grpc_gateway,
            max_concurrent_streams: self.max_concurrent_streams,
            grpc_keepalive_interval: self.grpc_keepalive_interval,
            grpc_keepalive_timeout: self.grpc_keepalive_timeout,
            extensive_metrics: self.extensive_metrics,
            election_timeout_ms: self.election_timeout_ms,
        }
    }

    /// Returns the options for the ZooKeeper front end.
    pub(crate) fn zookeeper_options(&self) -> tenure_zookeeper::Options {
        let is_encrypted =
            self.listen_zookeeper_urls.iter().any(|address| address.url().is_encrypted());
        let has_certificates = is_encrypted && self.client_tls.trusted_ca_file.is_some();
        tenure_zookeeper::Options { has_certificates, ..self.zookeeper.clone() }
    }

    /// Returns the address to advertise for ZooKeeper clients: the configured one, or else the
    /// first listen address. A wildcard host in the listen address is replaced by the host of an
    /// advertised client URL.
    pub(crate) fn advertised_zookeeper_address(&self) -> Option<Address> {
        let first = self.listen_zookeeper_urls.first()?;
        if self.advertise_zookeeper_url.is_some()
            || !["0.0.0.0", "::"].contains(&first.url().host())
        {
            return Some(self.advertise_zookeeper_url.as_ref().unwrap_or(first).clone());
        }
        let client_url = self.advertise_client_urls.iter().find(|url| url.port().is_some())?;
        format!("{}:{}", client_url.address().rsplit_once(':')?.0, first.url().port()?).parse().ok()
    }

    /// Returns the TLS protocol settings, set up so that their errors name the server's flags.
    pub fn tls_protocol_with_flag_names(&self) -> TlsProtocol {
        let mut protocol = self.tls_protocol.clone();
        protocol.option_names = &TLS_FLAG_NAMES;
        protocol
    }

    /// Returns the options for `tenure_runtime`, which runs this member's Raft replica.
    pub(crate) fn member_options(&self) -> Options {
        // The default URL applies only at the first start. Later, an omitted flag must not look
        // like a change of the URLs.
        let default_urls = || (!self.is_initialized()).then(|| self.advertised_peer_urls());
        let mut defaults = Options::new(&self.name, &self.data_dir, "");
        defaults.imitates_next_release = self.imitates_next_release;
        defaults.steps_down_at_stall = self.steps_down_at_stall;
        let scrub_interval = defaults.scrub_interval;
        defaults
            .max_retained_events(0)
            .max_unsaved_bytes(tenure_service::max_unsaved_bytes(self.memory_budget_bytes))
            .scrub_interval(
                Some(self.corrupt_check_time)
                    .filter(|interval| !interval.is_zero())
                    .unwrap_or(scrub_interval),
            )
            .log_dir(self.wal_dir.clone())
            .initial_cluster(self.initial_cluster.clone())
            .initial_cluster_token(self.initial_cluster_token.clone())
            .initial_advertise_peer_urls(
                self.initial_advertise_peer_urls.clone().or_else(default_urls),
            )
            .listen_peer_urls(Some(self.listen_peer_urls.clone()))
            .client_urls(self.advertise_client_urls.iter().map(Url::to_string).collect())
            .join_existing(self.join_existing)
            .bootstrap_with_majority(self.bootstrap_with_majority)
            .force_new_cluster(self.force_new_cluster)
            .tls(self.peer_tls.clone())
            .tls_protocol(self.tls_protocol_with_flag_names())
            .reuse_port(self.socket_reuse_port)
            .heartbeat_interval(Duration::from_millis(self.heartbeat_interval_ms))
            .election_timeout(Duration::from_millis(self.election_timeout_ms))
            .suspect_silent_leader(self.suspect_silent_leader)
            .peer_relay(self.peer_relay)
            .campaign_at_start(self.initial_election_tick_advance)
            .leader_placement(self.leader_placement)
            .early_commit(self.early_commit)
            .max_command_bytes(MAX_COMMAND_BYTES)
            .max_learners(self.max_learners)
            .max_read_replicas(self.max_read_replicas)
            .quota_bytes(self.quota_backend_bytes)
            .snapshot_entries(self.snapshot_count)
            .catch_up_entries(self.snapshot_catchup_entries)
            .max_backup_lag_bytes(self.backup.as_ref().map_or(0, |backup| backup.max_log_bytes))
            .option_names(&FLAG_NAMES)
            .host(self.host.clone())
    }
}

/// Whether `TENURE_TEST_NEXT_RELEASE` is set, with which tests make the binary imitate the next
/// release. Release builds ignore the variable.
pub fn imitates_next_release() -> bool {
    cfg!(debug_assertions) && std::env::var_os("TENURE_TEST_NEXT_RELEASE").is_some()
}

/// Fails if `tls` requires checks of remote certificates but has no CA to verify them, which would
/// let every client in. On a port without TLS the checks have no effect, as in etcd, and are not an
/// error.
fn check_authorities(
    tls: &TlsSettings,
    authorities: &'static str,
    flags: [&'static str; 4],
) -> Result<(), ConfigError> {
    if tls.is_empty() || tls.trusted_ca_file.is_some() {
        return Ok(());
    }
    let mut unmet =
        flags.into_iter().zip(tls.requirements()).filter(|(_, is_required)| *is_required);
    unmet.next().map_or(Ok(()), |(flag, _)| Err(ConfigError::NoAuthority { flag, authorities }))
}
