//! Opens a member's data directory: determines which member it belongs to, and recovers its content.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tenure_disk::{Disk, RealDisk, clear_leftovers, keep_space};
use tenure_net::Url;
use tenure_net::tls::Tls;
use tenure_raft::{Configuration, Index, NodeId, Time};
use tenure_replica::bootstrap::EMPTY_STATE;
use tenure_replica::data_dir::identity::{self, Identity};
use tenure_replica::data_dir::names::{
    BOOTSTRAP_RECORD_FILE, FIRST_CONFIGURATION_FILE, HISTORY_FILE, MEMBER_DIR, PEERS_FILE,
};
use tenure_replica::data_dir::peer_identities::{Incarnation, PeerIdentities};
use tenure_replica::data_dir::{first_configuration, history};
use tenure_replica::inherit::INHERITED_STATE;
use tenure_replica::{
    BootstrapRecord, CheckpointWorker, MemberInfo, RecoveryError, Start, Started, State, StateMachine,
    begin_with, prepare_log, recover,
};

use crate::bootstrap::directories::Directories;
use crate::bootstrap::force_new_cluster::{self, Endpoint};
use crate::bootstrap::join::{self, Assignment};
use crate::bootstrap::{log_owner, markers};
use crate::error::{OptionsError, StartError};
use crate::initial_cluster::InitialCluster;
use crate::options::Options;
use crate::transport::identities::{self, IdentityWriter};
use crate::transport::member_list::MemberList;
use crate::transport::verifier::PeerVerifier;

/// How a member learns its identity.
pub(super) enum Origin {
    /// It was started before: the identity is in its data directory.
    Disk,
    /// It is one of the first members of a new cluster, as its flags say.
    Founds(InitialCluster),
    /// It was added to an existing cluster, which knows its id.
    Joins(Assignment),
    /// It takes the place of a member of a predecessor, with the members that its state has.
    Inherits(Assignment, Configuration),
}

/// A member that is ready to run.
pub(crate) struct Opened<M: StateMachine> {
    pub(crate) started: Started<M, RealDisk>,
    pub(crate) verifier: Arc<PeerVerifier>,
    pub(crate) pins: IdentityWriter,
    /// The members of the cluster that it joins, as it was told.
    pub(crate) contacts: BTreeMap<NodeId, MemberInfo>,
}

/// Finds out which member this is.
async fn find_origin(options: &Options, tls: &Tls) -> Result<Origin, StartError> {
    if options.is_bootstrapped() {
        return Ok(Origin::Disk);
    }
    let (founders, advertised) = (options.founders()?, options.advertised_urls()?);
    if options.joins_existing {
        let place = join::find_assignment(&founders, &advertised, tls).await;
        let place = place.map_err(StartError::Join)?;
        return Ok(Origin::Joins(place));
    }
    founders.check_advertised(&advertised).await?;
    Ok(Origin::Founds(founders))
}

/// Makes the data directory of one of the first members of a new cluster, which begins with the state of `machine`: for example
/// one that was loaded from a backup. All first members must be given the same state. The member is then started as usual.
pub async fn restore<M: StateMachine>(options: &Options, machine: M) -> Result<(), StartError> {
    let directory = options.data_dir.join(MEMBER_DIR);
    if directory.exists() {
        return Err(StartError::NotEmpty { data_dir: options.data_dir.clone() });
    }
    if machine.applied_index().is_some_and(|index| index != Index(1)) {
        return Err(OptionsError::Invalid(
            "a restored state machine with its own storage must report the index 1",
        )
        .into());
    }
    let founders = options.founders()?;
    founders.check_advertised(&options.advertised_urls()?).await?;
    if let Some(log_dir) = options.log_dir.as_ref().filter(|it| it.exists())
        && tenure_wal::Wal::exists(&RealDisk::open(log_dir)?)?
    {
        return Err(StartError::NotEmpty { data_dir: log_dir.clone() });
    }
    let member_disk = RealDisk::open(&directory)?;
    // First, so that a restore that is interrupted does not look like an empty directory.
    markers::mark_restored(
        &member_disk,
        machine.state_hash().filter(|&hash| hash > INHERITED_STATE).unwrap_or(!EMPTY_STATE),
    )?;
    let log_options = log_options()?;
    let directories = Directories::of(options);
    prepare_log(&member_disk, directories.log_disk()?, log_options)?;
    // The identity comes last: without it, nothing has begun.
    let checkpoints = directories.checkpoint_disk()?;
    begin_with(checkpoints, machine, founders.configuration())?;
    claim(options, &Origin::Founds(founders), M::name(), &member_disk)?;
    Ok(())
}

