//! The settings of a member.

use std::path::PathBuf;
use std::time::Duration;

use tenure_net::Url;
use tenure_net::tls::{TlsProtocol, TlsSettings};
use tenure_peer::MAX_FRAME_BYTES;
use tenure_raft::NodeId;
use tenure_replica::FeatureLevel;
use tenure_replica::data_dir::{IDENTITY_FILE, MEMBER_DIR};
use tenure_wal::MAX_BATCH_BYTES;

use crate::error::OptionsError;
use crate::host::{Groups, Host};
use crate::initial_cluster::{self, InitialCluster};

const MAX_COMMAND_BYTES: usize = 48 << 20;
const _: () =
    assert!(MAX_COMMAND_BYTES < MAX_FRAME_BYTES && (MAX_COMMAND_BYTES as u64) < MAX_BATCH_BYTES);
/// Member and cluster ids are derived as in etcd, so this is its default too.
const DEFAULT_TOKEN: &str = "etcd-cluster";

/// The settings of a member. Begin with [`Options::new`]; each further field can be assigned, or
/// set by the method of its name.
///
/// ```
/// # use std::time::Duration;
/// let options = tenure_runtime::Options::new("a", "a.data", "a=http://10.0.0.1:7000,b=http://10.0.0.2:7000")
///     .election_timeout(Duration::from_secs(2))
///     .snapshot_entries(50_000);
/// assert_eq!(options.check(), Ok(()));
/// ```
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is a setting")]
#[non_exhaustive]
pub struct Options {
    /// The member's name, by which it finds itself in `initial_cluster`.
    pub name: String,
    /// Where it keeps its log and its snapshots. Created if it does not exist.
    pub data_dir: PathBuf,
    /// A separate directory for the WAL, such as on a dedicated disk. It must be given at every
    /// start.
    pub log_dir: Option<PathBuf>,
    /// The members of the cluster as `name=URL,name=URL`, with the schemes `http`, `https`, `unix`
    /// or `unixs`. (The protocol is not HTTP; the scheme only selects TLS.) None for this member
    /// alone. After the first start the log knows the members.
    pub initial_cluster: Option<String>,
    /// Distinguishes clusters that have the same addresses.
    pub initial_cluster_token: Option<String>,
    /// The member's own URLs; by default those in `initial_cluster`.
    pub initial_advertise_peer_urls: Option<Vec<Url>>,
    /// Where it listens for the other members; by default at its own URLs.
    pub listen_peer_urls: Option<Vec<Url>>,
    /// Addresses of the application, which are published in the member list.
    pub client_urls: Vec<String>,
    /// Whether the cluster exists, and has [added](crate::Member::add_member) this member. It then
    /// joins the members in `initial_cluster` instead of bootstrapping a cluster with them.
    pub joins_existing: bool,
    /// Disaster recovery after a quorum is lost for good: this member becomes the only one, with
    /// all that its log contains. It acts once, and again only after a start without it.
    pub forces_new_cluster: bool,
    /// Certificates for `https` and `unixs`, which need the Cargo feature `tls`. With a trusted CA,
    /// members authenticate each other (mTLS). Without TLS, anybody who can reach the peer port can
    /// read and change the state.
    pub tls: TlsSettings,
    /// TLS versions and cipher suites.
    pub tls_protocol: TlsProtocol,
    /// Sets `SO_REUSEPORT`.
    pub reuses_port: bool,
    /// How often a leader sends heartbeats; 100 ms by default.
    pub heartbeat_interval: Duration,
    /// The longest that a follower waits for its leader; 1 s by default, and at least five
    /// heartbeat intervals. Requests time out after twice this, plus `request_timeout`.
    pub election_timeout: Duration,
    /// The base timeout of proposals and reads (see `election_timeout`); 5 s by default.
    pub request_timeout: Duration,
    /// Whether a follower starts an election early when regular heartbeats stop.
    pub suspects_silent_leader: bool,
    /// Whether a member that has just started waits only one or two heartbeat intervals for a
    /// leader.
    pub campaigns_at_start: bool,
    /// The largest encoded command, in bytes; 16 MiB by default, and at most 48 MiB.
    pub max_command_bytes: usize,
    /// How many learners may wait for a manual promotion; 1 by default.
    pub max_learners: usize,
    /// Commands that need space are refused while
    /// [`Space::size_bytes`](crate::capability::Space::size_bytes) is above this.
    pub quota_bytes: Option<u64>,
    /// After how many entries a snapshot is taken, give or take an eighth; 10,000 by default.
    pub snapshot_entries: u64,
    /// How many entries before a snapshot are kept for followers that lag; 5,000 by default.
    pub catch_up_entries: u64,
    /// How much of the log is kept for a continuous backup (the crate `tenure-backup`) until it is
    /// uploaded, in bytes. Beyond that, or on a full disk, the backup gets a gap. 0 by default.
    pub max_unarchived_bytes: u64,
    /// A snapshot is also taken at this many [unsaved
    /// bytes](crate::capability::Files::unsaved_bytes). Default: 32 MiB.
    pub max_unsaved_bytes: u64,
    /// The size that the files of the log grow to, in bytes; 24 MiB by default. Disk space for two
    /// of them is reserved from the start.
    pub log_segment_bytes: u64,
    /// The disk space that is reserved for the next snapshot, in bytes, besides what
    /// [`Space`](crate::capability::Space) asks for; 16 MiB by default.
    pub disk_reserve_bytes: u64,
    /// The time between two passes of the scrub, which verifies the files of the newest snapshot at
    /// up to 20 MiB/s; zero for never. The first pass begins ten seconds after the start. Default:
    /// 6 hours.
    pub scrub_interval: Duration,
    /// A limit on [`StateMachine::FEATURE_LEVEL`](crate::StateMachine::FEATURE_LEVEL). While one
    /// member has it at the previous release's level, the cluster's level does not rise, and every
    /// member can be rolled back. No limit by default.
    pub max_feature_level: u8,
    /// How far a [subscriber](crate::Member::subscribe) may fall behind, in events of all types;
    /// 4,096 by default. Rounded up to a power of two.
    pub max_queued_events: usize,
    /// How many connections may be open from servers that are not known to be members; 32 by
    /// default.
    pub max_unknown_peers: usize,
    /// How many connections may be in their handshake; 64 by default.
    pub max_handshakes: usize,
    /// Where the member runs: on the operating system by default, or in a
    /// [simulation](crate::simulation).
    pub host: Host,
}

