//! Rate limits for log messages that would otherwise be written once for each of thousands of
//! clients. Each message that is written reports how often the event occurred.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use tokio::time::Instant;

use crate::socket::RemoteAddr;

/// The minimum time between two log messages of one throttle.
const SILENCE: Duration = Duration::from_mins(1);
/// The maximum number of distinct reasons (such as error messages) that a `ReasonThrottle`
/// rate-limits separately at one time. Remote input can determine the reasons, so their number must
/// be bounded.
const MAX_REASONS: usize = 64;

/// A rate limit for a log message: at most one per minute.
#[derive(Default)]
pub struct LogThrottle {
    logged_at: Option<Instant>,
    /// The number of messages since `logged_at`, the time of the first of them.
    logged: u32,
    count_since_logged: u64,
}

impl LogThrottle {
    /// Records an occurrence of the event. If a message should be logged now, returns the number of
    /// occurrences since the last message, including this one.
    pub fn record(&mut self) -> Option<u64> {
        self.record_in_burst(1)
    }

    fn record_in_burst(&mut self, burst: u32) -> Option<u64> {
        self.count_since_logged += 1;
        if !self.is_silent() {
            self.logged_at = Some(Instant::now());
            self.logged = 0;
        }
        if self.logged >= burst {
            return None;
        }
        self.logged += 1;
        Some(std::mem::take(&mut self.count_since_logged))
    }

    fn is_silent(&self) -> bool {
        self.logged_at.is_some_and(|logged_at| logged_at.elapsed() < SILENCE)
    }
}

/// A rate limit of one log message per minute for each distinct reason, so that a frequent reason
/// does not hide other reasons.
#[derive(Default)]
pub struct ReasonThrottle {
    /// The throttles, by a hash of their reason.
    reasons: BTreeMap<u64, LogThrottle>,
    /// The shared throttle for all reasons beyond the first [`MAX_REASONS`].
    overflow: LogThrottle,
}

impl ReasonThrottle {
    /// Records an occurrence of `reason`. If a message should be logged now, returns the number of
    /// occurrences since the last message, including this one.
    pub fn record(&mut self, reason: String) -> Option<u64> {
        self.record_in_burst(BuildHasherDefault::<DefaultHasher>::new().hash_one(reason), 1)
    }

    /// Like [`Self::record`], with a separate limit for each remote host.
    pub fn record_from(&mut self, remote: RemoteAddr, reason: impl Display) -> Option<u64> {
        self.record(format!("{:?} {reason}", remote.ip()))
    }

    /// Like [`Self::record`], but takes a hash of the reason, and allows `burst` messages a minute.
    pub fn record_in_burst(&mut self, reason: u64, burst: u32) -> Option<u64> {
        if self.reasons.len() == MAX_REASONS && !self.reasons.contains_key(&reason) {
            self.reasons.retain(|_, throttle| throttle.is_silent());
        }
        if self.reasons.len() == MAX_REASONS && !self.reasons.contains_key(&reason) {
            return self.overflow.record_in_burst(burst);
        }
        self.reasons.entry(reason).or_default().record_in_burst(burst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn frequent_events_are_logged_once_a_minute_with_a_count() {
        let mut throttle = LogThrottle::default();
        assert_eq!(throttle.record(), Some(1));
        assert_eq!((throttle.record(), throttle.record()), (None, None));
        tokio::time::advance(SILENCE).await;
        assert_eq!(throttle.record(), Some(3));
    }

    #[tokio::test(start_paused = true)]
    async fn a_host_does_not_hide_another_host() {
        let mut throttle = ReasonThrottle::default();
        let logged = [(1, 5000), (1, 5001), (2, 5000)].map(|(host, port)| {
            throttle.record_from(RemoteAddr::Address(([10, 0, 0, host], port).into()), "unknown CA")
        });
        assert_eq!(logged, [Some(1), None, Some(1)]);
    }

    #[tokio::test(start_paused = true)]
    async fn each_reason_is_logged_and_the_number_of_lines_is_bounded() {
        let mut throttle = ReasonThrottle::default();
        for minute in 0..2 {
            let reasons =
                (0..1000).flat_map(|number| [format!("{minute} {number}"), "frequent".to_owned()]);
            assert_eq!(
                reasons.filter_map(|reason| throttle.record(reason)).count(),
                MAX_REASONS + 1
            );
            tokio::time::advance(SILENCE).await;
        }
    }
}
