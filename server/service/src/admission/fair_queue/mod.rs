//! A semaphore whose queue is fair among clients: a client that sends a thousand requests delays
//! only itself.
//!
//! A fair order is not enough if the requests in flight take long, because even the first waiter
//! would wait for one of them. So a queue has a *reserve* besides its capacity, for tenants that
//! have next to nothing in flight.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::client_id::{ClientId, Shares, Tenant};
use super::memory_budget::Usage;
use super::scheduler::{Scheduler, Ticket};
use crate::error::{Error, Limit};

/// The settings of a [`FairQueue`].
#[derive(Clone, Copy)]
pub(crate) struct Policy {
    pub(crate) limit: Limit,
    /// Maximum total cost of the outstanding permits. A single permit may cost more if it is the
    /// only one.
    pub(crate) capacity: usize,
    /// Maximum total cost of the permits beyond `capacity`.
    pub(crate) reserve: usize,
    /// The total cost of a tenant's permits up to which that tenant may use the reserve.
    pub(crate) allowance: usize,
    /// Maximum number of waiting requests, assuming that each asks for a permit of cost 1. Each
    /// client gets only its [share](Shares) of them, but each tenant may have one waiting request.
    pub(crate) max_waiting: usize,
    /// Maximum time that a request waits before it is rejected.
    pub(crate) max_wait: Duration,
    /// Whether requests are subject to [load shedding](super::load_shedding).
    pub(crate) sheds_load: bool,
    /// The burst allowance of a client: the total permit cost that it may use beyond its fair share
    /// before its requests are queued behind those of other clients.
    pub(crate) credit: u64,
    /// Whether a client can hold a permit for as long as it likes, for example by reading slowly.
    /// If so, each client gets only its [share](Shares) of the capacity.
    pub(crate) is_long_lived: bool,
}

impl Policy {
    /// Creates a policy with `capacity` permits of cost 1, for which up to `max_waiting` requests
    /// may wait without a timeout.
    pub(crate) fn permits(limit: Limit, capacity: usize, max_waiting: usize) -> Policy {
        Policy {
            limit,
            capacity,
            reserve: 0,
            allowance: 1,
            max_waiting,
            max_wait: Duration::MAX,
            sheds_load: false,
            credit: 0,
            is_long_lived: false,
        }
    }

    pub(crate) fn long_lived(self) -> Policy {
        Policy { is_long_lived: true, ..self }
    }

    /// Adds `reserve` permits for tenants that hold none.
    pub(crate) fn with_reserve(self, reserve: usize) -> Policy {
        Policy { reserve, ..self }
    }
}

/// A semaphore that hands out permits fairly among clients. Clones share the same queue.
#[derive(Clone)]
pub(crate) struct FairQueue(Arc<Shared>);

/// The state that the clones of a [`FairQueue`] share.
struct Shared {
    policy: Policy,
    /// The total cost from which no further permit is handed out, even within the capacity.
    window: AtomicUsize,
    /// The total cost of all permits. It is written with `state` locked, and read without the lock.
    used: AtomicUsize,
    refusals: AtomicU64,
    state: Mutex<State>,
}

struct State {
    scheduler: Scheduler<oneshot::Sender<Permit>>,
    /// The total cost of the permits from the reserve.
    reserve_used: usize,
    /// The total cost of each tenant's permits.
    tenants: BTreeMap<Tenant, usize>,
    /// The client of each permit within the capacity, if permits are long-lived.
    holders: Vec<ClientId>,
}

/// A share of a queue's capacity, which is released when the permit is dropped.
pub struct Permit {
    queue: FairQueue,
    cost: usize,
    client: ClientId,
    is_from_reserve: bool,
}

impl FairQueue {
    pub(crate) fn new(policy: Policy) -> FairQueue {
        let state = Mutex::new(State {
            scheduler: Scheduler::new(policy.credit),
            reserve_used: 0,
            tenants: BTreeMap::new(),
            holders: Vec::new(),
        });
        let window = usize::MAX.into();
        FairQueue(Arc::new(Shared { policy, window, used: 0.into(), refusals: 0.into(), state }))
    }

    pub(crate) fn usage(&self) -> Usage {
        Usage { used: self.0.used.load(Relaxed), limit: self.0.policy.capacity }
    }

