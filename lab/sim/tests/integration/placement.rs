//! Leader placement.

use tenure_replica::LeaderPlacement;
use tenure_sim::{Mark, Plan};

use crate::recorded::{replay, seeds};

/// The three seeds have slow links, a slow disk and a lack of CPU time.
#[test]
fn leadership_moves_once_each_for_a_priority_a_slow_member_and_a_black_hole() {
    let reports = replay(seeds(&[3, 4, 5], 1..301), &[Mark::Slowed], |seed| {
        let mut plan = Plan::typical(seed);
        plan.faults_us = 1_000_000;
        plan.cluster.replica.leader_placement = LeaderPlacement::On;
        plan
    });
    for report in reports {
        // The successor of the stalled leader may pass leadership on to the member with a priority.
        assert!((3..=4).contains(&report.coverage.count(Mark::AutomaticTransfer)));
    }
}
