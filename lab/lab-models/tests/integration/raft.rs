//! The paper's Raft and the tester test each other: the correct model must pass, and each mistake
//! must be found. `tests/raft-tester` searches for all mistakes.

use tenure_lab_models::raft::{Counterexample, PaperRaft, Switch};
use tenure_raft_tester::{Case, Plan, Rule, Stage, compare_runs, play, shrink};

fn violated(switches: &[Switch], plan: &Plan) -> Option<Rule> {
    play(&mut PaperRaft::new(switches), plan).violation.map(|violation| violation.rule)
}

#[test]
fn each_counterexample_fails_with_its_switch_and_passes_without() {
    for &switch in Switch::BASIC {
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
    for stage in Stage::ALL.into_iter().filter(|it| !it.is_optional()) {
        let run = Case::new(stage, 1, &[]).run(program);
        assert_eq!(run.trace.violation, None, "{stage:?}");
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

#[test]
fn mistakes_in_timers_and_storage_violate_their_rules() {
    for (switch, rule, script) in [
        (Switch::SlowHeartbeats, Rule::Stability, "ending steady"),
        (
            Switch::ResetOnRefusal,
            Rule::ElectionTimer,
            "0 deafen n1, 0 cut n3, 0 timeout n2, 1 timeout n2, 2 timeout n2, 3 timeout n2, 4 \
             timeout n2, 5 timeout n2, 6 crash n2, 6 start n2, 100 timeout n1, 200 timeout n1, \
             300 timeout n1, 400 timeout n1",
        ),
        (Switch::DrawTimeoutOnce, Rule::RandomizedTimeout, "0 cut, 5000 heal"),
        (
            Switch::IgnoreAppendReplyTerm,
            Rule::NewerTerm,
            "0 elect n1, 0 cut n1 n2, 20 elect n2, 600 heal",
        ),
        (
            Switch::IgnoreVoteReplyTerm,
            Rule::NewerTerm,
            "0 cut n1, 0 pause n1, 0 timeout n2, 1 timeout n2, 2 timeout n2, 3 elect n2, 400 \
             heal n1 n3, 400 resume n1, 1200 heal",
        ),
        (
            Switch::StepDownWithoutTimer,
            Rule::ElectionTimer,
            "0 elect n1, 0 cut n1 n2, 20 elect n2, 200 heal",
        ),
        (Switch::SendWholeLog, Rule::Traffic, "nodes 2, ending steady"),
        (
            Switch::VoteByCommitIndex,
            Rule::ElectionRestriction,
            "0 elect n1, 0 write n1 a, 40 deafen n1, 40 cut n1 n3, 40 write n1 a, 60 elect n3",
        ),
        (Switch::StoreTermLate, Rule::Durability, "0 cut n3, 0 elect n1, 0 heal, length_ms 500"),
        (Switch::SkipSync, Rule::Durability, ""),
        (Switch::ZeroIsMissing, Rule::Linearizability, ""),
        (Switch::SkipCheckQuorum, Rule::Liveness, "0 elect n1, 0 deafen n1"),
    ] {
        let plan = Plan { stage: switch.stage(), ..script.parse().unwrap() };
        assert_eq!(violated(&[switch], &plan), Some(rule), "{switch:?}");
    }
}

#[test]
fn the_attacks_find_the_subtler_mistakes() {
    // The seeds are the first that fail. `bench/raft-tester` lists them.
    for (switch, seed, rule) in [
        (Switch::CountUnwrittenEntries, 1, Rule::Durability),
        (Switch::LongLease, 1, Rule::Linearizability),
        (Switch::ForgetLease, 9, Rule::Linearizability),
        (Switch::SnapshotWithoutSessions, 8, Rule::Linearizability),
        (Switch::ResetOnStaleAppend, 3, Rule::ElectionTimer),
        (Switch::KeepVoteOnReply, 1, Rule::NewerTerm),
        (Switch::IgnorePreVoteTerm, 1, Rule::Liveness),
        (Switch::KeepLogBelowSnapshot, 69, Rule::StateMachineSafety),
        (Switch::FailOnTruncation, 22, Rule::Linearizability),
    ] {
        let run = Case::new(switch.stage(), seed, &[]).run(&mut PaperRaft::new(&[switch]));
        assert_eq!(run.violated(), Some(rule), "{switch:?}");
    }
}

#[test]
fn each_correct_variant_passes() {
    for &variant in Switch::VARIANTS {
        let script = "nodes 4, 0 elect n1, 0 write n1 a, 20 deafen n1, 400 read n1 a";
        let plan = Plan { stage: variant.stage(), ..script.parse().unwrap() };
        assert_eq!(violated(&[variant], &plan), None, "{variant:?}");
    }
}

#[test]
fn a_script_does_not_fail_a_correct_program_that_it_cannot_steer() {
    let leases = "0 elect n1, 0 write n1 a, 100 cut n1, 101 timeout n2, 101 timeout n3, \
                  102 elect n2, 102 write n2 a, 130 read n1 a";
    for (variant, script, exemption) in [
        (Switch::PreVote, "0 elect n1, 100 elect n2", "did not follow a step “elect”"),
        (Switch::Leases, leases, "declares steady_clock"),
    ] {
        let trace = play(&mut PaperRaft::new(&[variant]), &script.parse().unwrap());
        assert_eq!(trace.violation, None, "{variant:?}");
        assert!(trace.exemptions.contains(&exemption), "{:?}", trace.exemptions);
    }
}

#[test]
fn groups_of_one_and_two_pass_with_and_without_faults() {
    for (nodes, seed) in [(1, 1), (2, 4)] {
        let case = Case::new(Stage::Replication, seed, &[]).with_nodes(nodes);
        assert_eq!(case.run(&mut PaperRaft::new(&[])).trace.violation, None, "{nodes} {seed}");
    }
}

#[test]
fn a_harmless_second_vote_is_accepted() {
    for (variant, script) in [
        (Switch::AsyncWrites, "0 timeout n1, 1 crash n1, 1 start n1, 1 timeout n2"),
        (Switch::VoteForLeader, "0 cut n1>n3, 0 timeout n1, 0 timeout n2"),
    ] {
        let trace = play(&mut PaperRaft::new(&[variant]), &script.parse().unwrap());
        assert_eq!(trace.violation, None, "{variant:?}");
        for text in ["n1 is a candidate in term 1", "n1 votes for n2 in term 1"] {
            assert!(trace.events.iter().any(|event| event.text == text), "{variant:?}: {text}");
        }
    }
}

#[test]
fn a_declared_quorum_commits() {
    let script = "nodes 4, ending stop, length_ms 50, 0 elect n1, 0 split n1 n2, 0 write n1 a";
    let trace = play(&mut PaperRaft::new(&[Switch::FlexibleQuorums]), &script.parse().unwrap());
    assert_eq!(trace.violation, None);
    assert!(trace.requests[0].response.is_some());
}

#[test]
fn a_crash_loses_unsynced_writes() {
    let script = "0 elect n1, 0 write n1 a, 50 crash n1, 50 start n1, 50 crash n2, 50 start n2";
    let plan = Plan { ignored: vec![Rule::Durability], ..script.parse().unwrap() };
    assert_eq!(violated(&[Switch::SkipSync], &plan), Some(Rule::MajorityCommit));
}

#[test]
fn the_script_of_figure_8_works_with_any_timers() {
    let script = include_str!("../../../../tests/raft-tester/figure-8.txt");
    for seed in 1..=2 {
        let plan = Plan { seed, ..script.parse().unwrap() };
        assert_eq!(violated(&[], &plan), None);
        assert_eq!(violated(&[Switch::CommitOldTerms], &plan), Some(Rule::CurrentTermCommit));
    }
}
