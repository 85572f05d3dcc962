//! The writes in flight within a capacity, and the fair queue of those that wait for it.
//!
//! An admitted write may hold its share for long before it is even proposed, because its task waits
//! behind the other tasks of its tenant. So a tenant with little in flight may use a *reserve*.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use super::WriteId;
use crate::admission::client_id::{ClientId, Tenant};
use crate::admission::scheduler::{Scheduler, Ticket};

/// The amount by which a client may be ahead of its turn. So a client with small writes is not
/// delayed by its own earlier ones.
const CREDIT_BYTES: u64 = 1 << 20;
/// The number of tenants among which the reserve is divided.
const RESERVE_TENANTS: usize = 8;

/// A queue in which each write counts with its [share](super::window::share_bytes).
pub(super) struct Queue {
    /// The total share from which no further write is admitted. The last one may exceed it.
    pub(super) capacity: usize,
    /// The limit on the shares beyond `capacity`.
    pub(super) reserve: usize,
    used: usize,
    reserve_used: usize,
    /// The total share of each tenant's writes in flight.
    tenants: BTreeMap<Tenant, usize>,
    waiting: Scheduler<(WriteId, usize)>,
}

/// The share of a write in flight, which must be [released](Queue::release).
pub(super) struct Slot {
    client: ClientId,
    bytes: usize,
    is_from_reserve: bool,
}

impl Queue {
    pub(super) fn new(capacity: usize, reserve: usize) -> Queue {
        let waiting = Scheduler::new(CREDIT_BYTES);
        Queue { capacity, reserve, used: 0, reserve_used: 0, tenants: BTreeMap::new(), waiting }
    }

    pub(super) fn in_flight_bytes(&self) -> usize {
        self.used + self.reserve_used
    }

    /// Admits a write at once, or returns its place among the waiting ones.
    pub(super) fn push(
        &mut self,
        id: WriteId,
        client: ClientId,
        bytes: usize,
    ) -> Result<Slot, Ticket> {
        let slot = self.take(client, bytes, self.waiting.len() == 0);
        slot.ok_or_else(|| self.waiting.push(client, bytes, (id, bytes)))
    }

    /// The next waiting write.
    pub(super) fn peek(&self) -> Option<WriteId> {
        self.waiting.peek().map(|(_, &(id, _))| id)
    }

    /// Admits a write that is not in the queue, if there is room that no other write wants.
    pub(super) fn take_spare(&mut self, client: ClientId, bytes: usize) -> Option<Slot> {
        let is_spare = self.waiting.len() == 0 && self.used < self.capacity;
        is_spare.then(|| self.take(client, bytes, true))?
    }

    /// Admits the next waiting write, if there is room.
    pub(super) fn pop(&mut self) -> Option<(WriteId, Slot)> {
        let (ticket, &(id, bytes)) = self.waiting.peek()?;
        let slot = self.take(ticket.client(), bytes, true)?;
        self.waiting.pop(ticket);
        Some((id, slot))
    }

    pub(super) fn remove(&mut self, ticket: Ticket) {
        self.waiting.remove(ticket);
    }

    /// Ends a write. Its `counted` share replaces the estimate in the order of the waiting ones.
    pub(super) fn release(&mut self, slot: &Slot, counted: usize) {
        *self.used_mut(slot.is_from_reserve) -= slot.bytes;
        if let Entry::Occupied(mut held) = self.tenants.entry(slot.client.tenant()) {
            *held.get_mut() -= slot.bytes;
            if *held.get() == 0 {
                held.remove();
            }
        }
        self.waiting.settle(slot.client, slot.bytes, counted);
    }

    /// Returns a slot from the capacity if the write `is_next`, or else from the reserve.
    fn take(&mut self, client: ClientId, bytes: usize, is_next: bool) -> Option<Slot> {
        let is_from_reserve = !is_next || self.used >= self.capacity;
        if is_from_reserve && !self.fits_reserve(client.tenant(), bytes) {
            return None;
        }
        *self.used_mut(is_from_reserve) += bytes;
        *self.tenants.entry(client.tenant()).or_default() += bytes;
        Some(Slot { client, bytes, is_from_reserve })
    }

    fn fits_reserve(&self, tenant: Tenant, bytes: usize) -> bool {
        let held = self.tenants.get(&tenant).copied().unwrap_or(0);
        self.reserve_used + bytes <= self.reserve && held + bytes <= self.reserve / RESERVE_TENANTS
    }

    fn used_mut(&mut self, of_reserve: bool) -> &mut usize {
        if of_reserve { &mut self.reserve_used } else { &mut self.used }
    }
}
