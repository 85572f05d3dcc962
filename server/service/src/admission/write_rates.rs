//! Enforces the write rates that root has set for users (ADR 66).
//!
//! Each write takes a share of a second, as in the generic cell rate algorithm. A write above the
//! rate is delayed, which slows a client down without an error. It is rejected only if so many are
//! waiting that the delay would be long.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tenure_store::znodes::{TreeCommand, Write};
use tenure_store::{Command, QuotaLimits};
use tokio::time::{Duration, Instant};

use crate::activity::{Origin, current_origin};
use crate::error::Limit;

/// The time for which a user can save up its rate. Other users' writes wait behind such a burst.
const BURST: Duration = Duration::from_millis(100);
/// The maximum delay of a write of etcd's API.
const MAX_DELAY: Duration = Duration::from_secs(1);

/// The write rates of all users at this member.
#[derive(Default)]
pub(crate) struct WriteRates {
    /// Whether there are any buckets. Otherwise no write takes the lock.
    is_used: AtomicBool,
    buckets: Mutex<BTreeMap<String, Bucket>>,
    refusals: AtomicU64,
}

/// The treatment of a write.
#[derive(Clone, Copy, Default)]
pub(crate) struct Throttle {
    pub(crate) delay: Duration,
    /// Whether the write is refused after the delay. Without the delay, a client that retries at
    /// once would load the member more than it does without a rate.
    pub(crate) is_refused: bool,
}

struct Bucket {
    limits: QuotaLimits,
    /// The time until which the admitted writes have used up the rate.
    used_until: Instant,
}

impl Bucket {
    /// Returns the delay of some writes; `None` if it would exceed `max`.
    fn reserve(
        &mut self,
        now: Instant,
        writes: usize,
        bytes: usize,
        max: Duration,
    ) -> Option<Duration> {
        let delay = self.used_until.saturating_duration_since(now + BURST);
        let share = |amount: usize, rate: Option<u64>| {
            rate.map_or(Duration::ZERO, |rate| Duration::from_secs_f64(amount as f64 / rate as f64))
        };
        (delay <= max).then(|| {
            let cost = share(writes, self.limits.count).max(share(bytes, self.limits.bytes));
            self.used_until = self.used_until.max(now) + cost;
            delay
        })
    }
}

impl WriteRates {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Bucket>> {
        self.buckets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces all rates. A user whose rate has changed starts afresh.
    pub(crate) fn set<'a>(&self, rates: impl Iterator<Item = (&'a String, &'a QuotaLimits)>) {
        let mut buckets = self.lock();
        let mut old = std::mem::take(&mut *buckets);
        for (user, &limits) in rates {
            let kept = old.remove(user).filter(|bucket| bucket.limits == limits);
            buckets.insert(
                user.clone(),
                kept.unwrap_or(Bucket { limits, used_until: Instant::now() }),
            );
        }
        self.is_used.store(!buckets.is_empty(), Relaxed);
    }

    /// Returns the rate of the client's first name that has one.
    pub(crate) fn of(&self, origin: &Origin) -> Option<QuotaLimits> {
        let buckets = self.is_used.load(Relaxed).then(|| self.lock())?;
        origin.user_names().find_map(|name| Some(buckets.get(name)?.limits))
    }

    /// Charges a command to the user of the current request.
    pub(crate) fn reserve(&self, command: &Command) -> Throttle {
        if !self.applies() {
            return Throttle::default();
        }
        let writes = count_writes(command);
        if writes == 0 {
            return Throttle::default();
        }
        let mut entry = Vec::new();
        command.encode(&mut entry);
        // A ZooKeeper connection has one batch at a time, and could only retry it out of turn.
        let waits = matches!(command, Command::Znodes(_)) && command.needs_space();
        let max = if waits { Duration::MAX } else { MAX_DELAY };
        let delay = self.charge(writes, entry.len(), max);
        // Refusing a delete or a revocation would leave a lock held, and block other users.
        let is_refused = delay.is_none() && command.needs_space();
        self.refusals.fetch_add(is_refused.into(), Relaxed);
        Throttle { delay: delay.unwrap_or(MAX_DELAY), is_refused }
    }

    /// Charges bytes that an admitted write copies within the store. They delay later writes.
    pub(crate) fn charge_copies(&self, bytes: impl FnOnce() -> u64) {
        if self.applies() {
            self.charge(0, bytes() as usize, Duration::MAX);
        }
    }

    /// Whether the user of the current request has a rate.
    fn applies(&self) -> bool {
        self.is_used.load(Relaxed) && self.of(&current_origin()).is_some()
    }

    fn charge(&self, writes: usize, bytes: usize, max_delay: Duration) -> Option<Duration> {
        let mut buckets = self.lock();
        let reserve = |name: &str| {
            Some(buckets.get_mut(name)?.reserve(Instant::now(), writes, bytes, max_delay))
        };
        current_origin().user_names().find_map(reserve).unwrap_or(Some(Duration::ZERO))
    }

    pub(crate) fn refusals(&self) -> (Limit, u64) {
        (Limit::WriteRate, self.refusals.load(Relaxed))
    }
}

/// Returns the number of requests in a command that count towards a rate. Pings do not count, and
/// neither does administration, so that root can always change a rate.
fn count_writes(command: &Command) -> usize {
    match command {
        Command::Keys(_) | Command::Leases(_) | Command::Sessions(_) => 1,
        Command::Znodes(TreeCommand::Batch(batch)) => {
            batch.writes.iter().filter(|it| !matches!(it, Write::Barrier | Write::Close)).count()
        }
        Command::AsUser(wrapped) => count_writes(&wrapped.command),
        Command::Cluster(_) | Command::Users(_) | Command::Quotas(_) | Command::Znodes(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_above_the_rate_wait_and_then_are_rejected() {
        let now = Instant::now();
        let mut bucket =
            Bucket { limits: QuotaLimits { count: Some(2), bytes: Some(1000) }, used_until: now };
        let mut delay_ms = |after_s, bytes| {
            bucket
                .reserve(now + Duration::from_secs(after_s), 1, bytes, MAX_DELAY)
                .map(|it| it.as_millis())
        };
        let delays = [(); 5].map(|()| delay_ms(0, 1));
        assert_eq!(delays, [Some(0), Some(400), Some(900), None, None]);
        assert_eq!(delay_ms(10, 5000), Some(0), "a write may be larger than a second's bytes");
        assert_eq!([delay_ms(12, 1), delay_ms(15, 1)], [None, Some(0)]);
    }
}
