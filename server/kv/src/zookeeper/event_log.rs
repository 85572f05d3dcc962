//! The unsent watch events of all connections of a member.
//!
//! Each event is stored once, in a block of up to 64. A connection has one word for each block that
//! concerns it, with a bit for each event. So a burst takes two bits for each watcher and event.
//!
//! An event keeps its znode's ACL, which is checked only when a connection takes the event. So each
//! watcher's own task does that work, however long the ACL is and however many identities it has.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use tenure_store::znodes::{Change, EventType, Node};

/// A set of events of one block. The lowest bit is the oldest event.
pub(super) type EventSet = u64;

const BLOCK_EVENTS: u64 = EventSet::BITS as u64;
/// The estimated memory of an event besides its path.
const EVENT_BYTES: usize = 64;
/// The estimated memory of a retained ACL besides its entries and its znode's path.
const ACL_BYTES: usize = 192;
/// The size up to which ACLs are compared, so that the events of different znodes can share one.
const MAX_COMPARED_ACL_BYTES: usize = 4 << 10;
/// The memory of one element of a [`Backlog`].
const REFERENCE_BYTES: usize = size_of::<(u64, EventSet)>();

#[derive(Debug, Clone)]
pub(super) struct Event {
    pub(super) zxid: i64,
    pub(super) kind: EventType,
    pub(super) path: Bytes,
    /// A znode with the ACL that governs the event; `None` if everybody may read.
    pub(super) acl: Option<Node>,
}

#[derive(Debug, Clone, Default)]
struct Block {
    events: Vec<Event>,
    /// The number of backlogs that refer to this block.
    readers: usize,
}

/// The unsent events of one connection: the numbers of their blocks, ascending, each with a
/// non-empty set.
#[derive(Debug, Clone, Default)]
pub(super) struct Backlog(VecDeque<(u64, EventSet)>);

impl Backlog {
    pub(super) fn blocks(&self) -> usize {
        self.0.len()
    }

    /// The position of the oldest event in the log.
    fn oldest(&self) -> Option<u64> {
        self.0.front().map(|&(block, set)| block * BLOCK_EVENTS + u64::from(set.trailing_zeros()))
    }
}

/// The events that at least one connection has not taken yet.
#[derive(Debug, Clone, Default)]
pub(super) struct EventLog {
    blocks: BTreeMap<u64, Block>,
    /// The position of the next event. Positions rise, but have gaps.
    end: u64,
    /// The number of events that refer to each ACL, by its address. Its memory counts once.
    acls: BTreeMap<usize, usize>,
    bytes: usize,
}

impl EventLog {
    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// The memory of the events and of all backlogs, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The set that consists of the next event that will be appended.
    pub(super) fn next_event(&self) -> EventSet {
        1 << (self.end % BLOCK_EVENTS)
    }

    /// Appends an event. Returns whether its block is full, and must be assigned before the next.
    pub(super) fn append(&mut self, Change { zxid, event, node }: &Change) -> bool {
        let events = &mut self.blocks.entry(self.end / BLOCK_EVENTS).or_default().events;
        let acl = (node.acl_bytes() > 0).then(|| {
            let last = events.last().and_then(|last| last.acl.as_ref());
            let shared = last.filter(|last| {
                last.acl_address() == node.acl_address()
                    || node.acl_bytes() <= MAX_COMPARED_ACL_BYTES && last.has_same_acl(node)
            });
            shared.cloned().unwrap_or_else(|| node.without_data())
        });
        if let Some(acl) = &acl {
            let references = self.acls.entry(acl.acl_address()).or_default();
            self.bytes += if *references == 0 { acl_bytes(acl) } else { 0 };
            *references += 1;
        }
        let path = Bytes::copy_from_slice(node.path());
        self.bytes += EVENT_BYTES + path.len();
        events.push(Event { zxid: *zxid, kind: *event, path, acl });
        self.end += 1;
        self.end.is_multiple_of(BLOCK_EVENTS)
    }

    /// Adds `events` of the newest block to a connection's backlog.
    pub(super) fn assign(&mut self, backlog: &mut Backlog, events: EventSet) {
        let mut newest = self.blocks.last_entry().expect("an event has been appended");
        match backlog.0.back_mut() {
            Some((number, set)) if number == newest.key() => *set |= events,
            _ => {
                backlog.0.push_back((*newest.key(), events));
                newest.get_mut().readers += 1;
                self.bytes += REFERENCE_BYTES;
            }
        }
    }

    /// Frees the newest block if none of its events was assigned.
    pub(super) fn finish_assigning(&mut self) {
        self.free_if_unread((self.end - 1) / BLOCK_EVENTS);
    }

    /// Removes and returns the oldest event of `backlog`, if its position is below `before`.
    pub(super) fn pop(&mut self, backlog: &mut Backlog, before: u64) -> Option<Event> {
        let position = backlog.oldest().filter(|&position| position < before)?;
        let (number, set) = backlog.0.front_mut()?;
        let event = self.blocks[number].events[(position % BLOCK_EVENTS) as usize].clone();
        *set &= *set - 1;
        if *set == 0 {
            self.release(*number);
            backlog.0.pop_front();
            if backlog.0.is_empty() {
                backlog.0.shrink_to(4);
            }
        }
        Some(event)
    }

    /// Discards all events of `backlog`.
    pub(super) fn discard(&mut self, backlog: Backlog) {
        for (number, _) in backlog.0 {
            self.release(number);
        }
    }

    fn release(&mut self, number: u64) {
        self.blocks.get_mut(&number).expect("a backlog keeps its blocks").readers -= 1;
        self.bytes -= REFERENCE_BYTES;
        self.free_if_unread(number);
    }

    fn free_if_unread(&mut self, number: u64) {
        let Entry::Occupied(block) = self.blocks.entry(number) else {
            unreachable!("only a block that exists is freed")
        };
        if block.get().readers > 0 {
            return;
        }
        self.end = self.end.max((number + 1) * BLOCK_EVENTS);
        for event in block.remove().events {
            self.bytes -= EVENT_BYTES + event.path.len();
            let Some(acl) = event.acl else { continue };
            let references = self.acls.get_mut(&acl.acl_address()).expect("the ACL was counted");
            *references -= 1;
            if *references == 0 {
                self.acls.remove(&acl.acl_address());
                self.bytes -= acl_bytes(&acl);
            }
        }
    }
}

/// The memory that a znode without data keeps alive.
fn acl_bytes(node: &Node) -> usize {
    ACL_BYTES + node.path().len() + node.acl_bytes()
}
