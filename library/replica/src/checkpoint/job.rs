//! The jobs of the checkpoint worker, and their results.

use bytes::Bytes;
use tenure_raft::{EntryId, Index, NodeId, Snapshot, SnapshotChunk};

use crate::machine::FileId;
use crate::state::{Position, State};

/// A job for the checkpoint worker.
#[derive(Clone, Debug)]
pub enum CheckpointJob {
    /// Write a checkpoint of the state to disk.
    Take {
        /// The checkpoint's metadata: its last entry, time and configuration.
        snapshot: Snapshot,
        /// The state after the checkpoint's last entry.
        state: Box<State>,
        /// The checkpoints that must be kept because a follower or a backup is reading them.
        sent: Vec<EntryId>,
        /// Data files that the application could not read.
        damaged: Vec<FileId>,
        /// Whether damaged data files of the state machine are left out when the checkpoint is sent
        /// to followers.
        withholds_damaged: bool,
    },
    /// Read a chunk of a checkpoint for a follower.
    Load {
        /// The follower that the chunk is for.
        to: NodeId,
        /// The last entry of the checkpoint, which identifies it.
        last_included: EntryId,
        /// The index that the follower's own checkpoint covers. Files with no data above this index
        /// are omitted.
        above: Index,
        /// The byte offset of the chunk in the stream of the files that are sent.
        offset: u64,
        /// The maximum length of the chunk, in bytes.
        max_bytes: usize,
    },
    /// Store a chunk of a checkpoint that is being received.
    Store {
        /// The checkpoint's metadata: its last entry, time and configuration.
        snapshot: Snapshot,
        /// The received chunk. A chunk at offset 0 begins a new checkpoint.
        chunk: SnapshotChunk,
    },
    /// Verify a checkpoint whose chunks have all been stored, make it durable, and load its state.
    /// The chunks may contain only the files that this member lacked.
    Install {
        /// The checkpoint's metadata: its last entry, time and configuration.
        snapshot: Snapshot,
        /// The state to load the checkpoint into. An incremental checkpoint builds on this state,
        /// and a complete checkpoint replaces it.
        state: Box<State>,
    },
    /// Reserve disk space for the next checkpoint.
    Reserve {
        /// The space to reserve, in bytes.
        bytes: u64,
    },
    /// Run one step of the scrub, which verifies the checksums of the newest checkpoint's files.
    Scrub,
    /// Read the data that another member has requested to repair its state.
    ServeRepair {
        /// The member that sent the request.
        to: NodeId,
        /// The repair request, in the state machine's format.
        request: Bytes,
        /// The state to read from.
        state: Box<State>,
    },
    /// Make or remove a copy of the state machine's database.
    Copy(CopyJob),
}

/// A job for the copies of a state machine's database, which followers and backups read.
#[derive(Clone, Debug)]
pub enum CopyJob {
    /// Open a [view](crate::Database::view) of this state, which is the newest checkpoint's.
    OpenView(Box<State>),
    /// Write the open view to a file, and add that file to the newest checkpoint.
    Write,
    /// Remove the copy of the checkpoint with this last entry.
    Remove(EntryId),
}

/// The result of a [`CopyJob`].
#[derive(Clone, Debug)]
pub enum CopyDone {
    /// The state is no longer needed. If the view could not be opened, the next job reports that.
    ViewOpened,
    /// A checkpoint has a copy now.
    Written {
        /// The last entry of the checkpoint.
        last_included: EntryId,
        /// The size of the copy, in bytes.
        len_bytes: u64,
    },
    /// The view has failed, or the disk has no space for the copy.
    NotWritten {
        /// The error message.
        why: String,
    },
    /// The copy is removed.
    Removed,
}

/// The result of a [`CheckpointJob`], with the state that the worker returns to the replica.
#[derive(Clone, Debug)]
pub struct CheckpointOutcome {
    /// The description of the result.
    pub done: CheckpointDone,
    /// The state that the job has saved or installed, or the replica's only copy of the state if
    /// the job borrowed it. `None` if the job had no state, or only a copy that is no longer
    /// needed.
    pub state: Option<Box<State>>,
}

