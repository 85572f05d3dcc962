//! Writes the persistent state before the messages that depend on it (figure 2).

use std::collections::VecDeque;

use serde_json::json;
use tenure_raft_tester::protocol::{Role, TESTER};

use super::server::{Persistent, Server};
use super::switch::Switch;

/// The longest write in the background, which is longer than a round trip.
const MAX_WRITE_MS: u64 = 40;

#[derive(Default)]
pub(super) struct Storage {
    /// The state of the latest write.
    stored: Persistent,
    /// The unfinished writes, oldest first.
    writes: VecDeque<Write>,
}

struct Write {
    done_ms: u64,
    last_index: u64,
    /// The `store`, and the messages that wait for it.
    lines: Vec<String>,
}

impl Storage {
    pub(super) fn new(server: &mut Server) -> Storage {
        // A single server elects itself without a message that could wait for its vote.
        if server.io.is_on(Switch::AsyncWrites) && server.io.servers > 1 {
            server.written_index = Some(server.log.last_index());
        }
        Storage { stored: server.persistent(), writes: VecDeque::new() }
    }

    /// Stores a changed persistent state, ahead of all messages of this step.
    pub(super) fn persist(&mut self, server: &mut Server) {
        let mut persistent = server.persistent();
        let is_only_term = persistent.voted_for.is_none() && persistent.log == self.stored.log;
        if is_only_term && server.io.is_on(Switch::StoreTermLate) {
            persistent.current_term = self.stored.current_term;
            persistent.voted_for = self.stored.voted_for;
        }
        let io = &mut server.io;
        if persistent != self.stored {
            let mut store = json!({ "type": "store", "values": persistent });
            if io.is_on(Switch::SkipSync) {
                store["sync"] = json!(false);
            }
            io.send(TESTER, &store);
            if server.written_index.is_some() {
                self.writes.push_back(Write {
                    done_ms: io.now_ms + 1 + io.random.below(MAX_WRITE_MS),
                    last_index: server.log.last_index(),
                    lines: Vec::from_iter(io.lines.pop()),
                });
            } else if !io.is_on(Switch::ReplyBeforePersist) {
                io.lines.rotate_right(1);
            }
            self.stored = persistent;
        }
        // A leader writes in parallel with its followers (thesis §10.2.1).
        if server.role != Role::Leader
            && let Some(write) = self.writes.back_mut()
        {
            write.lines.append(&mut io.lines);
        }
    }

    /// Returns the lines of the background writes that have finished by now.
    pub(super) fn finish_writes(&mut self, server: &mut Server) -> Vec<String> {
        let count = self.writes.iter().take_while(|it| it.done_ms <= server.io.now_ms).count();
        let mut lines = Vec::new();
        for write in self.writes.drain(..count) {
            lines.extend(write.lines);
            server.written_index = Some(write.last_index);
            if server.role == Role::Leader {
                server.advance_commit_index();
            }
        }
        lines
    }

    pub(super) fn next_finish_ms(&self) -> Option<u64> {
        self.writes.front().map(|write| write.done_ms)
    }
}
