//! The optional traits of a state machine.
//!
//! Rust cannot ask whether a type implements a trait, so a machine also lists them in
//! [`StateMachine::CAPABILITIES`], with [`capabilities!`](crate::capabilities):
//!
//! ```
//! # use tenure_replica::{Capabilities, Context, StateMachine, capabilities, capability::Space, serde_snapshots};
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Text(String);
//!
//! impl StateMachine for Text {
//!     type Command = String;
//!     type Output = ();
//!     const CAPABILITIES: Capabilities<Self> = capabilities!(Text: Space);
//!
//!     fn apply(&mut self, _: &mut Context, line: &String) {
//!         self.0 += line;
//!     }
//!
//!     serde_snapshots!();
//! }
//!
//! impl Space for Text {
//!     fn size_bytes(&self) -> u64 {
//!         self.0.len() as u64
//!     }
//! }
//! ```
#![expect(unused_variables, reason = "the defaults ignore their arguments")]

#[doc(hidden)]
pub mod listed;

use std::io;

use bytes::Bytes;
use tenure_raft::{Index, Term};

use super::context::{ClusterEvent, Context};
use super::files::SnapshotFiles;
use super::snapshot::{SnapshotReader, SnapshotWriter};
use super::state_machine::{Capabilities, Digest, StateMachine};

/// For commands that take long, or wait for a disk.
pub trait SlowCommands: StateMachine + listed::SlowCommands {
    /// Whether a command may take more than about a millisecond. It is then applied on a background
    /// thread, with the commands behind it, so that heartbeats are not delayed.
    fn is_slow(&self, command: &Self::Command) -> bool;

    /// Called instead of `apply` on the background thread.
    ///
    /// # Errors
    ///
    /// If a read fails, it must return the error and leave the state unchanged. Apply then pauses
    /// while Raft goes on, until a later attempt succeeds or the leader has sent a snapshot beyond
    /// the command.
    fn try_apply(
        &mut self,
        context: &mut Context<'_>,
        command: &Self::Command,
    ) -> io::Result<Self::Output> {
        Ok(self.apply(context, command))
    }
}

/// For a machine with its own storage, such as a database.
///
/// It stores [`Context::index`] atomically with the effects of each command and upgrade. It does
/// not have to sync: what it loses in a crash is applied again. It should have [`SlowCommands`]
/// too, so that the event loop never waits for its disk.
pub trait OwnStorage: StateMachine + listed::OwnStorage {
    /// The index of the last command that it contains, or 0. Snapshots and commands up to this
    /// index are skipped.
    fn applied_index(&self) -> Index;
}

/// For a large state that changes little: snapshots that contain only the changes since an earlier
/// one.
pub trait Incremental: StateMachine + listed::Incremental {
    /// A position in the history of changes, such as a revision or the index of the last command.
    /// It never decreases, and is the same on all members after the same entry. There is room for
    /// two counters.
    fn cursor(&self) -> u128;

