#!/usr/bin/env bash
# The crate rart 0.11.0, an adaptive radix tree.
#
# `VersionedAdaptiveRadixTree::range(from..)` finds the right branch of the root, but its cost grows
# with the keys that come before `from` within that branch. So a short range can cost as much as a
# walk over a large part of the tree, though the answer is right.
#
# Seen: with the numbers below 200,000 as keys, the first pair of the range from 131,071 (the last
# of a branch of 65,536) takes more than a hundred times as long as that of the range from 131,072
# (the first of the next branch).
#
# Needs cargo. Everything is built in a temporary directory.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
cargo init --quiet --vcs none --name ranges
cargo add --quiet rart@=0.11.0
cat >src/main.rs <<'RUST'
use rart::{VectorKey, VersionedAdaptiveRadixTree};

fn main() {
    let mut tree = VersionedAdaptiveRadixTree::<VectorKey, u64>::new();
    for number in 0..200_000_u64 {
        tree.insert(number, number);
    }
    let first_pair = |from: u64| {
        let began = std::time::Instant::now();
        assert_eq!(tree.range(VectorKey::from(from)..).next().map(|(_, value)| *value), Some(from));
        began.elapsed()
    };
    let [early, late] = [131_072, 131_071].map(|from| (0..5).map(|_| first_pair(from)).min().unwrap());
    println!("first of a branch: {early:?}, last of a branch: {late:?}");
    assert!(late > 100 * early);
}
RUST
cargo run --quiet --release
