//! Creates a cluster from a state that already exists.

use tenure_disk::AnyDisk;
use tenure_raft::Term;
use tenure_replica::{
    Database, FirstCheckpoint, LibraryLevel, MachineType, StateMachine, WallTime,
};

use crate::bootstrap::open::restore_member;
use crate::error::{OptionsError, StartError};
use crate::options::Options;

/// Creates the data directory of a new cluster of one member, whose first state is that of
/// `machine`. Start the member as usual, and then [add](crate::Member::add_member) the others,
/// which receive the state from it.
///
/// [A database](crate::Database) is not copied: it gets a receipt, and becomes the
/// member's own. Nothing else may write to it from then on.
///
/// The state must have the machine's [feature level](StateMachine::FEATURE_LEVEL). If it still
/// needs upgrades, import it with [`max_feature_level`](Options::max_feature_level()) set to its
/// level.
///
/// ```
/// # use tenure_runtime::{Member, Options, StateMachine};
/// # async fn run<M: StateMachine>(open: fn() -> M) -> Result<(), Box<dyn std::error::Error>> {
/// let options = Options::new("a", "a.data", "a=http://10.0.0.1:7000");
/// tenure_runtime::import(&options, open()).await?;
/// let member = Member::start(options, open()).await?;
/// member.add_member("http://10.0.0.2:7000").await?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
///
/// Fails if the options name further members, if the directory already holds a member's data, or if
/// the database belongs to a cluster: see [`adopt`]. An interrupted import can be repeated.
pub async fn import<M: StateMachine>(options: &Options, machine: M) -> Result<(), StartError> {
    check_alone(options)?;
    let own = options.clone();
    let id = options.host.random();
    let level = options.max_feature_level;
    let set_library_level = library_level_of::<M>(options);
    let load = async move |disk| {
        let first = FirstCheckpoint::import(disk, machine.into(), Term(0), id)?;
        Ok(set_library_level(first.at_feature_level(level)))
    };
    options
        .host
        .off_thread(async move { restore_member(MachineType::of::<M>(), &own, id, load).await })
        .await
}

/// Like [`import`], for the database of a cluster whose data directories are all lost.
///
/// **The database may lack acknowledged writes**: all since its last checkpoint. Compare it with
/// the other members' databases and with the newest backup, and stop all old members first.
///
/// As after a [`restore`](crate::restore), indexes and terms continue far above the old ones, and
/// the cluster time continues from the last command. Old sessions have expired. If version 0.1
/// has made the last write, its time and its term are not known, and count as 0.
///
/// The idempotency keys are lost. So that no retry is applied twice, commands with a key fail with
/// [`Failure::KeysLost`](crate::Failure::KeysLost) until the keys' expiry has passed on the wall
/// clock. It counts from the database's last write, or from this call if version 0.2 has made that.
///
/// # Errors
///
/// Fails if the options name further members, if the directory already holds a member's data, or if
/// the database has no verified state of a cluster. An interrupted call can be repeated.
pub async fn adopt<D: Database>(options: &Options, database: D) -> Result<(), StartError> {
    check_alone(options)?;
    let own = options.clone();
    let id = options.host.random();
    let level = options.max_feature_level;
    let set_library_level = library_level_of::<D>(options);
    let load = async move |disk| {
        Ok(set_library_level(FirstCheckpoint::adopt(disk, database.into(), id, level)?))
    };
    options
        .host
        .off_thread(async move { restore_member(MachineType::of::<D>(), &own, id, load).await })
        .await
}

/// Returns the function that gives a new cluster the library level which it would rise to, so that
/// its first command already has that level's guarantees.
fn library_level_of<M: StateMachine>(
    options: &Options,
) -> impl FnOnce(FirstCheckpoint<AnyDisk>) -> FirstCheckpoint<AnyDisk> + use<M> {
    let is_limited = options.max_library_level < LibraryLevel::LATEST.0
        || options.max_feature_level < M::FEATURE_LEVEL;
    let now = WallTime(0).after(options.host.unix_time());
    move |first| if is_limited { first } else { first.at_latest_library_level(now) }
}

/// Refuses several founders, which would each bring their own copy: nothing could prove them equal.
fn check_alone(options: &Options) -> Result<(), StartError> {
    options.check()?;
    if options.founders()?.others_urls().next().is_some() {
        let rule = "an import creates a cluster of one member: add the others after its start";
        return Err(OptionsError::Invalid(rule).into());
    }
    Ok(())
}
