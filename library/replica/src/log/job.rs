//! The jobs of the log worker, and their results.

use tenure_raft::{Entry, EntryId, HardState, Index, NodeId, WriteToken};

/// A job for the log worker.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LogJob {
    /// Append entries and the hard state to the log, and sync it.
    Write {
        /// The term and vote, if they changed.
        hard_state: Option<HardState>,
        /// The entries to append, with consecutive indexes.
        entries: Vec<Entry>,
        /// An index that is committed and already durable, to be stored with this write.
        commit_index: Index,
        /// The token to report when the write is durable.
        token: WriteToken,
    },
    /// Store the commit index, because no write has done so. A full disk skips this job.
    StoreCommitIndex(Index),
    /// Read entries for a follower that is far behind.
    Read {
        /// The follower that needs the entries.
        to: NodeId,
        /// The index of the first entry to read.
        first: Index,
        /// The index of the last entry to read.
        last: Index,
        /// The limit on the size of the entries read, in bytes. At least one entry is read.
        max_bytes: usize,
    },
    /// Discard a prefix of the log that is no longer needed.
    Compact {
        /// The last entry that may be discarded.
        through: EntryId,
    },
    /// Discard the whole log, because an installed snapshot has replaced it.
    Reset {
        /// The snapshot's last entry, after which the log continues.
        start: EntryId,
    },
    /// Free disk space by deleting files that are kept for future log segments, except those needed
    /// for the next segment.
    GiveUpSpares,
}

/// The result of a [`LogJob`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LogDone {
    /// The write with this token, and all earlier writes, are durable.
    Written(WriteToken),
    /// The commit index was stored, unless the disk is full.
    CommitIndexStored,
    /// Entries have been read for a follower.
    Read {
        /// The follower that needs the entries.
        to: NodeId,
        /// The entries that were read; empty if the requested entries were compacted or truncated.
        entries: Vec<Entry>,
    },
    /// The log was compacted.
    Compacted,
    /// The surplus files that were kept for future log segments have been deleted.
    GaveUpSpares,
    /// The availability of disk space for the log's next segment has changed. No job has this
    /// result: the code that runs the log worker sends it when `LogWorker::lacks_space` changes.
    Space {
        /// Whether the disk has no space for the next segment.
        is_lacking: bool,
    },
    /// The log has been reset, and is empty.
    Reset {
        /// The entry after which the log continues.
        start: EntryId,
    },
}
