//! The paper's Raft and the tester test each other: the correct model must pass, and each mistake
//! must be found. `bench/raft-tester` searches for all mistakes.

use tenure_lab_models::raft::{Counterexample, PaperRaft, Switch};
use tenure_raft_tester::{Case, Plan, Rule, Stage, compare_runs, play, shrink};

fn violated(switches: &[Switch], plan: &Plan) -> Option<Rule> {
    play(&mut PaperRaft::new(switches), plan).violation.map(|violation| violation.rule)
}

#[test]
fn each_counterexample_fails_with_its_switch_and_passes_without() {
    for &switch in Switch::ALL {
        let Counterexample { rule, mut plan } = Counterexample::of(switch).expect("it is recorded");
        assert_eq!(violated(&[switch], &plan), Some(rule), "{switch:?}");
        assert!(plan.faults() <= 10, "{switch:?}");
        plan.ignored.clear();
        assert_eq!(violated(&[], &plan), None, "{switch:?}");
    }
}

#[test]
fn each_safety_rule_is_checked() {
    let rules = [&Rule::GUARANTEES[..], &Rule::INVARIANTS].concat();
    for (rule, switch) in [
        (Rule::OneVotePerTerm, Switch::VoteTwice),
        (Rule::MajorityVote, Switch::ForgetVote),
        (Rule::Durability, Switch::ForgetVote),
        (Rule::Durability, Switch::ForgetLog),
        (Rule::ElectionRestriction, Switch::VoteForAnyLog),
        (Rule::MajorityVote, Switch::HalfIsMajority),
        (Rule::MajorityCommit, Switch::ForgetLog),
        (Rule::CurrentTermCommit, Switch::CommitOldTerms),
        (Rule::MatchIndex, Switch::AlwaysTruncate),
        (Rule::ReplicaConsistency, Switch::SkipSnapshotData),
    ] {
        let mut plan = Counterexample::of(switch).unwrap().plan;
        plan.ignored = rules.iter().copied().filter(|other| *other != rule).collect();
        assert_eq!(violated(&[switch], &plan), Some(rule));
    }
}

#[test]
fn the_correct_model_passes_and_each_run_replays_from_its_script() {
    let program = &mut PaperRaft::new(&[]);
    for (stage, seed) in Stage::ALL
        .into_iter()
        .filter(|it| !it.is_optional())
        .flat_map(|stage| [(stage, 1), (stage, 2)])
    {
        let run = Case::new(stage, seed, &[]).run(program);
        assert_eq!(run.trace.violation, None, "{stage:?} {seed}");
        let replay = play(program, &run.plan.to_string().parse().unwrap());
        assert_eq!(compare_runs(&run.trace, &replay), None);
        assert_eq!(run.trace.events, replay.events);
    }
}

#[test]
fn a_failure_is_found_and_shrunk() {
    let program = &mut PaperRaft::new(&[Switch::NeverStepDown]);
    let (case, run) = (1..20)
        .map(|seed| Case::new(Stage::Election, seed, &[]))
        .map(|case| (case.clone(), case.run(program)))
        .find(|(_, run)| run.violated().is_some() && run.plan.faults() > 4)
        .expect("a seed fails");
    let rule = run.violated();
    let shrunk = shrink(program, &case, run, &mut |_| {});
    assert!(shrunk.plan.faults() <= 2, "{:?}", shrunk.plan);
    assert_eq!(violated(&[Switch::NeverStepDown], &shrunk.plan), rule);
}
