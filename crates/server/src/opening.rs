//! Opens a member's data directory: determines which member it belongs to, recovers its content, and sets the options of
//! the lower layers.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tenure_disk::{Disk, RealDisk, clear_leftovers, keep_room};
use tenure_net::Url;
use tenure_net::tls::Tls;
use tenure_raft::{Configuration, NodeId};
use tenure_replica::bootstrap::EMPTY_STATE;
use tenure_replica::data_dir::first_configuration;
use tenure_replica::data_dir::identity::{self, Identity};
use tenure_replica::data_dir::names::{
    BOOTSTRAP_RECORD_FILE, CHECKPOINT_DIR, FIRST_CONFIGURATION_FILE, LOG_DIR, MEMBER_DIR, PEERS_FILE,
};
use tenure_replica::data_dir::peer_identities::{Incarnation, PeerIdentities};
use tenure_replica::{
    BootstrapRecord, CheckpointWorker, FeatureLevel, MemberInfo, Options, RecoveryError, Start, Started,
    begin_with, prepare_log,
};
use tenure_store::Store;

use crate::clock::Clock;
use crate::config::{COMMAND_SLACK_BYTES, Config, ConfigError};
use crate::folders::Folders;
use crate::founders::Founders;
use crate::gate::Gate;
use crate::joining::{self, Assignment};
use crate::pins::{self, PinKeeper};
use crate::roster::Roster;
use crate::serve::ServeError;
use crate::{markers, survivor};

/// How a member learns its identity.
pub(crate) enum Origin {
    /// It was started before: the identity is in its data directory.
    Disk,
    /// It is one of the first members of a new cluster, as its flags say.
    Founds(Founders),
    /// It was added to an existing cluster, which knows its id.
    Joins(Assignment),
}

/// A member that is ready to run.
pub(crate) struct Opened {
    pub(crate) started: Started<RealDisk>,
    pub(crate) gate: Arc<Gate>,
    pub(crate) pins: PinKeeper,
    /// The members of the cluster that it joins, as it was told.
    pub(crate) contacts: BTreeMap<NodeId, MemberInfo>,
}

/// The flags that describe the cluster, if they apply.
pub(crate) fn read_flags(config: &Config) -> Result<Option<Founders>, ConfigError> {
    if config.has_begun() { Ok(None) } else { Founders::of(config).map(Some) }
}

/// Finds out which member this is.
pub(crate) async fn find_origin(
    config: &Config,
    founders: Option<Founders>,
    tls: Option<&Tls>,
) -> Result<Origin, ServeError> {
    let Some(founders) = founders else { return Ok(Origin::Disk) };
    let advertised = config.advertised_peer_urls();
    if config.is_cluster_existing {
        let place = joining::find_assignment(&founders, &advertised, tls).await;
        let place = place.map_err(ServeError::Join)?;
        return Ok(Origin::Joins(place));
    }
    founders.check_advertised(&advertised).await?;
    Ok(Origin::Founds(founders))
}

/// Makes a data directory for one of the first members of a new cluster, which begins with this state.
pub(crate) async fn found_with(config: &Config, store: &Store) -> Result<(), ServeError> {
    if !markers::is_empty(&config.data_dir) {
        return Err(ServeError::NotEmpty { data_dir: config.data_dir.clone() });
    }
    let founders = Founders::of(config)?;
    founders.check_advertised(&config.advertised_peer_urls()).await?;
    let folder = config.data_dir.join(MEMBER_DIR);
    let member_disk = RealDisk::open(&folder)?;
    // First, so that a restore that is interrupted does not look like an empty directory.
    markers::mark_restored(&member_disk, store.state_hash())?;
    let log_options =
        tenure_wal::Options { salt: random("cannot draw a salt")?, ..tenure_wal::Options::default() };
    prepare_log(&member_disk, RealDisk::open_for_log(folder.join(LOG_DIR))?, log_options)?;
    markers::keep_etcd_out(&config.data_dir)?;
    // The identity comes last: without it, nothing has begun.
    let checkpoints = RealDisk::open(folder.join(CHECKPOINT_DIR))?;
    begin_with(checkpoints, store, founders.configuration())?;
    claim(config, &Origin::Founds(founders), &member_disk)?;
    Ok(())
}

fn random(what: &'static str) -> Result<u64, ServeError> {
    getrandom::u64().map_err(|error| ServeError::Io { what, source: error.into() })
}

