//! A semaphore whose queue is fair among clients: a client that sends a thousand requests delays
//! only itself.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::memory_budget::{ClientId, Usage};
use super::scheduler::{Scheduler, Shares, Source, Ticket};
use crate::error::{Error, Limit};

/// The settings of a [`FairQueue`].
#[derive(Clone, Copy)]
pub(crate) struct Policy {
    pub(crate) limit: Limit,
    /// Maximum total cost of the outstanding permits. A single permit may cost more if it is the
    /// only one.
    pub(crate) capacity: usize,
    /// Maximum number of waiting requests, assuming that each asks for a permit of cost 1. No
    /// client may take more places in the queue than it leaves free for other clients.
    pub(crate) max_waiting: usize,
    /// Maximum time that a request waits before it is rejected.
    pub(crate) max_wait: Duration,
    /// The burst allowance of a client: the total permit cost that it may use beyond its fair share
    /// before its requests are queued behind those of other clients.
    pub(crate) credit: u64,
    /// Whether a client can hold a permit for as long as it likes, for example by reading slowly.
    /// If so, no client gets more permits than it leaves free for other clients.
    pub(crate) is_long_lived: bool,
}

impl Policy {
    /// Creates a policy with `capacity` permits of cost 1, for which up to `max_waiting` requests
    /// may wait without a timeout.
    pub(crate) fn permits(limit: Limit, capacity: usize, max_waiting: usize) -> Policy {
        Policy {
            limit,
            capacity,
            max_waiting,
            max_wait: Duration::MAX,
            credit: 0,
            is_long_lived: false,
        }
    }

    pub(crate) fn long_lived(self) -> Policy {
        Policy { is_long_lived: true, ..self }
    }
}

/// A semaphore that hands out permits fairly among clients. Clones share the same queue.
#[derive(Clone)]
pub(crate) struct FairQueue(Arc<Shared>);

/// The state that the clones of a [`FairQueue`] share. While no request waits, acquiring a permit
/// takes only a few atomic operations and no lock, unless the policy has `is_long_lived` set.
struct Shared {
    policy: Policy,
    used: AtomicUsize,
    /// The total cost from which no further permit is handed out, even within the capacity.
    window: AtomicUsize,
    /// The number of requests that wait for a permit. This count is written with `state` locked,
    /// and read without the lock.
    waiting: AtomicUsize,
    refusals: AtomicU64,
    state: Mutex<State>,
}

struct State {
    scheduler: Scheduler<oneshot::Sender<Permit>>,
    /// The clients that hold permits, with one element per permit. Tracked only if the queue limits
    /// each client's share of the permits (`Policy::is_long_lived`).
    holders: Vec<ClientId>,
    /// The [deferred](FairQueue::defer) requests, with their costs.
    deferred: BTreeMap<DeferralKey, (usize, oneshot::Sender<Permit>)>,
    /// The number of requests that have ever been deferred.
    deferrals: u64,
}

/// The deadline of a deferred request, and a number that makes the key unique.
type DeferralKey = (Instant, u64);

/// A share of a queue's capacity, which is released when the permit is dropped.
pub struct Permit {
    queue: FairQueue,
    cost: usize,
    /// The client that holds the permit. Recorded only if the queue limits each client's share of
    /// the permits (`Policy::is_long_lived`).
    holder: Option<ClientId>,
}

impl FairQueue {
    pub(crate) fn new(policy: Policy) -> FairQueue {
        let state = Mutex::new(State {
            scheduler: Scheduler::new(policy.credit),
            holders: Vec::new(),
            deferred: BTreeMap::new(),
            deferrals: 0,
        });
        FairQueue(Arc::new(Shared {
            policy,
            used: 0.into(),
            window: usize::MAX.into(),
            waiting: 0.into(),
            refusals: 0.into(),
            state,
        }))
    }

    pub(crate) fn usage(&self) -> Usage {
        Usage { used: self.0.used.load(SeqCst), limit: self.0.policy.capacity }
    }

    pub(crate) fn window(&self) -> usize {
        self.0.window.load(SeqCst)
    }

    /// Limits the total cost of the permits to `window`, which the last permit may exceed. Waiting
    /// requests profit from a larger window when the next permit is dropped.
    pub(crate) fn set_window(&self, window: usize) {
        self.0.window.store(window, SeqCst);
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
        if !self.0.policy.is_long_lived {
            return if self.0.waiting.load(SeqCst) == 0 { self.take(cost) } else { None };
        }
        // This does not jump the queue: if capacity is free, the waiting clients are all at their
        // share.
        let client = ClientId::current();
        let holders = &mut self.lock().holders;
        self.is_eligible(holders, client).then(|| self.take_for(holders, client, cost))?
    }

    /// Waits for a permit. Fails if the queue is full, the request is shed, or the wait times out.
    pub(crate) async fn acquire(&self, cost: usize) -> Result<Permit, Error> {
        match self.try_acquire(cost) {
            Some(permit) => Ok(permit),
            // Boxed, to keep the future small for the usual request that does not wait.
            None => Box::pin(self.wait(cost, self.0.policy.max_waiting)).await,
        }
    }

