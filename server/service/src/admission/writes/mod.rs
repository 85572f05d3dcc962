//! Admission control for writes.
//!
//! Writes are executed in the order of the leader's log, so a client with many writes could delay
//! all others. Each member therefore keeps little in flight, and the rest waits in a fair queue.
//! `Controller` makes all decisions. This module gives it the time, and wakes the waiting tasks.

mod account;
mod bill;
mod controller;
mod delays;
mod long_writes;
mod queue;
mod rates;
#[cfg(test)]
mod tests;
mod window;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use tenure_replica::Failure;
use tenure_store::{Command, Cost, QuotaLimits, Quotas, Work};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Duration, Instant, timeout_at};

pub(crate) use self::bill::Bill;
pub use self::bill::Payer;
use self::bill::RateTable;
use self::controller::{Admitted, Controller, Measured, Outcome, Write};
pub(crate) use self::delays::DelayReporter;
use self::delays::Delays;
use super::client_id::ClientId;
use super::memory_budget::Usage;
use crate::error::{Error, Limit};

/// The cost that is too small to matter, in bytes: that of an unlock, or the error of an estimate.
pub(crate) const SMALL_BYTES: u64 = 4 << 10;

/// The number of a waiting write.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct WriteId(u64);

type Decision = Result<Admitted, Limit>;

/// The admission control for the writes of all clients.
pub struct WriteAdmission {
    state: Mutex<State>,
    delays: Arc<Delays>,
    /// Whether there are any rates or quotas. Otherwise no write needs the table of rates.
    has_rates: AtomicBool,
    /// The signal that the rates or quotas have changed.
    pub(crate) quotas_changed: Notify,
    /// The signal that [`State::wakes_at`] has become earlier.
    deadline_changed: Notify,
    stall_refusals: AtomicU64,
    rate_refusals: AtomicU64,
}

struct State {
    controller: Controller,
    waiters: BTreeMap<WriteId, oneshot::Sender<Decision>>,
    /// The time until which [`WriteAdmission::keep_time`] sleeps.
    wakes_at: Option<Instant>,
}

/// The permission to propose a write. Dropping it reports that the write was not executed.
pub(crate) struct WritePermit {
    admission: Arc<WriteAdmission>,
    admitted: Admitted,
    outcome: Outcome,
    /// The value of [`Delays::local`] at the admission.
    local_before: Duration,
}

/// A waiting write. Dropping it cancels the write.
struct Waiter<'a> {
    admission: &'a WriteAdmission,
    id: WriteId,
    decision: oneshot::Receiver<Decision>,
}

impl WriteAdmission {
    pub(crate) fn new(election_timeout: Duration, request_timeout: Duration) -> WriteAdmission {
        let controller = Controller::new(Instant::now(), election_timeout, request_timeout);
        WriteAdmission {
            state: Mutex::new(State { controller, waiters: BTreeMap::new(), wakes_at: None }),
            delays: Arc::default(),
            has_rates: AtomicBool::new(false),
            quotas_changed: Notify::new(),
            deadline_changed: Notify::new(),
            stall_refusals: AtomicU64::new(0),
            rate_refusals: AtomicU64::new(0),
        }
    }

    /// Waits until a write with this `estimate` may be proposed.
    pub(crate) async fn admit(
        self: &Arc<Self>,
        client: ClientId,
        estimate: Cost,
        bill: Option<&Bill>,
        deadline: Option<Instant>,
    ) -> Result<WritePermit, Error> {
        let admitted = match self.arrive(Write::new(client, estimate, bill, deadline)) {
            Ok(admitted) => admitted,
            Err(mut waiter) => (&mut waiter.decision).await?.map_err(|limit| self.refuse(limit))?,
        };
        let local_before = self.delays.local();
        let outcome = Outcome::NotExecuted;
        Ok(WritePermit { admission: self.clone(), admitted, outcome, local_before })
    }

    /// Gives the controller the time whenever it has asked for that. Never returns.
    pub(crate) async fn keep_time(self: Arc<Self>) {
        loop {
            let wakes_at = {
                let mut state = self.lock();
                state.decide(Instant::now());
                state.wakes_at = state.controller.next_deadline();
                state.wakes_at
            };
            let changed = self.deadline_changed.notified();
            match wakes_at {
                Some(at) => drop(timeout_at(at, changed).await),
                None => changed.await,
            }
        }
    }

    /// The share of the window that the writes in flight take, and the largest window.
    pub fn usage(&self) -> Usage {
        Usage { used: self.lock().controller.in_flight_bytes(), limit: window::MAX_BYTES }
    }

    pub(crate) fn refusals(&self) -> [(Limit, u64); 2] {
        [(Limit::Writes, &self.stall_refusals), (Limit::WriteRate, &self.rate_refusals)]
            .map(|(limit, count)| (limit, count.load(Relaxed)))
    }

