//! The trait that an application implements.

use std::io;

use bytes::Bytes;
use tenure_raft::{ClusterTime, Index};

use super::codec::Codec;
use super::context::{ClusterEvent, Context};
use super::files::SnapshotFiles;
use super::schema::Shape;
use super::snapshot::{SnapshotReader, SnapshotWriter};

/// A deterministic state machine. Every member applies the same commands in the same order, so all
/// have the same state.
///
/// Three methods are required: [`apply`](Self::apply), [`save`](Self::save) and
/// [`load`](Self::load). The macro `serde_snapshots!` generates the last two. The defaults of the
/// other methods suit a small state in memory. For larger states, see
/// [`CAPABILITIES`](Self::CAPABILITIES).
///
/// The methods may block, but not through tokio: they are called within a runtime, where `block_on`
/// and `blocking_send` panic.
#[expect(unused_variables, reason = "the defaults ignore their arguments")]
pub trait StateMachine: Send + Sized + 'static {
    /// A request to change the state, as stored in the log.
    type Command: Codec + Send;
    /// The result of a command, which is returned only to the proposer. A
    /// [session](Capabilities::with_sessions) also stores the output of its last command.
    type Output: Send;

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

    /// The optional traits that this type implements, and whether it has sessions.
    /// List the traits with [`capabilities!`](crate::capabilities).
    const CAPABILITIES: Capabilities<Self> = Capabilities::new();

    /// Applies a committed command.
    ///
    /// The new state and the output must depend only on the old state, the command, and the index,
    /// term, time and feature level in `context`: not on a clock, random numbers, the iteration
    /// order of a hash table or the environment. To reject a command, return an error as its
    /// output. A panic stops the member; the log is kept, so a corrected program continues from it.
    fn apply(&mut self, context: &mut Context<'_>, command: &Self::Command) -> Self::Output;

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
    fn on_upgrade(&mut self, context: &mut Context<'_>) {}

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

    /// Returns a hash of the state, or `None` to disable the consistency check.
    ///
    /// The members compare their hashes every 1,024 entries by default, and a member whose hash
    /// differs from a quorum's stops. The method runs on the thread that applies commands, so a
    /// large state should maintain its hash incrementally.
    fn state_hash(&self) -> Option<u64> {
        None
    }

    /// Returns the name of the state machine. Members with different names reject each other, and
    /// each other's data directories and backups.
    ///
    /// The default is the name of the type, without its module and parameters. Override it before
    /// you rename the type.
    fn name() -> String {
        let path = std::any::type_name::<Self>().split('<').next().unwrap_or_default();
        path.rsplit("::").next().unwrap_or(path).to_owned()
    }

    /// The schema that `load` can decode, if known. `serde_snapshots!` implements it.
    #[doc(hidden)]
    fn state_shape() -> Shape {
        Shape::default()
    }
}

/// The optional capabilities that a state machine has in addition to [`StateMachine`]: see
/// [`capability`](crate::capability).
// Each function pointer is a method of an optional trait, or a default for a machine without that
// trait. The struct is used as a constant, so the calls are resolved at compile time.
pub struct Capabilities<M: StateMachine> {
    pub(crate) outputs: Option<OutputCodec<M::Output>>,
    pub(crate) is_slow: fn(&M, &M::Command) -> bool,
    pub(crate) try_apply: TryApply<M, M::Command, M::Output>,
    pub(crate) applied_index: fn(&M) -> Option<Index>,
    pub(crate) cursor: fn(&M) -> u128,
    pub(crate) can_save_changes: fn(&M, u128) -> bool,
    pub(crate) changes_bytes: fn(&M, u128) -> u64,
    pub(crate) save_changes: fn(&M, u128, &mut SnapshotWriter<'_>) -> io::Result<()>,
    pub(crate) load_changes: fn(&mut M, &mut SnapshotReader<'_>) -> io::Result<()>,
    pub(crate) forget_changes: fn(&mut M, u128),
    pub(crate) save_files: fn(&mut M, &mut dyn SnapshotFiles) -> io::Result<()>,
    pub(crate) open_files: fn(&mut M, &dyn SnapshotFiles) -> io::Result<()>,
    pub(crate) adopt_files: fn(&mut M, &M),
    pub(crate) unsaved_bytes: fn(&M) -> u64,
    pub(crate) new_files_bytes: fn(&M) -> u64,
    pub(crate) needs_snapshot: fn(&M) -> bool,
    pub(crate) repair_request: fn(&M, u64) -> Option<Bytes>,
    pub(crate) serve_repair: fn(&M, &Bytes) -> Option<Bytes>,
    pub(crate) repair: fn(&mut M, &Bytes) -> bool,
    pub(crate) size_bytes: fn(&M) -> u64,
    pub(crate) snapshot_bytes: fn(&M) -> u64,
    pub(crate) needs_space: fn(&M::Command) -> bool,
    pub(crate) without_space: fn(&M::Command) -> Option<M::Command>,
    pub(crate) advance: fn(&mut M, &mut Context<'_>, ClusterEvent<'_>),
    pub(crate) on_forced: fn(&mut M, tenure_raft::Term),
    pub(crate) is_valid: fn(&M::Command) -> bool,
    pub(crate) digest: fn(&M) -> Digest,
    pub(crate) leader_command: fn(&M, Option<u64>) -> Option<M::Command>,
    pub(crate) may_change_members: fn(&M, Option<&[u8]>) -> bool,
    pub(crate) stops_on_disagreement: bool,
}

type TryApply<M, C, O> = fn(&mut M, &mut Context<'_>, &C) -> io::Result<O>;

/// The functions that encode and decode the outputs which sessions store.
pub(crate) struct OutputCodec<O> {
    pub(crate) encode: fn(&O, &mut Vec<u8>) -> io::Result<()>,
    pub(crate) decode: fn(&Bytes) -> io::Result<O>,
}

impl<M: StateMachine> Capabilities<M> {
    /// Creates a value with no optional capabilities.
    #[expect(clippy::new_without_default, reason = "it is needed in a constant")]
    pub const fn new() -> Self {
        Capabilities {
            outputs: None,
            is_slow: |_, _| false,
            try_apply: |machine, context, command| Ok(machine.apply(context, command)),
            applied_index: |_| None,
            cursor: |_| 0,
            can_save_changes: |_, _| false,
            changes_bytes: |_, _| 0,
            save_changes: |_, _, _| unreachable!("it cannot save changes"),
            load_changes: |_, _| {
                Err(io::Error::other("the snapshot is incremental, and the state machine is not"))
            },
            forget_changes: |_, _| (),
            save_files: |_, _| Ok(()),
            open_files: |_, _| Ok(()),
            adopt_files: |_, _| (),
            unsaved_bytes: |_| 0,
            new_files_bytes: |_| 0,
            needs_snapshot: |_| false,
            repair_request: |_, _| None,
            serve_repair: |_, _| None,
            repair: |_, _| false,
            size_bytes: |_| 0,
            snapshot_bytes: |_| 0,
            needs_space: |_| true,
            without_space: |_| None,
            advance: |_, _, _| (),
            on_forced: |_, _| (),
            is_valid: |_| true,
            digest: |machine| {
                let hash = machine.state_hash().unwrap_or(0);
                Digest { hash, data_hash: hash, rank: 0 }
            },
            leader_command: |_, _| None,
            may_change_members: |_, _| true,
            stops_on_disagreement: true,
        }
    }

    /// Adds client sessions, in which a command can be retried without being applied twice (thesis
    /// §6.3). Each session stores its last output, so outputs must be encodable. Proposals outside
    /// a session are not affected.
    #[must_use]
    pub const fn with_sessions(self) -> Self
    where
        M::Output: Codec,
    {
        Capabilities {
            outputs: Some(OutputCodec { encode: Codec::encode, decode: Codec::decode_output }),
            ..self
        }
    }

    /// Whether the state machine [has client sessions](Self::with_sessions).
    pub const fn has_sessions(&self) -> bool {
        self.outputs.is_some()
    }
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