/// Opens the data directory and recovers its content.
pub(crate) async fn open(
    config: &Config,
    origin: &Origin,
    clock: Clock,
    tls: Option<&Arc<Tls>>,
) -> Result<Opened, ServeError> {
    let folder = config.data_dir.join(MEMBER_DIR);
    markers::refuse_etcds(&config.data_dir)?;
    markers::refuse_disowned(&config.data_dir)?;
    let folders = Folders { log: folder.join(LOG_DIR), checkpoints: folder.join(CHECKPOINT_DIR) };
    let log_options =
        tenure_wal::Options { salt: random("cannot draw a salt")?, ..tenure_wal::Options::default() };
    let member_disk = RealDisk::open(&folder)?;
    let file = |op, path: PathBuf| move |source| ServeError::File { op, path, source };
    clear_leftovers(&member_disk).map_err(file("clear what an earlier start left in", folder.clone()))?;
    CheckpointWorker::clear_leftovers(&RealDisk::open(&folders.checkpoints)?).map_err(RecoveryError::from)?;
    // Before it has an identity, so that no later start needs more space than there is.
    keep_room(&member_disk).map_err(file("keep room in", folder.clone()))?;
    folders.with_room(|| Ok(prepare_log(&member_disk, folders.log_disk()?, log_options)?))?;
    folders.with_room(|| markers::keep_etcd_out(&config.data_dir))?;
    let Claimed { identity, first_configuration, contacts } =
        folders.with_room(|| claim(config, origin, &member_disk))?;
    let own_peer_urls = match contacts.get(&identity.member_id) {
        Some(own) => own.peer_urls.clone(),
        None => MemberInfo::of(&first_configuration, identity.member_id).peer_urls,
    };
    keep_room(&member_disk).map_err(file("keep room in", folder.clone()))?;
    let pins = PeerIdentities::load(&member_disk).map_err(file("read", folder.join(PEERS_FILE)))?;
    let is_founder = !first_configuration.is_empty();
    let initial_state = is_founder.then(|| markers::initial_state(&member_disk)).transpose()?;
    let start = Start {
        identity,
        first_configuration,
        contacts: contacts.keys().copied().collect(),
        options: options(config, identity.member_id),
        log_options,
        seed: random("cannot draw a seed")?,
    };
    let is_new = !matches!(origin, Origin::Disk);
    survivor::obey_flag(config, is_new, &member_disk, &folders, &start, tls).await?;
    let started = folders.with_room(|| {
        let disks = (folders.log_disk()?, folders.checkpoint_disk()?);
        Ok(tenure_replica::start(start.clone(), disks.0, disks.1, clock.now())?)
    })?;
    if initial_state.is_some_and(|state| state != EMPTY_STATE) && started.replica.store().applied_index() == 0
    {
        return Err(ServeError::RestoreIncomplete { data_dir: config.data_dir.clone() });
    }
    let roster = Roster::of(&started.replica, &contacts);
    let incarnation = Incarnation {
        boot: identity.boot,
        start_id: random("cannot draw a number for this start")?,
        began: started.replica.durable(),
    };
    let (known_pins, pins) = pins::keep(member_disk, identity, pins);
    let gate = Arc::new(Gate::new(identity, incarnation, initial_state, own_peer_urls, roster, known_pins));
    if let Some(torn) = &started.torn_tail {
        tracing::warn!(segment = %torn.segment.display(), offset = torn.offset, "cut an unfinished write off the log");
    }
    Ok(Opened { started, gate, pins, contacts })
}

/// The identity in a data directory, and how the member began.
struct Claimed {
    identity: Identity,
    first_configuration: Configuration,
    contacts: BTreeMap<NodeId, MemberInfo>,
}

/// The identity of the data directory, existing or new, and the settings of the member's first start.
fn claim(config: &Config, origin: &Origin, disk: &RealDisk) -> Result<Claimed, ServeError> {
    let file = |op, name| move |source| ServeError::File { op, path: disk.path_of(name), source };
    let (cluster_id, member_id, contacts, first_configuration) = match origin {
        Origin::Disk => return claim_again(config, disk),
        Origin::Founds(founders) => {
            (founders.cluster_id(), founders.own_id(), BTreeMap::new(), founders.configuration())
        }
        // It learns the members from the log.
        Origin::Joins(place) => {
            (place.cluster_id, place.member_id, place.members.clone(), Configuration::default())
        }
    };
    // Both before the identity. An earlier start that failed before writing it may have left others.
    first_configuration::keep(disk, &first_configuration).map_err(file("write", FIRST_CONFIGURATION_FILE))?;
    let beginning = BootstrapRecord {
        token: config.token().to_owned(),
        cluster: config.initial_cluster.clone().unwrap_or_default(),
        peer_urls: joined(&config.advertised_peer_urls()),
        contacts: contacts.clone(),
    };
    beginning.keep(disk).map_err(file("write", BOOTSTRAP_RECORD_FILE))?;
    let directory_id = getrandom::u64()
        .map_err(|error| ServeError::Io { what: "cannot draw a directory id", source: error.into() })?;
    let identity = identity::claim(disk, cluster_id, member_id, directory_id)?;
    Ok(Claimed { identity, first_configuration, contacts })
}

