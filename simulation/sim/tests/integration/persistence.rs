//! Scenarios of durability and of guarantees to clients. The test names begin with behaviour
//! numbers from `docs/internals/behaviours.md`. The checkers verify that no rule is broken; each
//! test checks that its scenario has occurred.

use tenure_sim::{ClientPlan, DiskPlan, FaultPlan, Mark, Plan, Report};

use crate::search::reach;

const SECOND_US: u64 = 1_000_000;

/// Reaches `marks` with ten seconds of typical faults, after `change` has adjusted each plan.
fn play(marks: &[Mark], change: impl Fn(&mut Plan)) -> Vec<Report> {
    reach(marks, |seed| {
        let mut plan = Plan::typical(seed);
        plan.faults_us = 10 * SECOND_US;
        change(&mut plan);
        plan
    })
}

/// A member sends a message only after the state that it reports is on disk, and recovers all
/// durable data after a crash. Members crash and lose power often, mostly during disk I/O.
#[test]
fn p1_state_is_persisted_before_messages_that_depend_on_it_are_sent() {
    let marks =
        [Mark::PowerLost, Mark::ProcessCrashed, Mark::CrashedMidJob, Mark::CrashedInRecovery];
    play(&marks, |plan| {
        plan.cluster.disks = DiskPlan { mean_sync_us: 5_000, ..plan.cluster.disks.clone() };
        plan.cluster.faults = FaultPlan {
            power_loss_us: Some(2 * SECOND_US),
            process_crash_us: Some(4 * SECOND_US),
            mid_job_ppm: 700_000,
            recovery_crash_ppm: 300_000,
            mean_down_us: SECOND_US / 2,
            at_leader_ppm: 500_000,
            ..FaultPlan::default()
        };
        plan.clients.think_us = 20_000;
    });
}

#[test]
fn p2_a_restarted_member_catches_up_by_the_log_or_by_a_checkpoint() {
    let marks = [Mark::EntriesLoaded, Mark::SnapshotInstalled, Mark::CheckpointExtended];
    play(&marks, |plan| {
        plan.cluster.faults = FaultPlan {
            process_crash_us: Some(3 * SECOND_US),
            mean_down_us: 2 * SECOND_US,
            ..FaultPlan::default()
        };
        plan.clients.think_us = 20_000;
        (plan.cluster.replica.checkpoint_entries, plan.cluster.replica.catch_up_entries) = (50, 10);
        plan.cluster.replica.raft.max_recent_bytes = 2_000;
    });
}

/// Checkpoints write only what has changed. Without compaction the state grows to a megabyte, of
/// which some tens of kilobytes are new at each checkpoint. If each checkpoint wrote the whole
/// state, a run would write fifty times as many bytes as it commits.
#[test]
fn p3_checkpoints_cost_in_proportion_to_what_changed_and_bound_the_log() {
    const VALUE_BYTES: usize = 700;
    let marks = [Mark::CheckpointExtended, Mark::SnapshotInstalled, Mark::PowerLost];
    let reports = play(&marks, |plan| {
        plan.faults_us = 20 * SECOND_US;
        plan.cluster.faults.power_loss_us = Some(5 * SECOND_US);
        // A leader keeps its log for a silent follower for a few seconds, and then sends a
        // snapshot.
        plan.cluster.faults.mean_down_us = 5 * SECOND_US;
        plan.clients =
            ClientPlan { think_us: 20_000, value_bytes: VALUE_BYTES, ..plan.clients.clone() };
        plan.clients.weights.compact = 0;
        // In each run a checker verifies that the log is never longer than this, plus a bounded
        // part for followers that are behind.
        (plan.cluster.replica.checkpoint_entries, plan.cluster.replica.catch_up_entries) = (20, 0);
        plan.cluster.replica.max_checkpoint_delay = 8;
        plan.cluster.replica.max_dead_checkpoint_bytes = 0;
    });
    for report in reports {
        let changed_bytes = 3 * report.committed * VALUE_BYTES as u64;
        let written = report.checkpoint_bytes;
        let checkpoints = report.coverage.count(Mark::CheckpointTaken);
        assert!(checkpoints > 100, "only {checkpoints} checkpoints");
        // Each byte is written at most as often as the number of checkpoints has binary digits.
        assert!(written < 4 * changed_bytes, "{written} bytes for {changed_bytes}");
    }
}

/// Keys are deleted and their tombstones compacted between two checkpoints. Frequent crashes make
/// members recover from those checkpoints, in which the keys must not reappear.
#[test]
fn p3_deleted_and_compacted_keys_do_not_reappear() {
    let marks = [Mark::CheckpointExtended, Mark::PowerLost];
    play(&marks, |plan| {
        plan.cluster.faults = FaultPlan {
            process_crash_us: Some(SECOND_US),
            power_loss_us: Some(2 * SECOND_US),
            mean_down_us: SECOND_US / 4,
            ..FaultPlan::default()
        };
        plan.clients.think_us = 10_000;
        plan.clients.keys = 12;
        (plan.clients.weights.delete, plan.clients.weights.compact) = (30, 10);
        (plan.cluster.replica.checkpoint_entries, plan.cluster.replica.catch_up_entries) = (40, 0);
    });
}

#[test]
fn l1_operations_on_any_member_are_linearizable() {
    let marks =
        [Mark::Partitioned, Mark::Paused, Mark::ReadCompleted, Mark::Forwarded, Mark::Unknown];
    let reports = play(&marks, |plan| {
        plan.cluster.faults = FaultPlan {
            partition_us: Some(2 * SECOND_US),
            mean_partition_us: SECOND_US,
            pause_us: Some(3 * SECOND_US),
            mean_pause_us: 2 * SECOND_US,
            connection_loss_us: Some(SECOND_US),
            at_leader_ppm: 700_000,
            ..FaultPlan::default()
        };
        plan.clients.think_us = 20_000;
        plan.clients.loyalty_ppm = 0;
    });
    let completed: u64 = reports.iter().map(|report| report.completed).sum();
    assert!(completed > 500 * reports.len() as u64, "only {completed} operations were answered");
}

/// Reads stay linearizable when they reach leaders that were deposed without knowing it, or that
/// were just elected.
#[test]
fn l3_read_index_reads_are_never_stale() {
    let marks = [
        Mark::ReadCompleted,
        Mark::LostQuorum,
        Mark::TransferStarted,
        Mark::Partitioned,
        Mark::Paused,
    ];
    play(&marks, |plan| {
        plan.cluster.faults = FaultPlan {
            partition_us: Some(2 * SECOND_US),
            mean_partition_us: 3 * SECOND_US,
            transfer_us: Some(SECOND_US),
            pause_us: Some(3 * SECOND_US),
            mean_pause_us: 3 * SECOND_US,
            at_leader_ppm: 900_000,
            targeted_ppm: 300_000,
            ..FaultPlan::default()
        };
        plan.clients.think_us = 10_000;
        (plan.clients.weights.get, plan.clients.weights.put) = (60, 20);
    });
}
