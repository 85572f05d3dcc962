//! The disk and the state machine of a server in a transcript.
//!
//! A [`Disk`] holds the durable state. A [`HeldWrite`] is still in flight, and a crash discards it.
//! The state machine is a list of commands. A snapshot is that list as text, with each command
//! tagged with the server that made the snapshot, so that a mixture of two snapshots is detected.

use bytes::Bytes;
use tenure_raft::{
    Entry, EntryId, HardState, Index, NodeId, Payload, Restored, Snapshot, Time, Write,
};

/// The durable content of a disk, which survives a crash.
#[derive(Clone, Default)]
pub(crate) struct Disk {
    pub(crate) hard_state: HardState,
    pub(crate) snapshot: Snapshot,
    /// The state in the snapshot, as text.
    pub(crate) snapshot_data: Bytes,
    pub(crate) log_start: EntryId,
    pub(crate) entries: Vec<Entry>,
}

impl Disk {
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

    /// The id of the last entry, or `log_start` if the log is empty.
    pub(crate) fn last(&self) -> EntryId {
        self.entries.last().map_or(self.log_start, |entry| entry.id)
    }

    /// The entry at an index, if the log has it.
    pub(crate) fn entry(&self, index: Index) -> Option<&Entry> {
        let position = index.0.checked_sub(self.log_start.index.0 + 1)?;
        self.entries.get(position as usize)
    }

    /// Returns the entries from `first` to `last`, up to `max_bytes` (the first entry may be
    /// larger).
    pub(crate) fn slice(&self, first: Index, last: Index, max_bytes: usize) -> Vec<Entry> {
        let mut bytes = 0;
        let mut slice: Vec<Entry> = Vec::new();
        for entry in self.entries.iter().filter(|entry| (first..=last).contains(&entry.id.index)) {
            bytes += entry.size_bytes();
            if bytes > max_bytes && !slice.is_empty() {
                break;
            }
            slice.push(entry.clone());
        }
        slice
    }

    /// Whether the entry is in this disk's log, or covered by its snapshot.
    pub(crate) fn holds(&self, entry: &Entry) -> bool {
        entry.id.index <= self.snapshot.last_included.index
            || self.entry(entry.id.index) == Some(entry)
    }

    /// Applies a write's hard state and entries to the disk.
    pub(crate) fn write(&mut self, write: &Write) {
        if let Some(hard_state) = write.hard_state {
            self.hard_state = hard_state;
        }
        if let Some(first) = write.entries.first() {
            let kept = first.id.index.0 - self.log_start.index.0 - 1;
            assert!(kept as usize <= self.entries.len(), "a write leaves no hole in the log");
            self.entries.truncate(kept as usize);
            self.entries.extend(write.entries.iter().cloned());
        }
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
    pub(crate) fn install(&mut self, snapshot: Snapshot, data: Bytes) {
        self.log_start = snapshot.last_included;
        self.entries.clear();
        self.snapshot = snapshot;
        self.snapshot_data = data;
    }
}

/// A write that has not been reported to the node as complete.
pub(crate) struct HeldWrite {
    pub(crate) write: Write,
    /// The time at which a slow disk completes the write.
    pub(crate) due: Time,
    /// Whether the write is already on disk and its messages are sent, so that only the report to
    /// the node remains.
    pub(crate) done: bool,
}

/// A state machine whose state is the list of its applied commands.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Machine {
    pub(crate) commands: Vec<String>,
}

impl Machine {
    /// Applies an entry, by recording its command if it has one.
    pub(crate) fn apply(&mut self, entry: &Entry) {
        if let Payload::Command(command) = &entry.payload {
            self.commands.push(command.escape_ascii().to_string());
        }
    }

    /// Serializes the state as a snapshot. Each command is tagged with `maker`, the server that
    /// takes the snapshot, so that a mix of chunks from different servers is detected.
    pub(crate) fn to_snapshot(&self, maker: NodeId) -> Bytes {
        let parts: Vec<String> =
            self.commands.iter().map(|command| format!("{command}/{maker}")).collect();
        parts.join(" ").into()
    }

    /// Restores the state from a snapshot, in which each command is tagged with the server that
    /// took the snapshot. Panics if the tags differ, which means that two snapshots were mixed.
    pub(crate) fn from_snapshot(data: &Bytes) -> Machine {
        let text = String::from_utf8(data.to_vec()).expect("a snapshot is text");
        let parts: Vec<(&str, &str)> = text
            .split_whitespace()
            .map(|part| part.rsplit_once('/').expect("every command names the snapshot's maker"))
            .collect();
        let one_maker = parts.windows(2).all(|pair| pair[0].1 == pair[1].1);
        assert!(one_maker, "a snapshot is made by one server: {text}");
        Machine { commands: parts.into_iter().map(|(command, _)| command.to_string()).collect() }
    }
}
