//! Turns changes into watch events, a block at a time, and bounds the unsent events.

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::BTreeSet;

use tenure_store::znodes::{Change, Readers, perms};

use super::Processor;

/// Limit on the unsent watch events of all connections together, in bytes.
///
/// Backpressure cannot delay events. Above this limit, the connection with the longest backlog is
/// closed instead.
const MAX_EVENT_BYTES: usize = 64 << 20;
/// Limit on the work for the unsent events of all connections, in steps such as matching a watch or
/// checking an ACL: about 150 ms. Above it, a connection with more than an equal share is closed.
/// Memory alone is no bound, because the events of a block share it, and a denied event takes none.
const MAX_EVENT_STEPS: usize = 2 << 20;
/// The size up to which an ACL is short. Short ACLs are compared, so that events can share a check.
const MAX_SHORT_ACL_BYTES: usize = 1 << 10;
/// The number of bytes of a short ACL that count as one step.
const SHORT_ACL_BYTES_PER_STEP: usize = 32;
/// The same for a long ACL, in the worst case of indexing a list of addresses.
const LONG_ACL_BYTES_PER_STEP: usize = 4;
/// The number of watchers from which indexing an ACL is cheaper than scanning it for each.
const MIN_INDEXED_WATCHERS: usize = 8;

impl<T> Processor<T> {
    /// Returns the ids of the connections that were closed since the last call because they had
    /// fallen too far behind their watch events.
    pub fn take_slow_watchers(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.slow_watchers)
    }

    /// Logs the event of `change` if a watch may match. [`Self::assign_events`] must follow before
    /// any watch is set or removed.
    pub(super) fn trigger(&mut self, change: &Change) {
        // An event with a long ACL is assigned alone, so that its watchers pay for the check.
        let is_long = change.node.acl_bytes() > MAX_SHORT_ACL_BYTES;
        if is_long {
            self.assign_events();
        }
        let event = self.events.next_event();
        if !self.watches.mark(change.node.path(), change.event, event) {
            return;
        }
        match self.unassigned.last_mut() {
            Some((node, events)) if node.has_same_acl(&change.node) => *events |= event,
            _ => self.unassigned.push((change.node.clone(), event)),
        }
        if self.events.append(change) || is_long {
            self.assign_events();
        }
    }

    /// Adds the new events to the backlogs of the connections that watch and may read their znodes.
    pub(super) fn assign_events(&mut self) {
        if self.unassigned.is_empty() {
            return;
        }
        let unassigned = std::mem::take(&mut self.unassigned);
        let acls: Vec<_> = unassigned
            .iter()
            .map(|(node, set)| (LazyCell::new(|| Readers::new(node)), node, *set))
            .collect();
        let share = MAX_EVENT_STEPS / self.connections.len().max(1);
        let mut too_costly = BTreeSet::new();
        let fired = self.watches.fire();
        let is_indexed = fired.len() >= MIN_INDEXED_WATCHERS;
        let sharers = if is_indexed { fired.len() } else { 1 };
        for (id, mut events) in fired {
            let connection = self.connections.get_mut(&id).expect("a watch has a connection");
            if connection.is_closed {
                self.release_watches(id);
                continue;
            }
            if self.event_steps > MAX_EVENT_STEPS && connection.event_steps > share {
                too_costly.insert(id);
                continue;
            }
            // As in ZooKeeper, a one-shot watch is consumed even if the ACL denies the event.
            for (readers, node, governed) in &acls {
                if events & governed != 0 {
                    let steps = check_steps(node.acl_bytes(), sharers);
                    connection.event_steps += steps;
                    self.event_steps += steps;
                    let may_read = if is_indexed {
                        readers.include(&connection.identities)
                    } else {
                        node.permits(&connection.identities, perms::READ)
                    };
                    if !may_read {
                        events &= !governed;
                    }
                }
            }
            if events != 0 {
                self.events.assign(&mut connection.backlog, events);
            }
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

/// The steps that one watcher is charged for an ACL. The `sharers` divide the cost of a long one.
fn check_steps(acl_bytes: usize, sharers: usize) -> usize {
    if acl_bytes > MAX_SHORT_ACL_BYTES {
        1 + acl_bytes / LONG_ACL_BYTES_PER_STEP / sharers
    } else {
        1 + acl_bytes / SHORT_ACL_BYTES_PER_STEP
    }
}