pub(super) fn log_options() -> Result<tenure_wal::Options, StartError> {
    Ok(tenure_wal::Options { salt: random("cannot draw a salt")?, ..tenure_wal::Options::default() })
}

fn random(what: &'static str) -> Result<u64, StartError> {
    getrandom::u64().map_err(|error| StartError::Io { what, source: error.into() })
}

/// Opens the data directory and recovers its content.
pub(crate) async fn open<M: StateMachine>(
    options: &Options,
    machine: M,
    endpoint: &Endpoint,
) -> Result<Opened<M>, StartError> {
    let origin = &find_origin(options, &endpoint.tls).await?;
    let directory = options.data_dir.join(MEMBER_DIR);
    markers::refuse_disowned(&options.data_dir)?;
    let directories = Directories::of(options);
    let log_options = log_options()?;
    let member_disk = RealDisk::open(&directory)?;
    let file = |op, path: PathBuf| move |source| StartError::File { op, path, source };
    clear_leftovers(&member_disk).map_err(file("clear what an earlier start left in", directory.clone()))?;
    CheckpointWorker::clear_leftovers(&RealDisk::open(&directories.checkpoints)?)
        .map_err(RecoveryError::from)?;
    // Before it has an identity, so that no later start needs more space than there is.
    keep_space(&member_disk).map_err(file("keep space in", directory.clone()))?;
    directories.with_space(|| Ok(prepare_log(&member_disk, directories.log_disk()?, log_options)?))?;
    let Claimed { identity, first_configuration, contacts } =
        directories.with_space(|| claim(options, origin, M::name(), &member_disk))?;
    let own_peer_urls = match contacts.get(&identity.member_id) {
        Some(own) => own.peer_urls.clone(),
        None => MemberInfo::of(&first_configuration, identity.member_id).peer_urls,
    };
    keep_space(&member_disk).map_err(file("keep space in", directory.clone()))?;
    let pins = PeerIdentities::load(&member_disk).map_err(file("read", directory.join(PEERS_FILE)))?;
    let history_id = history::load(&member_disk).map_err(file("read", directory.join(HISTORY_FILE)))?;
    let initial_state = markers::initial_state(&member_disk)?;
    let is_founder = !first_configuration.is_empty();
    let is_restored = is_founder && initial_state != EMPTY_STATE;
    if is_restored
        && !CheckpointWorker::has_checkpoint(&directories.checkpoint_disk()?).map_err(RecoveryError::from)?
    {
        return Err(StartError::RestoreIncomplete { data_dir: options.data_dir.clone() });
    }
    let mut replica_options = options.for_replica(identity.member_id);
    replica_options.raft.inherits_log = initial_state == INHERITED_STATE;
    let start = Start {
        identity,
        first_configuration,
        contacts: contacts.keys().copied().collect(),
        options: replica_options,
        log_options,
        seed: random("cannot draw a seed")?,
    };
    let is_new = !matches!(origin, Origin::Disk);
    let state = State::new(machine, Index(0));
    let mut state =
        force_new_cluster::obey_flag(options, is_new, &member_disk, &directories, &start, state, endpoint)
            .await?;
    let recovery = directories.with_space(|| {
        Ok(recover(&start, &mut state, directories.log_disk()?, directories.checkpoint_disk()?)?)
    })?;
    let started = recovery.start(start, state, Time(0));
    let history_id = started.replica.history_id().or(history_id);
    let member_list = MemberList { history_id, ..MemberList::of(&started.replica, &contacts) };
    let incarnation = Incarnation {
        boot: identity.boot,
        start_id: random("cannot draw a number for this start")?,
        began: started.replica.durable(),
    };
    let (known_pins, pins) = identities::keep(member_disk, identity, pins);
    let verifier = Arc::new(
        PeerVerifier::new(
            identity,
            incarnation,
            initial_state,
            M::name(),
            own_peer_urls,
            member_list,
            known_pins,
        )
        .with_founder(is_founder),
    );
    if let Some(torn) = &started.torn_tail {
        tracing::warn!(segment = %torn.segment.display(), offset = torn.offset, "truncated a torn write at the end of the WAL");
    }
    Ok(Opened { started, verifier, pins, contacts })
}

