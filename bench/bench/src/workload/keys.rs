//! The names of a load's keys, and the distributions from which the keys are drawn.

use bytes::{Bytes, BytesMut};
use clap::ValueEnum;
use fastrand::Rng;

/// How the keys are chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Distribution {
    /// In key order
    Sequential,
    /// Uniformly at random
    Uniform,
    /// Skewed by Zipf's law: a key's frequency is about inversely proportional to its rank
    Zipf,
}

/// The endless sequence of key numbers for one client of a load.
#[derive(Clone, Debug)]
pub(crate) struct Keys {
    pub(crate) space: u32,
    pub(crate) distribution: Distribution,
    /// The position of the next key, for the sequential distribution.
    next: u64,
    /// The number of clients. With the sequential distribution the clients interleave their keys,
    /// so each client advances by this many keys per request.
    clients: u64,
}

impl Keys {
    pub(crate) fn new(
        space: u32,
        distribution: Distribution,
        client: usize,
        clients: usize,
    ) -> Keys {
        Keys { space, distribution, next: client as u64, clients: clients as u64 }
    }

    /// Returns the number of the next key.
    pub(crate) fn next(&mut self, random: &mut Rng) -> u32 {
        match self.distribution {
            Distribution::Sequential => {
                let position = self.next;
                self.next += self.clients;
                (position % u64::from(self.space)) as u32
            }
            Distribution::Uniform => random.u32(..self.space),
            Distribution::Zipf => scattered(zipf(random.f64(), self.space).into(), self.space),
        }
    }
}

/// Maps a uniformly random `fraction` in `[0, 1)` to a rank in `0..count`. The probability of a
/// rank is proportional to the integral of 1/x from rank + 1 to rank + 2, which is about 1/(rank +
/// 1).
fn zipf(fraction: f64, count: u32) -> u32 {
    let rank = (f64::from(count) + 1.0).powf(fraction) as u32;
    rank.clamp(1, count) - 1
}

/// Maps a position to a key number, spreading the positions over the key space. Any `count`
/// consecutive positions yield each of the `count` keys once, and adjacent positions usually yield
/// distant keys.
pub(crate) fn scattered(position: u64, count: u32) -> u32 {
    /// The stride between consecutive keys. It is a prime above 2^31, so it is coprime to every
    /// other nonzero 32-bit number.
    const STEP: u64 = 2_654_435_761;
    (position % u64::from(count) * STEP % u64::from(count)) as u32
}

/// Returns the name of the key with the given number: `bench/`, followed by at least eight digits.
pub(crate) fn key(number: u32) -> Bytes {
    const PREFIX: &[u8] = b"bench/00000000";
    let mut key = BytesMut::from(PREFIX);
    let mut rest = number;
    for digit in key[b"bench/".len()..].iter_mut().rev() {
        *digit = b'0' + (rest % 10) as u8;
        rest /= 10;
    }
    // Key spaces beyond a hundred million keys are rare, so the extra digits are simply appended.
    while rest > 0 {
        key.extend_from_slice(&[b'0' + (rest % 10) as u8]);
        rest /= 10;
    }
    key.freeze()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn drawn(distribution: Distribution, space: u32, count: usize) -> Vec<u32> {
        let mut keys = Keys::new(space, distribution, 0, 1);
        let mut random = Rng::with_seed(3);
        let mut drawn = vec![0; space as usize];
        for _ in 0..count {
            drawn[keys.next(&mut random) as usize] += 1;
        }
        drawn
    }

    #[test]
    fn keys_are_unique_in_large_key_spaces() {
        assert_eq!(key(99_999_999), "bench/99999999");
        assert_eq!(key(100_000_000), "bench/000000001");
        assert_ne!(key(4_294_967_295), key(94_967_295));
    }

    #[test]
    fn clients_share_a_sequence() {
        let mut random = Rng::with_seed(0);
        let mut clients = [0, 1, 2].map(|client| Keys::new(7, Distribution::Sequential, client, 3));
        let numbers: Vec<u32> =
            (0..9).map(|position: usize| clients[position % 3].next(&mut random)).collect();
        assert_eq!(numbers, [0, 1, 2, 3, 4, 5, 6, 0, 1]);
    }

    #[test]
    fn uniform_keys_are_equally_frequent() {
        let drawn = drawn(Distribution::Uniform, 10, 100_000);
        assert!(drawn.iter().all(|&count| (9_500..10_500).contains(&count)), "{drawn:?}");
    }

    #[test]
    fn top_zipf_key_is_twice_as_frequent_as_the_second() {
        let mut drawn = drawn(Distribution::Zipf, 1000, 1_000_000);
        drawn.sort_unstable_by(|a, b| b.cmp(a));
        let share = |rank: usize| f64::from(drawn[rank]) / 1e6;
        // ln(1 + 1/rank) / ln(1001)
        for (rank, expected) in [(0, 0.1003), (1, 0.0587), (2, 0.0416), (99, 0.001_44)] {
            assert!(
                (share(rank) / expected - 1.0).abs() < 0.1,
                "rank {rank}: {} {expected}",
                share(rank)
            );
        }
        assert!(drawn[999] > 0, "each key is used");
    }

    #[test]
    fn scattering_is_a_permutation_of_the_keys() {
        for count in [1, 2, 1000, 65_536, 99_991] {
            let keys: BTreeSet<u32> =
                (0..u64::from(count)).map(|position| scattered(position, count)).collect();
            assert_eq!(keys.len(), count as usize);
        }
    }
}
