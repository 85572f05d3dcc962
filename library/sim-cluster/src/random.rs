//! The simulators' only source of randomness: a small generator without any global state.
//!
//! The algorithm is SplitMix64 (Steele, Lea and Flood, "Fast splittable pseudorandom number
//! generators", OOPSLA 2014). Only integer arithmetic is used, so that a seed gives the same values
//! on every machine. Each part of a simulation can have its own generator, split off at the start,
//! so that an additional draw in one part does not affect the other parts.

/// A deterministic, seeded random number generator.
#[derive(Clone, Debug)]
pub struct Random(u64);

/// The probability 1, in parts per million.
pub const CERTAIN_PPM: u32 = 1_000_000;

impl Random {
    /// Creates a generator from a seed.
    pub fn new(seed: u64) -> Random {
        Random(seed)
    }

    /// Returns a new, independent generator, seeded from this generator.
    #[must_use]
    pub fn split(&mut self) -> Random {
        Random(self.next_u64())
    }

    /// Returns a uniformly distributed number.
    #[inline]
    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a random number below `bound`, or zero if `bound` is zero.
    #[inline]
    pub fn below(&mut self, bound: u64) -> u64 {
        // The high half of the product is as good as a remainder and needs no division.
        ((u128::from(self.next_u64()) * u128::from(bound)) >> 64) as u64
    }

    /// Returns a random number from `low` to `high`, inclusive.
    #[inline]
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        assert!(low <= high, "a range has a number in it");
        low + self.below(high - low + 1)
    }

    /// Returns true with the given probability, in parts per million.
    #[inline]
    pub fn chance(&mut self, ppm: u32) -> bool {
        ppm > 0 && self.below(u64::from(CERTAIN_PPM)) < u64::from(ppm)
    }

    /// Returns a random element of a slice, which must not be empty.
    #[inline]
    pub fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.below(of.len() as u64) as usize]
    }

    /// Returns an exponentially distributed value with the given mean, such as the time until the
    /// next random event. The distribution is accurate to within a few percent: −ln u is computed
    /// as −log₂ u · ln 2, with a linear approximation of the logarithm's fractional part.
    #[inline]
    pub fn exponential(&mut self, mean: u64) -> u64 {
        const LN_2_Q16: u128 = 45_426;
        let drawn = self.next_u64() | 1;
        let zeros = drawn.leading_zeros();
        let fraction_q16 = ((drawn << zeros) << 1) >> 48;
        let minus_log_q16 = (u64::from(zeros + 1) << 16) - fraction_q16;
        ((u128::from(mean) * u128::from(minus_log_q16) * LN_2_Q16) >> 32) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exponential_samples_have_the_requested_mean() {
        let mut random = Random::new(1);
        let sum: u64 = (0..100_000).map(|_| random.exponential(1_000)).sum();
        let mean = sum / 100_000;
        assert!((900..1_100).contains(&mean), "the mean is {mean}");
    }

    #[test]
    fn random_values_stay_within_bounds() {
        let mut random = Random::new(2);
        let drawn: Vec<u64> = (0..1_000).map(|_| random.between(3, 5)).collect();
        assert!((3..=5).all(|number| drawn.contains(&number)));
        assert!(drawn.iter().all(|number| (3..=5).contains(number)));
        assert!(!random.chance(0) && random.chance(CERTAIN_PPM));
        assert_eq!(random.below(0), 0);
    }
}
