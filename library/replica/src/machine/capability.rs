//! The optional traits of a state machine.
//!
//! Rust cannot test whether a type implements a trait, so a state machine also lists its optional
//! traits in [`StateMachine::CAPABILITIES`], with [`capabilities!`](crate::capabilities):
//!
//! ```
//! # use tenure_replica::{Capabilities, Context, StateMachine, capability::Space};
//! # use tenure_replica::{capabilities, serde_snapshots};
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

/// The capability of a state machine whose commands may take long, or wait for a disk.
pub trait SlowCommands: StateMachine + listed::SlowCommands {
    /// Whether a command may take more than about a millisecond. Such a command, and the commands
    /// queued after it, are applied on a background thread, so that heartbeats are not delayed.
    fn is_slow(&self, command: &Self::Command) -> bool;

    /// Applies a command on the background thread, in place of [`StateMachine::apply`].
    ///
    /// # Errors
    ///
    /// If a read fails, the method must return the error and leave the state unchanged. Apply then
    /// pauses while Raft continues, until a retry succeeds or the leader has sent a snapshot that
    /// covers the command.
    fn try_apply(
        &mut self,
        context: &mut Context<'_>,
        command: &Self::Command,
    ) -> io::Result<Self::Output> {
        Ok(self.apply(context, command))
    }
}

/// The capability of a state machine that has its own persistent storage, such as a database.
///
/// The machine stores [`Context::index`] atomically with the effects of each command and upgrade.
/// It does not have to sync, because entries that it loses in a crash are applied again. It should
/// also implement [`SlowCommands`], so that the event loop never waits for its disk.
pub trait OwnStorage: StateMachine + listed::OwnStorage {
    /// The index of the last command that the storage contains, or 0. Snapshots and commands up to
    /// this index are skipped.
    fn applied_index(&self) -> Index;
}

/// The capability to write incremental snapshots, which contain only the changes since an earlier
/// snapshot. It suits a large state that changes little.
pub trait Incremental: StateMachine + listed::Incremental {
    /// The current version of the state, such as a revision or the index of the last command. This
    /// cursor must never decrease, and must be the same on all members after the same entry. Its
    /// 128 bits have room for two counters.
    fn cursor(&self) -> u128;

