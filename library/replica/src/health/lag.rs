//! Measures how long after the other members this one applies an entry.
//!
//! That is the time which its clients wait more than those of another member, whatever the cause: a
//! thin link, an MTU black hole, a slow disk or a slow state machine. If all members are slow, none
//! has a lag. Probes carry the applied indexes, because heartbeats tell a follower nothing about
//! entries that it lacks.

use std::collections::VecDeque;

use tenure_raft::{Index, Time};

/// The maximum number of samples. Beyond it, every second sample is dropped.
const MAX_SAMPLES: usize = 64;

/// The entries that other members have applied, and this one has not.
#[derive(Clone, Default, Debug)]
pub(crate) struct Lag {
    /// Applied indexes of other members, ascending, each with the time at which it was reported.
    samples: VecDeque<(Index, Time)>,
}

impl Lag {
    /// Records that a peer has applied `index`, while this member has applied `own_index`.
    pub(crate) fn on_report(&mut self, now: Time, index: Index, own_index: Index) {
        while self.samples.pop_front_if(|(index, _)| *index <= own_index).is_some() {}
        if index > self.samples.back().map_or(own_index, |&(latest, _)| latest) {
            if self.samples.len() == MAX_SAMPLES {
                self.samples = self.samples.iter().copied().step_by(2).collect();
            }
            self.samples.push_back((index, now));
        }
    }

    /// The time for which a member that has applied `own_index` is known to have been behind, in
    /// microseconds.
    pub(crate) fn us(&self, now: Time, own_index: Index) -> u64 {
        let oldest = self.samples.iter().find(|&&(index, _)| index > own_index);
        oldest.map_or(0, |&(_, at)| now.since_us(at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the lag in seconds after `seconds`, if a peer applies ten entries a second and this
    /// member `rate`.
    fn lag_s(rate: u64, seconds: u64) -> u64 {
        let mut lag = Lag::default();
        for second in 1..=seconds {
            lag.on_report(Time(second * 1_000_000), Index(10 * second), Index(rate * second));
        }
        assert!(lag.samples.len() <= MAX_SAMPLES);
        lag.us(Time(seconds * 1_000_000), Index(rate * seconds)) / 1_000_000
    }

    #[test]
    fn the_lag_is_the_age_of_the_oldest_missing_entry() {
        assert_eq!([0, 5, 10].map(|rate| lag_s(rate, 20)), [19, 9, 0]);
        assert_eq!(lag_s(0, 1_000), 999);
    }
}
