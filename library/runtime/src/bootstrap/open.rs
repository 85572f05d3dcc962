//! Opens a member's data directory: determines which member it belongs to, and recovers its
//! content.

use std::pin::Pin;

use tenure_disk::{AnyDisk, clear_leftovers, keep_space};
use tenure_net::Url;
use tenure_net::tls::Tls;
use tenure_raft::{Configuration, Index, NodeId, Time};
use tenure_replica::identity::{BootstrapFlags, History, InitialState, owner_named_by};
use tenure_replica::{
    AnyMachine, CheckpointWorker, DatabaseError, FirstCheckpoint, IdentityError, MachineType,
    MemberInfo, MemberRecord, RecoveryError, Start, Started, State, recover,
};

use crate::bootstrap::directories::{Directories, log_options};
use crate::bootstrap::lost::{self, Loss};
use crate::bootstrap::rivals::Endpoint;
use crate::bootstrap::{force_new_cluster, join, log_owner};
use crate::error::{OptionsError, StartError};
use crate::failed_entry::load_refused;
use crate::options::Options;

/// A member that is ready to run.
pub(crate) struct Opened {
    pub(crate) started: Started<AnyDisk>,
    /// The directory that holds the member's metadata (`MemberRecord`).
    pub(crate) member_disk: AnyDisk,
}

/// Returns the persistent metadata of a member that has never been started.
pub(super) fn new_record(
    machine_type: &MachineType,
    options: &Options,
    cluster_id: u64,
    member_id: NodeId,
    founders: Configuration,
) -> MemberRecord {
    let mut record = MemberRecord::new(cluster_id, member_id, options.host.random(), founders);
    record.state_machine = state_machine_name(machine_type, options);
    record.flags = BootstrapFlags {
        token: options.token().to_owned(),
        cluster: options.initial_cluster.clone().unwrap_or_default(),
        peer_urls: texts(&options.advertised_urls().unwrap_or_default()).join(","),
    };
    record
}

/// Returns the state machine name that the member stores in its metadata and sends in handshakes.
/// If the process runs several Raft groups, the name includes the member's group: all groups have
/// the same addresses, so nothing else distinguishes their data directories.
fn state_machine_name(machine_type: &MachineType, options: &Options) -> String {
    let name = machine_type.name();
    match options.host.group() {
        Some(group) => format!("{name} in group {group}"),
        None => name,
    }
}

/// Builds the persistent metadata of a member that bootstraps a new cluster, from the options.
async fn founder_record(
    machine_type: &MachineType,
    options: &Options,
) -> Result<MemberRecord, StartError> {
    let founders = options.founders()?;
    founders.check_advertised(&options.advertised_urls()?).await?;
    Ok(new_record(
        machine_type,
        options,
        founders.cluster_id(),
        founders.own_id(),
        founders.configuration(),
    ))
}

/// Builds the persistent metadata of a member that was added to an existing cluster, after
/// requesting its id from the cluster. The metadata has no initial configuration: the member learns
/// the membership from the log.
async fn joiner_record(
    machine_type: &MachineType,
    options: &Options,
    tls: &Tls,
) -> Result<MemberRecord, StartError> {
    let found = join::find_assignment(
        &options.founders()?,
        &options.advertised_urls()?,
        &options.host,
        tls,
        options.option_names,
    )
    .await;
    let (member_id, cluster) = found.map_err(StartError::Join)?;
    let mut record =
        new_record(machine_type, options, cluster.cluster_id, member_id, Configuration::default());
    record.history = cluster.history;
    for member in cluster.members {
        let info =
            MemberInfo { name: member.name, peer_urls: member.peer_urls, ..MemberInfo::default() };
        record.contacts.insert(member.id, info);
    }
    Ok(record)
}

/// Builds the metadata with which a wiped member joins again under a new id, after its peers have
/// rejected its old identity. Returns `None` if the member was not rejected, if its directory
/// contains a checkpoint, a vote or an entry, or if the cluster has no new member at this address.
async fn rejoiner_record(
    machine_type: &MachineType,
    options: &Options,
    tls: &Tls,
) -> Result<Option<MemberRecord>, StartError> {
    let directories = Directories::new(options);
    let Some(refused) = MemberRecord::load(&directories.member_disk()?)?.filter(was_refused) else {
        return Ok(None);
    };
    if !directories.hold_nothing(log_options(options))? {
        return Ok(None);
    }
    match joiner_record(machine_type, options, tls).await {
        Ok(new) => Ok((new.identity.member_id != refused.identity.member_id).then_some(new)),
        Err(error) => {
            tracing::warn!(%error, "cannot join as a new member");
            Ok(None)
        }
    }
}

