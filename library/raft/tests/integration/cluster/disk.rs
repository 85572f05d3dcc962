//! A simulated disk: its durable content, and a queue of writes in flight that a crash discards.

use std::collections::VecDeque;

use bytes::Bytes;
use tenure_raft::{
    ClusterTime, Configuration, Entry, EntryId, HardState, Index, Payload, Restored, Snapshot, Term,
};

/// The durable content of a disk, which survives a crash.
#[derive(Clone, Debug, Default)]
pub(crate) struct Image {
    pub(crate) hard_state: HardState,
    pub(crate) snapshot: Snapshot,
    pub(crate) snapshot_data: Bytes,
    pub(crate) log_start: EntryId,
    pub(crate) entries: Vec<Entry>,
}

impl Image {
    /// Creates the disk content for a server of a new cluster.
    pub(crate) fn new(configuration: Configuration) -> Image {
        Image { snapshot: Restored::bootstrap(configuration).snapshot, ..Image::default() }
    }

    /// Sets the log to one entry for each of `terms`, from index 1 on, as in the paper's figures.
    /// There are no no-op entries. Each command is derived from its entry's id, so that equal ids
    /// have equal commands.
    pub(crate) fn with_terms(mut self, terms: &[u64]) -> Image {
        self.entries = entries_of(EntryId::ZERO, terms);
        self.hard_state.current_term = Term(terms.last().copied().unwrap_or(0));
        self
    }

    /// Sets the current term, and clears the vote.
    pub(crate) fn in_term(mut self, term: u64) -> Image {
        self.hard_state = HardState { current_term: Term(term), voted_for: None };
        self
    }

    /// Returns the state from which a node starts on this disk.
    pub(crate) fn restored(&self) -> Restored {
        Restored {
            commit_index: Index(0),
            hard_state: self.hard_state,
            snapshot: self.snapshot.clone(),
            log_start: self.log_start,
            unread: Vec::new(),
            entries: self.entries.clone(),
        }
    }

    /// The entry at `index`, if it has been written and not compacted.
    pub(crate) fn entry(&self, index: Index) -> Option<&Entry> {
        let position = index.0.checked_sub(self.log_start.index.0 + 1)?;
        self.entries.get(position as usize)
    }

    /// Whether the entry would survive a crash, in the log or in the snapshot.
    pub(crate) fn holds(&self, id: EntryId) -> bool {
        id.index <= self.snapshot.last_included.index
            || self.entry(id.index).is_some_and(|entry| entry.id == id)
    }

    /// The term of each entry after `log_start`.
    pub(crate) fn terms(&self) -> Vec<u64> {
        self.entries.iter().map(|entry| entry.id.term.0).collect()
    }

    fn write(&mut self, entries: Vec<Entry>) {
        let Some(first) = entries.first() else { return };
        assert!(first.id.index > self.log_start.index, "what is compacted is not written again");
        let kept = (first.id.index.0 - self.log_start.index.0 - 1) as usize;
        assert!(kept <= self.entries.len(), "writes leave no hole");
        self.entries.truncate(kept);
        self.entries.extend(entries);
    }

    /// Stores a snapshot and discards the log up to it.
    pub(crate) fn take_snapshot(&mut self, snapshot: Snapshot, data: Bytes) {
        let covered = (snapshot.last_included.index.0 - self.log_start.index.0) as usize;
        self.entries.drain(..covered.min(self.entries.len()));
        self.log_start = snapshot.last_included;
        self.snapshot = snapshot;
        self.snapshot_data = data;
    }
}

/// Returns one entry for each of `terms`, following `prev`, each with a command derived from its
/// id.
pub(crate) fn entries_of(prev: EntryId, terms: &[u64]) -> Vec<Entry> {
    let first = prev.index.0 + 1;
    let entry = |(position, &term): (usize, &u64)| {
        let index = first + position as u64;
        let command = Bytes::from(format!("put at{index} term{term}"));
        Entry {
            id: EntryId::new(Index(index), Term(term)),
            time: ClusterTime(0),
            payload: Payload::Command(command),
        }
    };
    terms.iter().enumerate().map(entry).collect()
}

/// A disk operation in flight: a log write, or the installation of a snapshot.
#[derive(Clone, Debug)]
pub(crate) enum Write {
    Log(tenure_raft::Write),
    Install { snapshot: Snapshot, data: Bytes },
}

/// One server's simulated disk: its durable content and its writes in flight.
#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    pub(crate) durable: Image,
    pub(crate) in_flight: VecDeque<Write>,
}

impl Disk {
    /// Makes the oldest write in flight durable, and returns it.
    pub(crate) fn complete_one(&mut self) -> Option<Write> {
        let write = self.in_flight.pop_front()?;
        match write.clone() {
            Write::Log(write) => {
                self.durable.hard_state = write.hard_state.unwrap_or(self.durable.hard_state);
                self.durable.write(write.entries);
            }
            Write::Install { snapshot, data } => {
                self.durable.entries.clear();
                self.durable.log_start = snapshot.last_included;
                self.durable.snapshot = snapshot;
                self.durable.snapshot_data = data;
            }
        }
        Some(write)
    }

    /// Simulates a power failure. The first `survivors` writes in flight reach the disk without
    /// being reported, and the rest are lost.
    pub(crate) fn crash(&mut self, survivors: usize) {
        for _ in 0..survivors {
            self.complete_one();
        }
        self.in_flight.clear();
    }
}
