//! A bit set for numbers that are inserted in roughly ascending order.
//!
//! The operations that the search has placed are nearly all of the early operations, and a few of
//! the concurrent ones. The full words at the front are therefore only counted, so the size of a
//! set depends on the concurrency, not on the length of the history. This keeps memory and
//! comparison time constant for each visited configuration.

/// A set of numbers. Equal sets have equal representations, so they can be compared and ordered as
/// values.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct BitSet {
    /// The number of leading 64-bit words that have all bits set. These words are not stored.
    full_words: usize,
    /// The bits of the set, without the leading all-ones words that `full_words` counts. The first
    /// word is never all ones, and the last is never zero.
    words: Vec<u64>,
}

impl BitSet {
    pub(crate) fn contains(&self, number: usize) -> bool {
        self.word(number / 64) & bit(number) != 0
    }

    pub(crate) fn insert(&mut self, number: usize) {
        let Some(position) = (number / 64).checked_sub(self.full_words) else {
            return;
        };
        if self.words.len() <= position {
            self.words.resize(position + 1, 0);
        }
        self.words[position] |= bit(number);
        let full = self.words.iter().take_while(|&&word| word == u64::MAX).count();
        self.words.drain(..full);
        self.full_words += full;
    }

    pub(crate) fn len(&self) -> usize {
        self.full_words * 64
            + self.words.iter().map(|word| word.count_ones() as usize).sum::<usize>()
    }

    /// The smallest number that is not in the set.
    pub(crate) fn first_absent(&self) -> usize {
        self.full_words * 64 + self.words.first().map_or(0, |word| word.trailing_ones() as usize)
    }

    pub(crate) fn is_subset(&self, other: &Self) -> bool {
        // `other` contains every number in its own full words, so those words need no check.
        (other.full_words..self.full_words + self.words.len())
            .all(|at| self.word(at) & !other.word(at) == 0)
    }

    fn word(&self, at: usize) -> u64 {
        match at.checked_sub(self.full_words) {
            None => u64::MAX,
            Some(position) => self.words.get(position).copied().unwrap_or(0),
        }
    }
}

fn bit(number: usize) -> u64 {
    1 << (number % 64)
}

#[cfg(test)]
mod tests;