fn was_refused(record: &MemberRecord) -> bool {
    record.fault.is_some()
}

/// Creates the data directory of a member of a restored cluster. Every restore ends here.
///
/// `load` gets the empty checkpoint directory, and builds the state. `hash` identifies that state:
/// members reject each other unless they were restored with the same value.
///
/// # Errors
///
/// Fails if `load` does, if the data directory already has a member's data or cannot be written, or
/// if the options do not describe a valid initial cluster. A partly restored member does not start,
/// but the restore can be repeated.
pub async fn restore_member<E, F>(
    machine_type: &MachineType,
    options: &Options,
    hash: u64,
    load: impl FnOnce(AnyDisk) -> F,
) -> Result<(), E>
where
    E: From<StartError>,
    F: Future<Output = Result<FirstCheckpoint<AnyDisk>, E>>,
{
    let (disk, founders) =
        prepare_restore(machine_type, options, InitialState::Restored(hash)).await?;
    Ok(load(disk).await?.write(founders).map_err(StartError::from)?)
}

/// Creates the data directory of a restored member, except for its checkpoint. Returns the
/// checkpoint directory, and the configuration of the new cluster.
async fn prepare_restore(
    machine_type: &MachineType,
    options: &Options,
    initial_state: InitialState,
) -> Result<(AnyDisk, Configuration), StartError> {
    let directories = Directories::new(options);
    // A failed restore may be repeated, so a record is no obstacle if the member has never run and
    // has no checkpoint.
    if options.is_bootstrapped() {
        let has_run = MemberRecord::load(&directories.member_disk()?)?
            .is_none_or(|it| it.identity.incarnation > 0);
        if has_run
            || CheckpointWorker::has_checkpoint(&directories.checkpoint_disk()?)
                .map_err(RecoveryError::from)?
        {
            return Err(StartError::NotEmpty { data_dir: options.data_dir.clone() });
        }
    } else if options.host.exists(&directories.log) != Some(false)
        && tenure_wal::Wal::exists(&directories.log_disk()?)?
    {
        return Err(StartError::NotEmpty { data_dir: directories.log });
    }
    let mut record = founder_record(machine_type, options).await?;
    record.history.initial_state = initial_state;
    // Save the record first, so that an interrupted restore does not look like an empty directory.
    record.save(&directories.member_disk()?)?;
    directories.prepare_log(false, log_options(options))?;
    log_owner::record(&directories.log_disk()?, record.identity)?;
    Ok((directories.checkpoint_disk()?, record.founders))
}

/// Checks the format version of the data directory. Call this before any other use of it: only a
/// program that knows the format can tell which files are leftovers.
///
/// # Errors
///
/// Fails only if the identity file is intact and has another version. Other faults are reported
/// when the directory is opened.
pub fn check_format(options: &Options) -> Result<(), StartError> {
    if options.is_bootstrapped()
        && let Ok(disk) = Directories::new(options).member_disk()
        && let Err(error @ IdentityError::Version { .. }) = MemberRecord::load(&disk)
    {
        return Err(error.into());
    }
    Ok(())
}

/// Forces a new cluster as a start with `Options::force_new_cluster` does, but does not run the
/// member. The new history replaces the member's own, and also `replaced`.
///
/// # Errors
///
/// Fails if that start would fail. After [`StartError::OthersRun`], the data is unchanged.
pub async fn force(
    options: &Options,
    machine: AnyMachine,
    replaced: &History,
) -> Result<(), StartError> {
    open(options, machine, &Endpoint::bind(options).await?, Some(replaced)).await.map(drop)
}

