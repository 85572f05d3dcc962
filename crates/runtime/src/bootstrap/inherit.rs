//! Makes the data directory of a member that continues the log of another Raft implementation, and reads that of a stopped member.
//!
//! Until [`claim`] has returned, the directory belongs to no member, and every step may be repeated.

use std::collections::{BTreeMap, BTreeSet};

use tenure_disk::RealDisk;
use tenure_raft::{Configuration, EntryId, Index, NodeId};
use tenure_replica::data_dir::names::{FIRST_CONFIGURATION_FILE, MEMBER_DIR};
use tenure_replica::data_dir::{first_configuration, identity};
use tenure_replica::inherit::{self, INHERITED_STATE, InheritedLog, InheritedState};
use tenure_replica::{Identity, MemberInfo, Start, State, StateMachine, prepare_log, recover};

use super::directories::Directories;
use super::join::Assignment;
use super::open::{self, Origin, log_options};
use crate::error::StartError;
use crate::options::Options;

/// Makes a state the member's only checkpoint. If the member has run, the state must contain all entries that it has applied.
pub fn write_state<M: StateMachine>(options: &Options, state: InheritedState<M>) -> Result<(), StartError> {
    let _lock = member_disk(options)?;
    Ok(inherit::write_state(Directories::of(options).checkpoint_disk()?, state)?)
}

/// Writes the log that follows the entry `start`, which is the last one of the state or an earlier one.
pub fn write_log(options: &Options, start: EntryId, log: &InheritedLog) -> Result<(), StartError> {
    assert!(!options.is_bootstrapped(), "the log of a member is never replaced");
    let _lock = member_disk(options)?;
    Ok(inherit::write_log(Directories::of(options).log_disk()?, log_options()?, start, log)?)
}

/// The place of a member in the predecessor's cluster.
pub struct Place {
    /// The id of the cluster.
    pub cluster_id: u64,
    /// The id of the member.
    pub member_id: NodeId,
    /// The members in the state that was written; empty for a member that joins without one.
    pub configuration: Configuration,
    /// For a member that joins, the members that it was told of.
    pub contacts: BTreeMap<NodeId, MemberInfo>,
}

/// Gives the directory its identity. The member is then started as usual, with a [`Predecessor`](crate::Predecessor).
pub fn claim<M: StateMachine>(options: &Options, place: Place) -> Result<(), StartError> {
    let Place { cluster_id, member_id, configuration, contacts } = place;
    let disk = member_disk(options)?;
    if configuration.is_empty() {
        prepare_log(&disk, Directories::of(options).log_disk()?, log_options()?)?;
    }
    let place = Assignment { cluster_id, member_id, initial_state: INHERITED_STATE, members: contacts };
    open::claim(options, &Origin::Inherits(place, configuration), M::name(), &disk).map(drop)
}

/// What a stopped member has.
pub struct Stopped<M> {
    /// Its ids.
    pub identity: Identity,
    /// The state after its whole log, whose end may not be committed.
    pub state: State<M>,
    /// The members at that point.
    pub configuration: Configuration,
    /// The last entry.
    pub last: EntryId,
    /// Whether that is still an entry of the predecessor, or the inherited state may not be the cluster's.
    pub follows_predecessor: bool,
}

/// Reads the data directory of a member that does not run. `machine` is in its initial state.
pub fn read_stopped<M: StateMachine>(options: &Options, machine: M) -> Result<Stopped<M>, StartError> {
    let (disk, directories) = (member_disk(options)?, Directories::of(options));
    let (identity, log_options) = (identity::read(&disk)?, log_options()?);
    prepare_log(&disk, directories.log_disk()?, log_options)?;
    super::log_owner::check(&directories.log_disk()?, identity)?;
    let first_configuration = first_configuration::load(&disk).map_err(|source| StartError::File {
        op: "read",
        path: options.data_dir.join(MEMBER_DIR).join(FIRST_CONFIGURATION_FILE),
        source,
    })?;
    let start = Start {
        identity,
        first_configuration: first_configuration.unwrap_or_default(),
        contacts: BTreeSet::new(),
        options: options.for_replica(identity.member_id),
        log_options,
        seed: 0,
    };
    let mut state = State::new(machine, Index(0));
    let mut recovery = recover(&start, &mut state, directories.log_disk()?, directories.checkpoint_disk()?)?;
    let (configuration, last) = (recovery.configuration().clone(), recovery.last());
    let is_unsettled = state.is_unsettled();
    recovery.apply_log(&mut state)?;
    let follows_predecessor = super::markers::initial_state(&disk)? == INHERITED_STATE
        && (is_unsettled || last.term < tenure_raft::Term::FENCE);
    Ok(Stopped { identity, state, configuration, last, follows_predecessor })
}

fn member_disk(options: &Options) -> Result<RealDisk, StartError> {
    Ok(RealDisk::open(options.data_dir.join(MEMBER_DIR))?)
}