    /// Writes the changes made after the version `since`, an earlier value of `cursor`. An error
    /// stops the member.
    fn save_changes(&self, since: u128, out: &mut SnapshotWriter<'_>) -> io::Result<()>;

    /// Applies the changes that [`save_changes`](Self::save_changes) wrote. The state is at that
    /// call's version `since` or later, so it may already contain some of the changes. An error
    /// stops the member.
    fn load_changes(&mut self, input: &mut SnapshotReader<'_>) -> io::Result<()>;

    /// Whether the changes after `since` are known, including deletions. If not, the whole state is
    /// saved.
    fn can_save_changes(&self, since: u128) -> bool {
        true
    }

    /// Estimates the number of bytes that [`save_changes`](Self::save_changes) would write. The
    /// estimate determines when incremental snapshots are merged.
    fn changes_bytes(&self, since: u128) -> u64 {
        0
    }

    /// Lets the machine stop tracking the changes up to the version `through`, a value of `cursor`.
    /// They will not be requested again. This must not affect outputs or the state hash.
    fn forget_changes(&mut self, through: u128) {}
}

/// The capability of a state machine that keeps most of its state in immutable files, as a
/// log-structured store does. The files are part of its snapshots.
pub trait Files: StateMachine + listed::Files {
    /// Creates and removes files, on the background thread, before a snapshot is saved. `files` are
    /// those of the previous snapshot. The snapshot may still fail, so the machine must not rely on
    /// a new file before [`open_files`](Self::open_files).
    fn save_files(&mut self, files: &mut dyn SnapshotFiles) -> io::Result<()>;

    /// Switches the machine to the given files. Called on the background thread when a snapshot has
    /// become durable, and before a snapshot is loaded. An error stops the member.
    fn open_files(&mut self, files: &dyn SnapshotFiles) -> io::Result<()>;

    /// Switches this machine to the files of a new snapshot. `saved` is the copy of this machine
    /// (from `fork`) that has written the snapshot and opened its files. This machine may have
    /// applied more commands since the copy was made.
    fn adopt_files(&mut self, saved: &Self) {}

    /// The memory that the next snapshot would free by moving data to files, in bytes. A snapshot
    /// is taken when this reaches the option `max_unsaved_bytes`.
    fn unsaved_bytes(&self) -> u64 {
        0
    }

    /// Estimates the number of bytes that the next [`save_files`](Self::save_files) writes. The
    /// member reserves that much disk space.
    fn new_files_bytes(&self) -> u64 {
        self.unsaved_bytes()
    }

    /// Whether a snapshot should be taken even if the cluster is idle, because
    /// [`save_files`](Self::save_files) has work to do, such as reclaiming space. Called often.
    fn needs_snapshot(&self) -> bool {
        false
    }
}

/// The capability of a state machine to repair its damaged data from other members. The machine
/// defines the format of the requests and responses.
pub trait Repair: StateMachine + listed::Repair {
    /// Returns a request for the data that is damaged on this member, or `None` if nothing is
    /// damaged. Requests are sent to all other members until this returns `None`. Called often.
    ///
    /// `attempt` counts the requests. The machine can use it to vary them, so that data which no
    /// member has does not block the repair of other data.
    fn repair_request(&self, attempt: u64) -> Option<Bytes>;

    /// Returns the response to another member's request, or `None` if this member has none of the
    /// data. Called on the background thread. Keep requests and responses to about a megabyte.
    fn serve_repair(&self, request: &Bytes) -> Option<Bytes>;

    /// Repairs the state from a response, which may be late or duplicated. Returns whether anything
    /// was repaired. This must not affect outputs or the state hash.
    fn repair(&mut self, response: &Bytes) -> bool;
}

/// The capability of a state machine to report its size, which enables the quota and the
/// reservation of disk space for the next snapshot.
pub trait Space: StateMachine + listed::Space {
    /// The approximate size of the state in bytes, which is compared with the option `quota_bytes`.
    /// Called often.
    fn size_bytes(&self) -> u64;

    /// An upper estimate of the size of a whole snapshot, in bytes. The member reserves that much
    /// disk space. Called often.
    fn snapshot_bytes(&self) -> u64 {
        self.size_bytes()
    }

    /// Whether a command is rejected while no quorum has disk space. Return false for commands that
    /// free space.
    fn needs_space(command: &Self::Command) -> bool {
        true
    }

    /// Returns a substitute to propose for a command that would be rejected for lack of space, such
    /// as a lookup of the result of an earlier attempt. With `None`, the command is rejected.
    fn without_space(command: &Self::Command) -> Option<Self::Command> {
        None
    }
}

/// Hooks for Tenure's own server. They may change in any release.
#[doc(hidden)]
pub trait ClusterHooks: StateMachine + listed::ClusterHooks {
    /// Applies an entry that has no command for the state machine. The method must be
    /// deterministic.
    ///
    /// With these hooks the members do not stop at a [`ClusterEvent::Disagreement`]: the state
    /// machine has to handle it.
    fn advance(&mut self, context: &mut Context<'_>, event: ClusterEvent<'_>);

    /// Called when this member is forced to become the only member of its cluster, in `term`.
    /// Writes that the other members had acknowledged may be lost.
    fn on_forced(&mut self, term: Term);

    /// Whether a leader accepts a command that another member has forwarded.
    fn is_valid(command: &Self::Command) -> bool;

    /// Returns the hashes of the state that the members compare in a migration from etcd, to choose
    /// the state that the cluster continues with.
    fn digest(&self) -> Digest;

    /// Returns a command that records the leader's quota in the state, if one is needed. A leader
    /// proposes at most one such command in its term.
    fn leader_command(&self, quota_bytes: Option<u64>) -> Option<Self::Command>;

    /// Whether the leader permits a membership change that was requested with these credentials.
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