/// Opens the data directory and recovers its content. With `replaced`, acts like [`force`] first.
pub(crate) async fn open(
    options: &Options,
    machine: AnyMachine,
    endpoint: &Endpoint,
    replaced: Option<&History>,
) -> Result<Opened, StartError> {
    let machine_type = machine.machine_type();
    check_format(options)?;
    if !options.is_bootstrapped() {
        // A refused start must not leave a data directory, which would prevent an import.
        State::check_unused(&machine).map_err(RecoveryError::from)?;
    }
    if options.replace_if_lost
        && State::check_unused(&machine).is_ok()
        && let Some(loss) = lost::detect(options, &endpoint.tls).await?
    {
        return Box::pin(open_replacement(options, machine, endpoint, loss)).await;
    }
    let new = match (options.is_bootstrapped(), options.join_existing) {
        (true, true) => rejoiner_record(machine_type, options, &endpoint.tls).await?,
        (true, false) => None,
        (false, true) => Some(joiner_record(machine_type, options, &endpoint.tls).await?),
        (false, false) => Some(founder_record(machine_type, options).await?),
    };
    let directories = Directories::new(options);
    let log_options = log_options(options);
    let is_new = new.is_some();
    let member_disk = directories.member_disk()?;
    let path = &directories.member;
    let file = |op| move |source| StartError::File { op, path: path.clone(), source };
    clear_leftovers(&member_disk).map_err(file("remove temporary files in"))?;
    CheckpointWorker::clear_leftovers(&directories.checkpoint_disk()?)
        .map_err(RecoveryError::from)?;
    let has_checkpoint = CheckpointWorker::has_checkpoint(&directories.checkpoint_disk()?)
        .map_err(RecoveryError::from)?;
    let missing = || IdentityError::Missing { path: directories.identity_file() };
    let mut record = match (MemberRecord::load(&member_disk)?, new) {
        (stored, Some(new)) if !has_checkpoint && stored.as_ref().is_none_or(was_refused) => new,
        (stored, _) => stored.ok_or_else(missing)?,
    };
    let has_new_flag = options.force_new_cluster && !record.was_forced && !is_new;
    let is_forcing = has_new_flag || replaced.is_some() || record.is_forcing;
    if options.force_new_cluster && record.was_forced {
        warn_of_stale_flag(options);
    } else if record.was_forced && record.fault.is_some() {
        // `check` rejects this start below, but it must still count as a start without the flag.
        record.was_forced = false;
        record.save(&member_disk)?;
    }
    check(
        machine_type,
        options,
        &record,
        &state_machine_name(machine_type, options),
        is_forcing,
        has_checkpoint,
    )?;

    // Reserve the space before the record is saved, so that later starts do not need more space
    // than is available.
    keep_space(&member_disk).map_err(file("reserve space in"))?;
    directories.with_space(|| directories.prepare_log(!is_new, log_options))?;
    if !is_new {
        log_owner::check(&directories.log_disk()?, record.identity, options.option_names)?;
    }
    record.was_forced = options.force_new_cluster && !is_forcing;
    record.begin_incarnation(options.host.random());
    directories.with_space(|| {
        log_owner::record(&directories.log_disk()?, record.identity)?;
        Ok(record.save(&member_disk)?)
    })?;

    let id = record.identity.member_id;
    let seed = options.host.random();
    let mut start = Start { record, options: options.for_replica(id), log_options, seed };
    if machine_type.has_safeguards {
        let refused = load_refused(&member_disk, options.entry_to_skip()?, is_forcing);
        start.options.refused = refused.map_err(file("record a refused entry in"))?;
    }
    let mut state = State::new(machine, Index(0));
    if is_forcing {
        state = force_new_cluster::remove_other_members(
            options,
            &directories,
            &member_disk,
            &mut start,
            state,
            endpoint,
            replaced,
        )
        .await?;
    }
    keep_space(&member_disk).map_err(file("reserve space in"))?;
    let recovery = directories.with_space(|| {
        Ok(recover(&start, &mut state, directories.log_disk()?, directories.checkpoint_disk()?)?)
    });
    if let Err(StartError::Recovery(RecoveryError::Database(DatabaseError::Missing { .. }))) =
        recovery
        && options.replace_if_lost
    {
        drop(member_disk);
        let loss = Loss::Database(start.record.identity);
        return Box::pin(open_replacement(options, state.into_machine(), endpoint, loss)).await;
    }
    let recovery = recovery?;
    check_owner(options, recovery.configuration(), id)?;
    warn_of_new_name(options, recovery.configuration(), id);
    let started = recovery.start(start, state, Time(0));
    warn_at_start(&started);
    Ok(Opened { started, member_disk })
}

/// Logs what recovery has repaired, and what it could not check.
fn warn_at_start(started: &Started<AnyDisk>) {
    if let Some(torn) = &started.torn_tail {
        tracing::warn!(
            segment = %torn.segment.display(),
            offset = torn.offset,
            "truncated a torn write at the end of the WAL"
        );
    }
    let opaque = started.replica.machine_type().opaque_paths();
    if !opaque.is_empty() {
        tracing::warn!(
            paths = opaque.join(", "),
            "changes to these opaque types are not checked at the start: see \
             StateMachine::command_level"
        );
    }
}

