//! Creates the data directory of a member that continues the log of another Raft implementation
//! (the predecessor), and reads the data directory of a stopped member.
//!
//! Until [`claim`] has returned, the directory belongs to no member, and every step may be
//! repeated.

use std::collections::BTreeMap;

use tenure_raft::takeover::TERM_FENCE;
use tenure_raft::{Configuration, EntryId, Index, NodeId};
use tenure_replica::identity::{InitialState, LogDigest};
use tenure_replica::takeover::{self, InheritedLog, InheritedState};
use tenure_replica::{
    AnyMachine, Identity, IdentityError, MachineType, MemberInfo, MemberRecord, Start, State,
    recover,
};

use super::directories::Directories;
use super::directories::log_options;
use super::log_owner;
use super::open::new_record;
use crate::error::StartError;
use crate::options::Options;

/// Writes `state`, which was imported from another Raft implementation, as the member's only
/// checkpoint. If the member has run before, `state` must include all entries that the member has
/// applied.
///
/// # Errors
///
/// Fails if the data directory is in use, or cannot be written.
pub fn write_state(options: &Options, state: InheritedState) -> Result<(), StartError> {
    let _lock = Directories::new(options).member_disk()?;
    Ok(takeover::write_state(Directories::new(options).checkpoint_disk()?, state)?)
}

/// Writes a log that was taken over from another Raft implementation. Its first entry follows
/// `start`, which must not be later than the last entry included in the state passed to
/// `write_state`.
///
/// # Errors
///
/// Fails if the data directory is in use, or cannot be written.
pub fn write_log(options: &Options, start: EntryId, log: &InheritedLog) -> Result<(), StartError> {
    assert!(!options.is_bootstrapped(), "the log of a member is never replaced");
    let _lock = Directories::new(options).member_disk()?;
    let disk = Directories::new(options).log_disk()?;
    Ok(takeover::write_log(disk, log_options(options), start, log)?)
}

/// The identity that a member has in a cluster of another Raft implementation, and keeps when it
/// migrates to Tenure.
pub struct InheritedMember {
    /// The id of the cluster.
    pub cluster_id: u64,
    /// The id of the member.
    pub member_id: NodeId,
    /// The membership in the state that [`write_state`] has written; empty for a member that joins
    /// without a state.
    pub configuration: Configuration,
    /// For a member that joins, the member list that the cluster returned.
    pub contacts: BTreeMap<NodeId, MemberInfo>,
}

impl std::fmt::Debug for InheritedMember {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("InheritedMember").finish_non_exhaustive()
    }
}

/// Assigns the data directory to a member that migrates from another Raft implementation, by
/// writing the member's metadata file. The member is then started as usual, with a
/// [`Predecessor`](crate::unstable::Predecessor).
///
/// # Errors
///
/// Fails if the data directory is in use, or cannot be written.
pub fn claim(
    machine_type: &MachineType,
    options: &Options,
    inherited: InheritedMember,
) -> Result<(), StartError> {
    let InheritedMember { cluster_id, member_id, configuration, contacts } = inherited;
    let directories = Directories::new(options);
    let disk = directories.member_disk()?;
    if configuration.is_empty() {
        directories.prepare_log(false, log_options(options))?;
    }
    let mut record = new_record(machine_type, options, cluster_id, member_id, configuration);
    (record.history.initial_state, record.contacts) = (InitialState::Inherited, contacts);
    log_owner::record(&directories.log_disk()?, record.identity)?;
    Ok(record.save(&disk)?)
}

/// The data of a stopped member.
pub struct Stopped {
    /// The ids of the member, its cluster and its data directory.
    pub identity: Identity,
    /// The state after applying the whole log, including any uncommitted entries at its end.
    pub state: State,
    /// The membership at the end of the log.
    pub configuration: Configuration,
    /// The index and term of the last log entry.
    pub last: EntryId,
    /// The digest of the whole log; `None` if its history has no id yet.
    pub log: Option<LogDigest>,
    /// The digest of the entries that the member knew to be committed.
    pub committed: Option<LogDigest>,
    /// Whether a migration from another Raft implementation is unfinished: the last entry is still
    /// from a term of that implementation, or the state taken over from it has not been compared
    /// with the other members' states yet.
    pub follows_predecessor: bool,
}

impl std::fmt::Debug for Stopped {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Stopped").finish_non_exhaustive()
    }
}

/// Reads the data directory of a stopped member. `machine` must be in its initial state.
///
/// # Errors
///
/// Fails if the data directory is in use, belongs to no member, or cannot be recovered.
pub fn read_stopped(options: &Options, machine: AnyMachine) -> Result<Stopped, StartError> {
    let directories = Directories::new(options);
    let disk = directories.member_disk()?;
    let log_options = log_options(options);
    let record = MemberRecord::load(&disk)?
        .ok_or(IdentityError::Missing { path: directories.identity_file() })?;
    let identity = record.identity;
    let is_inherited = record.history.initial_state == InitialState::Inherited;
    directories.prepare_log(true, log_options)?;
    log_owner::check(&directories.log_disk()?, identity, options.option_names)?;
    let start =
        Start { record, options: options.for_replica(identity.member_id), log_options, seed: 0 };
    let mut state = State::new(machine, Index(0));
    let mut recovery =
        recover(&start, &mut state, directories.log_disk()?, directories.checkpoint_disk()?)?;
    let configuration = recovery.configuration().clone();
    let last = recovery.last();
    let log = recovery.digest_through(&state, last.index);
    let committed = recovery.digest_through(&state, recovery.commit_index());
    let is_unsettled = takeover::is_unsettled(&state);
    recovery.apply_log(&mut state)?;
    let follows_predecessor = is_inherited && (is_unsettled || last.term < TERM_FENCE);
    Ok(Stopped { identity, state, configuration, last, log, committed, follows_predecessor })
}