    /// Writes the changes after the cursor `since`. An error stops the member.
    fn save_changes(&self, since: u128, out: &mut SnapshotWriter<'_>) -> io::Result<()>;

    /// Applies what [`save_changes`](Self::save_changes) wrote. The state is at `since` or later,
    /// so it may contain some of the changes already. An error stops the member.
    fn load_changes(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()>;

    /// Whether the changes after `since` are known, including deletions. If not, the whole state is
    /// saved.
    fn can_save_changes(&self, since: u128) -> bool {
        true
    }

    /// An estimate of what [`save_changes`](Self::save_changes) writes, in bytes. It decides when
    /// increments are merged.
    fn changes_bytes(&self, since: u128) -> u64 {
        0
    }

    /// Changes up to this cursor will not be asked for again. This must not affect outputs or the
    /// hash.
    fn forget_changes(&mut self, through: u128) {}
}

/// For a machine that keeps the bulk of its state in immutable files that are part of its
/// snapshots, as a log-structured store does.
pub trait Files: StateMachine + listed::Files {
    /// Creates and removes files, on the background thread, before a snapshot is saved. `files` are
    /// those of the previous snapshot. The snapshot may still fail, so the machine must not rely on
    /// a new file before [`open_files`](Self::open_files).
    fn save_files(&mut self, files: &mut dyn SnapshotFiles) -> io::Result<()>;

    /// From now on these are the machine's files. Called on the background thread when a snapshot
    /// has become durable, and before one is loaded. An error stops the member.
    fn open_files(&mut self, files: &dyn SnapshotFiles) -> io::Result<()>;

    /// If a fork was saved, takes over the files that it has opened. The machine may have applied
    /// more commands since the fork.
    fn adopt_files(&mut self, saved: &Self) {}

    /// The memory that the next snapshot frees by moving data to files, in bytes. A snapshot is
    /// taken at the option `max_unsaved_bytes`.
    fn unsaved_bytes(&self) -> u64 {
        0
    }

    /// About how much the next [`save_files`](Self::save_files) writes, in bytes. The member
    /// reserves this much disk space.
    fn new_files_bytes(&self) -> u64 {
        self.unsaved_bytes()
    }

    /// Whether a snapshot should be taken even if the cluster is idle, because
    /// [`save_files`](Self::save_files) has work to do, such as reclaiming space. Called often.
    fn needs_snapshot(&self) -> bool {
        false
    }
}

/// For a machine that can repair damaged data from other members. Requests and responses are in its
/// own format.
pub trait Repair: StateMachine + listed::Repair {
    /// A request for data that is damaged here. It is repeated until there is none. `attempt`
    /// counts the requests, so that data that no member has need not hold up the rest. Called
    /// often.
    fn repair_request(&self, attempt: u64) -> Option<Bytes>;

    /// The response to another member's request, if this one has any of the data. Called on the
    /// background thread. Keep both to about a megabyte.
    fn serve_repair(&self, request: &Bytes) -> Option<Bytes>;

    /// Takes a response, which may be late or repeated, and returns whether it has repaired
    /// anything. This must not affect outputs or the hash.
    fn repair(&mut self, response: &Bytes) -> bool;
}

/// For a quota, and for disk space that is reserved for the next snapshot.
pub trait Space: StateMachine + listed::Space {
    /// The approximate size of the state in bytes, which is compared with the option `quota_bytes`.
    /// Called often.
    fn size_bytes(&self) -> u64;

    /// An upper estimate of what `save` writes, in bytes. This much disk space is reserved. Called
    /// often.
    fn snapshot_bytes(&self) -> u64 {
        self.size_bytes()
    }

    /// Whether a command is refused while no quorum has disk space. Commands that free space should
    /// not be.
    fn needs_space(command: &Self::Command) -> bool {
        true
    }

    /// What is proposed instead of a command that would be refused for lack of space, such as a
    /// lookup of the result of an earlier attempt.
    fn without_space(command: &Self::Command) -> Option<Self::Command> {
        None
    }
}

/// Hooks for Tenure's own server. They may change in any release.
#[doc(hidden)]
pub trait ClusterHooks: StateMachine + listed::ClusterHooks {
    /// Applies an entry that has no command. It must be deterministic. With these hooks the members
    /// do not stop at a
    /// [`ClusterEvent::Disagreement`]: the machine has to act on it.
    fn advance(&mut self, context: &mut Context<'_>, event: ClusterEvent<'_>);

    /// This member has become the only one of its cluster, in this term. Writes that the others had
    /// acknowledged may be lost.
    fn on_forced(&mut self, term: Term);

    /// Whether a leader accepts a command that another member has forwarded.
    fn is_valid(command: &Self::Command) -> bool;

    /// The digest that members compare after inheriting their states from another system.
    fn digest(&self) -> Digest;

    /// A command that a leader proposes at most once in its term, to make its quota part of the
    /// state.
    fn leader_command(&self, quota_bytes: Option<u64>) -> Option<Self::Command>;

    /// Whether the leader carries out a membership change that was requested with these
    /// credentials.
    fn may_change_members(&self, credentials: Option<&[u8]>) -> bool;
}

impl<M: StateMachine> Capabilities<M> {
    /// Adds [`SlowCommands`].
    #[doc(hidden)]
    #[must_use]
    pub const fn with_slow_commands(self) -> Self
    where
        M: SlowCommands,
    {
        Capabilities { is_slow: M::is_slow, try_apply: M::try_apply, ..self }
    }

    /// Adds [`OwnStorage`].
    #[doc(hidden)]
    #[must_use]
    pub const fn with_own_storage(self) -> Self
    where
        M: OwnStorage,
    {
        Capabilities { applied_index: |machine| Some(machine.applied_index()), ..self }
    }

    /// Adds [`Incremental`].
    #[doc(hidden)]
    #[must_use]
    pub const fn with_incremental(self) -> Self
    where
        M: Incremental,
    {
        Capabilities {
            cursor: M::cursor,
            can_save_changes: M::can_save_changes,
            changes_bytes: M::changes_bytes,
            save_changes: M::save_changes,
            load_changes: M::load_changes,
            forget_changes: M::forget_changes,
            ..self
        }
    }

    /// Adds [`Files`].
    #[doc(hidden)]
    #[must_use]
    pub const fn with_files(self) -> Self
    where
        M: Files,
    {
        Capabilities {
            save_files: M::save_files,
            open_files: M::open_files,
            adopt_files: M::adopt_files,
            unsaved_bytes: M::unsaved_bytes,
            new_files_bytes: M::new_files_bytes,
            needs_snapshot: M::needs_snapshot,
            ..self
        }
    }

    /// Adds [`Repair`].
    #[doc(hidden)]
    #[must_use]
    pub const fn with_repair(self) -> Self
    where
        M: Repair,
    {
        Capabilities {
            repair_request: M::repair_request,
            serve_repair: M::serve_repair,
            repair: M::repair,
            ..self
        }
    }

    /// Adds [`Space`].
    #[doc(hidden)]
    #[must_use]
    pub const fn with_space(self) -> Self
    where
        M: Space,
    {
        Capabilities {
            size_bytes: M::size_bytes,
            snapshot_bytes: M::snapshot_bytes,
            needs_space: M::needs_space,
            without_space: M::without_space,
            ..self
        }
    }

    /// Adds [`ClusterHooks`].
    #[doc(hidden)]
    #[must_use]
    pub const fn with_cluster_hooks(self) -> Self
    where
        M: ClusterHooks,
    {
        Capabilities {
            advance: M::advance,
            on_forced: M::on_forced,
            is_valid: M::is_valid,
            digest: M::digest,
            leader_command: M::leader_command,
            may_change_members: M::may_change_members,
            stops_on_disagreement: false,
            ..self
        }
    }
}
