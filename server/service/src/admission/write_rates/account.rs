//! One rate, its debt, and the queue of the writes that wait for it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tenure_store::QuotaLimits;
use tokio::time::{Duration, Instant, sleep, timeout};

use crate::admission::fair_queue::{FairQueue, Policy};
use crate::error::{Error, Limit};

/// The time for which a user can save up its rate. Other users' writes wait behind such a burst.
const BURST: Duration = Duration::from_millis(100);
/// The share of the rate that may be waiting before further writes are in excess. Such a write is
/// rejected if it has waited for this long. Without that delay, a client that retries at once would
/// load the member more than it does without a rate.
const MAX_BACKLOG: Duration = Duration::from_secs(1);
/// The debt from which all writes are in excess. A program that deletes a large prefix, and then
/// goes on writing, is only delayed.
const MAX_DEBT: Duration = Duration::from_mins(1);
/// The share of a second that a small delete takes from the allowance for releases.
const RELEASE_INTERVAL: Duration = Duration::from_millis(50);
/// The time for which the allowance for releases can be saved up.
const RELEASE_BURST: Duration = Duration::from_secs(1);

/// The writes and bytes that are charged to an account.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Amount {
    pub(super) writes: u64,
    pub(super) bytes: u64,
}

/// The rate of one user or prefix.
pub(super) struct Account {
    balance: Mutex<Balance>,
    /// The queue for the single permit to wait for the rate. Its cost is the price in microseconds.
    turn: FairQueue,
}

struct Balance {
    limits: QuotaLimits,
    /// The time until which the admitted writes have used up the rate.
    used_until: Instant,
    /// The same for the allowance for releases.
    released_until: Instant,
    /// The total price of the waiting writes that are not in excess.
    backlog: Duration,
}

impl Balance {
    /// Returns the time that `amount` takes at the rate.
    fn price(&self, amount: Amount) -> Duration {
        let share = |amount: u64, rate: Option<u64>| {
            Duration::from_secs_f64(rate.map_or(0.0, |rate| amount as f64 / rate as f64))
        };
        share(amount.writes, self.limits.count).max(share(amount.bytes, self.limits.bytes))
    }

    /// Returns the time until the next write may pass.
    fn delay(&self, now: Instant) -> Duration {
        self.used_until.saturating_duration_since(now + BURST)
    }

    /// Replaces a charge of `paid` by one of `due`.
    fn settle(&mut self, now: Instant, paid: Amount, due: Amount) {
        let debt = self.used_until.saturating_duration_since(now) + self.price(due);
        self.used_until = now + debt.saturating_sub(self.price(paid));
    }

    /// Charges a write if it may pass now, and otherwise returns its delay.
    fn try_pay(&mut self, paid: Amount, due: Amount) -> Result<(), Duration> {
        let now = Instant::now();
        let delay = self.delay(now);
        if !delay.is_zero() {
            return Err(delay);
        }
        self.settle(now, paid, due);
        Ok(())
    }
}

impl Account {
    pub(super) fn new(limits: QuotaLimits) -> Arc<Account> {
        let now = Instant::now();
        let balance =
            Balance { limits, used_until: now, released_until: now, backlog: Duration::ZERO };
        let turn = FairQueue::new(Policy::permits(Limit::WriteRate, 1, usize::MAX));
        Arc::new(Account { balance: Mutex::new(balance), turn })
    }

    fn lock(&self) -> MutexGuard<'_, Balance> {
        self.balance.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn has_debt(&self) -> bool {
        self.lock().used_until > Instant::now()
    }

    /// Sets new limits, and forgives the debt.
    pub(super) fn restart(&self, limits: QuotaLimits) {
        let mut balance = self.lock();
        balance.limits = limits;
        balance.used_until = Instant::now();
    }

    /// Changes the bytes per second, which must not be 0. The debt keeps its size in bytes.
    pub(super) fn set_byte_rate(&self, rate: Option<u64>) {
        let now = Instant::now();
        let mut balance = self.lock();
        let old = std::mem::replace(&mut balance.limits.bytes, rate);
        let factor = old.zip(rate).map_or(0.0, |(old, new)| old as f64 / new as f64);
        balance.used_until = now + balance.used_until.duration_since(now).mul_f64(factor);
    }

    pub(super) fn settle(&self, paid: Amount, due: Amount) {
        self.lock().settle(Instant::now(), paid, due);
    }

    /// Lets a small delete pass without waiting, at the rate if that is possible, or else within
    /// the allowance for releases. Returns whether it has passed.
    pub(super) fn try_release(&self, paid: Amount, due: Amount) -> bool {
        let mut balance = self.lock();
        if balance.backlog.is_zero() && balance.try_pay(paid, due).is_ok() {
            return true;
        }
        let now = Instant::now();
        let is_allowed = balance.released_until < now + RELEASE_BURST;
        if is_allowed {
            balance.released_until = balance.released_until.max(now) + RELEASE_INTERVAL;
        }
        is_allowed
    }

    /// Waits for the rate, and then replaces a charge of `paid` by one of `due`. If `may_refuse` is
    /// set, a write in excess fails unless fair queueing lets it pass soon.
    pub(super) async fn pay(
        &self,
        paid: Amount,
        due: Amount,
        may_refuse: bool,
    ) -> Result<(), Error> {
        let (price, is_in_excess) = {
            let mut balance = self.lock();
            if self.turn.usage().used == 0 && balance.try_pay(paid, due).is_ok() {
                return Ok(());
            }
            let is_late = balance.delay(Instant::now()) > MAX_DEBT;
            let price = balance.price(due).saturating_sub(balance.price(paid));
            (price, is_late || balance.backlog > MAX_BACKLOG)
        };
        let wait = async {
            let _turn = self.turn.acquire(price.as_micros() as usize + 1).await?;
            // The debt changes meanwhile, as earlier writes are settled or the rate is changed.
            while let Some(delay) = self.delay_of(paid, due) {
                sleep(delay.min(BURST)).await;
            }
            Ok(())
        };
        if may_refuse && is_in_excess {
            return timeout(MAX_BACKLOG, wait).await.unwrap_or_else(|_| Err(self.turn.refuse()));
        }
        let _waiting = Waiting::begin(self, price);
        wait.await
    }

    /// Charges a write and returns `None`, or returns the time for which it must still wait.
    fn delay_of(&self, paid: Amount, due: Amount) -> Option<Duration> {
        self.lock().try_pay(paid, due).err()
    }
}

/// A guard that counts the price of a waiting write in its account's backlog.
struct Waiting<'a> {
    account: &'a Account,
    price: Duration,
}

impl<'a> Waiting<'a> {
    fn begin(account: &'a Account, price: Duration) -> Waiting<'a> {
        account.lock().backlog += price;
        Waiting { account, price }
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.account.lock().backlog -= self.price;
    }
}
