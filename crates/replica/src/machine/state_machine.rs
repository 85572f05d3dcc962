//! The trait that an application implements.

use std::io::{self, Read, Write};

use bytes::Bytes;
use tenure_raft::{ClusterTime, Index};

use super::codec::Codec;
use super::context::{ClusterEvent, Context};
use super::files::SnapshotFiles;
use crate::Options;

/// A deterministic state machine. Every member applies the same commands in the same order, so all have the same state.
///
/// Three methods are required: [`apply`](Self::apply), [`save`](Self::save) and [`load`](Self::load). The others have
/// defaults that suit a small state in memory.
///
/// The methods may block, but not by way of tokio: the threads that call them have a runtime, so `block_on` and `blocking_send` panic there.
///
/// # Large states
///
/// The machine does not have to be `Clone`. To be saved, it is moved to a background thread: Raft goes on, but commands and
/// reads wait until it is back. A machine that can be copied cheaply, because it is built from `Arc`s or persistent data
/// structures, avoids that pause by implementing [`fork`](Self::fork). One that can list its recent changes avoids writing
/// the rest again with [`save_changes`](Self::save_changes).
///
/// # States on disk
///
/// A machine with its own storage stores [`Context::index`] atomically with the effects of each command, and reports it
/// by [`applied_index`](Self::applied_index). It does not have to sync: what it loses in a crash is applied again. It should
/// return true from [`is_slow`](Self::is_slow), so that the event loop never waits for its disk.
///
/// A machine can also keep the bulk of its state in immutable files that are part of its snapshots, as a log-structured store
/// does: see [`save_files`](Self::save_files).
#[expect(unused_variables, reason = "the defaults ignore their arguments")]
pub trait StateMachine: Send + Sized + 'static {
    /// A request to change the state, as stored in the log.
    type Command: Codec + Send;
    /// The result of a command. It goes to the proposer only, and is never encoded.
    type Output: Send;

    /// Applies a committed command.
    ///
    /// The new state and the output must depend only on the old state, the command, [`Context::index`] and
    /// [`Context::time`]: not on a clock, random numbers, the iteration order of a hash table or the environment. To reject
    /// a command, return an error as its output. A panic stops the member; the log is kept, so a corrected program
    /// continues from it.
    fn apply(&mut self, context: &mut Context<'_>, command: &Self::Command) -> Self::Output;

    /// Writes a snapshot of the whole state (paper §7). `out` is buffered and checksummed. An error stops the member.
    fn save(&self, out: &mut dyn Write) -> io::Result<()>;

    /// Replaces the whole state by one that [`save`](Self::save) wrote, perhaps on another member. It must read `input` to
    /// its end. An error stops the member.
    fn load(&mut self, input: &mut dyn Read) -> io::Result<()>;

    // ---- Identity and versions ----------------------------------------------------------------------

    /// Members with different names refuse each other, and each other's data directories. By default the name of the type,
    /// without its module and parameters; override it before you rename the type.
    fn name() -> String {
        let path = std::any::type_name::<Self>().split('<').next().unwrap_or_default();
        path.rsplit("::").next().unwrap_or(path).to_owned()
    }

    /// The newest [`FeatureLevel`](crate::FeatureLevel) that this version implements, from 1. Raise it with every release
    /// that adds commands.
    const FEATURE_LEVEL: u8 = 1;

    /// The feature level that introduced a command. It is refused until all members implement that level.
    fn feature_level(command: &Self::Command) -> u8 {
        Self::FEATURE_LEVEL
    }

    /// Whether a leader accepts a command that another member has forwarded.
    fn is_valid(command: &Self::Command) -> bool {
        true
    }

    // ---- Consistency checks -------------------------------------------------------------------------

    /// A hash of the state. If there is one, members compare it every thousand entries, and a member that a quorum
    /// contradicts stops. It runs where commands are applied, so for a large state it should be maintained incrementally.
    fn state_hash(&self) -> Option<u64> {
        None
    }

    /// Whether all members stop if their hashes differ and no quorum agrees on one. Otherwise the machine has to act on
    /// [`ClusterEvent::Disagreement`].
    const STOPS_ON_DISAGREEMENT: bool = true;

    /// What members compare if they have [inherited](crate::inherit) their states from another system.
    fn digest(&self) -> Digest {
        let hash = self.state_hash().unwrap_or(0);
        Digest { hash, data_hash: hash, rank: 0 }
    }

    // ---- Background work ----------------------------------------------------------------------------

    /// An independent copy, if one takes only microseconds to make. Snapshots and slow commands then use the copy, and do not
    /// block reads.
    fn fork(&self) -> Option<Self> {
        None
    }

    /// Whether a command may take more than about a millisecond. It is then applied on a background thread, with the
    /// commands behind it, so that heartbeats are not delayed.
    fn is_slow(&self, command: &Self::Command) -> bool {
        false
    }

    /// Called instead of [`apply`](Self::apply) on the background thread, where it may wait for a disk. If a read fails, it must
    /// return the error and leave the state unchanged. Apply then pauses while Raft goes on, until a later attempt succeeds or the
    /// leader has sent a snapshot beyond the command.
    fn try_apply(&mut self, context: &mut Context<'_>, command: &Self::Command) -> io::Result<Self::Output> {
        Ok(self.apply(context, command))
    }

    /// For a machine with its own storage, the index of the last command that it contains, or 0. Snapshots and commands up to
    /// this index are skipped. None for a machine in memory.
    fn applied_index(&self) -> Option<Index> {
        None
    }

    // ---- Timers and the cluster ---------------------------------------------------------------------

    /// When the leader should call [`on_timer`](Self::on_timer). While there is a timer, the leader logs the time every
    /// second, so that a restart of all members does not set the clock back by more.
    fn next_timer(&self) -> Option<ClusterTime> {
        None
    }

    /// The command that the leader proposes when the timer has expired; applying it should move the timer. Other commands may
    /// be applied first, so it must check again, by [`Context::time`], that there is still something to do.
    fn on_timer(&self, now: ClusterTime) -> Option<Self::Command> {
        None
    }

    /// A command that a leader proposes at most once in its term, to make one of its settings part of the state.
    fn leader_command(&self, options: &Options) -> Option<Self::Command> {
        None
    }

    /// Applies an entry that has no command. It must be deterministic, like [`apply`](Self::apply).
    fn advance(&mut self, context: &mut Context<'_>, event: ClusterEvent<'_>) {}

    /// Whether the leader carries out a membership change that was requested with these credentials.
    fn may_change_members(&self, credentials: Option<&[u8]>) -> bool {
        true
    }

    // ---- Sizes and disk space -----------------------------------------------------------------------

    /// The approximate size of the state in bytes, for [`Options::quota_bytes`]; 0 if it is not known. Called often.
    fn size_bytes(&self) -> u64 {
        0
    }

    /// An upper estimate of what [`save`](Self::save) writes, in bytes. This much disk space is reserved. Called often.
    fn snapshot_bytes(&self) -> u64 {
        self.size_bytes()
    }

    /// Whether a command is refused while no quorum has disk space. Commands that free space should not be.
    fn needs_space(command: &Self::Command) -> bool {
        true
    }

    /// What is proposed instead of a command that would be refused for lack of space, such as a lookup of the result of an
    /// earlier attempt.
    fn without_space(command: &Self::Command) -> Option<Self::Command> {
        None
    }

    // ---- Incremental snapshots ----------------------------------------------------------------------

    /// A position in the history of changes, such as a revision or the index of the last command. It never decreases, and is
    /// the same on all members after the same entry. There is room for two counters.
    fn cursor(&self) -> u128 {
        0
    }

    /// Whether the changes after an earlier [`cursor`](Self::cursor) are known, including deletions.
    fn can_save_changes(&self, since: u128) -> bool {
        false
    }

    /// An estimate of what [`save_changes`](Self::save_changes) writes, in bytes. It decides when increments are merged.
    fn changes_bytes(&self, since: u128) -> u64 {
        0
    }

    /// Writes the changes after `since`. Called only if [`can_save_changes`](Self::can_save_changes) allows it.
    fn save_changes(&self, since: u128, out: &mut dyn Write) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Applies what [`save_changes`](Self::save_changes) wrote. The state is at `since` or later, so it may contain some of
    /// the changes already.
    fn load_changes(&mut self, input: &mut dyn Read) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Changes up to this cursor will not be asked for again. This must not affect outputs or the hash.
    fn forget_changes(&mut self, through: u128) {}

    // ---- Files in snapshots -------------------------------------------------------------------------

    /// Creates and removes files, on the background thread, before a snapshot is saved. `files` are those of the previous snapshot.
    /// The snapshot may still fail, so the machine must not rely on a new file before [`open_files`](Self::open_files).
    fn save_files(&mut self, files: &mut dyn SnapshotFiles) -> io::Result<()> {
        Ok(())
    }

    /// From now on these are the machine's files. Called on the background thread when a snapshot has become durable, and before
    /// one is loaded. An error stops the member.
    fn open_files(&mut self, files: &dyn SnapshotFiles) -> io::Result<()> {
        Ok(())
    }

    /// If a [fork](Self::fork) was saved, takes over the files that it has opened. The machine may have applied more commands
    /// since the fork.
    fn adopt_files(&mut self, saved: &Self) {}

    /// The memory that the next snapshot frees by moving data to files, in bytes: see [`Options::max_unsaved_bytes`].
    fn unsaved_bytes(&self) -> u64 {
        0
    }

    /// About how much the next [`save_files`](Self::save_files) writes, in bytes. The member reserves this much disk space too.
    fn new_files_bytes(&self) -> u64 {
        self.unsaved_bytes()
    }

    /// Whether a snapshot should be taken even if the cluster is idle, because [`save_files`](Self::save_files) has work to do,
    /// such as reclaiming space. Called often.
    fn needs_snapshot(&self) -> bool {
        false
    }

    // ---- Repair -------------------------------------------------------------------------------------

    /// A request to the other members for data that is damaged here, in the machine's own format. It is repeated until there is
    /// none. `attempt` counts the requests, so that data that no member has need not hold up the rest. Called often.
    fn repair_request(&self, attempt: u64) -> Option<Bytes> {
        None
    }

    /// The response to another member's request, if this one has any of the data. Called on the background thread. Keep both
    /// to about a megabyte.
    fn serve_repair(&self, request: &Bytes) -> Option<Bytes> {
        None
    }

    /// Takes a response, which may be late or repeated, and returns whether it has repaired anything. This must not affect outputs
    /// or the hash.
    fn repair(&mut self, response: &Bytes) -> bool {
        false
    }
}

/// A summary of an inherited state. Entries without a command must not change it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Digest {
    /// The hash of the whole state.
    pub hash: u64,
    /// The hash of the part that is replaced only if a quorum agrees on another. Members that agree on it take the rest from one of
    /// them.
    pub data_hash: u64,
    /// Of two versions of the rest that equally many members have, that with the higher rank is taken.
    pub rank: u64,
}
