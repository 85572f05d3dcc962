//! The settings with which a member is started, validated.
//!
//! The names are those of etcd's flags. The binary reads them from the command line and the
//! environment.

use std::path::PathBuf;
use std::time::Duration;

use tenure_etcd::OnLogLevel;
use tenure_migrate::{Layout, MigrateError};
use tenure_net::Url;
use tenure_net::tls::{TlsProtocol, TlsSettings};
use tenure_replica::MemberRecord;
use tenure_replica::data_dir::{IDENTITY_FILE, MEMBER_DIR};
use tenure_runtime::{Host, Options, OptionsError};
use tenure_service::{AutoCompaction, Jwt, JwtSettings};
use tenure_zookeeper::Address;

/// The largest request of either protocol becomes a shorter command. It is no setting, because the
/// leader must accept what any member does.
const MAX_COMMAND_BYTES: usize = 48 << 20;

/// The settings of a member.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub struct Config {
    /// The member's name, by which it finds itself in `initial_cluster`.
    pub name: String,
    /// Where it keeps its data.
    pub data_dir: PathBuf,
    /// A separate directory for the WAL.
    pub wal_dir: Option<PathBuf>,
    /// Where it listens for clients.
    pub listen_client_urls: Vec<Url>,
    /// Where it listens for the other members.
    pub listen_peer_urls: Vec<Url>,
    /// URLs for HTTP and JSON only. If set, `listen_client_urls` serve only gRPC.
    pub listen_client_http_urls: Vec<Url>,
    /// URLs for metrics and health probes only.
    pub listen_metrics_urls: Vec<Url>,
    /// Whether other processes may listen at the same TCP ports (`SO_REUSEPORT`).
    pub reuses_port: bool,
    /// The client URLs that this member advertises.
    pub advertise_client_urls: Vec<Url>,
    /// The peer URLs that this member advertises; etcd's default if not given.
    pub initial_advertise_peer_urls: Option<Vec<Url>>,
    /// The members of a new cluster and their peer URLs, as they were written; this member alone if
    /// not given. Only a new member reads it; it is ignored at later starts, so it cannot be
    /// invalid then.
    pub initial_cluster: Option<String>,
    /// Distinguishes clusters that would otherwise have the same ids; etcd's default if not given.
    pub initial_cluster_token: Option<String>,
    /// Whether the cluster exists already and has added this member: then the member joins it
    /// instead of creating one.
    pub is_cluster_existing: bool,
    /// Whether to restart as a one-member cluster after a permanent loss of quorum. Takes effect
    /// only once.
    pub forces_new_cluster: bool,
    /// Whether leases can still be renewed in a cluster that was forced.
    pub keep_leases: bool,
    /// The maximum number of learners awaiting manual promotion.
    pub max_learners: usize,
    /// How often a leader sends heartbeats, in milliseconds.
    pub heartbeat_interval_ms: u64,
    /// How long a follower waits for the leader, in milliseconds.
    pub election_timeout_ms: u64,
    /// Whether a follower campaigns early when the leader's heartbeats were regular and then stop.
    pub suspects_silent_leader: bool,
    /// Whether a member that has just started waits only one or two heartbeat intervals for a
    /// leader.
    pub campaigns_at_start: bool,
    /// The largest request, in bytes.
    pub max_request_bytes: usize,
    /// The maximum number of operations in a transaction.
    pub max_txn_ops: usize,
    /// The space quota, above which puts are refused. `None` for no limit.
    pub quota_bytes: Option<u64>,
    /// The memory that this member may use, in bytes; none for no limit.
    pub memory_budget_bytes: Option<u64>,
    /// How much history is kept when the leader compacts it from time to time.
    pub auto_compaction: AutoCompaction,
    /// How often the whole state is checked for damaged memory and files. If it is zero, only the
    /// files are, every six hours.
    pub corrupt_check_interval: Duration,
    /// The cost of hashing a password (bcrypt); each step doubles the time.
    pub bcrypt_cost: u32,
    /// How long a client's token lasts if it is not used.
    pub auth_token_ttl: Duration,
    /// Whether passwords and tokens are accepted. If not, users are known only by their
    /// certificates.
    pub uses_tokens: bool,
    /// How tokens are signed, if not with a secret of the cluster. The same on all members.
    pub jwt: Option<JwtSettings>,
    /// The certificates of the port for clients.
    pub client_tls: TlsSettings,
    /// The certificates of the port for members, and of this member when it connects to others.
    pub peer_tls: TlsSettings,
    /// TLS settings shared by the client and peer ports.
    pub tls_protocol: TlsProtocol,
    /// Whether a client without a token is authenticated by its certificate's common name.
    pub is_certificate_a_user: bool,
    /// The origins that CORS allows (`--cors`); all if empty.
    pub cors: Vec<Url>,
    /// The `Host` headers accepted on HTTP requests without TLS; all if empty.
    pub host_whitelist: Vec<String>,
    /// Whether the port for clients also serves calls as JSON over HTTP.
    pub is_json_served: bool,
    /// How many requests a client may have in flight on one connection.
    pub max_concurrent_streams: u32,
    /// How long a client's connection is idle before the server sends a ping; 0 disables pings.
    pub grpc_keepalive_interval: Duration,
    /// How long the response to a ping may take; 0 disables pings.
    pub grpc_keepalive_timeout: Duration,
    /// How often watches that asked for it get progress notifications while there are no events.
    pub watch_progress_notify_interval: Duration,
    /// Whether the metrics have a histogram of the durations of each call.
    pub are_calls_timed: bool,
    /// A request that takes longer is logged.
    pub slow_request: Duration,
    /// After how many entries a checkpoint is taken, give or take an eighth: each member has its
    /// own interval.
    pub snapshot_count: u64,
    /// How many entries before a checkpoint are kept for followers that are a little behind.
    pub snapshot_catchup_entries: u64,
    /// Where it listens for ZooKeeper's clients; nowhere by default.
    pub listen_zookeeper_urls: Vec<Address>,
    /// The client address that it lists in `/zookeeper/config`; none by default.
    pub advertise_zookeeper_url: Option<Address>,
    /// The settings of that port.
    pub zookeeper: tenure_zookeeper::Options,
    /// The continuous backup, if there is one.
    pub backup: Option<crate::backup::BackupConfig>,
    /// The highest feature level that the member admits to, for tests of upgrades; `None` for no
    /// limit.
    pub max_feature_level: Option<u8>,
    /// Where it runs: on the operating system, or in a simulation.
    pub host: Host,
}

