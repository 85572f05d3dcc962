//! The only source of randomness, so that the faults and the clients' requests are determined by
//! the seed.

use fastrand::Rng;

/// A seeded random number generator.
#[derive(Clone, Debug)]
pub struct Random(Rng);

impl Random {
    /// Creates a generator from a seed.
    pub fn new(seed: u64) -> Random {
        Random(Rng::with_seed(seed))
    }

    /// Splits off an independent generator. Later draws from either generator do not affect the
    /// other.
    #[must_use]
    pub fn split(&mut self) -> Random {
        Random(self.0.fork())
    }

    /// Returns a random number in `0..bound`.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.0.u64(..bound)
    }

    /// Returns a random number in `low..=high`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        self.0.u64(low..=high)
    }

    /// Returns true with a probability of `chance` percent.
    pub fn percent(&mut self, chance: u64) -> bool {
        self.below(100) < chance
    }

    /// Returns a random element of a slice, which must not be empty.
    pub fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.0.usize(..of.len())]
    }

    /// Returns the numbers `0..count` in random order.
    pub fn shuffled(&mut self, count: usize) -> Vec<usize> {
        let mut numbers: Vec<usize> = (0..count).collect();
        self.0.shuffle(&mut numbers);
        numbers
    }

    /// Returns `count` random bytes.
    pub fn noise(&mut self, count: usize) -> Vec<u8> {
        let mut bytes = vec![0; count];
        self.0.fill(&mut bytes);
        bytes
    }
}
