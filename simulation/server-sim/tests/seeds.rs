//! Plays small plans of the whole-server simulation, which is slow in an unoptimized build.
//! `.ci/run` plays a few more, `.ci/nightly simulators` a hundred, and `.ci/nightly servers`
//! thousands.

use tenure_server_sim::{Plan, Rule, play};
use tenure_verdicts::Verdict;

/// Returns some plans with three members, watches and no action of the operator, those with the
/// fewest features and faults first.
fn small_plans() -> Vec<Plan> {
    let is_small = |plan: &Plan| {
        let text = format!("{plan:?}");
        ["members: 3", "bootstrap: Together", "steps: []", "Watches"]
            .iter()
            .all(|it| text.contains(it))
    };
    let mut plans: Vec<Plan> = (0..).map(Plan::from_seed).filter(is_small).take(50).collect();
    plans.sort_by_cached_key(|plan| format!("{plan:?}").len());
    plans
}

#[test]
fn a_run_judges_the_history_and_the_watches() {
    let outcome = play(&small_plans()[0], None);
    assert_eq!(outcome.violation, None);
    for rule in [Rule::Linearizability, Rule::WatchOrdered, Rule::MembersConverge] {
        assert_eq!(outcome.verdicts.get(rule.name()), Some(&Verdict::Passed), "{rule:?}");
    }
}

#[test]
#[ignore = "slow"]
fn runs_are_deterministic_per_seed_and_differ_between_seeds() {
    let plans = small_plans();
    let [first, second] = [0, 1].map(|at| play(&plans[at], None));
    assert_eq!(first.violation, None);
    assert_eq!(second.violation, None);
    assert_ne!(first.trace_hash, second.trace_hash);
    #[cfg(tokio_unstable)]
    assert_eq!(play(&plans[0], None), first);
}
