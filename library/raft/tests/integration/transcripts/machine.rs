//! The state machine of a server in a transcript.
//!
//! The state machine is a list of commands. A snapshot is that list as text, with each command
//! tagged with the server that made the snapshot, so that a mixture of two snapshots is detected.

use bytes::Bytes;
use tenure_raft::{Entry, NodeId, Payload};
use tenure_raft_driver::SnapshotData;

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
    pub(crate) fn to_snapshot(&self, maker: NodeId) -> SnapshotData {
        let parts: Vec<String> =
            self.commands.iter().map(|command| format!("{command}/{maker}")).collect();
        Bytes::from(parts.join(" ")).into()
    }

    /// Restores the state from a snapshot, in which each command is tagged with the server that
    /// took the snapshot. Panics if the tags differ, which means that two snapshots were mixed.
    pub(crate) fn from_snapshot(data: &SnapshotData) -> Machine {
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
