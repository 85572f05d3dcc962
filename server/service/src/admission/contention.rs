//! Keeps the queue of entries short while a tenant with few writes waits behind others.
//!
//! The reserve lets such a tenant's write into the log at once, but it is still replicated and
//! applied after all writes in flight, at any member. So during contention the window follows a
//! much shorter delay, whatever its cause. A write that is too heavy for any window is followed by
//! a pause for the next heavy one instead.
//!
//! A member sees contention if a write uses its reserve, or if light writes of other members are
//! applied while one of its own large writes is in flight.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use tenure_net::{DelayControl, DelaySample};
use tokio::time::{Duration, Instant};

/// The cost above which a write is heavy. No write is heavy merely because of its size.
pub(super) const HEAVY_BYTES: usize = 2 << 20;
/// The cost from which a write delays the light writes of other members noticeably.
const LARGE_BYTES: usize = 16 << 10;
/// The time for which contention lasts after it was last seen.
const DURATION: Duration = Duration::from_secs(2);
/// The queueing delay that the window aims for during contention.
const TARGET_DELAY: Duration = Duration::from_millis(20);
/// The size below which contention does not shrink the window.
const MIN_WINDOW_BYTES: usize = 512 << 10;
/// The pause after a heavy write, as a multiple of its delay and its cost. Three members together
/// then leave time for other entries.
const PAUSE_PER_DELAY: u32 = 4;
/// The time that one byte of a [cost](tenure_store::Cost) stands for, in nanoseconds.
const NANOS_PER_BYTE: u64 = 8;
/// The longest pause after a heavy write.
const MAX_PAUSE: Duration = Duration::from_secs(2);
/// The time in which the base latency rises by one unit of time if no write is that fast any more.
const BASE_AGE_PER_RISE: u64 = 200;

/// The state of contention at one member. Times are in microseconds since `started`.
pub(super) struct Contention {
    started: Instant,
    /// The shortest recent latency of a write, which no smaller window would lower.
    base_us: AtomicU64,
    base_at_us: AtomicU64,
    contended_until_us: AtomicU64,
    paused_until_us: AtomicU64,
}

/// The measurements of one completed write.
#[derive(Clone, Copy)]
pub(super) struct Completion {
    pub(super) at: Instant,
    pub(super) latency: Duration,
    pub(super) bytes: usize,
    pub(super) in_flight_bytes: usize,
    /// Whether light writes of other members were applied while the write was in flight.
    pub(super) has_met_others: bool,
}

impl Contention {
    pub(super) fn new() -> Contention {
        let [base_at_us, contended_until_us, paused_until_us] = Default::default();
        Contention {
            started: Instant::now(),
            base_us: u64::MAX.into(),
            base_at_us,
            contended_until_us,
            paused_until_us,
        }
    }

    fn time_us(&self, instant: Instant) -> u64 {
        (instant - self.started).as_micros() as u64
    }

    /// Begins or prolongs the contention.
    pub(super) fn begin(&self, now: Instant) {
        self.contended_until_us.store(self.time_us(now + DURATION), Relaxed);
    }

    /// Returns the size to which a window may grow before any write has shown that to be harmless.
    pub(super) fn max_unmeasured_bytes(&self, window_bytes: usize) -> usize {
        let is_contended = self.time_us(Instant::now()) < self.contended_until_us.load(Relaxed);
        if is_contended { window_bytes.max(MIN_WINDOW_BYTES) } else { usize::MAX }
    }

    /// Returns the time for which the next heavy write must still wait.
    pub(super) fn pause(&self, now: Instant) -> Duration {
        Duration::from_micros(self.paused_until_us.load(Relaxed).saturating_sub(self.time_us(now)))
    }

