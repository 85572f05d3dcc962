//! The durable content of a node's disk.

use bytes::Bytes;
use tenure_raft::{
    ClusterTime, Configuration, Entry, EntryId, HardState, Index, Payload, Restored, Snapshot,
    Term, Write,
};

use crate::SnapshotData;

/// The durable content of a disk, which survives a crash. The default is the empty disk of a server
/// that joins a cluster.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub struct Image {
    /// The term and the vote.
    pub hard_state: HardState,
    /// The metadata of the newest snapshot.
    pub snapshot: Snapshot,
    /// The content of the newest snapshot.
    pub snapshot_data: SnapshotData,
    /// The entry that precedes `entries`.
    pub log_start: EntryId,
    /// The log.
    pub entries: Vec<Entry>,
}

impl Image {
    /// Creates the disk content for a server of a new cluster.
    pub fn new(configuration: Configuration) -> Image {
        Image { snapshot: Restored::bootstrap(configuration).snapshot, ..Image::default() }
    }

    /// Sets the log to one entry for each of `terms`, from index 1 on, as in the paper's figures.
    /// There are no no-op entries. Each command is derived from its entry's id, so that equal ids
    /// have equal commands.
    #[must_use]
    pub fn with_terms(mut self, terms: &[u64]) -> Image {
        self.entries = entries_of(EntryId::ZERO, terms);
        self.hard_state.current_term = Term(terms.last().copied().unwrap_or(0));
        self
    }

    /// Sets the current term, and clears the vote.
    #[must_use]
    pub fn in_term(mut self, term: u64) -> Image {
        self.hard_state = HardState { current_term: Term(term), voted_for: None };
        self
    }

    /// Returns the state from which a node starts on this disk.
    pub fn restored(&self) -> Restored {
        Restored {
            commit_index: Index(0),
            hard_state: self.hard_state,
            snapshot: self.snapshot.clone(),
            log_start: self.log_start,
            unread: Vec::new(),
            entries: self.entries.clone(),
        }
    }

    /// The id of the last entry, or `log_start` if the log is empty.
    pub fn last(&self) -> EntryId {
        self.entries.last().map_or(self.log_start, |entry| entry.id)
    }

    /// The entry at `index`, if it has been written and not compacted.
    pub fn entry(&self, index: Index) -> Option<&Entry> {
        let position = index.0.checked_sub(self.log_start.index.0 + 1)?;
        self.entries.get(position as usize)
    }

    /// Whether the entry would survive a crash, in the log or in the snapshot.
    pub fn holds(&self, id: EntryId) -> bool {
        id.index <= self.snapshot.last_included.index
            || self.entry(id.index).is_some_and(|entry| entry.id == id)
    }

    /// The term of each entry after `log_start`.
    pub fn terms(&self) -> Vec<u64> {
        self.entries.iter().map(|entry| entry.id.term.0).collect()
    }

    /// Returns the entries from `first` to `last`, up to `max_bytes` (the first entry may be
    /// larger). Returns none if the first one is compacted.
    pub(crate) fn read(&self, first: Index, last: Index, max_bytes: usize) -> Vec<Entry> {
        let mut bytes = 0;
        let wanted = (first.0..=last.0).map_while(|index| self.entry(Index(index)));
        let fitting = wanted.take_while(|entry| {
            bytes += entry.size_bytes();
            entry.id.index == first || bytes <= max_bytes
        });
        fitting.cloned().collect()
    }

    /// Stores a write's hard state and entries.
    pub(crate) fn write(&mut self, write: &Write) {
        self.hard_state = write.hard_state.unwrap_or(self.hard_state);
        let Some(first) = write.entries.first() else { return };
        assert!(first.id.index > self.log_start.index, "what is compacted is not written again");
        let kept = (first.id.index.0 - self.log_start.index.0 - 1) as usize;
        assert!(kept <= self.entries.len(), "a write leaves no hole in the log");
        self.entries.truncate(kept);
        self.entries.extend_from_slice(&write.entries);
    }

    /// Discards the log entries up to and including `through`.
    pub(crate) fn compact(&mut self, through: Index) {
        if let Some(entry) = self.entry(through) {
            self.log_start = entry.id;
            self.entries.retain(|entry| entry.id.index > through);
        }
    }

    /// Replaces the snapshot and the whole log with a received snapshot. The term and the vote are
    /// kept.
    pub(crate) fn install(&mut self, snapshot: Snapshot, data: SnapshotData) {
        self.log_start = snapshot.last_included;
        self.entries.clear();
        self.snapshot = snapshot;
        self.snapshot_data = data;
    }
}

/// Returns one entry for each of `terms`, following `prev`, each with a command derived from its
/// id.
pub fn entries_of(prev: EntryId, terms: &[u64]) -> Vec<Entry> {
    let entry = |(index, &term): (u64, &u64)| Entry {
        id: EntryId::new(Index(index), Term(term)),
        time: ClusterTime(0),
        payload: Payload::Command(Bytes::from(format!("put at{index} term{term}"))),
    };
    (prev.index.0 + 1..).zip(terms).map(entry).collect()
}
