//! The state machine of the tests: a map of strings with the commands `put KEY VALUE`, `get KEY`
//! and `append KEY VALUE`. Each command returns the resulting value of the key.

use std::collections::BTreeMap;

use bytes::Bytes;
use tenure_raft::{Entry, Index, Payload};
use tenure_raft_driver::{Image, SnapshotData};

/// A key-value state machine, whose state depends only on the applied commands.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Machine {
    values: BTreeMap<String, String>,
    /// The index of the last applied entry.
    pub(crate) applied: Index,
}

impl Machine {
    /// Applies one log entry, and returns the response for the client that proposed it.
    pub(crate) fn apply(&mut self, entry: &Entry) -> String {
        assert_eq!(
            entry.id.index,
            self.applied.next(),
            "entries are executed one by one, in order"
        );
        self.applied = entry.id.index;
        match &entry.payload {
            Payload::Command(command) => self.execute(&String::from_utf8_lossy(command)),
            Payload::Empty | Payload::Configuration(_) => String::new(),
        }
    }

    fn execute(&mut self, command: &str) -> String {
        let mut words = command.splitn(3, ' ');
        let verb = words.next();
        let key = words.next().unwrap_or("");
        let value = words.next().unwrap_or("");
        match verb {
            Some("put") => {
                self.values.insert(key.to_owned(), value.to_owned());
            }
            Some("append") => self.values.entry(key.to_owned()).or_default().push_str(value),
            _ => {}
        }
        self.get(key)
    }

    /// The value of a key, or the empty string if the key does not exist.
    pub(crate) fn get(&self, key: &str) -> String {
        self.values.get(key).cloned().unwrap_or_default()
    }

    /// Serializes the state for a snapshot.
    pub(crate) fn snapshot(&self) -> SnapshotData {
        let lines: Vec<String> =
            self.values.iter().map(|(key, value)| format!("{key} {value}\n")).collect();
        Bytes::from(lines.concat()).into()
    }

    /// Restores the state from the snapshot on a disk.
    pub(crate) fn restore(disk: &Image) -> Machine {
        let text = String::from_utf8(disk.snapshot_data.to_vec()).expect("a snapshot is text");
        let pairs = text.lines().filter_map(|line| line.split_once(' '));
        let values = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        Machine { values, applied: disk.snapshot.last_included.index }
    }
}
