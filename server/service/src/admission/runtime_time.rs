//! Divides the time of the async runtime's threads among tenants, by deficit round robin (Shreedhar
//! and Varghese, 1995).
//!
//! The runtime polls its tasks in the order in which they were woken. So a tenant with a thousand
//! requests that each take a millisecond to decode, compress or read would delay every step of all
//! other requests by a second. Instead, each poll for a client is timed, whatever it does. A tenant
//! that has used its quantum is parked until the runtime has polled its sockets and its other
//! tasks, which begins the next round. Rounds take no time of their own, so no thread is left idle.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use tokio::time::{Duration, Instant};

use super::client_id::Tenant;

/// The time that each tenant gets in one round.
const QUANTUM: Duration = Duration::from_millis(1);
/// The used time up to which a task that was woken for a round may run. Their number is a guess.
const OVERDRAFT: Duration = Duration::from_millis(2);
/// Maximum number of a tenant's tasks that are woken for one round.
const MAX_WOKEN: u128 = 256;
/// Number of accounts from which a round begins even if no task is parked, to forget the idle ones.
const MAX_IDLE_ACCOUNTS: usize = 4096;

const _: () = assert!(QUANTUM.as_nanos() < OVERDRAFT.as_nanos());

/// The accounts of all tenants' time on the runtime.
#[derive(Default)]
pub(super) struct RuntimeTime {
    /// Whether there has been more than one tenant. Until then, nothing is timed.
    is_shared: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The tenants that have used time since the last round began, or have parked tasks.
    accounts: BTreeMap<Tenant, Account>,
    has_driver: bool,
}

#[derive(Default)]
struct Account {
    used: Duration,
    /// A moving average of the duration of the tenant's polls.
    average: Duration,
    parked: VecDeque<Waker>,
}

/// The state of one task in the round robin.
#[derive(Default)]
pub struct Turn {
    was_parked: bool,
}

impl RuntimeTime {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_shared(&self) {
        self.is_shared.store(true, Relaxed);
    }

    #[inline]
    pub(super) fn is_shared(&self) -> bool {
        self.is_shared.load(Relaxed)
    }

    /// Calls `poll`, and charges its duration to `tenant`; or parks the task until a later round.
    pub(super) fn poll<T>(
        self: &Arc<Self>,
        tenant: Tenant,
        turn: &mut Turn,
        context: &mut Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        if !self.enter(tenant, turn, context.waker()) {
            return Poll::Pending;
        }
        let began = Instant::now();
        let result = poll(context);
        self.charge(tenant, began.elapsed());
        result
    }

    /// Returns whether the task may run now. Otherwise it is parked.
    fn enter(self: &Arc<Self>, tenant: Tenant, turn: &mut Turn, waker: &Waker) -> bool {
        let mut state = self.lock();
        let was_parked = std::mem::take(&mut turn.was_parked);
        let Some(account) = state.accounts.get_mut(&tenant) else { return true };
        if was_parked && account.used < OVERDRAFT
            || account.used < QUANTUM && account.parked.is_empty()
        {
            return true;
        }
        if was_parked {
            account.parked.push_front(waker.clone());
        } else {
            account.parked.push_back(waker.clone());
        }
        turn.was_parked = true;
        self.start_rounds(state);
        false
    }

    fn charge(self: &Arc<Self>, tenant: Tenant, took: Duration) {
        let mut state = self.lock();
        let known = state.accounts.len();
        let account = state.accounts.entry(tenant).or_default();
        account.used += took;
        account.average = (account.average * 3 + took) / 4;
        if known == MAX_IDLE_ACCOUNTS && state.accounts.len() > known {
            self.start_rounds(state);
        }
    }

    fn start_rounds(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        if !std::mem::replace(&mut state.has_driver, true) {
            drop(state);
            tokio::spawn(self.clone().run_rounds());
        }
    }

    /// Begins a round after each pass of the runtime, until no task is parked.
    async fn run_rounds(self: Arc<Self>) {
        let mut woken = Vec::new();
        loop {
            tokio::task::yield_now().await;
            let mut state = self.lock();
            state.accounts.retain(|_, account| {
                account.used = account.used.saturating_sub(QUANTUM);
                let left = QUANTUM.saturating_sub(account.used).as_nanos();
                let count = left.div_ceil(account.average.as_nanos().max(1)).min(MAX_WOKEN);
                let count = account.parked.len().min(count as usize);
                woken.extend(account.parked.drain(..count));
                count > 0 || !account.used.is_zero() || !account.parked.is_empty()
            });
            let has_parked = state.accounts.values().any(|account| !account.parked.is_empty());
            state.has_driver = has_parked;
            drop(state);
            woken.drain(..).for_each(Waker::wake);
            if !has_parked {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::task::JoinSet;

    use super::*;

    /// Runs a request of `host` in three polls that are each charged `took`, and logs each poll.
    async fn request(time: Arc<RuntimeTime>, host: u8, took: Duration, log: Arc<Mutex<Vec<u8>>>) {
        let tenant = Tenant::Host(Some([10, 0, 0, host].into()));
        let mut turn = Turn::default();
        for _ in 0..3 {
            poll_fn(|context| time.poll(tenant, &mut turn, context, |_| Poll::Ready(()))).await;
            time.charge(tenant, took);
            log.lock().expect("no panic").push(host);
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn many_slow_polls_of_one_tenant_hardly_delay_another_and_all_finish() {
        let time = Arc::<RuntimeTime>::default();
        let log = Arc::<Mutex<Vec<u8>>>::default();
        let mut tasks = JoinSet::new();
        for _ in 0..500 {
            tasks.spawn(request(time.clone(), 1, 3 * QUANTUM, log.clone()));
        }
        tasks.spawn(request(time.clone(), 2, QUANTUM / 100, log.clone()));
        tasks.join_all().await;
        let log = log.lock().expect("no panic");
        assert_eq!(log.len(), 1503);
        assert!(log.iter().rposition(|&host| host == 2) < Some(10));
    }
}
