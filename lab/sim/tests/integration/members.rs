//! Scenarios of membership changes: operators request other members, votes and quorums every few
//! election timeouts, while all other faults happen too. The test names begin with behaviour
//! numbers from `docs/internals/behaviours.md`. The checkers verify that no rule is broken; each
//! test checks that its scenario has occurred.

use tenure_sim::{Mark, Plan, Report};

use crate::recorded::{replay, seeds};

/// Replays `seeds` with frequent membership changes, after `change` has adjusted each plan.
fn changing(seeds: Vec<u64>, marks: &[Mark], change: impl Fn(&mut Plan)) -> Vec<Report> {
    replay(seeds, marks, |seed| {
        let mut plan = Plan::from_seed(seed);
        (plan.cluster.members, plan.cluster.spares) = (3, 2);
        plan.faults_us = 8_000_000;
        let timeout_us = plan.cluster.replica.raft.election_timeout_us;
        plan.cluster.faults.member_change_us = Some(2 * timeout_us);
        change(&mut plan);
        plan
    })
}

#[test]
fn c1_a_change_is_joint_and_continues_under_another_leader() {
    let marks = [Mark::Joint, Mark::ElectedWhileJoint];
    changing(seeds(&[1_024], 1_000..1_030), &marks, |plan| {
        plan.cluster.faults.targeted_ppm = 600_000;
    });
}

#[test]
fn c2_a_configuration_is_in_force_when_appended_and_rolled_back_with_its_entry() {
    let marks = [Mark::Joint, Mark::Truncated];
    changing(seeds(&[2_014], 2_000..2_025), &marks, |plan| {
        plan.cluster.faults.at_leader_ppm = 900_000;
        plan.cluster.faults.partition_us = Some(3 * plan.cluster.replica.raft.election_timeout_us);
    });
}

#[test]
fn c3_no_two_leaders_are_elected_in_a_term_during_a_change() {
    let marks = [Mark::Joint, Mark::Elected, Mark::Partitioned];
    changing(seeds(&[3_013], 3_000..3_025), &marks, |plan| {
        let timeout_us = plan.cluster.replica.raft.election_timeout_us;
        plan.cluster.faults.partition_us = Some(2 * timeout_us);
        plan.cluster.faults.power_loss_us = Some(4 * timeout_us);
    });
}

#[test]
fn c4_a_removed_member_stops_and_does_not_disrupt() {
    let marks = [Mark::LeaderRemoved, Mark::Recycled];
    changing(seeds(&[4_022], 4_000..4_025), &marks, |plan| plan.cluster.spares = 3);
}

#[test]
fn c5_cluster_stays_available_during_membership_changes() {
    let marks = [Mark::Joint, Mark::ReadCompleted];
    let reports = changing(seeds(&[5_003], 5_000..5_030), &marks, |plan| {
        let member_change_us = plan.cluster.faults.member_change_us;
        plan.cluster.faults =
            tenure_sim::FaultPlan { member_change_us, ..tenure_sim::FaultPlan::default() };
    });
    let completed: u64 = reports.iter().map(|report| report.completed).sum();
    assert!(completed > 33 * reports.len() as u64, "only {completed} operations were answered");
}

#[test]
fn c5_any_member_reports_the_true_result_of_a_change() {
    let marks = [Mark::Joint, Mark::MembersChanged, Mark::QuorumKept];
    changing(seeds(&[7_033], 7_000..7_050), &marks, |plan| {
        plan.cluster.faults.ask_any_member = true;
        plan.cluster.faults.disk_loss_us = None;
    });
}

#[test]
fn q5_votes_and_quorums_can_be_changed_under_faults() {
    // One proposal in eight changes votes, and one in four changes quorums, so this many seeds
    // include both.
    let marks = [Mark::Joint, Mark::QuorumKept];
    changing(seeds(&[6_001], 6_000..6_025), &marks, |plan| plan.cluster.members = 5);
}
