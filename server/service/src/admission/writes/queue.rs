//! The writes in flight within a capacity, and the fair queue of those that wait for it.

use super::WriteId;
use crate::admission::client_id::ClientId;
use crate::admission::scheduler::{Scheduler, Ticket};

/// The amount by which a client may be ahead of its turn. So a client with small writes is not
/// delayed by its own earlier ones.
const CREDIT_BYTES: u64 = 1 << 20;

/// A queue in which each write counts with its [share](super::window::share_bytes).
pub(super) struct Queue {
    /// The total share from which no further write is admitted. The last one may exceed it.
    pub(super) capacity: usize,
    in_flight_bytes: usize,
    waiting: Scheduler<(WriteId, usize)>,
}

impl Queue {
    pub(super) fn new(capacity: usize) -> Queue {
        Queue { capacity, in_flight_bytes: 0, waiting: Scheduler::new(CREDIT_BYTES) }
    }

    pub(super) fn in_flight_bytes(&self) -> usize {
        self.in_flight_bytes
    }

    /// Admits a write at once, or returns its place among the waiting ones.
    pub(super) fn push(&mut self, id: WriteId, client: ClientId, bytes: usize) -> Option<Ticket> {
        if self.waiting.len() > 0 || self.in_flight_bytes >= self.capacity {
            return Some(self.waiting.push(client, bytes, (id, bytes)));
        }
        self.in_flight_bytes += bytes;
        None
    }

    /// Admits the next waiting write, if there is room.
    pub(super) fn pop(&mut self) -> Option<WriteId> {
        if self.in_flight_bytes >= self.capacity {
            return None;
        }
        let (ticket, _) = self.waiting.peek()?;
        let (id, bytes) = self.waiting.pop(ticket);
        self.in_flight_bytes += bytes;
        Some(id)
    }

    pub(super) fn remove(&mut self, ticket: Ticket) {
        self.waiting.remove(ticket);
    }

    /// Ends a write. Its `counted` share replaces the estimate in the order of the waiting ones.
    pub(super) fn release(&mut self, client: ClientId, estimated: usize, counted: usize) {
        self.in_flight_bytes -= estimated;
        self.waiting.settle(client, estimated, counted);
    }
}