    /// Gives up `permit`, and waits for another behind all requests that are not deferred, and
    /// behind those with a later `deadline`. Fails if the wait times out.
    pub(crate) async fn defer(&self, permit: Permit, deadline: Instant) -> Result<Permit, Error> {
        assert!(!self.0.policy.is_long_lived, "a deferred request has no share of the permits");
        let (sender, receiver) = oneshot::channel();
        let waiter = {
            let mut state = self.lock();
            state.deferrals += 1;
            let key = (deadline, state.deferrals);
            state.deferred.insert(key, (permit.cost, sender));
            self.0.waiting.fetch_add(1, SeqCst);
            Waiter { queue: self.clone(), place: Place::Deferred(key), permit: receiver }
        };
        drop(permit);
        self.await_permit(waiter).await
    }

    /// Waits for a permit of cost 1, regardless of the number of waiting requests.
    pub(crate) async fn acquire_unbounded(&self) -> Result<Permit, Error> {
        self.wait(1, usize::MAX).await
    }

    /// Whether load shedding would now reject the current client's request for a permit of this
    /// cost. If `only_behind_own` is set, the result is true only if other requests of the same
    /// connection are waiting.
    pub(crate) fn would_shed(&self, cost: usize, only_behind_own: bool) -> bool {
        if self.0.waiting.load(SeqCst) == 0 {
            return false;
        }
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

    fn take(&self, cost: usize) -> Option<Permit> {
        let fits = |used| used < self.window() && used + cost <= self.0.policy.capacity;
        let more = |used| (used == 0 || fits(used)).then_some(used + cost);
        self.0.used.fetch_update(SeqCst, SeqCst, more).ok()?;
        Some(Permit { queue: self.clone(), cost, holder: None })
    }

    fn take_for(
        &self,
        holders: &mut Vec<ClientId>,
        client: ClientId,
        cost: usize,
    ) -> Option<Permit> {
        let mut permit = self.take(cost)?;
        permit.holder = self.0.policy.is_long_lived.then_some(client);
        holders.extend(permit.holder);
        Some(permit)
    }

    fn is_eligible(&self, holders: &[ClientId], client: ClientId) -> bool {
        let of_host =
            holders.iter().filter(|holder| Source::of(**holder) == Source::of(client)).count();
        let own = holders.iter().filter(|&&holder| holder == client).count();
        Shares { all: holders.len(), of_host, own }.allow_more(self.0.policy.capacity)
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
        let mut state = self.lock();
        if !state.scheduler.shares(client).allow_more(max_waiting) {
            return None;
        }
        let (sender, permit) = oneshot::channel();
        let ticket = state.scheduler.push(Instant::now(), client, cost, sender)?;
        self.hand_out(&mut state);
        Some(Waiter { queue: self.clone(), place: Place::Scheduled(ticket), permit })
    }

    /// Sends permits to waiting requests in the scheduler's order, until the next request does not
    /// fit into the free capacity.
    fn hand_out(&self, State { scheduler, holders, deferred, .. }: &mut State) {
        // Publish the number of waiters before looking for capacity. If there is no capacity, the
        // next permit to be dropped then sees that a request is waiting.
        self.0.waiting.store(scheduler.len() + deferred.len(), SeqCst);
        while let Some(next) = scheduler.peek(|client| self.is_eligible(holders, client))
            && let Some(permit) = self.take_for(holders, next.client(), next.cost())
        {
            let sent = scheduler.pop(Instant::now(), next).send(permit);
            assert!(sent.is_ok(), "a waiter leaves the queue before it drops its receiver");
        }
        while scheduler.len() == 0
            && let Some(next) = deferred.last_entry()
            && let Some(permit) = self.take(next.get().0)
        {
            let sent = next.remove().1.send(permit);
            assert!(sent.is_ok(), "a waiter leaves the queue before it drops its receiver");
        }
        self.0.waiting.store(scheduler.len() + deferred.len(), SeqCst);
    }
}

impl Permit {
    pub(crate) fn queue(&self) -> &FairQueue {
        &self.queue
    }

    pub(crate) fn cost(&self) -> usize {
        self.cost
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let queue = &self.queue;
        queue.0.used.fetch_sub(self.cost, SeqCst);
        if self.holder.is_none() && queue.0.waiting.load(SeqCst) == 0 {
            return;
        }
        let mut state = queue.lock();
        if let Some(at) = state.holders.iter().position(|&holder| Some(holder) == self.holder) {
            state.holders.swap_remove(at);
        }
        queue.hand_out(&mut state);
    }
}

/// A waiting request. Dropping it removes the request from the queue.
struct Waiter {
    queue: FairQueue,
    place: Place,
    permit: oneshot::Receiver<Permit>,
}

/// The place at which a request waits.
enum Place {
    Scheduled(Ticket),
    Deferred(DeferralKey),
}

impl Drop for Waiter {
    /// Removes the request from the queue. If a permit was already sent to the request, that permit
    /// is released afterwards, when the `permit` receiver is dropped.
    fn drop(&mut self) {
        let mut state = self.queue.lock();
        match self.place {
            Place::Scheduled(ticket) => state.scheduler.remove(ticket),
            Place::Deferred(key) => drop(state.deferred.remove(&key)),
        }
        // This request may have been blocking smaller requests that fit into the free capacity.
        self.queue.hand_out(&mut state);
    }
}

#[cfg(test)]
mod tests;
