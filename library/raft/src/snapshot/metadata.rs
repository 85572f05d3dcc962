//! The metadata of a snapshot, and the chunks in which it is sent. The caller defines its content.

use std::fmt;

use bytes::Bytes;

use crate::{ClusterTime, Configuration, EntryId, Index};

/// The metadata of a snapshot, which replaces the log up to `last_included` (paper §7). The caller
/// stores the snapshot's data.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Snapshot {
    /// The last entry that the snapshot replaces.
    pub last_included: EntryId,
    /// The timestamp of the entry `last_included`.
    pub time: ClusterTime,
    /// The latest configuration as of the entry `last_included`.
    pub configuration: Configuration,
}

/// A chunk of a snapshot (paper §7, figure 13).
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct SnapshotChunk {
    /// The base of an incremental snapshot: only the changes after this index are sent, because the
    /// receiver has its own snapshot up to it. Zero for a full snapshot.
    pub above: Index,
    /// The byte offset of the chunk in the transferred data.
    pub offset: u64,
    /// The chunk's data, opaque to Raft.
    pub data: Bytes,
    /// Whether this is the last chunk.
    pub done: bool,
}

impl SnapshotChunk {
    /// Whether this chunk is a probe: it has no data, and only asks how much of the snapshot the
    /// receiver has.
    pub fn is_probe(&self) -> bool {
        self.data.is_empty() && !self.done
    }

    /// The byte offset at which the next chunk begins.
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

/// Formats the base index of an incremental snapshot as ` above N`, and as nothing for a full
/// snapshot.
pub(crate) struct Above(pub(crate) Index);

impl fmt::Display for Above {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 == Index(0) { Ok(()) } else { write!(f, " above {}", self.0) }
    }
}
