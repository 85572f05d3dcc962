//! The log, whose first index is 1, and the snapshot that replaces its beginning (paper §7).

use serde::{Deserialize, Serialize};

use super::io::Caller;
use super::state_machine::{Command, Sessions, StateMachine};

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) term: u64,
    pub(super) command: Command,
    /// With sessions, the client and the number of its request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) caller: Option<Caller>,
}

#[derive(Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Snapshot {
    pub(super) last_included_index: u64,
    pub(super) last_included_term: u64,
    pub(super) data: StateMachine,
    #[serde(default, skip_serializing_if = "Sessions::is_empty")]
    pub(super) sessions: Sessions,
}

#[derive(Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Log {
    pub(super) snapshot: Snapshot,
    pub(super) entries: Vec<Entry>,
}

impl Log {
    pub(super) fn snapshot_index(&self) -> u64 {
        self.snapshot.last_included_index
    }

    pub(super) fn last_index(&self) -> u64 {
        self.snapshot_index() + self.entries.len() as u64
    }

    pub(super) fn last_term(&self) -> u64 {
        self.entries.last().map_or(self.snapshot.last_included_term, |entry| entry.term)
    }

    pub(super) fn entry(&self, index: u64) -> Option<&Entry> {
        self.entries.get(index.checked_sub(self.snapshot_index() + 1)? as usize)
    }

    /// Returns the term at `index`, which is also known for the snapshot's last entry.
    pub(super) fn term(&self, index: u64) -> Option<u64> {
        if index == self.snapshot_index() {
            return Some(self.snapshot.last_included_term);
        }
        self.entry(index).map(|entry| entry.term)
    }

    pub(super) fn entries_after(&self, index: u64) -> &[Entry] {
        self.entries.get(index.saturating_sub(self.snapshot_index()) as usize..).unwrap_or(&[])
    }

    pub(super) fn delete_after(&mut self, index: u64) {
        self.entries.truncate(index.saturating_sub(self.snapshot_index()) as usize);
    }

    /// Replaces the entries that `snapshot` covers, and keeps the later ones.
    pub(super) fn compact(&mut self, snapshot: Snapshot) {
        self.entries = self.entries_after(snapshot.last_included_index).to_vec();
        self.snapshot = snapshot;
    }
}