/// Invalid settings.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ConfigError {
    /// The flags that describe the cluster.
    #[error(transparent)]
    Cluster(#[from] OptionsError),
    /// The flags of the continuous backup.
    #[error("{0}")]
    Backup(String),
    /// A flag without its required value.
    #[error("--{flag} must not be empty")]
    Empty {
        /// The flag.
        flag: &'static str,
    },
    /// Followers would campaign between two heartbeats.
    #[error(
        "--election-timeout[{election_timeout_ms}ms] should be at least as 5 times as \
         --heartbeat-interval[{heartbeat_interval_ms}ms]"
    )]
    ElectionTooShort {
        /// The election timeout.
        election_timeout_ms: u64,
        /// The heartbeat interval.
        heartbeat_interval_ms: u64,
    },
    /// The election timeout exceeds etcd's limit.
    #[error("--election-timeout[{0}ms] is too long, and should be set less than 50000ms")]
    ElectionTooLong(u64),
    /// Such a request would be too large for a message between members, and for a write of the log.
    #[error("--max-request-bytes={found_bytes} is too large: the maximum is {limit_bytes}")]
    RequestTooLarge {
        /// The requested limit.
        found_bytes: usize,
        /// The largest possible limit.
        limit_bytes: usize,
    },
    /// Clients would be sent to an address where no server listens.
    #[error("--advertise-client-urls is required when --listen-client-urls is set explicitly")]
    NothingAdvertised,
    /// More than one bootstrap or discovery flag is set.
    #[error(
        "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \"discovery-endpoints\" or \
         \"discovery-srv\""
    )]
    TwoClusters,
    /// Only one of the flags for a discovery service.
    #[error("both --discovery-token and --discovery-endpoints must be set")]
    DiscoveryIncomplete,
    /// An encrypted port without a certificate.
    #[error(
        "{url} needs a certificate and a key: --{flag}cert-file and --{flag}key-file, or --{flag}auto-tls"
    )]
    NoCertificate {
        /// The address.
        url: String,
        /// What the names of the flags begin with.
        flag: &'static str,
    },
    /// An encrypted metrics address without a certificate.
    #[error(
        "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url"
    )]
    NoCertificateForMetrics,
    /// A certificate requirement without CAs to verify it.
    #[error("--{flag} needs --{authorities}: without CAs, no certificate can be checked")]
    NoAuthority {
        /// The flag.
        flag: &'static str,
        /// The flag that names the CAs.
        authorities: &'static str,
    },
    /// An empty range.
    #[error("--zookeeper-min-session-timeout must not be above --zookeeper-max-session-timeout")]
    SessionTimeouts,
    /// A required scheme with which no client could authenticate.
    #[error(
        "--zookeeper-require-auth {0} cannot be met: sasl needs --zookeeper-jaas-file, and x509 a tls:// address with --trusted-ca-file"
    )]
    UnavailableScheme(&'static str),
    /// No password would match the super user's digest.
    #[error("--zookeeper-super-digest does not match --zookeeper-digest-algorithm")]
    SuperDigest,
    /// A limit of zero.
    #[error("--{flag} must be at least 1")]
    Zero {
        /// The flag.
        flag: &'static str,
    },
}

