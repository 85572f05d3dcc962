//! Scenarios of membership changes: operators request other members, votes and quorums every few
//! election timeouts, while all other faults happen too. The test names begin with behaviour
//! numbers from `docs/internals/behaviours.md`. The checkers verify that no rule is broken; each
//! test checks that its scenario has occurred.

use tenure_sim::{Coverage, Mark, Plan, run};

/// Runs `seeds` consecutive seeds with frequent membership changes, and returns their total
/// coverage and the number of operations that got a result. `change` adjusts each plan.
fn changing(first_seed: u64, seeds: u64, change: impl Fn(&mut Plan)) -> (Coverage, u64) {
    let mut coverage = Coverage::default();
    let mut answered = 0;
    for seed in first_seed..first_seed + seeds {
        let mut plan = Plan::from_seed(seed);
        (plan.cluster.members, plan.cluster.spares) = (3, 2);
        plan.faults_us = 8_000_000;
        let timeout_us = plan.cluster.replica.raft.election_timeout_us;
        plan.cluster.faults.member_change_us = Some(2 * timeout_us);
        change(&mut plan);
        let report = run(plan).unwrap_or_else(|failure| panic!("{failure}"));
        coverage.add(&report.coverage);
        answered += report.answered;
    }
    (coverage, answered)
}

fn assert_reached(coverage: &Coverage, marks: &[Mark]) {
    for &mark in marks {
        assert!(coverage.count(mark) > 0, "{mark:?} never happened, in\n{coverage}");
    }
}

#[test]
fn c1_a_change_is_joint_and_continues_under_another_leader() {
    let (coverage, _) = changing(1_000, 30, |plan| plan.cluster.faults.targeted_ppm = 600_000);
    assert_reached(&coverage, &[Mark::Joint, Mark::ElectedWhileJoint]);
}

#[test]
fn c2_a_configuration_is_in_force_when_appended_and_rolled_back_with_its_entry() {
    let (coverage, _) = changing(2_000, 25, |plan| {
        plan.cluster.faults.at_leader_ppm = 900_000;
        plan.cluster.faults.partition_us = Some(3 * plan.cluster.replica.raft.election_timeout_us);
    });
    assert_reached(&coverage, &[Mark::Joint, Mark::Truncated]);
}

#[test]
fn c3_no_two_leaders_are_elected_in_a_term_during_a_change() {
    let (coverage, _) = changing(3_000, 25, |plan| {
        let timeout_us = plan.cluster.replica.raft.election_timeout_us;
        plan.cluster.faults.partition_us = Some(2 * timeout_us);
        plan.cluster.faults.power_loss_us = Some(4 * timeout_us);
    });
    assert_reached(&coverage, &[Mark::Joint, Mark::Elected, Mark::Partitioned]);
}

#[test]
fn c4_a_removed_member_stops_and_does_not_disrupt() {
    let (coverage, _) = changing(4_000, 25, |plan| plan.cluster.spares = 3);
    assert_reached(&coverage, &[Mark::LeaderRemoved, Mark::Recycled]);
}

#[test]
fn c5_cluster_stays_available_during_membership_changes() {
    let (coverage, answered) = changing(5_000, 30, |plan| {
        let member_change_us = plan.cluster.faults.member_change_us;
        plan.cluster.faults =
            tenure_sim::FaultPlan { member_change_us, ..tenure_sim::FaultPlan::default() };
    });
    assert_reached(&coverage, &[Mark::Joint, Mark::ReadCompleted]);
    assert!(answered > 1_000, "only {answered} operations were answered");
}

#[test]
fn c5_any_member_reports_the_true_result_of_a_change() {
    let (coverage, _) = changing(7_000, 50, |plan| {
        plan.cluster.faults.asks_any_member = true;
        plan.cluster.faults.disk_loss_us = None;
    });
    assert_reached(&coverage, &[Mark::Joint, Mark::MembersChanged, Mark::QuorumKept]);
}

#[test]
fn q5_votes_and_quorums_can_be_changed_under_faults() {
    // One proposal in eight changes votes, and one in four changes quorums, so this many seeds
    // include both.
    let (coverage, _) = changing(6_000, 25, |plan| plan.cluster.members = 5);
    assert_reached(&coverage, &[Mark::Joint, Mark::QuorumKept]);
}
