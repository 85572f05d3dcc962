//! Runs the whole-server simulation with a few fixed seeds. `.ci/nightly servers` runs thousands.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use tenure_server_sim::{Plan, play};

#[test]
fn runs_are_deterministic_per_seed_and_differ_between_seeds() {
    let [first, second] = [1, 2].map(|seed| play(&Plan::from_seed(seed)));
    assert_eq!(first.violation, None);
    assert_eq!(second.violation, None);
    assert_ne!(first.trace_hash, second.trace_hash);
    #[cfg(tokio_unstable)]
    assert_eq!(play(&Plan::from_seed(1)), first);
}

#[test]
#[ignore = "slow"]
fn a_hundred_seeds_pass() {
    let next = AtomicU64::new(1);
    let play_seeds = || {
        while let seed @ ..=100 = next.fetch_add(1, Ordering::Relaxed) {
            assert_eq!(play(&Plan::from_seed(seed)).violation, None, "seed {seed}");
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(play_seeds);
        }
    });
}
