//! The hash with which members compare states that have no hash of their own.
//!
//! Serde writes a hash set or a heap like a list, in an order that differs between processes. A
//! false alarm would stop a member, so the hash ignores the order of all elements and entries.

use super::token::Token;

/// Consumes one encoded value, and returns its hash. No release of the same library level may
/// change the result.
pub(crate) fn unordered(input: &mut &[u8]) -> Option<u64> {
    let start = *input;
    let token = Token::read(input)?;
    let head = &start[..start.len() - input.len()];
    let mut sum = 0_u64;
    match token {
        Token::Array(length) => {
            for _ in 0..length {
                sum = sum.wrapping_add(unordered(input)?);
            }
        }
        Token::Map(length) => {
            for _ in 0..length {
                let key = unordered(input)?;
                sum = sum.wrapping_add(mix(mix(0, key), unordered(input)?));
            }
        }
        _ => {}
    }
    let word = |bytes: &[u8]| bytes.iter().fold(0, |word, &byte| word << 8 | u64::from(byte));
    Some(head.chunks(size_of::<u64>()).map(word).fold(mix(0, sum), mix))
}

/// Adds a word to a hash, with the finalizer of SplitMix64.
fn mix(hash: u64, word: u64) -> u64 {
    let hash = (hash ^ word).wrapping_add(0x9e37_79b9_7f4a_7c15);
    let hash = (hash ^ hash >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ hash >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ hash >> 31
}

#[cfg(test)]
#[expect(clippy::disallowed_types, reason = "embedders use hash tables")]
mod tests {
    use std::collections::{BTreeMap, HashMap, HashSet};

    use crate::hash_state;

    #[test]
    fn the_order_of_a_hash_table_does_not_count() {
        let tables = || {
            let set: HashSet<u32> = (0..50).collect();
            hash_state(&(0..50).map(|key| (key, set.clone())).collect::<HashMap<_, _>>())
        };
        assert!(tables().is_some());
        assert_eq!(tables(), tables());
    }

    #[test]
    fn values_count_with_their_keys_and_their_number() {
        let map = |a, b| hash_state(&BTreeMap::from([("a", a), ("b", b)]));
        assert_ne!(map(1, 2), map(2, 1));
        assert_ne!(map(1, 2), map(0, 3));
        assert_ne!(hash_state(&[[1, 2], [3, 4]]), hash_state(&[[1, 3], [2, 4]]));
        assert_ne!(hash_state(&[7]), hash_state(&[7, 7]));
        assert_ne!(hash_state(&"a long text, one"), hash_state(&"a long text, two"));
    }
}