/// The identity of the data directory. It takes precedence over the flags; differences are logged.
fn claim_again(config: &Config, disk: &RealDisk) -> Result<Claimed, ServeError> {
    let file = |name| move |source| ServeError::File { op: "read", path: disk.path_of(name), source };
    let Identity { cluster_id, member_id, directory_id, .. } = identity::read(disk)?;
    let first_configuration = first_configuration::load(disk)
        .and_then(|kept| kept.ok_or_else(|| io::ErrorKind::NotFound.into()))
        .map_err(file(FIRST_CONFIGURATION_FILE))?;
    let beginning = BootstrapRecord::load(disk)
        .and_then(|kept| kept.ok_or_else(|| io::ErrorKind::NotFound.into()))
        .map_err(file(BOOTSTRAP_RECORD_FILE))?;
    warn_of_differences(config, &beginning, &config.data_dir);
    let identity = identity::claim(disk, cluster_id, member_id, directory_id)?;
    Ok(Claimed { identity, first_configuration, contacts: beginning.contacts })
}

fn joined(urls: &[Url]) -> String {
    let mut texts: Vec<String> = urls.iter().map(Url::to_string).collect();
    texts.sort();
    texts.join(",")
}

/// A flag that is not given does not count as a difference.
fn warn_of_differences(config: &Config, then: &BootstrapRecord, folder: &Path) {
    for (flag, was, is) in [
        ("initial-cluster", &then.cluster, config.initial_cluster.clone()),
        ("initial-cluster-token", &then.token, config.initial_cluster_token.clone()),
        (
            "initial-advertise-peer-urls",
            &then.peer_urls,
            config.initial_advertise_peer_urls.as_deref().map(joined),
        ),
    ] {
        if let Some(is) = is.filter(|is| is != was) {
            tracing::warn!(
                now = is,
                then = was,
                data_dir = %folder.display(),
                "--{flag} is ignored: this member began with another value, and its data directory counts"
            );
        }
    }
}

/// The settings of the lower layers. Timeouts follow etcd's: a request waits five seconds and two election timeouts.
fn options(config: &Config, id: NodeId) -> Options {
    let mut options = Options::default();
    let election_us = config.election_timeout_ms * 1000;
    // The election timeout in the settings is the longest that a follower waits, not the shortest.
    options.raft.election_timeout_us = election_us / 4 * 3;
    options.raft.election_spread_us = election_us / 4;
    options.raft.heartbeat_interval_us = config.heartbeat_interval_ms * 1000;
    options.raft.first_election_timeout_us =
        config.campaigns_at_start.then_some(options.raft.heartbeat_interval_us);
    options.raft.disk_stall_timeout_us = election_us * 2;
    options.raft.max_command_bytes = config.max_request_bytes + COMMAND_SLACK_BYTES;
    options.bootstrap_timeout_us = 5_000_000;
    options.request_timeout_us = 5_000_000 + 2 * election_us;
    if let Some(level) = pretended_level() {
        options.feature_level = level;
    }
    options.max_learners = config.max_learners;
    options.checkpoint_entries = staggered(config.snapshot_count, id);
    options.quota_bytes = config.quota_bytes;
    options.catch_up_entries = config.snapshot_catchup_entries;
    options
}

/// A member's own interval between checkpoints, within an eighth of the given one. With equal intervals all members write theirs
/// at the same moment, and no quorum is quick then: the p99 of 64 clients' puts was a tenth higher.
fn staggered(entries: u64, id: NodeId) -> u64 {
    let spread = entries / 8;
    (entries - spread).saturating_add(id.as_u64() % (2 * spread + 1))
}

/// Upgrade tests use this to make a member behave like an older version. No release has this switch.
fn pretended_level() -> Option<FeatureLevel> {
    let level = std::env::var("TENURE_TEST_FEATURE_LEVEL").ok().filter(|_| cfg!(debug_assertions))?;
    Some(FeatureLevel(level.parse().expect("a test names a level")))
}
