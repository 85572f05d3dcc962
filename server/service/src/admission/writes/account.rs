//! One rate, its debt, and the queue of the writes that wait for it.
//!
//! Each write takes a share of a second, as in the generic cell rate algorithm.

use tenure_store::QuotaLimits;
use tokio::time::{Duration, Instant};

use super::WriteId;
use crate::admission::client_id::ClientId;
use crate::admission::scheduler::{Scheduler, Ticket};

/// The time for which a user can save up its rate. Other users' writes wait behind such a burst.
const BURST: Duration = Duration::from_millis(100);
/// The share of the rate that may be waiting before further writes are in excess. Such a write is
/// rejected if it has waited for this long. Without that delay, a client that retries at once would
/// load the member more than it does without a rate.
pub(super) const MAX_BACKLOG: Duration = Duration::from_secs(1);
/// The debt from which all writes are in excess. A program that deletes a large prefix, and then
/// goes on writing, is only delayed.
const MAX_DEBT: Duration = Duration::from_mins(1);
/// The share of a second that a small delete takes from the allowance for releases.
const RELEASE_INTERVAL: Duration = Duration::from_millis(50);
/// The time for which the allowance for releases can be saved up.
const RELEASE_BURST: Duration = Duration::from_secs(1);

const _: () = assert!(BURST.as_millis() < MAX_BACKLOG.as_millis());
const _: () = assert!(MAX_BACKLOG.as_millis() < MAX_DEBT.as_millis());
const _: () = assert!(RELEASE_INTERVAL.as_millis() < RELEASE_BURST.as_millis());

/// The writes and bytes that are charged to an account.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Amount {
    pub(super) writes: u64,
    pub(super) bytes: u64,
}

/// The rate of one user or prefix.
pub(super) struct Account {
    limits: QuotaLimits,
    /// The time until which the writes that have passed use up the rate.
    used_until: Instant,
    /// The same for the allowance for releases.
    released_until: Instant,
    /// The bytes that the writes in flight may cost beyond their charges. This is no debt: it only
    /// makes further writes wait until that work has been counted.
    pub(super) uncertain_bytes: u64,
    /// The waiting writes, each with its part of `backlog`.
    waiting: Scheduler<(WriteId, Duration)>,
    /// The total price of the waiting writes that are not in excess.
    backlog: Duration,
}

impl Account {
    pub(super) fn new(now: Instant, limits: QuotaLimits) -> Account {
        Account {
            limits,
            used_until: now,
            released_until: now,
            uncertain_bytes: 0,
            waiting: Scheduler::new(0),
            backlog: Duration::ZERO,
        }
    }

    /// Sets new limits. With `keeps_debt` the debt keeps its size in bytes, or else it is forgiven.
    pub(super) fn set_limits(&mut self, now: Instant, limits: QuotaLimits, keeps_debt: bool) {
        let old = std::mem::replace(&mut self.limits, limits);
        if old != limits {
            let rates = old.bytes.zip(limits.bytes).filter(|_| keeps_debt);
            let factor = rates.map_or(0.0, |(old, new)| old as f64 / new as f64);
            self.used_until = now + self.debt(now).mul_f64(factor);
        }
    }

    /// Whether a write may pass now, if it is the next.
    pub(super) fn is_solvent(&self, now: Instant) -> bool {
        self.debt(now) + self.uncertain() <= BURST
    }

    pub(super) fn has_waiters(&self) -> bool {
        self.waiting.len() > 0
    }

    /// Replaces a charge of `paid` by one of `due`.
    pub(super) fn settle(&mut self, now: Instant, paid: Amount, due: Amount) {
        self.used_until = now + (self.debt(now) + self.price(due)).saturating_sub(self.price(paid));
    }

    /// Takes a small delete from the allowance for releases, and returns whether that had room.
    pub(super) fn try_release(&mut self, now: Instant) -> bool {
        let is_allowed = self.released_until < now + RELEASE_BURST;
        if is_allowed {
            self.released_until = self.released_until.max(now) + RELEASE_INTERVAL;
        }
        is_allowed
    }

    /// Whether a further write would have to wait for long.
    pub(super) fn is_in_excess(&self, now: Instant) -> bool {
        self.debt(now) > BURST + MAX_DEBT || self.backlog > MAX_BACKLOG
    }

    /// Queues a write. One that `expires` soon does not count as backlog.
    pub(super) fn push(
        &mut self,
        id: WriteId,
        client: ClientId,
        amount: Amount,
        expires: bool,
    ) -> Ticket {
        let price = self.price(amount);
        let backlog = if expires { Duration::ZERO } else { price };
        self.backlog += backlog;
        self.waiting.push(client, price.as_micros() as usize + 1, (id, backlog))
    }

    /// Removes and returns the next waiting write, if it may pass now.
    pub(super) fn pop(&mut self, now: Instant) -> Option<WriteId> {
        let (ticket, _) = self.waiting.peek().filter(|_| self.is_solvent(now))?;
        let (id, backlog) = self.waiting.pop(ticket);
        self.backlog -= backlog;
        Some(id)
    }

    pub(super) fn remove(&mut self, ticket: Ticket) {
        if let Some((_, backlog)) = self.waiting.remove(ticket) {
            self.backlog -= backlog;
        }
    }

    /// Returns the time at which the next write may pass, or else at which the account is like a
    /// new one. Returns `None` if that depends on a write in flight.
    pub(super) fn next_deadline(&self, now: Instant) -> Option<Instant> {
        if self.has_waiters() {
            let allowed_debt = BURST.checked_sub(self.uncertain())?;
            return Some(now + self.debt(now).saturating_sub(allowed_debt));
        }
        (self.uncertain_bytes == 0).then(|| self.used_until.max(self.released_until))
    }

    fn debt(&self, now: Instant) -> Duration {
        self.used_until.saturating_duration_since(now)
    }

    fn uncertain(&self) -> Duration {
        self.price(Amount { writes: 0, bytes: self.uncertain_bytes })
    }

    /// Returns the time that `amount` takes at the rate.
    fn price(&self, amount: Amount) -> Duration {
        let share = |amount: u64, rate: Option<u64>| {
            Duration::from_secs_f64(rate.map_or(0.0, |rate| amount as f64 / rate as f64))
        };
        share(amount.writes, self.limits.count).max(share(amount.bytes, self.limits.bytes))
    }
}
