//! The mistakes that take more than a line. None has an effect unless its switch is on.

use serde_json::json;

use super::Server;
use crate::raft::log::{Log, Snapshot};
use crate::raft::state_machine::Command;
use crate::raft::switch::Switch;

impl Server {
    /// Tells the clients of the entries from `index` on that their requests have had no effect.
    pub(super) fn fail_truncated_requests(&mut self, index: u64) {
        if self.is_on(Switch::FailOnTruncation) {
            for (_, caller) in self.waiting.split_off(&index).into_values() {
                self.io.respond(caller, json!({ "type": "error", "code": 11 }));
            }
        }
    }

    /// Whether a leader serves a read without asking a majority.
    pub(super) fn skips_confirmation(&self) -> bool {
        let follows_read = self.log.entry(self.commit_index).is_some_and(|entry| {
            entry.term == self.current_term && matches!(entry.command, Command::Read { .. })
        });
        self.is_on(Switch::ReadLocally) || (follows_read && self.is_on(Switch::ReuseConfirmation))
    }

    /// Lets the log that `snapshot` is about to replace live on: beside it, or in its data.
    pub(super) fn mix_log_into(&mut self, mut snapshot: Snapshot) -> Snapshot {
        let mut replaced = self.log.clone();
        replaced.delete_after(snapshot.last_included_index);
        if self.is_on(Switch::MergeSnapshot) {
            let mut data = self.state_machine.clone();
            for entry in replaced.entries_after(self.last_applied) {
                data.apply(&entry.command);
            }
            data.overwrite_with(snapshot.data);
            snapshot.data = data;
        }
        self.replaced_log = self.is_on(Switch::KeepLogBelowSnapshot).then_some(replaced);
        snapshot
    }

    /// Returns the log that a snapshot has replaced, if it has the entry after `index`.
    pub(super) fn replaced_log_after(&self, index: u64) -> Option<&Log> {
        self.replaced_log.as_ref().filter(|log| log.entry(index + 1).is_some())
    }
}
