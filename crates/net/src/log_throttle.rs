//! Rate limit for log lines that would otherwise be written once for each of thousands of clients;
//! each line says how often it happened.

use std::time::Duration;

use tokio::time::Instant;

/// How long it is silent after a line.
const SILENCE: Duration = Duration::from_mins(1);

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
        let now = Instant::now();
        if self.said_at.is_some_and(|said_at| now - said_at < SILENCE) {
            return None;
        }
        self.said_at = Some(now);
        Some(std::mem::take(&mut self.unsaid))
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
}
