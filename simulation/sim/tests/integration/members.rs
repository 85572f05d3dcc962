//! Scenarios of membership changes: operators request other members, votes and quorums every few
//! election timeouts, while all other faults happen too. The test names begin with behaviour
//! numbers from `docs/internals/behaviours.md`. The checkers verify that no rule is broken; each
//! test checks that its scenario has occurred.

use tenure_sim::{FaultPlan, Mark, Plan, Report};

use crate::search::reach;

/// Reaches `marks` with frequent membership changes, after `change` has adjusted each plan.
fn changing(marks: &[Mark], change: impl Fn(&mut Plan)) -> Vec<Report> {
    reach(marks, |seed| {
        let mut plan = Plan::from_seed(seed);
        (plan.cluster.members, plan.cluster.spares) = (3, 2);
        plan.faults_us = 8_000_000;
        // Damaged values need all members to stay.
        plan.cluster.faults.bad_sectors_ppm = 0;
        let timeout_us = plan.cluster.replica.raft.election_timeout_us;
        plan.cluster.faults.member_change_us = Some(2 * timeout_us);
        change(&mut plan);
        plan
    })
}

/// Makes changes frequent while members are down, so that some would leave no reachable quorum.
fn crash_often(plan: &mut Plan) {
    let timeout_us = plan.cluster.replica.raft.election_timeout_us;
    plan.faults_us = 30 * timeout_us;
    plan.clients.count = 1;
    plan.cluster.faults.member_change_us = Some(timeout_us / 2);
    plan.cluster.faults.process_crash_us = Some(8 * timeout_us);
    plan.cluster.faults.mean_down_us = 6 * timeout_us;
}

#[test]
fn c1_a_change_is_joint_and_continues_under_another_leader() {
    let marks = [Mark::Joint, Mark::ElectedWhileJoint];
    changing(&marks, |plan| {
        plan.cluster.faults.targeted_ppm = 600_000;
    });
}

#[test]
fn c2_a_configuration_is_in_force_when_appended_and_rolled_back_with_its_entry() {
    let marks = [Mark::Joint, Mark::Truncated];
    changing(&marks, |plan| {
        plan.cluster.faults.at_leader_ppm = 900_000;
        plan.cluster.faults.partition_us = Some(3 * plan.cluster.replica.raft.election_timeout_us);
    });
}

#[test]
fn c3_no_two_leaders_are_elected_in_a_term_during_a_change() {
    let marks = [Mark::Joint, Mark::Elected, Mark::Partitioned];
    changing(&marks, |plan| {
        let timeout_us = plan.cluster.replica.raft.election_timeout_us;
        plan.cluster.faults.partition_us = Some(2 * timeout_us);
        plan.cluster.faults.power_loss_us = Some(4 * timeout_us);
    });
}

#[test]
fn c4_a_removed_member_stops_and_does_not_disrupt() {
    let marks = [Mark::LeaderRemoved, Mark::Recycled];
    changing(&marks, |plan| plan.cluster.spares = 3);
}

#[test]
fn c5_cluster_stays_available_during_membership_changes() {
    let marks = [Mark::Joint, Mark::ReadCompleted];
    let reports = reach(&marks, |seed| {
        let mut plan = Plan::typical(seed);
        plan.faults_us = 10_000_000;
        plan.cluster.spares = 2;
        plan.cluster.faults =
            FaultPlan { member_change_us: Some(1_000_000), ..FaultPlan::default() };
        plan
    });
    let operations: u64 = reports.iter().map(|report| report.operations).sum();
    let completed: u64 = reports.iter().map(|report| report.completed).sum();
    assert!(2 * completed > operations, "only {completed} of {operations} operations completed");
}

#[test]
fn c5_any_member_reports_the_true_result_of_a_change() {
    let marks = [Mark::Joint, Mark::MembersChanged, Mark::QuorumKept];
    changing(&marks, |plan| {
        plan.cluster.faults.ask_any_member = true;
        plan.cluster.faults.rot_us = None;
        crash_often(plan);
        plan.cluster.faults.disk_loss_us = None;
    });
}

#[test]
fn q5_votes_and_quorums_can_be_changed_under_faults() {
    let marks = [Mark::Joint, Mark::QuorumKept];
    changing(&marks, |plan| {
        plan.cluster.members = 5;
        crash_often(plan);
    });
}