    pub(crate) fn window(&self) -> usize {
        self.0.window.load(Relaxed)
    }

    /// Limits the total cost of the permits to `window`, which the last permit may exceed. Waiting
    /// requests profit from a larger window when the next permit is dropped.
    pub(crate) fn set_window(&self, window: usize) {
        self.0.window.store(window, Relaxed);
    }

    /// Returns the limit that this queue enforces, and the number of requests that it has rejected.
    pub(crate) fn refusals(&self) -> (Limit, u64) {
        (self.0.policy.limit, self.0.refusals.load(Relaxed))
    }

    /// Counts a rejected request, and returns the error for it.
    pub(crate) fn refuse(&self) -> Error {
        self.0.refusals.fetch_add(1, Relaxed);
        Error::Overloaded(self.0.policy.limit)
    }

    /// Returns a permit for the current client if one is available without waiting.
    pub(crate) fn try_acquire(&self, cost: usize) -> Option<Permit> {
        self.try_acquire_for(ClientId::current(), cost)
    }

    fn try_acquire_for(&self, client: ClientId, cost: usize) -> Option<Permit> {
        let mut state = self.lock();
        // If long-lived permits are free, the waiting clients are all at their share.
        let is_next = self.0.policy.is_long_lived || state.scheduler.len() == 0;
        let is_next = is_next && self.is_within_share(&state, client);
        self.take(&mut state, client, cost, is_next)
    }

    /// Waits for a permit. Fails if the queue is full, the request is shed, or the wait times out.
    pub(crate) async fn acquire(&self, cost: usize) -> Result<Permit, Error> {
        match self.try_acquire(cost) {
            Some(permit) => Ok(permit),
            // Boxed, to keep the future small for the usual request that does not wait.
            None => Box::pin(self.wait(cost, self.0.policy.max_waiting)).await,
        }
    }

    /// Gives up `permit`, and waits for another behind the other requests of its host, except for
    /// deferred ones with an earlier `deadline`. Fails if the wait times out.
    pub(crate) async fn defer(&self, permit: Permit, deadline: Instant) -> Result<Permit, Error> {
        let (sender, receiver) = oneshot::channel();
        let ticket = self.lock().scheduler.push_late(deadline, permit.client, permit.cost, sender);
        let waiter = Waiter { queue: self.clone(), ticket, permit: receiver };
        drop(permit);
        self.await_permit(waiter).await
    }

    /// Waits for a permit, regardless of the number of waiting requests.
    pub(crate) async fn acquire_unbounded(&self, cost: usize) -> Result<Permit, Error> {
        match self.try_acquire(cost) {
            Some(permit) => Ok(permit),
            None => self.wait(cost, usize::MAX).await,
        }
    }

    /// Charges the current client for `cost` that it has used beyond the cost of its permit. This
    /// delays its later requests only in favour of requests that are waiting.
    pub(crate) fn settle(&self, cost: usize) {
        self.lock().scheduler.settle(ClientId::current(), cost);
    }

