//! A seeded pseudorandom number generator with named streams.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

/// A deterministic, seeded random number generator.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Random(u64);

/// The probability 1, in parts per million.
pub const CERTAIN_PPM: u32 = 1_000_000;

impl Random {
    /// Creates a generator from a seed.
    pub fn new(seed: u64) -> Random {
        Random(seed)
    }

    /// Returns the stream of `seed` that is called `name`. Streams with different names are
    /// independent, and so are the streams of consecutive seeds.
    pub fn stream(seed: u64, name: &str) -> Random {
        let start = Random(seed).split();
        name.bytes().fold(start, |random, byte| Random(random.0 ^ u64::from(byte)).split())
    }

    /// Returns a new, independent generator, seeded from this generator. Use it for the instances
    /// of one kind, such as clients, and [`Random::stream`] for different kinds.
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

    /// Like [`Random::below`], but gives other numbers. It is for the callers whose numbers are
    /// recorded in transcripts and counterexamples.
    pub fn remainder(&mut self, bound: u64) -> u64 {
        if bound == 0 { 0 } else { self.next_u64() % bound }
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

    /// Returns true with a probability of `chance` percent.
    #[inline]
    pub fn percent(&mut self, chance: u64) -> bool {
        self.below(100) < chance
    }

    /// Returns a random element of a slice, which must not be empty.
    #[inline]
    pub fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.below(of.len() as u64) as usize]
    }

    /// Returns the numbers `0..count` in random order.
    pub fn shuffled(&mut self, count: usize) -> Vec<usize> {
        let mut numbers: Vec<usize> = (0..count).collect();
        for last in (1..count).rev() {
            numbers.swap(last, self.between(0, last as u64) as usize);
        }
        numbers
    }

    /// Returns `count` random bytes.
    pub fn noise(&mut self, count: usize) -> Vec<u8> {
        std::iter::repeat_with(|| self.next_u64().to_le_bytes()).flatten().take(count).collect()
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

    /// The first outputs of the reference implementation for this seed.
    #[test]
    fn the_sequence_never_changes() {
        let mut random = Random::new(1_234_567);
        assert_eq!(random.next_u64(), 6_457_827_717_110_365_317);
        assert_eq!(random.next_u64(), 3_203_168_211_198_807_973);
    }

    #[test]
    fn streams_with_similar_names_or_seeds_are_independent() {
        let coin = |seed, name| Random::stream(seed, name).below(2) as usize;
        for (name, other, offset) in
            [("a", "b", 0), ("ab", "ba", 0), ("a", "a\0", 0), ("a", "a", 1)]
        {
            let mut counts = [0; 4];
            for seed in 0..4_000 {
                counts[2 * coin(seed, name) + coin(seed + offset, other)] += 1;
            }
            assert!(counts.iter().all(|count| (880..1_120).contains(count)), "{name}: {counts:?}");
        }
    }

    #[test]
    fn exponential_samples_have_the_requested_mean() {
        let mut random = Random::new(1);
        let sum: u64 = (0..100_000).map(|_| random.exponential(1_000)).sum();
        let mean = sum / 100_000;
        assert!((900..1_100).contains(&mean), "the mean is {mean}");
    }

    #[test]
    fn a_shuffle_yields_every_order() {
        let mut random = Random::new(3);
        let mut orders: Vec<_> = (0..100).map(|_| random.shuffled(3)).collect();
        orders.sort();
        orders.dedup();
        assert_eq!(orders, [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]]);
    }

    #[test]
    fn random_values_stay_within_bounds() {
        let mut random = Random::new(2);
        let drawn: Vec<u64> = (0..1_000).map(|_| random.between(3, 5)).collect();
        assert!((3..=5).all(|number| drawn.contains(&number)));
        assert!(drawn.iter().all(|number| (3..=5).contains(number)));
        assert!(!random.chance(0) && random.chance(CERTAIN_PPM));
        assert!(!random.percent(0) && random.percent(100));
        assert_eq!(random.below(0), 0);
        assert_eq!(random.noise(13).len(), 13);
    }
}
