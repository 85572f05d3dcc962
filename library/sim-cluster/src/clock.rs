//! A member's own clock, which is offset from the simulated time, and may run slightly fast or
//! slow.

use tenure_raft::Time;

const PPM: u64 = 1_000_000;

/// A clock with an offset and a rate error, both of which may change while it runs.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// The simulated time at which the clock was last set, in microseconds.
    world_us: u64,
    /// The clock's reading at `world_us`, in microseconds.
    shown_us: u64,
    /// The clock's rate since `world_us`, in millionths of the exact rate.
    rate_ppm: u64,
}

impl Clock {
    pub(crate) fn new(shown_us: u64, rate_ppm: u64) -> Clock {
        Clock { world_us: 0, shown_us, rate_ppm }
    }

    /// The clock's reading at the simulated time `world_us`.
    pub fn time_at(&self, world_us: u64) -> Time {
        Time(self.shown_us + (world_us - self.world_us) * self.rate_ppm / PPM)
    }

    /// The earliest simulated time at which the clock reaches `time`; `None` for `Time::NEVER`.
    pub(crate) fn when(&self, time: Time) -> Option<u64> {
        if time == Time::NEVER {
            return None;
        }
        let ahead_us = u128::from(time.0.saturating_sub(self.shown_us));
        Some(
            self.world_us + (ahead_us * u128::from(PPM)).div_ceil(u128::from(self.rate_ppm)) as u64,
        )
    }

    /// The clock's rate, in millionths of the exact rate.
    pub(crate) fn rate_ppm(&self) -> u64 {
        self.rate_ppm
    }

    /// Moves the clock forward by `jump_us` and sets its rate, at the simulated time `world_us`.
    /// There are no backward jumps, since members use monotonic clocks.
    pub(crate) fn change(&mut self, world_us: u64, rate_ppm: u64, jump_us: u64) {
        self.shown_us = self.time_at(world_us).0 + jump_us;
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
                let deadline = Time(clock.time_at(step * 1_000).0 + step * 37);
                let at_us = clock.when(deadline).unwrap();
                assert!(clock.time_at(at_us) >= deadline);
                assert!(at_us == step * 1_000 || clock.time_at(at_us - 1) < deadline);
            }
            clock.change(60_000, 1_000_000, 5);
            assert_eq!(clock.when(Time(clock.time_at(60_000).0 + 10)), Some(60_010));
            assert_eq!(clock.when(Time::NEVER), None);
        }
    }
}
