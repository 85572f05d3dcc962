//! Delay-based congestion control: sizes a window so that the queue behind it stays short.
//!
//! As in LEDBAT (RFC 6817), the window changes in proportion to the distance of the delay from a
//! target. So of two senders that share a queue, the one with the lower target yields. Here the
//! change is multiplicative, because the windows range from kilobytes to megabytes.

use std::time::Duration;

/// The settings of a window of bytes in flight. The caller keeps the window's current size.
#[derive(Clone, Copy, Debug)]
pub struct DelayControl {
    /// The queueing delay at which the window neither grows nor shrinks.
    pub target: Duration,
    /// The smallest window, in bytes.
    pub min_bytes: usize,
    /// The largest window, in bytes.
    pub max_bytes: usize,
}

/// The measurements at one acknowledgement.
#[derive(Clone, Copy, Debug)]
pub struct DelaySample {
    /// The number of bytes that are acknowledged.
    pub bytes: usize,
    /// The number of bytes in flight, including the acknowledged ones.
    pub in_flight_bytes: usize,
    /// The time that the acknowledged bytes have spent in queues.
    pub delay: Duration,
    /// The rest of their time in flight, which a smaller window would not shorten.
    pub base_delay: Duration,
}

impl DelayControl {
    /// Returns the size of the window after `sample`, in bytes. Within one round trip, a full
    /// window at most doubles. After a late acknowledgement, it falls at once to the size that
    /// would have met the target (Little's law).
    pub fn next_window(&self, window_bytes: usize, sample: DelaySample) -> usize {
        let target_us = (self.target.as_micros() as u64).max(1);
        let delay_us = sample.delay.as_micros() as u64;
        let next_bytes = if delay_us > target_us {
            let ratio = (sample.base_delay + self.target)
                .div_duration_f64(sample.base_delay + sample.delay);
            window_bytes.min((sample.in_flight_bytes as f64 * ratio) as usize)
        } else if 2 * sample.in_flight_bytes >= window_bytes {
            window_bytes + (sample.bytes as u64 * (target_us - delay_us) / target_us) as usize
        } else {
            // A short delay says nothing about a window that is not used (RFC 7661).
            window_bytes
        };
        next_bytes.max(self.min_bytes).min(self.max_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CONTROL: DelayControl =
        DelayControl { target: Duration::from_millis(100), min_bytes: 1000, max_bytes: 1 << 30 };

    fn after(window_bytes: usize, bytes: usize, delay_ms: usize) -> usize {
        let delay = Duration::from_millis(delay_ms as u64);
        let base_delay = Duration::ZERO;
        let sample = DelaySample { bytes, in_flight_bytes: bytes, delay, base_delay };
        CONTROL.next_window(window_bytes, sample)
    }

    #[test]
    fn a_full_window_converges_to_the_target_at_any_bandwidth() {
        for bytes_per_ms in [100, 100_000] {
            for first in [CONTROL.min_bytes, CONTROL.max_bytes] {
                let last = (0..25).fold(first, |it, _| after(it, it, it / bytes_per_ms));
                assert!((90..=110).contains(&(last / bytes_per_ms)), "{last} after {first}");
            }
        }
    }

    #[test]
    fn a_window_keeps_the_bytes_that_fill_a_long_link() {
        // At 100 bytes per millisecond, the link holds 70 kB, and the queue 30 kB.
        let sample = DelaySample {
            bytes: 1000,
            in_flight_bytes: 100_000,
            delay: Duration::from_millis(300),
            base_delay: Duration::from_millis(700),
        };
        assert_eq!(CONTROL.next_window(100_000, sample), 80_000);
    }

    #[test]
    fn an_unused_window_does_not_grow_and_shrinks_at_once() {
        assert_eq!(after(1_000_000, 10_000, 0), 1_000_000);
        assert_eq!(after(1_000_000, 10_000, 200), 5000);
    }
}
