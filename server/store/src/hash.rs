//! Hashes of parts of the state, which are very cheap to update.
//!
//! The hash of a set of records is the sum of the records' hashes, so that adding or removing a
//! record is an addition or a subtraction. The hash detects bugs and memory corruption, but not
//! deliberate collisions, because it has no secret key. Members of different builds compare it, so
//! it must never depend on the version of a library or of the compiler. That is why the hash
//! function is implemented here.

use std::fmt;

/// A hash of the whole state, which is equal on all members that have applied the same entries.
///
/// It covers every table. Members of different versions compare it, so another way to compute it
/// needs a new feature level.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StateHash(pub u64);

impl fmt::Display for StateHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A non-cryptographic hasher that folds words and byte strings into 64 bits.
#[derive(Clone, Copy)]
pub(crate) struct Hasher(u64);

/// The hash function's multiplier: 2^64 divided by the golden ratio, made odd, so that its
/// multiples spread evenly.
const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

impl Hasher {
    /// Creates a hasher. `domain` separates the hashes of different kinds of data in one table;
    /// tables are distinguished by their numbers.
    pub(crate) fn new(domain: u64) -> Self {
        Self(MULTIPLIER).word(domain)
    }

    /// Mixes in one word. It multiplies to 128 bits and folds the halves, so that every input bit
    /// affects every output bit.
    #[must_use]
    pub(crate) fn word(self, word: u64) -> Self {
        let product = u128::from(self.0 ^ word) * u128::from(MULTIPLIER);
        // The rotation prevents the state from staying at zero, which the product alone would
        // cause.
        Self((product as u64 ^ (product >> 64) as u64).rotate_left(23).wrapping_add(MULTIPLIER))
    }

    #[must_use]
    pub(crate) fn bytes(self, bytes: &[u8]) -> Self {
        let mut hasher = self.word(bytes.len() as u64);
        let mut words = bytes.chunks_exact(8);
        for word in &mut words {
            hasher = hasher.word(u64::from_le_bytes(word.try_into().expect("a chunk has 8 bytes")));
        }
        let mut last = [0; 8];
        last[..words.remainder().len()].copy_from_slice(words.remainder());
        hasher.word(u64::from_le_bytes(last))
    }

    pub(crate) fn finish(self) -> u64 {
        self.word(0).0
    }
}
