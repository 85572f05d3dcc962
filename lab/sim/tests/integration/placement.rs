//! Leader placement.

use tenure_sim::{Mark, Plan, Report, Run, Verdict};

use crate::search::{finish, search};

/// Plays a run on fast hardware, which ends with the test of leader placement.
fn play(seed: u64, has_relays: bool) -> Report {
    let mut plan = Plan::typical(seed);
    plan.faults_us = 1_000_000;
    plan.tests_placement = true;
    if !has_relays {
        plan.cluster.network.relay_after_us = None;
    }
    finish(Run::new(plan))
}

#[test]
fn leadership_moves_for_a_priority_a_slow_member_and_a_black_hole() {
    search("all stages of the test", |seed| {
        let report = play(seed, false);
        let is_complete = report.verdicts.get("leader-moves") == Some(&Verdict::Passed);
        // The successor of the stalled leader may pass leadership on to the member with a priority.
        assert!(!is_complete || (2..=4).contains(&report.coverage.count(Mark::AutomaticTransfer)));
        is_complete
    });
}

/// Any other leader would replicate through it, and be no faster.
#[test]
fn a_slow_leader_that_is_the_only_relay_need_not_move() {
    let skipped = Verdict::Skipped("the slow leader is the only relay");
    search("such a leader", |seed| play(seed, true).verdicts.get("leader-moves") == Some(&skipped));
}
