//! The settings of a member.

mod settings;

use std::path::PathBuf;
use std::time::Duration;

use tenure_net::Url;
use tenure_net::tls::{TlsProtocol, TlsSettings};
use tenure_peer::MAX_FRAME_BYTES;
use tenure_peer::{VERSIONS, Versions};
use tenure_raft::NodeId;
use tenure_replica::data_dir::{IDENTITY_FILE, MEMBER_DIR};
use tenure_replica::skip::EntryName;
use tenure_replica::{EarlyCommit, FeatureLevel, LeaderPlacement, OptionNames};
use tenure_wal::MAX_BATCH_BYTES;

pub use self::settings::Options;
use crate::error::OptionsError;
use crate::failed_entry::SKIP_VARIABLE;
use crate::host::{Groups, Host};
use crate::initial_cluster::{self, InitialCluster};

const MAX_COMMAND_BYTES: usize = 48 << 20;
const _: () =
    assert!(MAX_COMMAND_BYTES < MAX_FRAME_BYTES && (MAX_COMMAND_BYTES as u64) < MAX_BATCH_BYTES);
/// The default cluster token. It is the same as etcd's, so that members derive the same member and
/// cluster ids as etcd.
const DEFAULT_TOKEN: &str = "etcd-cluster";

/// The time for which a new founder waits for the others before it takes part in Raft.
pub(crate) const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(5);

/// The lag behind a quorum's acknowledgements, in microseconds, from which it is worth a message to
/// tell a follower of a commit sooner.
const DISTANT_FOLLOWER_US: u64 = 2_000;