macro_rules! setters {
    ($($field:ident: $type:ty,)*) => {$(
        #[doc = concat!("Sets [`", stringify!($field), "`](field@Self::", stringify!($field), ").")]
        #[must_use]
        pub fn $field(self, $field: $type) -> Options {
            Options { $field, ..self }
        }
    )*};
}

impl Options {
    setters! {
        log_dir: Option<PathBuf>,
        initial_cluster: Option<String>,
        initial_cluster_token: Option<String>,
        initial_advertise_peer_urls: Option<Vec<Url>>,
        listen_peer_urls: Option<Vec<Url>>,
        client_urls: Vec<String>,
        joins_existing: bool,
        forces_new_cluster: bool,
        tls: TlsSettings,
        tls_protocol: TlsProtocol,
        reuses_port: bool,
        heartbeat_interval: Duration,
        election_timeout: Duration,
        request_timeout: Duration,
        suspects_silent_leader: bool,
        campaigns_at_start: bool,
        max_command_bytes: usize,
        max_learners: usize,
        quota_bytes: Option<u64>,
        snapshot_entries: u64,
        catch_up_entries: u64,
        max_unarchived_bytes: u64,
        max_unsaved_bytes: u64,
        log_segment_bytes: u64,
        disk_reserve_bytes: u64,
        scrub_interval: Duration,
        max_feature_level: u8,
        max_queued_events: usize,
        max_unknown_peers: usize,
        max_handshakes: usize,
        host: Host,
    }
}

