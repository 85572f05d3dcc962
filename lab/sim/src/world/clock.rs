//! A member's own clock: it has another starting point than the simulated time, and runs a little
//! too fast or too slow.

use tenure_raft::Time;

const PPM: u64 = 1_000_000;

/// A clock with an offset and a rate error, both of which may change while it runs.
#[derive(Clone, Copy, Debug)]
pub(super) struct Clock {
    /// A point of simulated time…
    world_us: u64,
    /// …the clock's time then…
    shown_us: u64,
    /// …and its rate since then: 1,000,000 is exact.
    rate_ppm: u64,
}

impl Clock {
    pub(super) fn new(shown_us: u64, rate_ppm: u64) -> Clock {
        Clock { world_us: 0, shown_us, rate_ppm }
    }

    /// Its time at a point of simulated time.
    pub(super) fn shows(&self, world_us: u64) -> Time {
        Time(self.shown_us + (world_us - self.world_us) * self.rate_ppm / PPM)
    }

    /// The first point of simulated time at which it shows `time`; `None` for a time that never
    /// comes.
    pub(super) fn when(&self, time: Time) -> Option<u64> {
        if time == Time::NEVER {
            return None;
        }
        let ahead_us = u128::from(time.0.saturating_sub(self.shown_us));
        Some(
            self.world_us + (ahead_us * u128::from(PPM)).div_ceil(u128::from(self.rate_ppm)) as u64,
        )
    }

    /// Its rate: 1,000,000 is exact.
    pub(super) fn rate_ppm(&self) -> u64 {
        self.rate_ppm
    }

    /// From now on it runs at another rate, after a jump ahead. (Monotonic clocks do not jump
    /// back.)
    pub(super) fn change(&mut self, world_us: u64, rate_ppm: u64, jump_us: u64) {
        self.shown_us = self.shows(world_us).0 + jump_us;
        self.world_us = world_us;
        self.rate_ppm = rate_ppm;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn when_returns_the_first_moment_that_reaches_a_deadline() {
        for rate_ppm in [900_000, 999_999, 1_000_000, 1_000_001, 1_100_000] {
            let mut clock = Clock::new(77, rate_ppm);
            for step in 1..50 {
                let deadline = Time(clock.shows(step * 1_000).0 + step * 37);
                let at_us = clock.when(deadline).unwrap();
                assert!(clock.shows(at_us) >= deadline);
                assert!(at_us == step * 1_000 || clock.shows(at_us - 1) < deadline);
            }
            clock.change(60_000, 1_000_000, 5);
            assert_eq!(clock.when(Time(clock.shows(60_000).0 + 10)), Some(60_010));
            assert_eq!(clock.when(Time::NEVER), None);
        }
    }
}