    /// Whether load shedding would now reject the current client's request for a permit of this
    /// cost. If `only_behind_own` is set, the result is true only if other requests of the same
    /// connection are waiting.
    pub(crate) fn would_shed(&self, cost: usize, only_behind_own: bool) -> bool {
        let client = ClientId::current();
        let connection = client.connection;
        self.lock().scheduler.backlog(client).is_some_and(|backlog| {
            (!only_behind_own || backlog.cost_of(connection) > 0)
                && backlog.refuses(connection, cost)
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a permit from the capacity if the request `is_next`, or else from the reserve.
    fn take(
        &self,
        state: &mut State,
        client: ClientId,
        cost: usize,
        is_next: bool,
    ) -> Option<Permit> {
        let all = self.0.used.load(Relaxed);
        let used = all - state.reserve_used;
        let fits = used == 0 || used < self.window() && used + cost <= self.0.policy.capacity;
        let is_from_reserve = !(is_next && fits);
        if is_from_reserve {
            if !self.fits_reserve(state, client, cost) {
                return None;
            }
            state.reserve_used += cost;
        } else if self.0.policy.is_long_lived {
            state.holders.push(client);
        }
        *state.tenants.entry(client.tenant()).or_default() += cost;
        self.0.used.store(all + cost, Relaxed);
        Some(Permit { queue: self.clone(), cost, client, is_from_reserve })
    }

    /// Whether the request may use the reserve. A small window, as on a slow link, shrinks the
    /// reserve and each tenant's allowance too.
    fn fits_reserve(&self, state: &State, client: ClientId, cost: usize) -> bool {
        let Policy { reserve, allowance, .. } = self.0.policy;
        let held = state.tenants.get(&client.tenant()).copied().unwrap_or(0);
        state.reserve_used + cost <= reserve.min(self.window() / 2)
            && held + cost <= allowance.min(self.window() / 8)
    }

    fn is_within_share(&self, state: &State, client: ClientId) -> bool {
        !self.0.policy.is_long_lived
            || Shares::count(&state.holders, client).allow_more(self.0.policy.capacity)
    }

    async fn wait(&self, cost: usize, max_waiting: usize) -> Result<Permit, Error> {
        let waiter =
            self.enqueue(ClientId::current(), cost, max_waiting).ok_or_else(|| self.refuse())?;
        self.await_permit(waiter).await
    }

    async fn await_permit(&self, mut waiter: Waiter) -> Result<Permit, Error> {
        Ok(timeout(self.0.policy.max_wait, &mut waiter.permit)
            .await
            .map_err(|_| self.refuse())??)
    }

    fn enqueue(&self, client: ClientId, cost: usize, max_waiting: usize) -> Option<Waiter> {
        let now = Instant::now();
        let mut state = self.lock();
        let shares = state.scheduler.shares(client);
        if shares.of_tenant > 0 && !shares.allow_more(max_waiting)
            || self.0.policy.sheds_load && state.scheduler.sheds(now, client, cost)
        {
            return None;
        }
        let (sender, permit) = oneshot::channel();
        let ticket = state.scheduler.push(now, client, cost, sender);
        self.hand_out(&mut state);
        Some(Waiter { queue: self.clone(), ticket, permit })
    }

    /// Sends permits to waiting requests in the scheduler's order, until the next request does not
    /// fit.
    fn hand_out(&self, state: &mut State) {
        while state.scheduler.len() > 0 {
            let is_eligible =
                |client| self.is_within_share(state, client) || self.fits_reserve(state, client, 1);
            let Some(next) = state.scheduler.peek(is_eligible) else { return };
            let is_next = self.is_within_share(state, next.client());
            let Some(permit) = self.take(state, next.client(), next.cost(), is_next) else {
                return;
            };
            let sent = state.scheduler.pop(Instant::now(), next).send(permit);
            assert!(sent.is_ok(), "a waiter leaves the queue before it drops its receiver");
        }
    }
}

impl Permit {
    pub(crate) fn queue(&self) -> &FairQueue {
        &self.queue
    }

    pub(crate) fn cost(&self) -> usize {
        self.cost
    }

    pub(crate) fn is_from_reserve(&self) -> bool {
        self.is_from_reserve
    }

    /// Charges the permit's client like [`FairQueue::settle`], from any thread.
    pub(crate) fn settle(&self, cost: usize) {
        self.queue.lock().scheduler.settle(self.client, cost);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let Permit { ref queue, cost, client, is_from_reserve } = *self;
        let mut state = queue.lock();
        queue.0.used.store(queue.0.used.load(Relaxed) - cost, Relaxed);
        if let Entry::Occupied(mut held) = state.tenants.entry(client.tenant()) {
            *held.get_mut() -= cost;
            if *held.get() == 0 {
                held.remove();
            }
        }
        if is_from_reserve {
            state.reserve_used -= cost;
        } else if let Some(at) = state.holders.iter().position(|&holder| holder == client) {
            state.holders.swap_remove(at);
        }
        queue.hand_out(&mut state);
    }
}

/// A waiting request. Dropping it removes the request from the queue.
struct Waiter {
    queue: FairQueue,
    ticket: Ticket,
    permit: oneshot::Receiver<Permit>,
}

impl Drop for Waiter {
    /// Removes the request from the queue. If a permit was already sent to the request, that permit
    /// is released afterwards, when the `permit` receiver is dropped.
    fn drop(&mut self) {
        let mut state = self.queue.lock();
        state.scheduler.remove(self.ticket);
        // This request may have been blocking smaller requests that fit into the free capacity.
        self.queue.hand_out(&mut state);
    }
}

#[cfg(test)]
mod tests;
