//! Leaves the async runtime idle after a long poll, while other tenants use it (anticipatory
//! scheduling: Iyer and Druschel, 2001).
//!
//! A poll cannot be interrupted, and a small request takes dozens of polls, with waits for the disk
//! and the network between them. A scheduler that never idles would fill each of those waits with
//! another long poll. With a pause, a small request waits for about one long poll in total.

use std::cell::Cell;
use std::collections::BTreeMap;

use tokio::time::{Duration, Instant};

use super::client_id::Tenant;
use super::cpu_time::cpu_time;

/// The CPU time from which a poll is long.
const LONG_POLL: Duration = Duration::from_millis(10);
/// The time for which a tenant is heavy after a long poll, and is expected back after a short one.
const MEMORY: Duration = Duration::from_secs(5);
/// The pause as a multiple of the poll. A request may pass three members that each have long polls.
const PAUSE_PER_POLL: u32 = 3;
/// The longest pause.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// Maximum age of the reading of the thread's CPU time with which a poll is measured.
const MAX_READING_AGE: Duration = Duration::from_millis(2);

thread_local! {
    /// A recent reading of this thread's CPU time. A reading is a system call, so polls share one.
    static READING: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) };
}

/// Measures the CPU time of a poll. Its duration would also count the time in which the thread was
/// descheduled, which is not the tenant's fault.
pub(super) struct CpuTimer(Duration);

impl CpuTimer {
    pub(super) fn start(now: Instant) -> CpuTimer {
        let recent = READING.get().filter(|(at, _)| now <= *at + MAX_READING_AGE);
        let (at, time) = recent.unwrap_or_else(|| (now, cpu_time()));
        READING.set(Some((at, time)));
        CpuTimer(time)
    }

    /// Returns the CPU time of a poll that `took` this long, if the poll was long.
    pub(super) fn long_poll(self, took: Duration) -> Option<Duration> {
        let time = (took >= LONG_POLL).then(|| cpu_time().saturating_sub(self.0));
        time.filter(|time| *time >= LONG_POLL)
    }
}

/// The tenants that have had long polls, and the pause that they share.
#[derive(Default)]
pub(super) struct LongPolls {
    /// The end of each heavy tenant's latest long poll.
    heavy: BTreeMap<Tenant, Instant>,
    /// The latest poll of a tenant that is not heavy.
    last_light: Option<(Tenant, Instant)>,
    paused_until: Option<Instant>,
}

impl LongPolls {
    /// Returns the end of the pause, if that is after `now`.
    fn pause(&self, now: Instant) -> Option<Instant> {
        self.paused_until.filter(|&until| now < until)
    }

    /// Returns the time until which `tenant` must not be polled, if that is after `now`.
    pub(super) fn pause_of(&self, tenant: Tenant, now: Instant) -> Option<Instant> {
        let until = self.pause(now)?;
        self.is_heavy(tenant, now).then_some(until)
    }

    /// Records a poll that ends at `now`, with its CPU time if it was long.
    pub(super) fn on_poll(&mut self, tenant: Tenant, now: Instant, long_poll: Option<Duration>) {
        let Some(time) = long_poll else {
            if !self.is_heavy(tenant, now) {
                self.last_light = Some((tenant, now));
            }
            return;
        };
        self.heavy.retain(|_, at| now < *at + MEMORY);
        self.heavy.insert(tenant, now);
        if self.last_light.is_some_and(|(other, at)| other != tenant && now < at + MEMORY) {
            let from = self.pause(now).unwrap_or(now);
            self.paused_until = Some((from + time * PAUSE_PER_POLL).min(now + MAX_PAUSE));
        }
    }

    fn is_heavy(&self, tenant: Tenant, now: Instant) -> bool {
        self.heavy.get(&tenant).is_some_and(|&at| now < at + MEMORY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: Duration = Duration::from_millis(50);

    fn host(number: u8) -> Tenant {
        Tenant::Host(Some([10, 0, 0, number].into()))
    }

    #[test]
    fn heavy_tenants_pause_together_and_only_for_a_light_one() {
        let mut polls = LongPolls::default();
        let now = Instant::now();
        polls.on_poll(host(1), now, None);
        polls.on_poll(host(1), now, Some(TIME));
        assert_eq!(polls.pause_of(host(1), now), None);

        polls.on_poll(host(3), now, None);
        polls.on_poll(host(1), now, None);
        polls.on_poll(host(2), now, Some(TIME));
        let pauses = [1, 2, 3].map(|number| polls.pause_of(host(number), now));
        let until = Some(now + TIME * PAUSE_PER_POLL);
        assert_eq!(pauses, [until, until, None]);

        polls.on_poll(host(2), now + MEMORY, Some(TIME));
        assert_eq!(polls.pause_of(host(2), now + MEMORY), None);
    }

    #[test]
    fn a_descheduled_poll_is_not_long() {
        let timer = CpuTimer::start(Instant::now());
        std::thread::sleep(2 * LONG_POLL);
        assert_eq!(timer.long_poll(2 * LONG_POLL), None);

        let timer = CpuTimer::start(Instant::now());
        let end = cpu_time() + LONG_POLL;
        while cpu_time() < end {}
        assert!(timer.long_poll(LONG_POLL).is_some());
    }
}