impl Options {
    /// The defaults, for the member `name` of `initial_cluster`, which is like
    /// `a=http://10.0.0.1:7000,b=http://10.0.0.2:7000`.
    pub fn new(name: &str, data_dir: impl Into<PathBuf>, initial_cluster: &str) -> Options {
        Options {
            name: name.to_owned(),
            data_dir: data_dir.into(),
            log_dir: None,
            initial_cluster: Some(initial_cluster.to_owned()),
            initial_cluster_token: None,
            initial_advertise_peer_urls: None,
            listen_peer_urls: None,
            client_urls: Vec::new(),
            joins_existing: false,
            forces_new_cluster: false,
            tls: TlsSettings::default(),
            tls_protocol: TlsProtocol::default(),
            reuses_port: false,
            heartbeat_interval: Duration::from_millis(100),
            election_timeout: Duration::from_secs(1),
            request_timeout: Duration::from_secs(5),
            suspects_silent_leader: true,
            campaigns_at_start: true,
            max_command_bytes: 16 << 20,
            max_learners: 1,
            quota_bytes: None,
            snapshot_entries: 10_000,
            catch_up_entries: 5_000,
            max_unarchived_bytes: 0,
            max_unsaved_bytes: 32 << 20,
            log_segment_bytes: 24 << 20,
            disk_reserve_bytes: 16 << 20,
            scrub_interval: Duration::from_hours(6),
            max_feature_level: u8::MAX,
            max_queued_events: 4_096,
            max_unknown_peers: 32,
            max_handshakes: 64,
            host: Host::default(),
        }
    }

    /// Makes this a member of the group `name`, which shares its peer port and its threads with
    /// other [`Groups`]. Every member of the group needs the same name, of at most 255 bytes, at
    /// every start. Each group needs a data directory of its own.
    ///
    /// It replaces [`host`](field@Self::host), and makes the name the
    /// [token](field@Self::initial_cluster_token). It lowers
    /// [`log_segment_bytes`](field@Self::log_segment_bytes) and
    /// [`disk_reserve_bytes`](field@Self::disk_reserve_bytes), so that an empty group takes about 4
    /// MiB of disk: raise them afterwards for a busy one.
    #[must_use]
    pub fn in_group(self, groups: &Groups, name: &str) -> Options {
        let host = groups.host_of(name);
        let initial_cluster_token = Some(name.to_owned());
        Options {
            host,
            initial_cluster_token,
            log_segment_bytes: 1 << 20,
            disk_reserve_bytes: 512 << 10,
            ..self
        }
    }

    /// Checks the settings without touching the disk or the network.
    /// [`Member::start`](crate::Member::start) does it too.
    ///
    /// # Errors
    ///
    /// The first rule that is broken.
    pub fn check(&self) -> Result<(), OptionsError> {
        let require =
            |holds: bool, rule| if holds { Ok(()) } else { Err(OptionsError::Invalid(rule)) };
        let hour = Duration::from_hours(1);
        require(!self.name.is_empty(), "name must not be empty")?;
        require(
            self.heartbeat_interval >= Duration::from_millis(1),
            "heartbeat_interval must be at least 1 ms",
        )?;
        require(
            self.election_timeout / 5 >= self.heartbeat_interval,
            "election_timeout must be at least 5 heartbeat intervals",
        )?;
        require(
            self.election_timeout.max(self.request_timeout) <= hour,
            "timeouts must be at most an hour",
        )?;
        require(
            self.max_command_bytes <= MAX_COMMAND_BYTES,
            "max_command_bytes must be at most 48 MiB",
        )?;
        require(
            self.snapshot_entries > 0 && self.max_unsaved_bytes > 0 && self.quota_bytes != Some(0),
            "snapshot_entries, max_unsaved_bytes and quota_bytes must not be 0",
        )?;
        require(
            self.max_feature_level > 0 && self.max_handshakes > 0,
            "max_feature_level and max_handshakes must not be 0",
        )?;
        require(
            (1..=1 << 20).contains(&self.max_queued_events),
            "max_queued_events must be from 1 to 1,048,576",
        )?;
        require(
            (64 << 10..=1 << 30).contains(&self.log_segment_bytes),
            "log_segment_bytes must be from 64 KiB to 1 GiB",
        )?;
        require(
            self.host.group().is_none_or(|name| name.len() <= 255),
            "the name of a group must have at most 255 bytes",
        )?;
        let has_plain_urls = !self.listen_urls()?.iter().any(Url::is_encrypted);
        require(
            has_plain_urls || !self.tls.is_empty(),
            "a peer URL with TLS needs a certificate in tls",
        )?;
        let has_ca = self.tls.trusted_ca_file.is_some();
        require(
            has_ca || self.tls.is_empty() || !self.tls.requirements().contains(&true),
            "rules for the certificates of peers need tls.trusted_ca_file",
        )?;
        if self.is_bootstrapped() { Ok(()) } else { self.founders().map(drop) }
    }