    pub(crate) fn delay_reporter(&self) -> DelayReporter {
        DelayReporter::new(self.delays.clone())
    }

    /// Adopts the rates and prefixes of `quotas`.
    pub(crate) fn set_quotas(&self, quotas: &Quotas) {
        self.set_rates(|table| table.with_quotas(quotas));
        self.quotas_changed.notify_one();
    }

    /// Sets the bytes per second by which each prefix with a quota may grow the state. `None` means
    /// no limit, and no rate may be 0.
    pub(crate) fn set_growth_rates(&self, rate_of: impl Fn(&Bytes) -> Option<u64>) {
        self.set_rates(|table| table.with_growth(rate_of));
    }

    /// Whether any prefix has a quota.
    pub(crate) fn has_prefixes(&self) -> bool {
        self.rates().is_some_and(|table| table.has_prefixes())
    }

    /// Returns the first of `names` that has a rate, and that rate.
    pub(crate) fn find_rate<'a>(
        &self,
        mut names: impl Iterator<Item = &'a str>,
    ) -> Option<(&'a str, QuotaLimits)> {
        let table = self.rates()?;
        names.find_map(|name| Some((name, table.rate_of(name)?)))
    }

    /// Returns the bill for a command whose `request` has this cost; `None` if no rate applies.
    pub(crate) fn bill(
        &self,
        payer: Option<Payer<'_>>,
        command: &Command,
        request: Cost,
    ) -> Option<Box<Bill>> {
        self.rates()?.bill(payer, command, request).map(Box::new)
    }

    fn rates(&self) -> Option<Arc<RateTable>> {
        self.has_rates.load(Relaxed).then(|| self.lock().controller.rates().clone())
    }

    fn set_rates(&self, change: impl FnOnce(&RateTable) -> RateTable) {
        let now = Instant::now();
        self.change(now, |State { controller, .. }| {
            let table = change(controller.rates());
            self.has_rates.store(!table.is_empty(), Relaxed);
            controller.set_rates(now, table);
        });
    }

    fn arrive(&self, write: Write) -> Result<Admitted, Waiter<'_>> {
        let now = Instant::now();
        self.change(now, |state| {
            state.controller.arrive(now, write).map_err(|id| {
                let (sender, decision) = oneshot::channel();
                state.waiters.insert(id, sender);
                Waiter { admission: self, id, decision }
            })
        })
    }

    fn refuse(&self, limit: Limit) -> Error {
        let count = if limit == Limit::Writes { &self.stall_refusals } else { &self.rate_refusals };
        count.fetch_add(1, Relaxed);
        Error::Overloaded(limit)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives the controller an input, and then passes on its decisions and its deadline.
    fn change<T>(&self, now: Instant, input: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.lock();
        let result = input(&mut state);
        state.decide(now);
        if let Some(deadline) = state.controller.next_deadline()
            && state.wakes_at.is_none_or(|at| deadline < at)
        {
            state.wakes_at = Some(deadline);
            self.deadline_changed.notify_one();
        }
        result
    }
}

impl State {
    fn decide(&mut self, now: Instant) {
        while let Some((id, decision)) = self.controller.poll(now) {
            let sent = self.waiters.remove(&id).map(|waiter| waiter.send(decision).is_ok());
            assert_eq!(sent, Some(true), "a waiter leaves the queue before it drops its receiver");
        }
    }
}

impl WritePermit {
    /// The time of the admission.
    pub(crate) fn admitted_at(&self) -> Instant {
        self.admitted.at
    }

    /// Ends the write with the work that it has taken, or with its failure.
    pub(crate) fn complete(mut self, result: Result<Work, Failure>) {
        self.outcome = match result {
            Ok(work) => Outcome::Executed(work),
            Err(failure) if failure.is_certainly_not_executed() => Outcome::NotExecuted,
            Err(_) => Outcome::Unknown,
        };
    }
}

impl Drop for WritePermit {
    fn drop(&mut self) {
        let WritePermit { admission, admitted, outcome, local_before } = &*self;
        let local = admission.delays.local().saturating_sub(*local_before);
        let measured = Measured {
            base: admission.delays.unqueued(),
            idle: admission.delays.idle(),
            local,
            applied: admission.delays.applied(),
        };
        let now = Instant::now();
        admission.change(now, |state| state.controller.complete(now, admitted, *outcome, measured));
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        if self.decision.is_terminated() {
            return;
        }
        let now = Instant::now();
        self.admission.change(now, |State { controller, waiters, .. }| {
            if waiters.remove(&self.id).is_some() {
                controller.cancel(now, self.id);
            } else if let Ok(Ok(admitted)) = self.decision.try_recv() {
                controller.complete(now, &admitted, Outcome::NotExecuted, Measured::default());
            }
        });
    }
}
