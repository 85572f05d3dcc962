//! Runs one seed of the whole-server simulation, which is slow in an unoptimized build. `.ci/run`
//! plays a few more, `.ci/nightly simulators` a hundred, and `.ci/nightly servers` thousands.

use tenure_server_sim::{Plan, play};

#[test]
fn a_seed_violates_no_invariant() {
    assert_eq!(play(&Plan::from_seed(3)).violation, None);
}

#[test]
#[ignore = "slow"]
fn runs_are_deterministic_per_seed_and_differ_between_seeds() {
    let [first, second] = [3, 10].map(|seed| play(&Plan::from_seed(seed)));
    assert_eq!(first.violation, None);
    assert_eq!(second.violation, None);
    assert_ne!(first.trace_hash, second.trace_hash);
    #[cfg(tokio_unstable)]
    assert_eq!(play(&Plan::from_seed(3)), first);
}
