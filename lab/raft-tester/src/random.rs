//! Random numbers from a seed: the same seed gives the same run.

/// A pseudorandom number generator, with the draws that the tester and the models need.
#[derive(Clone)]
pub struct Random(tenure_random::Random);

impl Random {
    /// Creates a generator from a seed.
    pub fn new(seed: u64) -> Random {
        Random(tenure_random::Random::new(seed))
    }

    /// Returns the generator of one decision, which `key` identifies. Decisions share no generator,
    /// so that the removal of a fault changes little else in a run.
    pub(crate) fn keyed(key: &[u64]) -> Random {
        Random::new(key.iter().fold(0, |seed, part| Random::new(seed ^ part).below(u64::MAX)))
    }

    /// Returns a random number below `bound`, or 0 if `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.0.remainder(bound.max(1))
    }

    pub(crate) fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    /// Returns a random item, or `None` if there are no items.
    pub(crate) fn pick<T: Copy>(&mut self, items: &[T]) -> Option<T> {
        items.get(self.below(items.len() as u64) as usize).copied()
    }
}