impl Options {
    /// Returns the default settings for the member `name` of `initial_cluster`, which is a list
    /// such as `a=http://10.0.0.1:7000,b=http://10.0.0.2:7000`.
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
            join_existing: false,
            bootstrap_alone: false,
            bootstrap_with_majority: false,
            replace_if_lost: false,
            force_new_cluster: false,
            skip_entry: None,
            members_have_moved: false,
            tls: TlsSettings::default(),
            tls_protocol: TlsProtocol::default(),
            reuse_port: false,
            peer_relay: true,
            heartbeat_interval: Duration::from_millis(100),
            election_timeout: Duration::from_secs(1),
            request_timeout: Duration::from_secs(5),
            suspect_silent_leader: true,
            campaign_at_start: true,
            leader_placement: true,
            early_commit: EarlyCommit::Auto,
            max_command_bytes: 16 << 20,
            max_learners: 1,
            max_read_replicas: 8,
            quota_bytes: None,
            snapshot_entries: 10_000,
            catch_up_entries: 5_000,
            max_backup_lag_bytes: 0,
            max_unsaved_bytes: 32 << 20,
            log_segment_bytes: 24 << 20,
            disk_reserve_bytes: 16 << 20,
            scrub_interval: Duration::from_hours(6),
            max_feature_level: u8::MAX,
            max_library_level: u8::MAX,
            imitates_next_release: false,
            steps_down_at_stall: true,
            max_queued_events: 4_096,
            max_retained_events: 16_384,
            max_unknown_peers: 32,
            max_handshakes: 64,
            option_names: &OptionNames::DEFAULT,
            host: Host::default(),
        }
    }

    /// Places the member in the Raft group `name`, which shares its peer port and threads with the
    /// other groups of the same [`Groups`]. Every member of the group must use the same name, of at
    /// most 255 bytes, at every start. Each group needs its own data directory.
    ///
    /// This method replaces [`host`](Self::host()), and uses the name as the [cluster
    /// token](Self::initial_cluster_token()). It also lowers
    /// [`log_segment_bytes`](Self::log_segment_bytes()) and
    /// [`disk_reserve_bytes`](Self::disk_reserve_bytes()), so that an empty group takes about 4
    /// MiB of disk space. For a busy group, raise both afterwards.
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

    /// Validates the settings, without changing the disk or using the network.
    /// [`Member::start`](crate::Member::start) also calls this method.
    ///
    /// # Errors
    ///
    /// Returns an error for the first rule that the settings violate.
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
            self.max_feature_level > 0 && self.max_library_level > 0 && self.max_handshakes > 0,
            "max_feature_level, max_library_level and max_handshakes must not be 0",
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
        self.entry_to_skip()?;
        let uses_initial_cluster = self.members_have_moved || !self.is_bootstrapped();
        if uses_initial_cluster { self.founders().map(drop) } else { Ok(()) }
    }

    /// Whether the member has been started or restored before. If so, its data directory determines
    /// which cluster it belongs to.
    pub fn is_bootstrapped(&self) -> bool {
        // An unreadable directory must not be mistaken for an empty one. The error is reported when
        // the directory is opened.
        self.host.exists(&self.data_dir.join(MEMBER_DIR).join(IDENTITY_FILE)) != Some(false)
    }

    /// Returns the entry that the operator wants to skip.
    pub(crate) fn entry_to_skip(&self) -> Result<Option<EntryName>, OptionsError> {
        let from_environment = || Some(std::env::var_os(SKIP_VARIABLE)?.to_string_lossy().into());
        let text = self.skip_entry.clone().or_else(from_environment);
        let name = text.filter(|it| !it.trim().is_empty()).map(|it| it.parse()).transpose();
        name.map_err(|_| {
            OptionsError::Invalid(
                "TENURE_SKIP_ENTRY or skip_entry must name one entry, such as 1042-5f3a09c1d2e47b68",
            )
        })
    }

    /// Returns the peer protocol versions that this member announces in handshakes.
    pub(crate) fn protocol_versions(&self) -> Versions {
        Versions { newest: VERSIONS.newest + u32::from(self.imitates_next_release), ..VERSIONS }
    }

    /// Returns the id that this member gets if it bootstraps a cluster. The id does not depend on
    /// the other members.
    #[doc(hidden)]
    pub fn founder_id(&self) -> Result<NodeId, OptionsError> {
        Ok(initial_cluster::member_id(&self.advertised_urls()?, self.token()))
    }

    /// Returns the peer URLs in `initial_cluster`: first this member's, then those of all other
    /// members.
    #[doc(hidden)]
    pub fn initial_peer_urls(&self) -> Result<(Vec<Url>, Vec<Url>), OptionsError> {
        let founders = self.founders()?;
        Ok((founders.own_urls().to_vec(), founders.others_urls().cloned().collect()))
    }

    pub(crate) fn founders(&self) -> Result<InitialCluster, OptionsError> {
        let own = self.initial_advertise_peer_urls.as_deref().unwrap_or_default();
        InitialCluster::new(
            self.initial_cluster.as_deref(),
            &self.name,
            own,
            self.token(),
            self.option_names,
        )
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

    /// Converts these settings to the replica's options for the member `id`.
    pub(crate) fn for_replica(&self, id: NodeId) -> tenure_replica::Options {
        let mut options = tenure_replica::Options::default();
        let election_us = self.election_timeout.as_micros() as u64;
        options.raft.election_timeout_us = election_us / 4 * 3;
        options.raft.election_spread_us = election_us / 4;
        // A leader of etcd waits for a quorum for up to two election timeouts. Giving up sooner
        // would cause elections that etcd avoids, and speed up none after a crash.
        options.raft.quorum_grace_us = 2 * election_us - options.raft.election_timeout_us;
        options.raft.heartbeat_interval_us = self.heartbeat_interval.as_micros() as u64;
        options.raft.first_election_timeout_us =
            self.campaign_at_start.then_some(options.raft.heartbeat_interval_us);
        options.raft.disk_stall_timeout_us =
            if self.steps_down_at_stall { election_us * 2 } else { u64::MAX };
        options.raft.max_command_bytes = self.max_command_bytes;
        options.suspect_silent_leader = self.suspect_silent_leader;
        options.bootstrap_timeout_us = BOOTSTRAP_TIMEOUT.as_micros() as u64;
        options.bootstrap_with_majority = self.bootstrap_with_majority;
        options.request_timeout_us = self.request_timeout.as_micros() as u64 + 2 * election_us;
        options.feature_level = FeatureLevel(self.max_feature_level);
        options.library_level = tenure_replica::LibraryLevel(self.max_library_level);
        options.imitates_next_release = self.imitates_next_release;
        options.max_learners = self.max_learners;
        options.early_commit = self.early_commit;
        options.raft.distant_follower_us = Some(DISTANT_FOLLOWER_US);
        options.leader_placement =
            if self.leader_placement { LeaderPlacement::On } else { LeaderPlacement::MeasureOnly };
        options.spread_leaders = self.host.group().is_some();
        options.max_read_replicas = self.max_read_replicas;
        options.checkpoint_entries = staggered(self.snapshot_entries, id);
        options.max_unsaved_bytes = self.max_unsaved_bytes;
        options.scrub_interval_us = u64::try_from(self.scrub_interval.as_micros()).unwrap_or(0);
        options.reserve_bytes = self.disk_reserve_bytes;
        options.quota_bytes = self.quota_bytes;
        options.catch_up_entries = self.catch_up_entries;
        options.max_backup_lag_bytes = self.max_backup_lag_bytes;
        options.unix_time = self.host.unix_time();
        options
    }
}

/// Returns the number of entries between the checkpoints of the member `id`, which is within an
/// eighth of `entries`. With equal intervals, all members would write their checkpoints at the same
/// time and slow down every quorum: in a benchmark with 64 clients, that raised the p99 latency of
/// puts by a tenth.
fn staggered(entries: u64, id: NodeId) -> u64 {
    let spread = entries / 8;
    (entries - spread).saturating_add(id.as_u64() % (2 * spread + 1))
}

#[cfg(test)]
mod tests {
    use tenure_sim_cluster::Modes;

    use super::*;

    #[test]
    fn the_simulators_default_modes_are_those_of_a_member() {
        let options = Options::new("a", "data", "a=http://127.0.0.1:7000");
        let for_replica = options.for_replica(NodeId::new(1).unwrap());
        assert_eq!(Modes::from_options(&for_replica, options.peer_relay), Some(Modes::DEFAULT));
    }
}