/// etcd's default address for peers.
const DEFAULT_PEER_URL: &str = "http://localhost:2380";
const MAX_ELECTION_TIMEOUT_MS: u64 = 50_000;
/// Including its encoding, a request of this size becomes a command that fits into a frame.
const MAX_REQUEST_BYTES: usize = 32 << 20;

/// The flags for what [`TlsSettings::requirements`] lists.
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
    /// Checks that the settings are consistent.
    pub fn check(&self) -> Result<(), ConfigError> {
        if let Some(backup) = &self.backup {
            backup.settings.check().map_err(|error| ConfigError::Backup(error.to_string()))?;
        }
        let Config { heartbeat_interval_ms, election_timeout_ms, .. } = *self;
        for (flag, value) in [
            ("heartbeat-interval", heartbeat_interval_ms),
            ("max-request-bytes", self.max_request_bytes as u64),
            ("max-txn-ops", self.max_txn_ops as u64),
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
        if self.client_tls.is_empty() && self.listen_metrics_urls.iter().any(Url::is_encrypted) {
            return Err(ConfigError::NoCertificateForMetrics);
        }
        check_authorities(&self.client_tls, "trusted-ca-file", CLIENT_REQUIREMENTS)?;
        check_authorities(&self.peer_tls, "peer-trusted-ca-file", PEER_REQUIREMENTS)
    }

    /// Fails if the data directory exists but cannot be read. It would look empty, and the member
    /// would try to join as a new one.
    pub fn check_access(&self) -> Result<(), MigrateError> {
        if matches!(self.data_dir.try_exists(), Ok(false)) {
            Ok(())
        } else {
            self.layout().check_access()
        }
    }

    /// Whether the member was started before, by Tenure or by etcd. Then the flags that describe a
    /// new cluster are ignored, and may be invalid, as in etcd.
    pub fn has_begun(&self) -> bool {
        self.layout().is_tenures() || self.layout().is_etcds()
    }

    /// Whether the member was bootstrapped by mistake: a peer knows it by an earlier data
    /// directory, so it cannot start again.
    pub fn has_lost_data(&self) -> bool {
        let file =
            std::fs::read(self.data_dir.join(MEMBER_DIR).join(IDENTITY_FILE)).unwrap_or_default();
        MemberRecord::parse(&file).is_some_and(|record| record.has_lost_data())
    }

    /// Renames the member's directories, so that it can start with empty ones.
    pub fn set_data_aside(&self) -> std::io::Result<()> {
        let suffix =
            format!("disowned-{}", std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs());
        // The directory of the log may be a mount point. It comes first: the other one has the
        // record.
        if let Some(wal_dir) = self.wal_dir.as_ref().filter(|it| it.exists()) {
            let entries = wal_dir.read_dir()?.collect::<Result<Vec<_>, _>>()?;
            std::fs::create_dir_all(wal_dir.join(&suffix))?;
            for file in entries.iter().filter(|entry| entry.path().is_file()) {
                std::fs::rename(file.path(), wal_dir.join(&suffix).join(file.file_name()))?;
            }
        }
        let directory = self.data_dir.join(MEMBER_DIR);
        let aside = directory.with_extension(&suffix);
        std::fs::rename(directory, &aside)?;
        tracing::warn!(path = %aside.display(), "moved aside the data that the cluster rejected");
        Ok(())
    }

    pub(crate) fn layout(&self) -> Layout {
        Layout::new(&self.data_dir, self.wal_dir.as_deref())
    }

    /// The peer URLs that the other members are told.
    pub fn advertised_peer_urls(&self) -> Vec<Url> {
        let default = || vec![DEFAULT_PEER_URL.parse().expect("the default is a URL")];
        self.initial_advertise_peer_urls.clone().unwrap_or_else(default)
    }

    /// Checks the flags that only a new member reads.
    pub fn check_beginning(&self) -> Result<(), ConfigError> {
        Ok(self.member_options().check()?)
    }

    /// The id that this member gets as one of the first members of a cluster, whatever the others
    /// are.
    pub fn founder_id(&self) -> u64 {
        let options =
            self.member_options().initial_advertise_peer_urls(Some(self.advertised_peer_urls()));
        options.founder_id().expect("its URLs are known").as_u64()
    }

    /// The settings of the service.
    pub(crate) fn service_options(
        &self,
        jwt: Option<Jwt>,
        max_connections: usize,
    ) -> tenure_service::Options {
        tenure_service::Options {
            max_connections,
            max_request_bytes: self.max_request_bytes,
            max_txn_ops: self.max_txn_ops,
            memory_budget_bytes: self.memory_budget_bytes,
            auto_compaction: self.auto_compaction,
            corrupt_check_interval: self.corrupt_check_interval,
            bcrypt_cost: self.bcrypt_cost,
            auth_token_ttl: self.auth_token_ttl,
            watch_progress_notify_interval: self.watch_progress_notify_interval,
            election_timeout: Duration::from_millis(self.election_timeout_ms),
            uses_tokens: self.uses_tokens,
            jwt,
            predecessor: None,
        }
    }

    /// The settings of the etcd front end.
    pub(crate) fn front_end_options(&self, on_log_level: OnLogLevel) -> tenure_etcd::Options {
        tenure_etcd::Options {
            on_log_level,
            quota_bytes: self.quota_bytes,
            is_certificate_a_user: self.is_certificate_a_user,
            cors: self.cors.clone(),
            host_whitelist: self.host_whitelist.clone(),
            is_json_served: self.is_json_served,
            max_concurrent_streams: self.max_concurrent_streams,
            grpc_keepalive_interval: self.grpc_keepalive_interval,
            grpc_keepalive_timeout: self.grpc_keepalive_timeout,
            are_calls_timed: self.are_calls_timed,
            slow_request: self.slow_request,
            election_timeout_ms: self.election_timeout_ms,
        }
    }

    /// The settings of the ZooKeeper front end.
    pub(crate) fn zookeeper_options(&self) -> tenure_zookeeper::Options {
        let is_encrypted =
            self.listen_zookeeper_urls.iter().any(|address| address.url().is_encrypted());
        let has_certificates = is_encrypted && self.client_tls.trusted_ca_file.is_some();
        tenure_zookeeper::Options { has_certificates, ..self.zookeeper.clone() }
    }

    /// The address for ZooKeeper's clients. One that stands for all interfaces gets the host that
    /// etcd's clients are told.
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

    /// The settings of the runtime.
    pub(crate) fn member_options(&self) -> Options {
        // A flag that is not given is no difference to the first start.
        let default_urls = || (!self.has_begun()).then(|| self.advertised_peer_urls());
        let defaults = Options::new(&self.name, &self.data_dir, "");
        let unsaved_bytes = defaults.max_unsaved_bytes;
        let scrub_interval = defaults.scrub_interval;
        defaults
            .max_unsaved_bytes(unsaved_bytes.min(self.memory_budget_bytes.unwrap_or(u64::MAX) / 32))
            .scrub_interval(
                Some(self.corrupt_check_interval)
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
            .joins_existing(self.is_cluster_existing)
            .forces_new_cluster(self.forces_new_cluster)
            .tls(self.peer_tls.clone())
            .tls_protocol(self.tls_protocol.clone())
            .reuses_port(self.reuses_port)
            .heartbeat_interval(Duration::from_millis(self.heartbeat_interval_ms))
            .election_timeout(Duration::from_millis(self.election_timeout_ms))
            .suspects_silent_leader(self.suspects_silent_leader)
            .campaigns_at_start(self.campaigns_at_start)
            .max_command_bytes(MAX_COMMAND_BYTES)
            .max_learners(self.max_learners)
            .quota_bytes(self.quota_bytes)
            .snapshot_entries(self.snapshot_count)
            .catch_up_entries(self.snapshot_catchup_entries)
            .max_unarchived_bytes(self.backup.as_ref().map_or(0, |backup| backup.max_log_bytes))
            .max_feature_level(self.max_feature_level.or_else(pretended_level).unwrap_or(u8::MAX))
            .host(self.host.clone())
    }
}

/// Upgrade tests use this to make a member behave like an older version. No release has this
/// switch.
fn pretended_level() -> Option<u8> {
    let level =
        std::env::var("TENURE_TEST_FEATURE_LEVEL").ok().filter(|_| cfg!(debug_assertions))?;
    Some(level.parse().expect("a test names a level"))
}

/// Refuses requirements of certificates without CAs: they would let everybody in. On a port that is
/// not encrypted they have no effect, as in etcd.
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
