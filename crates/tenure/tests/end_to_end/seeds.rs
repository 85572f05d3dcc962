//! Two seeds of the simulation of whole servers. `.ci/run` plays a hundred.

use tenure_server_sim::{Plan, play};

#[test]
fn runs_are_deterministic_per_seed_and_differ_between_seeds() {
    let [first, second] = [1, 2].map(|seed| play(&Plan::of(seed)));
    assert_eq!(first.violation, None);
    assert_eq!(second.violation, None);
    assert_ne!(first.trace_hash, second.trace_hash);
    #[cfg(tokio_unstable)]
    assert_eq!(play(&Plan::of(1)), first);
}
