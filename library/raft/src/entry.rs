//! Log entries, and the slices of the log that AppendEntries carries.

use std::fmt;

use bytes::Bytes;

use crate::{ClusterTime, Configuration, EntryId};

/// The content of a log entry.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Payload {
    /// A no-op entry. A leader appends one at the start of its term (paper §8), and on request to
    /// record the cluster time.
    Empty,
    /// A command for the state machine, opaque to Raft.
    Command(Bytes),
    /// A configuration, which takes effect as soon as it is appended (paper §6).
    Configuration(Box<Configuration>),
}

/// One entry of the log.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Entry {
    /// The entry's index and term.
    pub id: EntryId,
    /// The cluster time at which the leader created the entry. Never less than the time of the
    /// previous entry.
    pub time: ClusterTime,
    /// The entry's content: a command, a configuration, or nothing.
    pub payload: Payload,
}

impl Entry {
    /// The entry's size for byte limits: the size of the payload plus a fixed overhead for framing.
    #[inline]
    pub fn size_bytes(&self) -> usize {
        const OVERHEAD_BYTES: usize = 32;
        OVERHEAD_BYTES
            + match &self.payload {
                Payload::Empty => 0,
                Payload::Command(command) => command.len(),
                Payload::Configuration(configuration) => {
                    let context_bytes: usize = configuration.context.values().map(Bytes::len).sum();
                    configuration.members().count() * 16 + context_bytes
                }
            }
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.payload {
            Payload::Empty => write!(f, "{}", self.id),
            Payload::Command(command) => write!(f, "{}={}", self.id, command.escape_ascii()),
            Payload::Configuration(configuration) => write!(f, "{}={configuration}", self.id),
        }
    }
}

/// The reason why a list of entries is not a valid [`LogSlice`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SliceError {
    /// An entry's index is not the previous index plus one.
    #[error("entry {found} does not follow {before}")]
    Gap {
        /// The entry before the gap.
        before: EntryId,
        /// The entry with the unexpected index.
        found: EntryId,
    },
    /// An entry has a lower term than the previous entry. Terms in a log never decrease.
    #[error("entry {found} has an earlier term than {before}")]
    TermRegression {
        /// The entry that precedes `found`.
        before: EntryId,
        /// The entry with the lower term.
        found: EntryId,
    },
    /// An entry's timestamp is earlier than the previous entry's, or exceeds
    /// [`ClusterTime::LIMIT`].
    #[error("the time of entry {found} is before that of {before}, or out of range")]
    TimeRegression {
        /// The entry that precedes `found`.
        before: EntryId,
        /// The entry with the invalid timestamp.
        found: EntryId,
    },
}

/// Consecutive log entries and the id of the entry before them: the content of AppendEntries.
///
/// Terms and timestamps never decrease within a slice. [`LogSlice::parse`] is the only constructor,
/// so a slice from the network has been validated before the core sees it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(try_from = "DecodedSlice"))]
pub struct LogSlice {
    prev: EntryId,
    entries: Vec<Entry>,
}

/// The decoded fields of a [`LogSlice`], before validation.
#[cfg(feature = "serde")]
#[derive(serde::Deserialize)]
struct DecodedSlice {
    prev: EntryId,
    entries: Vec<Entry>,
}

#[cfg(feature = "serde")]
impl TryFrom<DecodedSlice> for LogSlice {
    type Error = SliceError;

    fn try_from(DecodedSlice { prev, entries }: DecodedSlice) -> Result<LogSlice, SliceError> {
        LogSlice::parse(prev, entries)
    }
}

impl LogSlice {
    /// Creates a slice of the `entries` that follow `prev`.
    ///
    /// # Errors
    /// If the indexes are not consecutive, a term or a timestamp decreases, or a timestamp is out
    /// of range.
    pub fn parse(prev: EntryId, entries: Vec<Entry>) -> Result<LogSlice, SliceError> {
        let mut before = prev;
        let mut time = ClusterTime::default();
        for entry in &entries {
            let found = entry.id;
            if before.index.0.checked_add(1) != Some(found.index.0) {
                return Err(SliceError::Gap { before, found });
            }
            if found.term < before.term {
                return Err(SliceError::TermRegression { before, found });
            }
            if entry.time < time || entry.time > ClusterTime::LIMIT {
                return Err(SliceError::TimeRegression { before, found });
            }
            (before, time) = (found, entry.time);
        }
        Ok(LogSlice { prev, entries })
    }

    /// The id of the entry that precedes the slice (`prevLogIndex` and `prevLogTerm` in the paper).
    pub fn prev(&self) -> EntryId {
        self.prev
    }

    /// The entries, in order.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Consumes the slice and returns its entries.
    pub fn into_entries(self) -> Vec<Entry> {
        self.entries
    }

    /// The id of the last entry, or `prev` if the slice is empty. A follower that accepts the slice
    /// matches the leader's log up to this entry.
    pub fn last(&self) -> EntryId {
        self.entries.last().map_or(self.prev, |entry| entry.id)
    }

    /// The time of the last entry; zero when the slice is empty.
    pub(crate) fn last_time(&self) -> ClusterTime {
        self.entries.last().map_or_else(ClusterTime::default, |entry| entry.time)
    }

    /// Whether the slice has no entries.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The total size of the entries in bytes, as counted for the flow control window.
    pub fn size_bytes(&self) -> usize {
        self.entries.iter().map(Entry::size_bytes).sum()
    }

    /// Returns the slice without the entries up to and including `floor`, which must be a committed
    /// entry.
    ///
    /// Returns `None` if the slice has a different entry at `floor`'s index. Such a slice is
    /// invalid, because a leader's log contains all committed entries.
    pub(crate) fn above(mut self, floor: EntryId) -> Option<LogSlice> {
        let Some(dropped) = floor.index.0.checked_sub(self.prev.index.0) else { return Some(self) };
        let at_floor = match dropped.checked_sub(1) {
            Some(position) => self.entries.get(position as usize).map(|entry| entry.id),
            None => Some(self.prev),
        };
        if at_floor.is_some_and(|id| id != floor) {
            return None;
        }
        self.entries.drain(..self.entries.len().min(dropped as usize));
        self.prev = floor;
        Some(self)
    }
}

impl fmt::Display for LogSlice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} [", self.prev)?;
        for (position, entry) in self.entries.iter().enumerate() {
            let space = if position == 0 { "" } else { " " };
            write!(f, "{space}{entry}")?;
        }
        write!(f, "]")
    }
}
