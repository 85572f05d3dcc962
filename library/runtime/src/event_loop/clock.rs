//! A member's monotonic clock, which counts microseconds since its start, and the timer of its
//! event loop.

use std::pin::Pin;
use std::time::Duration;

use tenure_raft::Time;
use tokio::time::{Instant, Sleep};

/// The source of monotonic time for the replica and all layers below it, which never read a clock
/// themselves.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    started: Instant,
}

impl Clock {
    pub(crate) fn start() -> Clock {
        Clock { started: Instant::now() }
    }

    pub(crate) fn now(&self) -> Time {
        Time(self.started.elapsed().as_micros() as u64)
    }

    /// Converts a time on this clock to an `Instant`. Returns `None` for [`Time::NEVER`].
    pub(crate) fn instant(&self, time: Time) -> Option<Instant> {
        if time == Time::NEVER {
            return None;
        }
        self.started.checked_add(Duration::from_micros(time.0))
    }
}

/// The event loop's timer, which fires at the next deadline or earlier.
///
/// Deadlines nearly always move later: each append postpones the election timeout. Registering
/// every new deadline would cost two system calls per turn of the event loop, because tokio wakes
/// itself up to check its timers again. So the alarm is reset only after it has fired, or for an
/// earlier deadline. A task that is woken too early just waits again.
pub(crate) struct Alarm {
    sleep: Pin<Box<Sleep>>,
}

impl Alarm {
    pub(crate) fn new() -> Alarm {
        Alarm { sleep: Box::pin(tokio::time::sleep(Duration::MAX)) }
    }

    /// Waits until `instant` at the latest. Never resolves if `instant` is `None`.
    pub(crate) async fn ring(&mut self, instant: Option<Instant>) {
        let Some(instant) = instant else { return std::future::pending().await };
        if self.sleep.is_elapsed() || instant < self.sleep.deadline() {
            self.sleep.as_mut().reset(instant);
        }
        self.sleep.as_mut().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alarm_fires_no_later_than_the_deadline() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
        runtime.expect("a runtime").block_on(async {
            let start = Instant::now();
            let after = |ms| start + Duration::from_millis(ms);
            let mut alarm = Alarm::new();
            assert!(
                tokio::time::timeout(Duration::ZERO, alarm.ring(Some(after(60_000))))
                    .await
                    .is_err()
            );
            alarm.ring(Some(after(20))).await;
            assert!(
                start.elapsed() >= Duration::from_millis(20),
                "it was put forward, and no further"
            );
            assert!(
                tokio::time::timeout(Duration::ZERO, alarm.ring(Some(after(60_000))))
                    .await
                    .is_err(),
                "once"
            );
            let soon = Instant::now() + Duration::from_secs(1);
            assert!(
                tokio::time::timeout(Duration::ZERO, alarm.ring(Some(soon))).await.is_err(),
                "not yet"
            );
            // The deadline is postponed, but the alarm still fires at the old time.
            alarm.ring(Some(after(60_000))).await;
            assert!(Instant::now() >= soon && start.elapsed() < Duration::from_secs(50));
        });
    }
}
