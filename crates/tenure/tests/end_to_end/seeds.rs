//! A few seeds of the simulation of whole servers; `.ci/nightly servers` plays thousands.

use tenure_server_sim::{Plan, Scenario, play};

#[test]
fn runs_are_deterministic_per_seed_and_differ_between_seeds() {
    let is_short =
        |plan: &Plan| matches!(&plan.scenario, Scenario::Service { mistakes, .. } if mistakes.is_empty());
    let mut plans = (1..).map(Plan::of).filter(is_short);
    let (plan, other) = (plans.next().expect("a plan"), plans.next().expect("a plan"));
    let outcome = play(&plan);
    assert_eq!(outcome.violation, None);
    #[cfg(tokio_unstable)]
    assert_eq!(play(&plan), outcome);
    assert_ne!(play(&other).trace_hash, outcome.trace_hash);
}

#[test]
fn a_cluster_with_a_faulty_bucket_is_restored() {
    let plan = (1..100).map(Plan::of).find(|plan| plan.scenario == Scenario::Backup).expect("a plan");
    assert_eq!(play(&plan).violation, None);
}
