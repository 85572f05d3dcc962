//! The trait that an application implements. Only Tenure's own server implements its hidden items,
//! which may change in any release.

mod database;

use std::collections::BTreeSet;
use std::io;

use bytes::Bytes;
use tenure_codec::{Codec, Shape};
use tenure_raft::{ClusterTime, Term};

pub use self::database::{Batch, Database, DatabaseMethods, InvalidCommand, Transaction};
use super::context::{ClusterEvent, Context};
use super::files::SnapshotFiles;
use super::sessions::Sessions;
use super::snapshot::{SnapshotReader, SnapshotWriter};
use super::wall_time::WallTime;

/// A deterministic state machine. Every member applies the same commands in the same order, so all
/// have the same state.
///
/// Three methods are required: [`apply`](Self::apply), [`save`](Self::save) and
/// [`load`](Self::load). The macro `serde_snapshots!` generates the last two. The defaults of the
/// other methods suit a small state in memory. For a state on disk, implement
/// [`Database`](crate::Database) instead.
///
/// The methods may block, but not through tokio: they are called within a runtime, where `block_on`
/// and `blocking_send` panic.
#[expect(unused_variables, reason = "the defaults ignore their arguments")]
pub trait StateMachine: Send + Sized + 'static {
    /// A request to change the state, as stored in the log.
    type Command: Codec + Send;
    /// The result of a command, which is returned only to the proposer. A
    /// [session](Self::SESSIONS) also stores the output of its last command.
    type Output: Send;
    /// The type of the events that `apply` passes to [`Context::notify`], or `()` if there are
    /// none.
    type Event: Send + Sync + 'static;

    /// The highest feature level that this release implements, from 1. Raise it in every release
    /// that changes the commands, the state or the behaviour of `apply`.
    ///
    /// The cluster has a level too, which rises at a log entry once every member runs a release
    /// with a higher level. Until then any member can be rolled back, so a release has to behave
    /// like the previous release while [`Context::feature_level`] is below its own level.
    ///
    /// With serde, a release may add variants, and fields that have a default. The replica handles
    /// the transition:
    ///
    /// - Until the level rises, new fields are omitted from commands and snapshots. A command that
    ///   sets a new field to a value other than its default, or has a new variant, fails with
    ///   [`Failure::Unsupported`](crate::Failure::Unsupported).
    /// - When the level rises, the new fields of the state are reset to their defaults on all
    ///   members, and [`on_upgrade`](Self::on_upgrade) is called.
    /// - A release that removes, renames or retypes a field or variant, or adds one without raising
    ///   this constant, does not start.
    ///
    /// For the state, this requires `serde_snapshots!`. In [opaque types](crate::opaque_paths) only
    /// the values can be checked: a release stops when it reads a field that it would lose, and
    /// commands need a [`command_level`](Self::command_level). Types that are encoded by hand must
    /// use `command_level` and [`SnapshotWriter::feature_level`] to stay compatible.
    const FEATURE_LEVEL: u8 = 1;

    /// Whether the machine has client sessions and idempotency keys, with which a command can be
    /// retried without being applied twice (thesis §6.3). Proposals outside a session are not
    /// affected.
    const SESSIONS: Sessions<Self::Output> = Sessions::DISABLED;

    /// Applies a committed command.
    ///
    /// The new state and the output must depend only on the old state, the command, and the index,
    /// term, times, seed and levels in `context`: not on a clock, random numbers, the iteration
    /// order of a hash table or the environment. To reject a command, return an error as its
    /// output. A panic stops the member. The log is kept, so a corrected program continues from it,
    /// or the operator has the entry skipped.
    fn apply(
        &mut self,
        context: &mut Context<Self::Event>,
        command: &Self::Command,
    ) -> Self::Output;

    /// Writes a snapshot of the whole state (paper §7). The method runs on a background thread.
    /// Raft continues meanwhile, but commands and reads wait, unless the machine implements
    /// [`fork`](Self::fork).
    ///
    /// # Errors
    ///
    /// An error stops the member, unless it comes from `out` and means that the disk is full.
    fn save(&self, out: &mut SnapshotWriter<'_>) -> io::Result<()>;

    /// Replaces the whole state with a snapshot that [`save`](Self::save) wrote, possibly on
    /// another member. The method must read `input` to its end.
    ///
    /// # Errors
    ///
    /// An error stops the member, or keeps it from starting. The member's files are kept.
    fn load(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()>;

    /// Returns the lowest feature level whose release decodes this command and gives it the same
    /// meaning. The command is rejected until the cluster has that level.
    ///
    /// With `None`, the level is derived from the serde types. That is impossible for a value of an
    /// [opaque type](crate::opaque_paths), so a command with such a value is rejected until the
    /// cluster has the level of this release. A command that is encoded by hand defaults to
    /// level 1.
    ///
    /// Older members trust the level, and ignore new fields in opaque types. Match without `_` and
    /// `..`, so that the compiler points here when a variant or a field is added.
    fn command_level(command: &Self::Command) -> Option<u8> {
        None
    }

    /// Migrates the state after the cluster's level has risen to [`Context::feature_level`].
    ///
    /// The method is called once for each level from 2 on, even in a new cluster, at the same entry
    /// on all members. It must be deterministic like [`apply`](Self::apply).
    ///
    /// # Errors
    ///
    /// The leader first tries the migration on its own state, and undoes it. After an error or a
    /// panic in that trial, the cluster stays at its level, and the leader tries again later. Any
    /// other error stops the member, also in a new cluster, which has no level to stay at.
    fn on_upgrade(&mut self, context: &mut Context<Self::Event>) -> io::Result<()> {
        Ok(())
    }

    /// Returns a checksum of the definition of the initial state, followed by one of each migration
    /// up to [`FEATURE_LEVEL`](Self::FEATURE_LEVEL). By default there are none.
    ///
    /// The cluster records the checksums of the levels that it reaches. A release with other
    /// checksums for those levels does not start, because it would replay the log differently.
    fn migration_checksums() -> Vec<u64> {
        Vec::new()
    }

    /// Returns an independent copy of the state machine, or `None` if copying is not cheap.
    ///
    /// Implement it only if a copy takes microseconds, because the state is built from `Arc`s or
    /// persistent data structures. Snapshots and slow commands then use the copy, and do not block
    /// reads.
    fn fork(&self) -> Option<Self> {
        None
    }

    /// Returns the cluster time (see [`Context::time`]) at which the leader should call
    /// [`on_timer`](Self::on_timer), or `None` if no timer is set.
    ///
    /// While a timer is set, the leader appends an entry at least every second, so that a restart
    /// of all members sets the cluster time back by at most a second.
    ///
    /// While commands wait in a queue, the timer fires late by that wait, up to 40 minimum election
    /// timeouts, so that it does not overtake a command that postpones it.
    fn next_timer(&self) -> Option<ClusterTime> {
        None
    }

    /// Returns the command that the leader proposes when the timer has expired.
    ///
    /// Applying the command must move or remove the timer, or it is proposed again and again. Other
    /// commands may be applied first, so `apply` must check against [`Context::time`] that the work
    /// is still due.
    ///
    /// `now` trails the cluster time while timers fire late. To spare the deadlines in between,
    /// let the command name `now`, or the items that were due by then.
    fn on_timer(&self, now: ClusterTime) -> Option<Self::Command> {
        None
    }

    /// Returns the [wall-clock time](Context::wall_time) at which the leader should call
    /// [`on_wall_timer`](Self::on_wall_timer), or `None` if no such timer is set.
    ///
    /// Unlike the timer in cluster time, this one keeps running during an outage. It does not fire
    /// at library level 1.
    fn next_wall_timer(&self) -> Option<WallTime> {
        None
    }

    /// Like [`on_timer`](Self::on_timer), for the wall-clock timer. `apply` must check against
    /// [`Context::wall_time`] that the work is still due.
    fn on_wall_timer(&self, now: WallTime) -> Option<Self::Command> {
        None
    }

    /// See [`Database::timer_failure`].
    #[doc(hidden)]
    fn timer_failure(&self) -> Option<&str> {
        None
    }

    /// Returns a hash of the state, or `None` if the machine maintains none.
    ///
    /// The members compare their hashes every 1,024 entries, and within 30 seconds of any command.
    /// A member whose hash differs from a quorum's stops. The method runs on the thread that
    /// applies commands, so a large state should maintain its hash incrementally.
    ///
    /// With `None` and `serde_snapshots!`, the members hash their whole serialized states instead,
    /// at most every 30 seconds. Any other machine without a hash is not checked.
    fn state_hash(&self) -> Option<u64> {
        None
    }

    /// Returns a hash that takes as long as a snapshot. `serde_snapshots!` implements it.
    #[doc(hidden)]
    fn snapshot_hash(&self) -> Option<u64> {
        None
    }

    /// Returns the name of the state machine. Members with different names reject each other, and
    /// each other's data directories and backups.
    ///
    /// The default is the name of the type, without its module and parameters. Override it before
    /// you rename the type.
    fn name() -> String {
        short_type_name::<Self>()
    }

    /// The schema that `load` can decode, if known. `serde_snapshots!` implements it.
    #[doc(hidden)]
    fn state_shape() -> Shape {
        Shape::default()
    }

    // ---- Slow commands --------------------------------------------------------------------------

    /// Whether a command may take more than about a millisecond. Such a command, and the commands
    /// queued after it, are applied on a background thread, so that heartbeats are not delayed.
    fn is_slow(&self, command: &Self::Command) -> bool {
        false
    }

    /// Applies a command on the background thread, in place of [`StateMachine::apply`].
    ///
    /// # Errors
    ///
    /// If a read fails, the method must return the error and leave the state unchanged. Apply then
    /// pauses while Raft continues, until a retry succeeds or the leader has sent a snapshot that
    /// covers the command.
    fn try_apply(
        &mut self,
        context: &mut Context<Self::Event>,
        command: &Self::Command,
    ) -> io::Result<Self::Output> {
        Ok(self.apply(context, command))
    }

    // ---- Unstable: databases --------------------------------------------------------------------

    /// The methods of a machine that implements [`Database`](crate::Database).
    #[doc(hidden)]
    const DATABASE: Option<DatabaseMethods<Self>> = None;

    /// Whether the machine implements [`Database`](crate::Database).
    #[doc(hidden)]
    const HAS_DATABASE: bool = Self::DATABASE.is_some();

    // ---- Unstable: incremental snapshots --------------------------------------------------------

    /// The current version of the state, such as a revision or the index of the last command. This
    /// cursor must never decrease, and must be the same on all members after the same entry. Its
    /// 128 bits have room for two counters.
    #[doc(hidden)]
    fn cursor(&self) -> u128 {
        0
    }

    /// Writes the changes made after the version `since`, an earlier value of `cursor`. An error
    /// stops the member.
    #[doc(hidden)]
    fn save_changes(&self, since: u128, out: &mut SnapshotWriter<'_>) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Applies the changes that [`save_changes`](Self::save_changes) wrote. The state is at that
    /// call's version `since` or later, so it may already contain some of the changes. An error
    /// stops the member.
    #[doc(hidden)]
    fn load_changes(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()> {
        Err(io::Error::other("the snapshot is incremental, and the state machine is not"))
    }

    /// Whether the changes after `since` are known, including deletions. If not, the whole state is
    /// saved.
    #[doc(hidden)]
    fn can_save_changes(&self, since: u128) -> bool {
        false
    }

    /// Estimates the number of bytes that [`save_changes`](Self::save_changes) would write. The
    /// estimate determines when incremental snapshots are merged.
    #[doc(hidden)]
    fn changes_bytes(&self, since: u128) -> u64 {
        0
    }

    /// Lets the machine stop tracking the changes up to the version `through`, a value of `cursor`.
    /// They will not be requested again. This must not affect outputs or the state hash.
    #[doc(hidden)]
    fn forget_changes(&mut self, through: u128) {}

    // ---- Unstable: immutable files that snapshots share -----------------------------------------

    /// Creates and removes files, on the background thread, before a snapshot is saved. `files` are
    /// those of the previous snapshot. The snapshot may still fail, so the machine must not rely on
    /// a new file before [`open_files`](Self::open_files).
    #[doc(hidden)]
    fn save_files(&mut self, files: &mut dyn SnapshotFiles) -> io::Result<()> {
        Ok(())
    }

    /// Switches the machine to the given files. Called on the background thread when a snapshot has
    /// become durable, and before a snapshot is loaded. An error stops the member.
    #[doc(hidden)]
    fn open_files(&mut self, files: &dyn SnapshotFiles) -> io::Result<()> {
        Ok(())
    }

    /// Switches this machine to the files of a new snapshot. `saved` is the copy of this machine
    /// (from `fork`) that has written the snapshot and opened its files. This machine may have
    /// applied more commands since the copy was made.
    #[doc(hidden)]
    fn adopt_files(&mut self, saved: &Self) {}

    /// The memory that the next snapshot would free by moving data to files, in bytes. A snapshot
    /// is taken when this reaches the option `max_unsaved_bytes`.
    #[doc(hidden)]
    fn unsaved_bytes(&self) -> u64 {
        0
    }

    /// Estimates the number of bytes that the next [`save_files`](Self::save_files) writes. The
    /// member reserves that much disk space.
    #[doc(hidden)]
    fn new_files_bytes(&self) -> u64 {
        self.unsaved_bytes()
    }

    /// Whether a snapshot should be taken even if the cluster is idle, because
    /// [`save_files`](Self::save_files) has work to do, such as reclaiming space. Called often.
    #[doc(hidden)]
    fn needs_snapshot(&self) -> bool {
        false
    }

    // ---- Unstable: repairs from other members ---------------------------------------------------

    /// Returns a request for the data that is damaged on this member, or `None` if nothing is
    /// damaged. Requests are sent to all other members until this returns `None`. Called often.
    ///
    /// `attempt` counts the requests. The machine can use it to vary them, so that data which no
    /// member has does not block the repair of other data.
    #[doc(hidden)]
    fn repair_request(&self, attempt: u64) -> Option<Bytes> {
        None
    }

    /// Returns the response to another member's request, or `None` if this member has none of the
    /// data. Called on the background thread. Keep requests and responses to about a megabyte.
    #[doc(hidden)]
    fn serve_repair(&self, request: &Bytes) -> Option<Bytes> {
        None
    }

    /// Repairs the state from a response, which may be late or duplicated. Returns whether anything
    /// was repaired. This must not affect outputs or the state hash.
    #[doc(hidden)]
    fn repair(&mut self, response: &Bytes) -> bool {
        false
    }

    // ---- Unstable: extending timers -------------------------------------------------------------

    /// The ids of the timers that a command may create or end, such as leases.
    #[doc(hidden)]
    fn timers_at_stake(command: &Self::Command) -> Vec<i64> {
        Vec::new()
    }

    /// Returns what the leader can promise for a command of `Replica::extend_timers`, which it has
    /// just appended at the time `now`. Entries that this state lacks may create or end the timers
    /// `at_stake`. The promise must hold even if a new term begins without the command.
    #[doc(hidden)]
    fn promise(
        &self,
        command: &Self::Command,
        now: ClusterTime,
        feature_level: u8,
        at_stake: &BTreeSet<i64>,
    ) -> Option<Bytes> {
        None
    }

    // ---- Unstable: the quota and disk space -----------------------------------------------------

    /// The approximate size of the state in bytes, which is compared with the option `quota_bytes`.
    /// Called often.
    #[doc(hidden)]
    fn size_bytes(&self) -> u64 {
        0
    }

    /// An upper estimate of the size of a whole snapshot, in bytes. The member reserves that much
    /// disk space. Called often.
    #[doc(hidden)]
    fn snapshot_bytes(&self) -> u64 {
        self.size_bytes()
    }

    /// Whether a command is rejected while no quorum has disk space. Return false for commands that
    /// free space.
    #[doc(hidden)]
    fn needs_space(command: &Self::Command) -> bool {
        true
    }

    /// Returns a substitute to propose for a command that would be rejected for lack of space, such
    /// as a lookup of the result of an earlier attempt. With `None`, the command is rejected.
    #[doc(hidden)]
    fn without_space(command: &Self::Command) -> Option<Self::Command> {
        None
    }

    // ---- Unstable: hooks for Tenure's own server ------------------------------------------------

    /// The methods with which a simulator clones a replica of this machine.
    #[doc(hidden)]
    const CLONE: Option<CloneMethods<Self>> = None;

    /// The method that responds to a retry, for a machine that has idempotency keys without
    /// [`SESSIONS`](Self::SESSIONS). The entry of each key then carries its `KeyLimits`.
    #[doc(hidden)]
    const REPLAY: Option<ReplayMethod<Self>> = None;

    /// Whether commands carry the leader's [wall-clock time](Context::wall_time), for which the
    /// leader copies each of them.
    #[doc(hidden)]
    const HAS_WALL_CLOCK: bool = true;

    /// Whether the members try migrations first, compare their states by time, and record the entry
    /// at which the machine fails. The server ships with its only machine, and does without.
    #[doc(hidden)]
    const HAS_SAFEGUARDS: bool = true;

    /// Whether the members stop at a [`ClusterEvent::Disagreement`]. If not, `advance` handles it.
    #[doc(hidden)]
    const STOPS_ON_DISAGREEMENT: bool = true;

    /// Applies an entry that has no command for the state machine. The method must be
    /// deterministic.
    #[doc(hidden)]
    fn advance(&mut self, context: &mut Context<Self::Event>, event: ClusterEvent<'_>) {}

    /// Called when this member is forced to become the only member of its cluster, in `term`.
    /// Writes that the other members had acknowledged may be lost.
    #[doc(hidden)]
    fn on_forced(&mut self, term: Term) {}

    /// Whether a leader accepts a command that another member has forwarded.
    #[doc(hidden)]
    fn is_valid(command: &Self::Command) -> bool {
        true
    }

    /// Returns the hashes of the state that the members compare in a migration from etcd, to choose
    /// the state that the cluster continues with.
    #[doc(hidden)]
    fn digest(&self) -> Digest {
        let hash = self.state_hash().unwrap_or(0);
        Digest { hash, data_hash: hash, rank: 0 }
    }

    /// Returns a command that records the leader's quota in the state, if one is needed. A leader
    /// proposes at most one such command in its term.
    #[doc(hidden)]
    fn leader_command(&self, quota_bytes: Option<u64>) -> Option<Self::Command> {
        None
    }

    /// Whether the leader permits a membership change that was requested with these credentials.
    #[doc(hidden)]
    fn may_change_members(&self, credentials: Option<&[u8]>) -> bool {
        true
    }
}

/// A function that returns the output for a retry of a command, from the current state and the
/// bytes that the first attempt has passed to `Context::keep_output`.
pub type ReplayMethod<M> =
    fn(&M, &<M as StateMachine>::Command, &Bytes) -> <M as StateMachine>::Output;

/// The implementations of `Clone` for a machine and its outputs.
#[derive(Debug)]
pub struct CloneMethods<M: StateMachine> {
    /// Clones the machine.
    pub machine: fn(&M) -> M,
    /// Clones an output.
    pub output: fn(&M::Output) -> M::Output,
}

/// Returns the name of a type, without its module and parameters.
fn short_type_name<T>() -> String {
    let path = std::any::type_name::<T>().split('<').next().unwrap_or_default();
    path.rsplit("::").next().unwrap_or(path).to_owned()
}

/// The hashes of a state that was imported from etcd in a migration. The members compare their
/// digests to choose the state that all continue with. Applying an entry without a command must not
/// change the digest.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Digest {
    /// The hash of the whole state.
    pub hash: u64,
    /// The hash of the state's essential data. A member's data is replaced only if a quorum agrees
    /// on different data. Members that agree on the data copy the rest of the state from one of
    /// them.
    pub data_hash: u64,
    /// The tie-breaker among states with the same `data_hash`: if equally many members' etcd
    /// databases have led to each state, the state with the higher rank is chosen.
    pub rank: u64,
}
