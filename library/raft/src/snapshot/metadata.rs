//! The description of a snapshot, and the chunks in which it is sent. Its content is up to the
//! caller.

use std::fmt;

use bytes::Bytes;

use crate::{ClusterTime, Configuration, EntryId, Index};

/// Describes a snapshot: it replaces the log up to `last_included`, and contains the configuration
/// in force there (paper §7).
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Snapshot {
    /// The last entry that the snapshot replaces.
    pub last_included: EntryId,
    /// The time of that entry.
    pub time: ClusterTime,
    /// The latest configuration as of that entry.
    pub configuration: Configuration,
}

/// A chunk of a snapshot (paper §7, figure 13).
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct SnapshotChunk {
    /// Only the changes after this index are sent, because the receiver has a snapshot of its own
    /// up to there. Zero: everything is sent.
    pub above: Index,
    /// Where the chunk begins in the sent data, in bytes.
    pub offset: u64,
    /// The bytes.
    pub data: Bytes,
    /// Whether this is the last chunk.
    pub done: bool,
}

impl SnapshotChunk {
    /// Whether this is an empty probe for the receiver's offset.
    pub fn is_question(&self) -> bool {
        self.data.is_empty() && !self.done
    }

    /// Where the next chunk begins.
    pub fn end(&self) -> u64 {
        self.offset.saturating_add(self.data.len() as u64)
    }
}

impl fmt::Display for SnapshotChunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let end = if self.done { " done" } else { "" };
        write!(f, "{} at {} +{}{end}", Above(self.above), self.offset, self.data.len())
    }
}

/// The index above which a snapshot is sent, if it is not sent completely.
pub(crate) struct Above(pub(crate) Index);

impl fmt::Display for Above {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 == Index(0) { Ok(()) } else { write!(f, " above {}", self.0) }
    }
}
