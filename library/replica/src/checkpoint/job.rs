//! The jobs of the checkpoint worker, and their results.

use bytes::Bytes;
use tenure_raft::{EntryId, Index, NodeId, Snapshot, SnapshotChunk};

use crate::machine::FileId;
use crate::state::{Position, State};

/// Work on checkpoints.
#[derive(Clone, Debug)]
pub enum CheckpointJob<M> {
    /// Write the state to disk.
    Take {
        /// The snapshot's description.
        snapshot: Snapshot,
        /// The state at that index.
        state: Box<State<M>>,
        /// Checkpoints that are being sent to followers, and are to be kept.
        sent: Vec<EntryId>,
        /// Data files that the application could not read.
        damaged: Vec<FileId>,
        /// Whether damaged data files that the state machine keeps are left out when the checkpoint
        /// is sent.
        withholds_damaged: bool,
    },
    /// Read a chunk of a checkpoint for a follower.
    Load {
        /// The follower.
        to: NodeId,
        /// The checkpoint.
        last_included: EntryId,
        /// Files that hold nothing above this index are left out.
        above: Index,
        /// Where the chunk begins in the remaining files, in bytes.
        offset: u64,
        /// The maximum length.
        max_bytes: usize,
    },
    /// Store a chunk of a checkpoint that arrives.
    Store {
        /// The snapshot's description.
        snapshot: Snapshot,
        /// The chunk; offset 0 begins a new checkpoint.
        chunk: SnapshotChunk,
    },
    /// The checkpoint, or the part that this member lacked, has arrived completely: check it, make
    /// it durable, read its state.
    Install {
        /// The snapshot's description.
        snapshot: Snapshot,
        /// The state that it builds on, unless it is complete by itself.
        state: Box<State<M>>,
    },
    /// Reserve space for the next checkpoint.
    Reserve {
        /// The number of bytes.
        bytes: u64,
    },
    /// Verify the next bytes of the newest checkpoint.
    Scrub,
    /// Read what another member needs for a repair.
    ServeRepair {
        /// That member.
        to: NodeId,
        /// Its request.
        request: Bytes,
        /// The state to read from.
        state: Box<State<M>>,
    },
}

/// The result of a job.
#[derive(Clone, Debug)]
pub struct CheckpointOutcome<M> {
    /// What was done.
    pub done: CheckpointDone,
    /// The state that was saved or installed, or one that the replica has lent.
    pub state: Option<Box<State<M>>>,
}

/// The result of a [`CheckpointJob`].
#[derive(Clone, Debug)]
pub enum CheckpointDone {
    /// The checkpoint is durable.
    Taken {
        /// The snapshot's description.
        snapshot: Snapshot,
        /// The cursor at the end of its first file. Later checkpoints contain only changes above
        /// it, unless they are written completely.
        base_cursor: u128,
        /// How many files it has; those before the last are shared with earlier checkpoints.
        segments: usize,
        /// The length of the files that were written for it.
        written_bytes: u64,
        /// Older checkpoints hold data files that this one has dropped: the next one frees their
        /// space.
        holds_obsolete_files: bool,
        /// The position of its state.
        position: Option<Position>,
        /// Whether it has all data. A follower can repair what is missing, but a backup cannot.
        is_complete: bool,
    },
    /// There was no space for the checkpoint; none of its files is left.
    NotTaken {
        /// Its last entry.
        last_included: EntryId,
        /// The operation, and the system's error.
        why: String,
    },
    /// A chunk for a follower.
    Loaded {
        /// The follower.
        to: NodeId,
        /// The snapshot's description.
        snapshot: Snapshot,
        /// The chunk.
        chunk: SnapshotChunk,
    },
    /// The requested checkpoint is gone, or cannot be read now.
    Unavailable {
        /// The follower.
        to: NodeId,
        /// The checkpoint.
        last_included: EntryId,
        /// Why it can no longer be read, if that is so: the next checkpoint will be written
        /// completely.
        unreadable: Option<String>,
    },
    /// The checkpoint was not installed, because its log lacks entries that this member has
    /// applied.
    OtherLog {
        /// The checkpoint.
        last_included: EntryId,
    },
    /// A chunk is stored.
    Stored {
        /// The checkpoint.
        last_included: EntryId,
    },
    /// There was no space for the chunk, or for the checkpoint made of all chunks; none of them is
    /// left.
    NotKept {
        /// The checkpoint.
        last_included: EntryId,
        /// The operation, and the system's error.
        why: String,
    },
    /// The checkpoint is durable, and loaded.
    Installed {
        /// The checkpoint.
        last_included: EntryId,
    },
    /// The received checkpoint is damaged.
    Damaged {
        /// The checkpoint.
        last_included: EntryId,
    },
    /// The received part builds on our own checkpoint, which has too many parts already or cannot
    /// be read.
    CannotFollow {
        /// The checkpoint.
        last_included: EntryId,
    },
    /// The disk reserves this much space for the next checkpoint; less than requested, if there was
    /// no more.
    Reserved {
        /// The number of bytes.
        bytes: u64,
    },
    /// A step of the scrub is done.
    Scrubbed {
        /// Whether it was the last of its pass.
        is_complete: bool,
        /// The damage that it has found.
        damage: Option<String>,
    },
    /// A repair request was served.
    RepairServed {
        /// The member that has sent it.
        to: NodeId,
        /// The response, if there is one.
        response: Option<Bytes>,
    },
}
