//! A timer with a precision of tens of microseconds on Linux. tokio's timer has a resolution of one
//! millisecond, which is longer than many requests take.

use std::io;
use std::time::Instant;

/// A reusable one-shot timer. It uses a timerfd on Linux, and tokio's timer elsewhere.
pub struct Timer {
    #[cfg(target_os = "linux")]
    inner: tokio::io::unix::AsyncFd<rustix::fd::OwnedFd>,
}

#[cfg(target_os = "linux")]
impl Timer {
    /// Creates a timer. Needs a tokio runtime.
    pub fn new() -> io::Result<Timer> {
        use rustix::time::{TimerfdClockId, TimerfdFlags, timerfd_create};
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
        #[expect(
            deprecated,
            reason = "its successor is `unsafe`, for types that might close their descriptor"
        )]
        let inner = tokio::io::unix::AsyncFd::new(timer)?;
        Ok(Timer { inner })
    }

    /// Waits until `moment`. Returns immediately if that has passed.
    pub async fn at(&mut self, moment: Instant) -> io::Result<()> {
        use rustix::time::{Itimerspec, TimerfdTimerFlags, Timespec, timerfd_settime};
        let rest = moment.saturating_duration_since(Instant::now());
        if rest.is_zero() {
            return Ok(());
        }
        let never = Timespec { tv_sec: 0, tv_nsec: 0 };
        let rest = Timespec { tv_sec: rest.as_secs() as i64, tv_nsec: rest.subsec_nanos().into() };
        let setting = Itimerspec { it_interval: never, it_value: rest };
        timerfd_settime(self.inner.get_ref(), TimerfdTimerFlags::empty(), &setting)?;
        // The read waits for the expiration, and resets the timer's readiness for the next use.
        let read = |timer: &rustix::fd::OwnedFd| Ok(rustix::io::read(timer, &mut [0_u8; 8])?);
        self.inner.async_io(tokio::io::Interest::READABLE, read).await.map(drop)
    }
}

#[cfg(not(target_os = "linux"))]
impl Timer {
    /// Creates a timer. Needs a tokio runtime.
    pub fn new() -> io::Result<Timer> {
        Ok(Timer {})
    }

    /// Waits until `moment`, or up to two milliseconds longer.
    pub async fn at(&mut self, moment: Instant) -> io::Result<()> {
        tokio::time::sleep_until(moment.into()).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn timer_never_fires_early() {
        let mut timer = Timer::new().expect("the system has timers");
        let began = Instant::now();
        for number in 1..=20 {
            let moment = began + Duration::from_micros(300) * number;
            timer.at(moment).await.expect("it can be set");
            assert!(Instant::now() >= moment);
        }
        // An instant in the past must not block.
        timer.at(began).await.expect("it need not be set");
    }
}
