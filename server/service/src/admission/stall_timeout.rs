//! Ends transfers that make no progress. A stalled request keeps memory, and a stalled response
//! keeps an old state.

use std::time::Duration;

use tokio::time::Instant;

/// How long a client may send nothing of a request, or read nothing of a response.
pub const MAX_STALL: Duration = Duration::from_secs(30);
/// A transfer with a minimum rate may take this long in any case.
const GRACE_PERIOD: Duration = Duration::from_mins(5);
/// After that, it must have moved this much for each further second.
const MIN_BYTES_PER_S: usize = 1 << 20;

/// The progress of one transfer.
#[derive(Clone, Copy, Debug)]
pub struct StallTimeout {
    max_stall: Duration,
    last_progress: Instant,
    /// When it began, if it has a minimum rate.
    began: Option<Instant>,
    bytes: usize,
}

impl StallTimeout {
    /// A transfer that begins `now`.
    pub fn new(now: Instant, max_stall: Duration) -> StallTimeout {
        StallTimeout { max_stall, last_progress: now, began: None, bytes: 0 }
    }

    /// Also requires a minimum rate. A client that takes a little from time to time could otherwise
    /// go on forever.
    #[must_use]
    pub fn with_min_rate(self) -> StallTimeout {
        StallTimeout { began: Some(self.last_progress), ..self }
    }

    /// More bytes were transferred.
    pub fn on_progress(&mut self, now: Instant, bytes: usize) {
        (self.last_progress, self.bytes) = (now, self.bytes + bytes);
    }

    /// When the transfer is ended, unless it makes progress before.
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
