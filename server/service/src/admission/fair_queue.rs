//! An async semaphore whose queue is fair among clients: a client that sends a thousand requests
//! delays only itself. The queue has no limit, because each request is charged to the memory
//! budget.
//!
//! A fair order is not enough if the requests take long, because even the first waiter would wait
//! for one of them. So there is a *reserve* besides the capacity, for tenants that hold no permit.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

use super::client_id::{ClientId, Tenant};
use super::scheduler::{Scheduler, Ticket};

/// A semaphore that hands out permits fairly among clients. Clones share the same queue.
#[derive(Clone)]
pub(crate) struct FairQueue(Arc<Mutex<State>>);

struct State {
    /// The numbers of free permits.
    capacity: usize,
    reserve: usize,
    /// The number of each tenant's permits.
    holders: BTreeMap<Tenant, usize>,
    waiting: Scheduler<(Demand, oneshot::Sender<Permit>)>,
}

/// A request for a permit.
#[derive(Clone, Copy)]
struct Demand {
    client: ClientId,
    may_use_reserve: bool,
}

/// A share of a queue's capacity, which is released when the permit is dropped.
pub struct Permit {
    queue: FairQueue,
    client: ClientId,
    is_from_reserve: bool,
    /// The number of requests as which this one counts in the order of the waiting ones.
    pub(super) counted: usize,
}

impl FairQueue {
    /// Creates a queue of `capacity` permits, and `reserve` more for tenants that hold none.
    pub(crate) fn new(capacity: usize, reserve: usize) -> FairQueue {
        let state =
            State { capacity, reserve, holders: BTreeMap::new(), waiting: Scheduler::new(0) };
        FairQueue(Arc::new(Mutex::new(state)))
    }

    /// Returns a permit if one is available without waiting.
    pub(crate) fn try_acquire(&self, client: ClientId, may_use_reserve: bool) -> Option<Permit> {
        self.take(&mut self.lock(), Demand { client, may_use_reserve })
    }

    /// Waits for a permit, which may be from the reserve.
    pub(crate) async fn acquire(&self, client: ClientId) -> Permit {
        self.acquire_with(client, true).await
    }

    /// Waits for a permit.
    pub(crate) async fn acquire_with(&self, client: ClientId, may_use_reserve: bool) -> Permit {
        if let Some(permit) = self.try_acquire(client, may_use_reserve) {
            return permit;
        }
        let mut waiter = self.enqueue(Demand { client, may_use_reserve });
        (&mut waiter.permit).await.expect("only its waiter removes a request")
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a free permit. While any request waits, only the reserve can have one.
    fn take(&self, state: &mut State, demand: Demand) -> Option<Permit> {
        let Demand { client, may_use_reserve } = demand;
        let is_from_reserve = state.capacity == 0;
        if is_from_reserve && (!may_use_reserve || state.holders.contains_key(&client.tenant())) {
            return None;
        }
        let free = state.free(is_from_reserve);
        *free = free.checked_sub(1)?;
        *state.holders.entry(client.tenant()).or_default() += 1;
        Some(Permit { queue: self.clone(), client, is_from_reserve, counted: 1 })
    }

    fn enqueue(&self, demand: Demand) -> Waiter<'_> {
        let (sender, permit) = oneshot::channel();
        let ticket = self.change(|state| state.waiting.push(demand.client, 1, (demand, sender)));
        Waiter { queue: self, ticket, permit }
    }

    /// Changes the state, and then sends permits to the requests whose turn has come.
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.lock();
        let result = change(&mut state);
        while let Some((ticket, &(demand, _))) = state.waiting.peek()
            && let Some(permit) = self.take(&mut state, demand)
        {
            let (_, sender) = state.waiting.pop(ticket);
            let sent = sender.send(permit);
            assert!(sent.is_ok(), "a waiter leaves the queue before it drops its receiver");
        }
        result
    }
}

impl State {
    fn free(&mut self, of_reserve: bool) -> &mut usize {
        if of_reserve { &mut self.reserve } else { &mut self.capacity }
    }

    fn release(&mut self, permit: &Permit) {
        *self.free(permit.is_from_reserve) += 1;
        if let Entry::Occupied(mut held) = self.holders.entry(permit.client.tenant()) {
            *held.get_mut() -= 1;
            if *held.get() == 0 {
                held.remove();
            }
        }
        self.waiting.settle(permit.client, 1, permit.counted);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.queue.change(|state| state.release(self));
    }
}

/// A waiting request. A permit that it has not taken is released with the receiver.
struct Waiter<'a> {
    queue: &'a FairQueue,
    ticket: Ticket,
    permit: oneshot::Receiver<Permit>,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.queue.change(|state| state.waiting.remove(self.ticket));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(host: u8, connection: u64) -> ClientId {
        ClientId { user: None, host: Some([10, 0, 0, host].into()), connection }
    }

    fn join(queue: &FairQueue, client: ClientId) -> Waiter<'_> {
        queue.enqueue(Demand { client, may_use_reserve: true })
    }

    #[test]
    fn hosts_alternate_and_so_do_the_connections_of_a_host() {
        let queue = FairQueue::new(1, 0);
        let mut permit = queue.try_acquire(from(9, 9), true).expect("it is free");
        let few = [from(1, 2), from(1, 2), from(2, 3), from(2, 3), from(2, 4)];
        let clients = std::iter::repeat_n(from(1, 1), 5000).chain(few);
        let mut waiters: Vec<_> = clients.map(|client| join(&queue, client)).collect();
        let mut order = Vec::new();
        while order.len() < 9 {
            drop(permit);
            let admitted = waiters.iter().position(|waiter| !waiter.permit.is_empty());
            let mut next = waiters.remove(admitted.expect("one is admitted"));
            permit = next.permit.try_recv().expect("it is there");
            order.push(next.ticket.client().connection);
        }
        assert_eq!(order, [1, 3, 2, 4, 1, 3, 2, 1, 1]);
    }

    #[test]
    fn only_a_short_request_of_a_tenant_without_a_permit_gets_the_reserve() {
        let queue = FairQueue::new(1, 2);
        let _held = queue.try_acquire(from(1, 1), true).expect("it is free");
        assert!(queue.try_acquire(from(1, 2), true).is_none());
        assert!(queue.try_acquire(from(2, 3), false).is_none());
        let permits = [2, 3, 4].map(|host| queue.try_acquire(from(host, host.into()), true));
        assert_eq!(permits.each_ref().map(Option::is_some), [true, true, false]);
    }

    #[test]
    fn a_cancelled_request_leaves_nothing_behind() {
        let queue = FairQueue::new(1, 0);
        let held = queue.try_acquire(from(1, 1), true);
        let admitted = join(&queue, from(1, 2));
        drop(join(&queue, from(1, 3)));
        drop(held);
        assert!(!admitted.permit.is_empty());
        drop(admitted);
        assert!(queue.try_acquire(from(1, 4), true).is_some());
    }
}
