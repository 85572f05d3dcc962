//! The state of a fair semaphore: a client that sends a thousand requests delays only itself.
//!
//! A fair order is not enough if the requests in flight take long, because even the first waiter
//! would wait for one of them. So there is a *reserve* besides the capacity, for tenants that have
//! next to nothing in flight.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use super::client_id::{ClientId, Tenant};
use super::scheduler::{Scheduler, Ticket};

/// The sizes of a semaphore, in the unit of its requests' costs.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    /// The total cost from which no further slot is given out. The last one may exceed it.
    pub(super) capacity: usize,
    /// Maximum total cost of the slots beyond `capacity`.
    pub(super) reserve: usize,
    /// The total cost of a tenant's slots up to which that tenant may use the reserve.
    pub(super) allowance: usize,
}

/// A request for a slot.
#[derive(Clone, Copy)]
pub(super) struct Demand {
    pub(super) client: ClientId,
    pub(super) cost: usize,
    pub(super) may_use_reserve: bool,
}

/// A share of the capacity or of the reserve, which must be [released](Slots::release).
pub(super) struct Slot {
    client: ClientId,
    pub(super) cost: usize,
    is_from_reserve: bool,
}

/// The slots in use, and the requests that wait for one. Each of those carries a `T`.
pub(super) struct Slots<T> {
    pub(super) limits: Limits,
    used: usize,
    /// The part of `used` that is from the reserve.
    reserve_used: usize,
    /// The total cost of each tenant's slots.
    tenants: BTreeMap<Tenant, usize>,
    waiting: Scheduler<(Demand, T)>,
}

impl<T> Slots<T> {
    /// `credit` is the burst allowance of [`Scheduler::new`].
    pub(super) fn new(limits: Limits, credit: u64) -> Slots<T> {
        let waiting = Scheduler::new(credit);
        Slots { limits, used: 0, reserve_used: 0, tenants: BTreeMap::new(), waiting }
    }

    /// The total cost of all slots in use.
    pub(super) fn used(&self) -> usize {
        self.used
    }

    /// Returns a slot if the request need not wait.
    pub(super) fn try_take(&mut self, demand: Demand) -> Option<Slot> {
        self.take(demand, self.waiting.len() == 0)
    }

    pub(super) fn push(&mut self, demand: Demand, item: T) -> Ticket {
        self.waiting.push(demand.client, demand.cost, (demand, item))
    }

    /// Gives a slot to the next waiting request, if one is free. Call it after every other change.
    pub(super) fn pop(&mut self) -> Option<(T, Slot)> {
        let (ticket, &(demand, _)) = self.waiting.peek()?;
        let slot = self.take(demand, true)?;
        let (_, item) = self.waiting.pop(ticket);
        Some((item, slot))
    }

    /// Removes a request if it is still waiting.
    pub(super) fn remove(&mut self, ticket: Ticket) {
        self.waiting.remove(ticket);
    }

    /// Frees a slot. Its `counted` cost replaces the estimate in the order of the waiting requests.
    pub(super) fn release(&mut self, slot: &Slot, counted: usize) {
        let &Slot { client, cost, is_from_reserve } = slot;
        self.used -= cost;
        if is_from_reserve {
            self.reserve_used -= cost;
        }
        if let Entry::Occupied(mut held) = self.tenants.entry(client.tenant()) {
            *held.get_mut() -= cost;
            if *held.get() == 0 {
                held.remove();
            }
        }
        self.waiting.settle(client, cost, counted);
    }

    /// Returns a slot from the capacity if the request `is_next`, or else from the reserve.
    fn take(&mut self, demand: Demand, is_next: bool) -> Option<Slot> {
        let Demand { client, cost, .. } = demand;
        let is_from_reserve = !is_next || self.used - self.reserve_used >= self.limits.capacity;
        if is_from_reserve {
            if !self.fits_reserve(demand) {
                return None;
            }
            self.reserve_used += cost;
        }
        self.used += cost;
        *self.tenants.entry(client.tenant()).or_default() += cost;
        Some(Slot { client, cost, is_from_reserve })
    }

    fn fits_reserve(&self, Demand { client, cost, may_use_reserve }: Demand) -> bool {
        let held = self.tenants.get(&client.tenant()).copied().unwrap_or(0);
        may_use_reserve
            && self.reserve_used + cost <= self.limits.reserve
            && held + cost <= self.limits.allowance
    }
}