/// Has the member replaced, and joins its cluster.
async fn open_replacement(
    options: &Options,
    machine: AnyMachine,
    endpoint: &Endpoint,
    loss: Loss,
) -> Result<Opened, StartError> {
    lost::replace(options, &endpoint.tls, loss).await?;
    let joining = options.clone().join_existing(true).replace_if_lost(false);
    open_boxed(&joining, machine, endpoint).await
}

/// Calls [`open`] through a named type, which the recursion needs.
fn open_boxed<'a>(
    options: &'a Options,
    machine: AnyMachine,
    endpoint: &'a Endpoint,
) -> Pin<Box<dyn Future<Output = Result<Opened, StartError>> + Send + 'a>> {
    Box::pin(open(options, machine, endpoint, None))
}

/// Checks that a member may be started, given `record`, the metadata in its data directory.
/// Bootstrap options that differ from the stored ones are ignored with a warning.
fn check(
    machine_type: &MachineType,
    options: &Options,
    record: &MemberRecord,
    state_machine: &str,
    is_forcing: bool,
    has_checkpoint: bool,
) -> Result<(), StartError> {
    let data_dir = options.data_dir.clone();
    let names = options.option_names;
    match &record.fault {
        Some(fault) if is_forcing && fault.leaves_data() => {}
        Some(fault) => return Err(StartError::Refused { fault: fault.clone(), data_dir, names }),
        None => {}
    }
    if record.state_machine != state_machine {
        let found = record.state_machine.clone();
        let own = state_machine.to_owned();
        return Err(StartError::OtherStateMachine { data_dir, found, own });
    }
    if matches!(record.history.initial_state, InitialState::Restored(_))
        && !record.founders.is_empty()
        && !has_checkpoint
    {
        return Err(StartError::RestoreIncomplete { data_dir });
    }
    if options.members_have_moved {
        return Ok(());
    }
    // The others would form a second cluster with empty databases, and acknowledge writes.
    let is_first_start = has_checkpoint && record.identity.incarnation == 0;
    if machine_type.has_database
        && is_first_start
        && options.founders()?.cluster_id() != record.identity.cluster_id
    {
        let rule = "the first start needs the same members as the import or the restore: add other \
                    members afterwards";
        return Err(OptionsError::Invalid(rule).into());
    }
    let peer_urls =
        options.initial_advertise_peer_urls.as_deref().map(|urls| texts(urls).join(","));
    for (option, was, is) in [
        (names.initial_cluster, &record.flags.cluster, &options.initial_cluster),
        (names.initial_cluster_token, &record.flags.token, &options.initial_cluster_token),
        (names.initial_advertise_peer_urls, &record.flags.peer_urls, &peer_urls),
    ] {
        // An option that is not set does not count as a difference.
        if let Some(is) = is.as_ref().filter(|is| *is != was) {
            tracing::warn!(
                now = is,
                then = was,
                data_dir = %data_dir.display(),
                "{option} is ignored: the member was bootstrapped with another value"
            );
        }
    }
    Ok(())
}

/// Fails if the name and peer URLs in the options belong to a different member than the data
/// directory does.
fn check_owner(options: &Options, members: &Configuration, id: NodeId) -> Result<(), StartError> {
    let urls = texts(&options.advertised_urls().unwrap_or_default());
    let Some(other) = owner_named_by(members, id, &options.name, &urls) else { return Ok(()) };
    let [owner, named] = [id, other].map(|id| {
        format!("{:?} ({:x})", MemberInfo::from_configuration(members, id).name, id.as_u64())
    });
    let data_dir = options.data_dir.clone();
    Err(StartError::OtherMember { data_dir, owner, named, names: options.option_names })
}

/// Logs that the option `force_new_cluster` is still set after it has taken effect.
fn warn_of_stale_flag(options: &Options) {
    tracing::warn!(
        "{} is ignored: it was already set at the previous start; members added since are \
             kept. It should be removed. If a majority is lost again, start this member without \
             it, and then with it",
        options.option_names.force_new_cluster
    );
}

/// Logs a change of the member's name, which is often the first sign that its settings were lost.
fn warn_of_new_name(options: &Options, members: &Configuration, id: NodeId) {
    let then = MemberInfo::from_configuration(members, id).name;
    if !then.is_empty() && then != options.name {
        tracing::warn!(
            now = options.name,
            then,
            data_dir = %options.data_dir.display(),
            "the member had another name, and is renamed. If {} was lost, check the other \
             settings too, such as addresses and certificates",
            options.option_names.name
        );
    }
}

fn texts(urls: &[Url]) -> Vec<String> {
    let mut texts: Vec<String> = urls.iter().map(Url::to_string).collect();
    texts.sort();
    texts
}
