//! The jobs of the log worker, and their results.

use tenure_raft::{Entry, EntryId, HardState, Index, NodeId, WriteToken};

/// Work on the log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LogJob {
    /// Write and sync.
    Write {
        /// The term and vote, if they changed.
        hard_state: Option<HardState>,
        /// Consecutive entries.
        entries: Vec<Entry>,
        /// The token to report when the write is durable.
        token: WriteToken,
    },
    /// Read entries for a follower that is far behind.
    Read {
        /// The follower.
        to: NodeId,
        /// The first index.
        first: Index,
        /// The last index wanted.
        last: Index,
        /// Stop after this many bytes, but read one entry at least.
        max_bytes: usize,
    },
    /// Entries up to here are no longer needed.
    Compact {
        /// The last of them.
        through: EntryId,
    },
    /// A snapshot took the place of the whole log.
    Reset {
        /// Its last entry.
        start: EntryId,
    },
    /// Delete spare files that are not needed for the next segment, to free disk space.
    GiveUpSpares,
}

/// The result of a [`LogJob`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LogDone {
    /// Everything up to this write is durable.
    Written(WriteToken),
    /// The requested entries; empty if they were compacted or truncated.
    Read {
        /// The follower.
        to: NodeId,
        /// The entries.
        entries: Vec<Entry>,
    },
    /// The log was compacted.
    Compacted,
    /// The spare files were deleted.
    GaveUpSpares,
    /// Sent without a request, when it changes: whether the disk has no space for the next segment.
    Space {
        /// Whether space is lacking.
        is_lacking: bool,
    },
    /// The log begins after this entry now.
    Reset {
        /// The entry.
        start: EntryId,
    },
}
