//! Random numbers from a seed: the same seed gives the same run.

/// A pseudorandom number generator (SplitMix64), which is created from its seed.
#[derive(Clone)]
pub struct Random(pub u64);

impl Random {
    /// Returns the generator of one decision, which `key` identifies. Decisions share no generator,
    /// so that the removal of a fault changes little else in a run.
    pub(crate) fn keyed(key: &[u64]) -> Random {
        Random(key.iter().fold(0, |seed, part| Random(seed ^ part).below(u64::MAX)))
    }

    /// Returns a random number below `bound`, or 0 if `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound.max(1)
    }

    pub(crate) fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    /// Returns a random item, or `None` if there are no items.
    pub(crate) fn pick<T: Copy>(&mut self, items: &[T]) -> Option<T> {
        items.get(self.below(items.len() as u64) as usize).copied()
    }
}
