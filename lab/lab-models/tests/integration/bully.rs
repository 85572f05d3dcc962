//! Tests of the bully algorithm: behaviours B1 to B3 of docs/internals/behaviours.md.

use tenure_lab_models::bully::{ANY_WINNER, FORGETFUL, STUBBORN};
use tenure_lab_models::{Act, Id, Protocol};

use crate::common::{cut_between, heal_all, leaders_at, plan, told};

/// The textbook example, with servers 0 to 6: server 6 crashes, server 4 notices first, and server
/// 5 takes over.
#[test]
fn b1_live_server_with_the_highest_id_takes_over() {
    let steps =
        vec![(200, Act::Crash(Id(6))), (250, Act::EndTimer(Id(4))), (600, Act::Start(Id(6)))];
    for mistakes in [vec![], vec![ANY_WINNER]] {
        let run = Protocol::Bully.play(&plan(7, 1_200, &mistakes, steps.clone()));
        assert_eq!(leaders_at(&run, 199), [6]);
        assert_eq!(leaders_at(&run, 599), [5]);
        assert!(told(&run, "n5 hears no leader") < told(&run, "n6 hears nobody above it"));
        assert_eq!(leaders_at(&run, 1_200), [6], "it bullies its way back");
        // As published, the restarted server leads at once, before the current leader receives its
        // announcement.
        assert_eq!(run.verdict.map(|verdict| verdict.at_us), mistakes.first().map(|_| 600_000));
    }
}

#[test]
fn b2_under_a_partition_each_side_has_a_leader() {
    let steps = vec![(300, cut_between(7, &[4, 5, 6]))];
    let run = Protocol::Bully.play(&plan(7, 1_000, &[ANY_WINNER], steps));
    assert_eq!(leaders_at(&run, 999), [3, 6]);
    assert_eq!(run.verdict.expect("a rule is broken").rule, "one leader at a time");
}

#[test]
fn b3_requiring_a_majority_allows_at_most_one_leader() {
    for seed in 0..100 {
        let steps = vec![
            (300, cut_between(7, &[4, 5, 6])),
            (700, Act::Crash(Id(seed as usize % 4))),
            (900, Act::Start(Id(seed as usize % 4))),
            (1_000, heal_all(7)),
        ];
        let mut plan = plan(7, 2_000, &[], steps);
        (plan.seed, plan.loss) = (seed, seed % 20);
        assert_eq!(Protocol::Bully.play(&plan).verdict, None, "seed {seed}");
    }
    let steps = vec![(300, cut_between(7, &[4, 5, 6]))];
    let run = Protocol::Bully.play(&plan(7, 1_000, &[], steps.clone()));
    assert_eq!(leaders_at(&run, 999), [3]);
    let run = Protocol::Bully.play(&plan(7, 1_000, &[STUBBORN], steps));
    assert!(run.verdict.is_some(), "a majority is also needed to go on");
}

/// n1 promises to follow the leader n3, and then restarts. If n1 forgets that promise, it gives n2
/// a majority while n3 still leads.
#[test]
fn b3_a_promise_outlives_a_crash() {
    let steps = vec![
        (100, cut_between(3, &[1])),
        (300, Act::Cut(vec![(Id(2), Id(0)), (Id(0), Id(2))])),
        (300, Act::Heal(vec![(Id(0), Id(1)), (Id(1), Id(0))])),
        (305, Act::Crash(Id(0))),
        (306, Act::Start(Id(0))),
    ];
    let run = |mistakes| Protocol::Bully.play(&plan(3, 1_000, mistakes, steps.clone()));
    assert_eq!(run(&[]).verdict, None);
    assert!(run(&[FORGETFUL]).verdict.is_some());
}