    /// Whether the member was started or restored before. Then its data directory says which
    /// cluster it belongs to.
    pub fn is_bootstrapped(&self) -> bool {
        // A directory that cannot be read must not pass for an empty one. Opening it reports the
        // error.
        self.host.exists(&self.data_dir.join(MEMBER_DIR).join(IDENTITY_FILE)) != Some(false)
    }

    /// The id that this member gets as a founder. It does not depend on the other members.
    #[doc(hidden)]
    pub fn founder_id(&self) -> Result<NodeId, OptionsError> {
        Ok(initial_cluster::member_id(&self.advertised_urls()?, self.token()))
    }

    /// The URLs in `initial_cluster`: this member's, and the others'.
    #[doc(hidden)]
    pub fn initial_peer_urls(&self) -> Result<(Vec<Url>, Vec<Url>), OptionsError> {
        let founders = self.founders()?;
        Ok((founders.own_urls().to_vec(), founders.others_urls().cloned().collect()))
    }

    pub(crate) fn founders(&self) -> Result<InitialCluster, OptionsError> {
        let own = self.initial_advertise_peer_urls.as_deref().unwrap_or_default();
        InitialCluster::new(self.initial_cluster.as_deref(), &self.name, own, self.token())
    }

    pub(crate) fn advertised_urls(&self) -> Result<Vec<Url>, OptionsError> {
        self.initial_advertise_peer_urls
            .clone()
            .map_or_else(|| Ok(self.founders()?.own_urls().to_vec()), Ok)
    }

    pub(crate) fn listen_urls(&self) -> Result<Vec<Url>, OptionsError> {
        let urls = self.listen_peer_urls.clone().map_or_else(|| self.advertised_urls(), Ok)?;
        if urls.is_empty() {
            Err(OptionsError::Invalid("a member needs a peer URL"))
        } else {
            Ok(urls)
        }
    }

    pub(crate) fn token(&self) -> &str {
        self.initial_cluster_token.as_deref().unwrap_or(DEFAULT_TOKEN)
    }

    /// The settings of the replica.
    pub(crate) fn for_replica(&self, id: NodeId) -> tenure_replica::Options {
        let mut options = tenure_replica::Options::default();
        let election_us = self.election_timeout.as_micros() as u64;
        options.raft.election_timeout_us = election_us / 4 * 3;
        options.raft.election_spread_us = election_us / 4;
        options.raft.heartbeat_interval_us = self.heartbeat_interval.as_micros() as u64;
        options.raft.first_election_timeout_us =
            self.campaigns_at_start.then_some(options.raft.heartbeat_interval_us);
        options.raft.disk_stall_timeout_us = election_us * 2;
        options.raft.max_command_bytes = self.max_command_bytes;
        options.suspects_silent_leader = self.suspects_silent_leader;
        options.bootstrap_timeout_us = 5_000_000;
        options.request_timeout_us = self.request_timeout.as_micros() as u64 + 2 * election_us;
        options.feature_level = FeatureLevel(self.max_feature_level);
        options.max_learners = self.max_learners;
        options.checkpoint_entries = staggered(self.snapshot_entries, id);
        options.max_unsaved_bytes = self.max_unsaved_bytes;
        options.scrub_interval_us = u64::try_from(self.scrub_interval.as_micros()).unwrap_or(0);
        options.reserve_bytes = self.disk_reserve_bytes;
        options.quota_bytes = self.quota_bytes;
        options.catch_up_entries = self.catch_up_entries;
        options.max_unarchived_bytes = self.max_unarchived_bytes;
        options.unix_time = self.host.unix_time();
        options
    }
}

/// A member's own interval between checkpoints, within an eighth of the given one. With equal
/// intervals all members write theirs at the same moment, and no quorum is quick then: the p99 of
/// 64 clients' puts was a tenth higher.
fn staggered(entries: u64, id: NodeId) -> u64 {
    let spread = entries / 8;
    (entries - spread).saturating_add(id.as_u64() % (2 * spread + 1))
}
