//! An async semaphore whose queue is fair among clients.
//!
//! The queue has no limit, because each waiting request is charged to the memory budget.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

use super::client_id::ClientId;
use super::scheduler::Ticket;
use super::slots::{Demand, Limits, Slot, Slots};

type State = Slots<oneshot::Sender<Permit>>;

/// A semaphore that hands out permits fairly among clients. Clones share the same queue.
#[derive(Clone)]
pub(crate) struct FairQueue(Arc<Mutex<State>>);

/// A share of a queue's capacity, which is released when the permit is dropped.
pub struct Permit {
    queue: FairQueue,
    slot: Slot,
    /// The number of requests as which this one counts in the order of the waiting ones.
    pub(super) counted: usize,
}

impl FairQueue {
    /// Creates a queue of `capacity` permits, and `reserve` more for tenants that hold none.
    pub(crate) fn new(capacity: usize, reserve: usize) -> FairQueue {
        FairQueue(Arc::new(Mutex::new(Slots::new(Limits { capacity, reserve, allowance: 1 }, 0))))
    }

    /// Returns a permit if one is available without waiting.
    pub(crate) fn try_acquire(&self, client: ClientId, may_use_reserve: bool) -> Option<Permit> {
        let slot = self.lock().try_take(Demand { client, cost: 1, may_use_reserve })?;
        Some(self.permit(slot))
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
        let mut waiter = self.enqueue(Demand { client, cost: 1, may_use_reserve });
        (&mut waiter.permit).await.expect("only its waiter removes a request")
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn permit(&self, slot: Slot) -> Permit {
        Permit { queue: self.clone(), slot, counted: 1 }
    }

    fn enqueue(&self, demand: Demand) -> Waiter<'_> {
        let (sender, permit) = oneshot::channel();
        let ticket = self.change(|state| state.push(demand, sender));
        Waiter { queue: self, ticket, permit }
    }

    /// Changes the state, and then sends permits to the requests whose turn has come.
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.lock();
        let result = change(&mut state);
        while let Some((sender, slot)) = state.pop() {
            let sent = sender.send(self.permit(slot));
            assert!(sent.is_ok(), "a waiter leaves the queue before it drops its receiver");
        }
        result
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.queue.change(|state| state.release(&self.slot, self.counted));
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
        self.queue.change(|state| state.remove(self.ticket));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(host: u8, connection: u64) -> ClientId {
        ClientId { user: None, host: Some([10, 0, 0, host].into()), connection }
    }

    fn join(queue: &FairQueue, client: ClientId) -> Waiter<'_> {
        queue.enqueue(Demand { client, cost: 1, may_use_reserve: true })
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
