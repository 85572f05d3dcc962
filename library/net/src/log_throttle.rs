//! Rate limit for log lines that would otherwise be written once for each of thousands of clients;
//! each line says how often it happened.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// How long it is silent after a line.
const SILENCE: Duration = Duration::from_mins(1);
/// How many reasons have a throttle of their own at a time. Remote input can choose the reasons.
const MAX_REASONS: usize = 64;

/// Allows one line a minute at most.
#[derive(Default)]
pub struct LogThrottle {
    said_at: Option<Instant>,
    unsaid: u64,
}

impl LogThrottle {
    /// Records an occurrence. If a new line should be logged, returns the count since the last one.
    pub fn again(&mut self) -> Option<u64> {
        self.unsaid += 1;
        if self.is_silent() {
            return None;
        }
        self.said_at = Some(Instant::now());
        Some(std::mem::take(&mut self.unsaid))
    }

    fn is_silent(&self) -> bool {
        self.said_at.is_some_and(|said_at| said_at.elapsed() < SILENCE)
    }
}

/// Allows one line a minute for each reason, so that a frequent reason does not hide the others.
#[derive(Default)]
pub struct ReasonThrottle {
    reasons: BTreeMap<String, LogThrottle>,
    /// For the reasons beyond [`MAX_REASONS`].
    overflow: LogThrottle,
}

impl ReasonThrottle {
    /// Records an occurrence of a reason. If a new line should be logged, returns the count since
    /// the last one.
    pub fn again(&mut self, reason: String) -> Option<u64> {
        if self.reasons.len() == MAX_REASONS {
            self.reasons.retain(|known, throttle| *known == reason || throttle.is_silent());
        }
        if self.reasons.len() == MAX_REASONS && !self.reasons.contains_key(&reason) {
            return self.overflow.again();
        }
        self.reasons.entry(reason).or_default().again()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn frequent_events_are_logged_once_a_minute_with_a_count() {
        let mut throttle = LogThrottle::default();
        assert_eq!(throttle.again(), Some(1));
        assert_eq!((throttle.again(), throttle.again()), (None, None));
        tokio::time::advance(SILENCE).await;
        assert_eq!(throttle.again(), Some(3));
    }

    #[tokio::test(start_paused = true)]
    async fn each_reason_is_logged_and_the_number_of_lines_is_bounded() {
        let mut throttle = ReasonThrottle::default();
        for minute in 0..2 {
            let reasons =
                (0..1000).flat_map(|number| [format!("{minute} {number}"), "frequent".to_owned()]);
            assert_eq!(
                reasons.filter_map(|reason| throttle.again(reason)).count(),
                MAX_REASONS + 1
            );
            tokio::time::advance(SILENCE).await;
        }
    }
}