/// The identity in a data directory, and how the member began.
pub(super) struct Claimed {
    identity: Identity,
    first_configuration: Configuration,
    contacts: BTreeMap<NodeId, MemberInfo>,
}

/// The identity of the data directory, existing or new, and the settings of the member's first start.
pub(super) fn claim(
    options: &Options,
    origin: &Origin,
    state_machine: String,
    disk: &RealDisk,
) -> Result<Claimed, StartError> {
    let file = |op, name| move |source| StartError::File { op, path: disk.path_of(name), source };
    let (cluster_id, member_id, contacts, first_configuration) = match origin {
        Origin::Disk => return claim_again(options, state_machine, disk),
        Origin::Founds(founders) => {
            (founders.cluster_id(), founders.own_id(), BTreeMap::new(), founders.configuration())
        }
        // It learns the members from the log.
        Origin::Joins(place) => {
            markers::mark_restored(disk, place.initial_state)?;
            (place.cluster_id, place.member_id, place.members.clone(), Configuration::default())
        }
        Origin::Inherits(place, configuration) => {
            markers::mark_restored(disk, place.initial_state)?;
            (place.cluster_id, place.member_id, place.members.clone(), configuration.clone())
        }
    };
    // Both before the identity. An earlier start that failed before writing it may have left others.
    first_configuration::keep(disk, &first_configuration).map_err(file("write", FIRST_CONFIGURATION_FILE))?;
    let beginning = BootstrapRecord {
        token: options.token().to_owned(),
        cluster: options.initial_cluster.clone().unwrap_or_default(),
        peer_urls: joined(&options.advertised_urls().unwrap_or_default()),
        state_machine,
        contacts: contacts.clone(),
    };
    beginning.keep(disk).map_err(file("write", BOOTSTRAP_RECORD_FILE))?;
    let directory_id = getrandom::u64()
        .map_err(|error| StartError::Io { what: "cannot draw a directory id", source: error.into() })?;
    log_owner::record(&Directories::of(options).log_disk()?, directory_id, 1)?;
    let identity = identity::claim(disk, cluster_id, member_id, directory_id)?;
    Ok(Claimed { identity, first_configuration, contacts })
}

/// The identity of the data directory. It takes precedence over the flags; differences are logged.
fn claim_again(options: &Options, own: String, disk: &RealDisk) -> Result<Claimed, StartError> {
    let file = |name| move |source| StartError::File { op: "read", path: disk.path_of(name), source };
    let last @ Identity { cluster_id, member_id, directory_id, boot } = identity::read(disk)?;
    let first_configuration = first_configuration::load(disk)
        .and_then(|kept| kept.ok_or_else(|| io::ErrorKind::NotFound.into()))
        .map_err(file(FIRST_CONFIGURATION_FILE))?;
    let beginning = BootstrapRecord::load(disk)
        .and_then(|kept| kept.ok_or_else(|| io::ErrorKind::NotFound.into()))
        .map_err(file(BOOTSTRAP_RECORD_FILE))?;
    if beginning.state_machine != own {
        return Err(StartError::OtherStateMachine {
            data_dir: options.data_dir.clone(),
            found: beginning.state_machine,
            own,
        });
    }
    warn_of_differences(options, &beginning, &options.data_dir);
    let log_disk = Directories::of(options).log_disk()?;
    log_owner::check(&log_disk, last)?;
    log_owner::record(&log_disk, directory_id, boot + 1)?;
    let identity = identity::claim(disk, cluster_id, member_id, directory_id)?;
    Ok(Claimed { identity, first_configuration, contacts: beginning.contacts })
}

fn joined(urls: &[Url]) -> String {
    let mut texts: Vec<String> = urls.iter().map(Url::to_string).collect();
    texts.sort();
    texts.join(",")
}

/// A flag that is not given does not count as a difference.
fn warn_of_differences(options: &Options, then: &BootstrapRecord, directory: &Path) {
    for (flag, was, is) in [
        ("initial-cluster", &then.cluster, options.initial_cluster.clone()),
        ("initial-cluster-token", &then.token, options.initial_cluster_token.clone()),
        (
            "initial-advertise-peer-urls",
            &then.peer_urls,
            options.initial_advertise_peer_urls.as_deref().map(joined),
        ),
    ] {
        if let Some(is) = is.filter(|is| is != was) {
            tracing::warn!(
                now = is,
                then = was,
                data_dir = %directory.display(),
                "--{flag} is ignored: the member was bootstrapped with another value"
            );
        }
    }
}