    /// Records a completed write, and returns the largest window that contention allows.
    pub(super) fn on_completed(&self, window_bytes: usize, write: Completion) -> usize {
        let now_us = self.time_us(write.at);
        let age_us = now_us.saturating_sub(self.base_at_us.load(Relaxed));
        let risen_us = self.base_us.load(Relaxed).saturating_add(age_us / BASE_AGE_PER_RISE);
        // The latency of a heavy write is mostly its own work.
        let is_heavy = write.bytes > HEAVY_BYTES;
        let base_us = risen_us.min(write.latency.as_micros() as u64);
        if !is_heavy && (base_us < risen_us || age_us >= BASE_AGE_PER_RISE) {
            self.base_us.store(base_us, Relaxed);
            self.base_at_us.store(now_us, Relaxed);
        }
        if write.has_met_others && write.bytes >= LARGE_BYTES {
            self.begin(write.at);
        }
        if now_us >= self.contended_until_us.load(Relaxed) {
            return usize::MAX;
        }
        let base_delay = Duration::from_micros(base_us);
        let delay = write.latency.saturating_sub(base_delay);
        if is_heavy {
            // On a slow disk, any write may wait for the sync before its own.
            let queued = delay.saturating_sub(base_delay);
            // Saving the write's bytes in a checkpoint is work that comes after its latency.
            let priced = Duration::from_nanos(write.bytes as u64 * NANOS_PER_BYTE);
            let pause = ((queued + priced) * PAUSE_PER_DELAY).min(MAX_PAUSE);
            self.paused_until_us.fetch_max(self.time_us(write.at + pause), Relaxed);
        }
        let target = TARGET_DELAY.max(base_delay);
        let control = DelayControl { target, min_bytes: MIN_WINDOW_BYTES, max_bytes: usize::MAX };
        let Completion { bytes, in_flight_bytes, .. } = write;
        control.next_window(window_bytes, DelaySample { bytes, in_flight_bytes, delay, base_delay })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW_BYTES: usize = 7 << 20;

    /// Completes a write in a full window, and returns the next window and the pause in ms.
    fn complete(contention: &Contention, latency_ms: u64, bytes: usize) -> (usize, u128) {
        let at = Instant::now();
        let latency = Duration::from_millis(latency_ms);
        let write =
            Completion { at, latency, bytes, in_flight_bytes: WINDOW_BYTES, has_met_others: false };
        let window = contention.on_completed(WINDOW_BYTES, write).min(WINDOW_BYTES);
        (window, contention.pause(at).as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn delays_shrink_the_window_and_space_out_heavy_writes_only_during_contention() {
        let contention = Contention::new();
        complete(&contention, 2, 1000);
        assert_eq!(complete(&contention, 176, 2 * HEAVY_BYTES), (WINDOW_BYTES, 0));
        contention.begin(Instant::now());
        assert_eq!(complete(&contention, 176, 1000), (WINDOW_BYTES / 8, 0));
        assert_eq!(complete(&contention, 104, 2 * HEAVY_BYTES).1, 534);
        tokio::time::advance(DURATION).await;
        assert_eq!(complete(&contention, 176, 2 * HEAVY_BYTES), (WINDOW_BYTES, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn only_large_writes_contend_with_the_clients_of_other_members() {
        let contention = Contention::new();
        complete(&contention, 2, 1000);
        let allowed = [1000, LARGE_BYTES].map(|bytes| {
            let write = Completion {
                at: Instant::now(),
                latency: Duration::from_millis(176),
                bytes,
                in_flight_bytes: WINDOW_BYTES,
                has_met_others: true,
            };
            contention.on_completed(WINDOW_BYTES, write)
        });
        assert_eq!(allowed, [usize::MAX, WINDOW_BYTES / 8]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_disk_or_a_long_link_is_not_taken_for_a_queue() {
        let contention = Contention::new();
        contention.begin(Instant::now());
        complete(&contention, 300, 1000);
        assert_eq!(complete(&contention, 600, 2 * HEAVY_BYTES), (WINDOW_BYTES, 134));
    }
}
