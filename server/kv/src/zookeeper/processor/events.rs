//! Turns changes into watch events, a block at a time, and bounds the unsent events.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use tenure_store::znodes::Change;

use super::Processor;

/// Limit on the unsent watch events of all connections together, in bytes.
///
/// Backpressure cannot delay events. Above this limit, the connection with the longest backlog is
/// closed instead.
const MAX_EVENT_BYTES: usize = 64 << 20;
/// Limit on the work for the unsent events of all connections: about 30 ms. A step is the match of
/// one watch with the events of one block. Above it, a connection with more than an equal share is
/// closed. Memory alone is no bound, because all of a connection's matches in a block share it.
const MAX_EVENT_STEPS: usize = 2 << 20;

impl<T> Processor<T> {
    /// Returns the ids of the connections that were closed since the last call because they had
    /// fallen too far behind their watch events.
    pub fn take_slow_watchers(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.slow_watchers)
    }

    /// Logs the event of `change` if a watch may match. [`Self::assign_events`] must follow before
    /// any watch is set or removed.
    pub(super) fn trigger(&mut self, change: &Change) {
        let event = self.events.next_event();
        if !self.watches.mark(change.node.path(), change.event, event) {
            return;
        }
        self.has_unassigned_events = true;
        if self.events.append(change) {
            self.assign_events();
        }
    }

    /// Adds the new events to the backlogs of the connections that watch their znodes.
    pub(super) fn assign_events(&mut self) {
        if !std::mem::take(&mut self.has_unassigned_events) {
            return;
        }
        let share = MAX_EVENT_STEPS / self.connections.len().max(1);
        let mut too_costly = BTreeSet::new();
        let mut fired = self.watches.fire();
        // The matches of each path are in order already, so this sort only merges them. It saves
        // the lookups of a connection for each of its matches.
        fired.sort_by_key(|&(id, _)| Reverse(id));
        for matches in fired.chunk_by(|one, next| one.0 == next.0) {
            let id = matches[0].0;
            let events = matches.iter().fold(0, |all, (_, events)| all | events);
            let connection = self.connections.get_mut(&id).expect("a watch has a connection");
            if connection.is_closed {
                self.release_watches(id);
                continue;
            }
            if self.event_steps > MAX_EVENT_STEPS && connection.event_steps > share {
                too_costly.insert(id);
                continue;
            }
            connection.event_steps += matches.len();
            self.event_steps += matches.len();
            self.events.assign(&mut connection.backlog, events);
            self.ready.insert(id);
        }
        self.events.finish_assigning();
        for id in too_costly {
            self.close_slow_watcher(id);
        }
        if self.events.bytes() > MAX_EVENT_BYTES {
            self.shed_backlogs();
        }
    }

    fn close_slow_watcher(&mut self, id: u64) {
        self.abort(id);
        self.slow_watchers.push(id);
    }

    fn shed_backlogs(&mut self) {
        let lengths = self.connections.iter().map(|(&id, it)| (Reverse(it.backlog.blocks()), id));
        for (_, id) in lengths.collect::<BTreeSet<_>>() {
            if self.events.bytes() <= MAX_EVENT_BYTES {
                break;
            }
            self.close_slow_watcher(id);
        }
    }
}
