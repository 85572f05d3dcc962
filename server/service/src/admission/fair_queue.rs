//! A limited capacity, and a queue in front of it that is fair among clients: one that asks a
//! thousand times delays only itself.

use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

use super::memory_budget::{ClientId, Usage};
use super::scheduler::{Scheduler, Shares, Ticket};
use crate::error::{Error, Limit};

/// The settings of a queue.
#[derive(Clone, Copy)]
pub(crate) struct Policy {
    pub(crate) limit: Limit,
    /// The total cost of the permits. A single one may cost more.
    pub(crate) capacity: usize,
    /// How many requests may wait, if each costs 1. No client gets more places than it leaves to
    /// others.
    pub(crate) max_waiting: usize,
    /// A request is refused after this time.
    pub(crate) max_wait: Duration,
    /// How far a client may be ahead of the others.
    pub(crate) credit: u64,
    /// Clients decide how long they keep a permit, so none gets more permits than it leaves to
    /// others.
    pub(crate) is_long_lived: bool,
}

impl Policy {
    /// A number of permits, for which `max_waiting` requests may wait for any time.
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

/// Hands out permits. Clones are the same queue.
#[derive(Clone)]
pub(crate) struct FairQueue(Arc<Shared>);

/// As long as nobody waits, a short-lived permit costs a few atomic operations and no lock.
struct Shared {
    policy: Policy,
    used: AtomicUsize,
    /// The length of the scheduler. It is changed with the lock.
    waiting: AtomicUsize,
    refusals: AtomicU64,
    state: Mutex<State>,
}

struct State {
    scheduler: Scheduler<oneshot::Sender<Permit>>,
    /// The clients with long-lived permits.
    holders: Vec<ClientId>,
}

/// A part of the capacity, until it is dropped.
pub struct Permit {
    queue: FairQueue,
    cost: usize,
    /// Set if it is long-lived.
    holder: Option<ClientId>,
}

impl FairQueue {
    pub(crate) fn new(policy: Policy) -> FairQueue {
        let state =
            Mutex::new(State { scheduler: Scheduler::new(policy.credit), holders: Vec::new() });
        FairQueue(Arc::new(Shared {
            policy,
            used: 0.into(),
            waiting: 0.into(),
            refusals: 0.into(),
            state,
        }))
    }

    pub(crate) fn usage(&self) -> Usage {
        Usage { used: self.0.used.load(SeqCst), limit: self.0.policy.capacity }
    }

    /// How many requests it has refused.
    pub(crate) fn refusals(&self) -> (Limit, u64) {
        (self.0.policy.limit, self.0.refusals.load(Relaxed))
    }

    /// Counts a refusal, and returns its error.
    pub(crate) fn refuse(&self) -> Error {
        self.0.refusals.fetch_add(1, Relaxed);
        Error::Overloaded(self.0.policy.limit)
    }

    /// A permit for the current client, if it does not have to wait.
    pub(crate) fn try_acquire(&self, cost: usize) -> Option<Permit> {
        if !self.0.policy.is_long_lived {
            return if self.0.waiting.load(SeqCst) == 0 { self.take(cost) } else { None };
        }
        // If capacity is free, those that wait are not eligible.
        let client = ClientId::current();
        let holders = &mut self.lock().holders;
        self.is_eligible(holders, client).then(|| self.take_for(holders, client, cost))?
    }

    /// Waits for a permit, unless the queue is too long or the wait would be.
    pub(crate) async fn acquire(&self, cost: usize) -> Result<Permit, Error> {
        match self.try_acquire(cost) {
            Some(permit) => Ok(permit),
            // Boxed, to keep the future of the usual request small.
            None => Box::pin(self.wait(cost, self.0.policy.max_waiting)).await,
        }
    }

    /// Waits for a permit, however many already wait.
    pub(crate) async fn acquire_unbounded(&self) -> Result<Permit, Error> {
        self.wait(1, usize::MAX).await
    }

    /// Whether the current client's request would be shed now. With `only_behind_own`, only if
    /// others of its connection wait.
    pub(crate) fn would_shed(&self, cost: usize, only_behind_own: bool) -> bool {
        if self.0.waiting.load(SeqCst) == 0 {
            return false;
        }
        let ClientId { host, connection } = ClientId::current();
        self.lock().scheduler.backlog(host).is_some_and(|backlog| {
            (!only_behind_own || backlog.cost_of(connection) > 0)
                && backlog.refuses(connection, cost)
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self, cost: usize) -> Option<Permit> {
        let more =
            |used| (used == 0 || used + cost <= self.0.policy.capacity).then_some(used + cost);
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
        let of_host = holders.iter().filter(|holder| holder.host == client.host).count();
        let own = holders.iter().filter(|&&holder| holder == client).count();
        Shares { all: holders.len(), of_host, own }.allow_more(self.0.policy.capacity)
    }

    async fn wait(&self, cost: usize, max_waiting: usize) -> Result<Permit, Error> {
        let mut waiter =
            self.enqueue(ClientId::current(), cost, max_waiting).ok_or_else(|| self.refuse())?;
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
        Some(Waiter { queue: self.clone(), ticket, permit })
    }

    /// Admits requests in the scheduler's order, as long as they fit.
    fn hand_out(&self, State { scheduler, holders }: &mut State) {
        // Before capacity is looked for: if there is none, the next permit that is dropped finds
        // that somebody waits.
        self.0.waiting.store(scheduler.len(), SeqCst);
        while let Some(next) = scheduler.peek(|client| self.is_eligible(holders, client))
            && let Some(permit) = self.take_for(holders, next.client(), next.cost())
        {
            let sent = scheduler.pop(Instant::now(), next).send(permit);
            assert!(sent.is_ok(), "a waiter leaves the queue before it drops its receiver");
        }
        self.0.waiting.store(scheduler.len(), SeqCst);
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

/// A request in the queue, which it leaves however the wait ends.
struct Waiter {
    queue: FairQueue,
    ticket: Ticket,
    permit: oneshot::Receiver<Permit>,
}

impl Drop for Waiter {
    /// The receiver is dropped after this, and with it a permit that has come too late.
    fn drop(&mut self) {
        let mut state = self.queue.lock();
        state.scheduler.remove(self.ticket);
        // It may have been too large for what is free.
        self.queue.hand_out(&mut state);
    }
}

#[cfg(test)]
mod tests;