/// The result of a [`CheckpointJob`].
#[derive(Clone, Debug)]
pub enum CheckpointDone {
    /// A new checkpoint is written and durable.
    Taken {
        /// The checkpoint's metadata: its last entry, time and configuration.
        snapshot: Snapshot,
        /// The version of the state (`StateMachine::cursor`, such as a revision) that the
        /// checkpoint's first segment file contains. Later incremental checkpoints contain only
        /// changes after this version.
        base_cursor: u128,
        /// The number of segment files in the checkpoint, each with a whole state or with later
        /// changes. All but the last are shared with earlier checkpoints.
        segments: usize,
        /// The total size of the files that were newly written for the checkpoint, in bytes.
        written_bytes: u64,
        /// Whether an older checkpoint still holds data files that this checkpoint has dropped.
        /// Taking another checkpoint frees their space.
        holds_obsolete_files: bool,
        /// The applied index, ids and hashes that identify the saved state; `None` if
        /// `State::position` has no value yet.
        position: Option<Position>,
        /// Whether the checkpoint has all of the state's data, with none lost to damage. A follower
        /// can repair missing data from other members, but a backup cannot.
        is_complete: bool,
    },
    /// The checkpoint could not be written for lack of space. Its new files have been removed.
    NotTaken {
        /// The last entry that the checkpoint would have included.
        last_included: EntryId,
        /// The error message, which names the failed operation and the I/O error.
        why: String,
    },
    /// A chunk of a checkpoint has been read for a follower.
    Loaded {
        /// The follower that the chunk is for.
        to: NodeId,
        /// The checkpoint's metadata: its last entry, time and configuration.
        snapshot: Snapshot,
        /// The chunk that was read.
        chunk: SnapshotChunk,
    },
    /// The requested checkpoint has been deleted, or cannot be read now.
    Unavailable {
        /// The follower that the chunk was for.
        to: NodeId,
        /// The last entry of the requested checkpoint.
        last_included: EntryId,
        /// A description of the damage, if a file of the checkpoint is corrupt or unreadable. The
        /// replica then takes another checkpoint to replace the file.
        unreadable: Option<String>,
    },
    /// A received chunk has been stored.
    Stored {
        /// The last entry of the checkpoint that the chunk belongs to.
        last_included: EntryId,
    },
    /// There was no space to store a received chunk, or to install the checkpoint. All chunks
    /// received so far have been discarded.
    NotKept {
        /// The last entry of the discarded checkpoint.
        last_included: EntryId,
        /// The error message, which names the failed operation and the I/O error.
        why: String,
    },
    /// The received checkpoint is durable, and its state is loaded.
    Installed {
        /// The last entry of the installed checkpoint.
        last_included: EntryId,
    },
    /// The received checkpoint is corrupt or incomplete, and was not installed.
    Damaged {
        /// The last entry of the received checkpoint.
        last_included: EntryId,
    },
    /// The received checkpoint is incremental, and cannot be added on top of this member's own
    /// checkpoint. The member's checkpoint has too many segment files, is damaged, or ends before
    /// the received changes begin.
    CannotFollow {
        /// The last entry of the received checkpoint.
        last_included: EntryId,
    },
    /// Disk space is reserved for the next checkpoint.
    Reserved {
        /// The reserved space in bytes. Less than requested if the disk had no more.
        bytes: u64,
    },
    /// A step of the scrub, the background verification of the newest checkpoint's checksums, has
    /// finished.
    Scrubbed {
        /// Whether this step has finished verifying the last of the checkpoint's files.
        is_complete: bool,
        /// A description of the damage that this step of verifying the checkpoint's files has
        /// found, if any.
        damage: Option<String>,
    },
    /// A repair request was served.
    RepairServed {
        /// The member that sent the request.
        to: NodeId,
        /// The state machine's response; `None` if it has none of the requested data.
        response: Option<Bytes>,
    },
    /// A job for the copies of a database has finished.
    Copy(CopyDone),
}
