//! The grace period of timers: twice the longest time for which commands have recently waited.

use std::collections::BTreeMap;

use tenure_raft::{Options, Time};

/// The longest wait that counts, in minimum election timeouts: 15 s by default.
const MAX_TIMEOUTS: u64 = 20;

/// The recent waits in microseconds, each with the time at which it is forgotten. Waits are
/// rounded, which bounds their number.
#[derive(Clone, Default, Debug)]
pub(super) struct GracePeriod(BTreeMap<u64, Time>);

impl GracePeriod {
    /// The time by which timers fire late, in microseconds. Between two renewals of a lease, both
    /// the response to the first and the request of the second can wait.
    pub(super) fn length_us(&self) -> u64 {
        2 * self.longest_wait_us()
    }

    /// The longest recent wait, in microseconds, as of the last call of `record`.
    pub(super) fn longest_wait_us(&self) -> u64 {
        self.0.last_key_value().map_or(0, |(&wait_us, _)| wait_us)
    }

    /// Records that commands have been waiting for `wait_us`, and forgets old waits.
    pub(super) fn record(&mut self, now: Time, options: &Options, wait_us: u64) {
        while self.0.last_key_value().is_some_and(|(_, &until)| until <= now) {
            self.0.pop_last();
        }
        if wait_us >= options.election_timeout_us / 2 {
            // Without the rounding, a timer's deadline could recede by a microsecond at a time.
            let wait_us = wait_us
                .min(MAX_TIMEOUTS * options.election_timeout_us)
                .next_multiple_of(options.heartbeat_interval_us);
            // A client sends its next renewal only some time after the response to the last.
            self.0.insert(wait_us, now.after(2 * wait_us));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_wait_counts_for_twice_its_length_up_to_a_limit() {
        let mut grace = GracePeriod::default();
        for (at_s, wait_s, length_s) in
            [(0, 8, 16), (15, 7, 16), (16, 0, 14), (29, 0, 0), (30, 99, 40)]
        {
            grace.record(Time(at_s * 1_000_000), &Options::default(), wait_s * 1_000_000);
            assert_eq!(grace.length_us(), length_s * 1_000_000, "at {at_s} s");
        }
    }
}
