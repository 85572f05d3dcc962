//! Leader placement.

use tenure_replica::LeaderPlacement;
use tenure_sim::{Mark, Plan};

use crate::recorded::{replay, seeds};

/// The three seeds have slow links, a slow disk and a lack of CPU time.
#[test]
fn leadership_moves_once_for_a_priority_and_once_from_a_slow_member() {
    let reports = replay(seeds(&[3, 4, 5], 1..301), &[Mark::Slowed], |seed| {
        let mut plan = Plan::typical(seed);
        plan.faults_us = 1_000_000;
        plan.cluster.replica.leader_placement = LeaderPlacement::On;
        plan
    });
    for report in reports {
        assert_eq!(report.coverage.count(Mark::AutomaticTransfer), 2);
    }
}
