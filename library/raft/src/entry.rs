//! Log entries, and the slices of the log that AppendEntries carries.

use std::fmt;

use bytes::Bytes;

use crate::{ClusterTime, Configuration, EntryId};

/// What an entry carries.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub enum Payload {
    /// The no-op entry at the start of a term (paper §8).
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
    /// Its index and term.
    pub id: EntryId,
    /// When its leader created it, by the cluster's clock. Never less than the time of the entry
    /// before it.
    pub time: ClusterTime,
    /// Its content.
    pub payload: Payload,
}

impl Entry {
    /// The size that counts towards byte limits: the payload and a fixed overhead for its frame.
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

/// Why a list of entries is not a valid [`LogSlice`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SliceError {
    /// An index does not follow the one before it.
    #[error("entry {found} does not follow {before}")]
    Gap {
        /// The entry before.
        before: EntryId,
        /// The entry that should have followed it.
        found: EntryId,
    },
    /// A term is smaller than the one before it: terms in a log never decrease.
    #[error("entry {found} has an earlier term than {before}")]
    TermRegression {
        /// The entry before.
        before: EntryId,
        /// The entry of the older term.
        found: EntryId,
    },
    /// A time is smaller than the one before it, or too large: times in a log never decrease.
    #[error("the time of entry {found} is before that of {before}, or out of range")]
    TimeRegression {
        /// The entry before.
        before: EntryId,
        /// The entry of the earlier time.
        found: EntryId,
    },
}

/// A piece of a log and the entry before it: the content of AppendEntries.
///
/// The entries are contiguous, with terms and times that never decrease. [`LogSlice::parse`] is the
/// only way to create one, so everything from the network has been checked before the core sees it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "serde", serde(try_from = "crate::codec::DecodedSlice"))]
pub struct LogSlice {
    prev: EntryId,
    entries: Vec<Entry>,
}

impl LogSlice {
    /// Checks that `entries` follow `prev` without a gap.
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

    /// The entry before the first of the slice (`prevLogIndex`, `prevLogTerm`).
    pub fn prev(&self) -> EntryId {
        self.prev
    }

    /// The entries, in order.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// The entries, by value.
    pub fn into_entries(self) -> Vec<Entry> {
        self.entries
    }

    /// The last entry of the slice, or `prev` if it is empty: up to here the receiver's log will
    /// match.
    pub fn last(&self) -> EntryId {
        self.entries.last().map_or(self.prev, |entry| entry.id)
    }

    /// The time of the last entry; zero when the slice is empty.
    pub(crate) fn last_time(&self) -> ClusterTime {
        self.entries.last().map_or_else(ClusterTime::default, |entry| entry.time)
    }

    /// Whether it has no entries.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The size that counts towards the flow control window.
    pub fn size_bytes(&self) -> usize {
        self.entries.iter().map(Entry::size_bytes).sum()
    }

    /// Drops the entries up to `floor`, which every leader's log must contain. None if the slice
    /// has a different entry at that index: then no leader created it.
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
