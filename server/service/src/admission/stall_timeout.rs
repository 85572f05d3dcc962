//! Aborts transfers that make no progress. A stalled request holds memory, and a stalled response
//! keeps an old state alive.

use std::time::Duration;

use tokio::time::Instant;

/// Maximum time for which a client may send nothing of a request, or read nothing of a response.
pub const MAX_STALL: Duration = Duration::from_secs(30);
/// The time that a transfer may take, regardless of its size, before the minimum rate
/// `MIN_BYTES_PER_S` is enforced.
const GRACE_PERIOD: Duration = Duration::from_mins(5);
/// The minimum average rate of a transfer, where one is enforced. A transfer that has moved `n`
/// bytes may last `GRACE_PERIOD` plus `n / MIN_BYTES_PER_S` seconds.
const MIN_BYTES_PER_S: usize = 1 << 20;

/// Tracks the progress of one transfer, and computes the deadline at which it is aborted.
#[derive(Clone, Copy, Debug)]
pub struct StallTimeout {
    max_stall: Duration,
    last_progress: Instant,
    /// The start of the transfer; set only if a minimum rate is enforced.
    began: Option<Instant>,
    bytes: usize,
}

impl StallTimeout {
    /// Starts tracking a transfer that begins at `now`, and may go without progress for
    /// `max_stall`.
    pub fn new(now: Instant, max_stall: Duration) -> StallTimeout {
        StallTimeout { max_stall, last_progress: now, began: None, bytes: 0 }
    }

    /// Makes the timeout also abort a transfer that is too slow on average. Otherwise a client
    /// could keep a transfer open forever by moving a few bytes from time to time.
    #[must_use]
    pub fn with_min_rate(self) -> StallTimeout {
        StallTimeout { began: Some(self.last_progress), ..self }
    }

    /// Records that `bytes` more were transferred at `now`.
    pub fn on_progress(&mut self, now: Instant, bytes: usize) {
        self.last_progress = now;
        self.bytes += bytes;
    }

    /// The time at which the transfer is to be aborted, unless it makes progress first.
    pub fn deadline(&self) -> Instant {
        let earned = GRACE_PERIOD + Duration::from_secs((self.bytes / MIN_BYTES_PER_S) as u64);
        let stalled = self.last_progress + self.max_stall;
        self.began.map_or(stalled, |began| stalled.min(began + earned))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_progress_times_out_only_with_a_minimum_rate() {
        let start = Instant::now();
        let after = GRACE_PERIOD + Duration::from_secs(10);
        let deadline = |mut timeout: StallTimeout| {
            timeout.on_progress(start + GRACE_PERIOD, 10 * MIN_BYTES_PER_S);
            timeout.deadline() - start
        };
        let timeout = StallTimeout::new(start, MAX_STALL);
        assert_eq!(timeout.deadline() - start, MAX_STALL);
        assert_eq!(deadline(timeout), GRACE_PERIOD + MAX_STALL);
        assert_eq!(deadline(timeout.with_min_rate()), after);
    }
}
