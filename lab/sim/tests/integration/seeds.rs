//! Runs seeds with a shortened phase of faults: whatever a seed draws, no checker may
//! report a violation.

use tenure_sim::{Coverage, FaultPlan, Mark, Plan, run};

use crate::recorded::{replay, seeds};

/// Limits the time for which a run injects faults to `seconds`.
fn shortened(plan: Plan, seconds: u64) -> Plan {
    Plan { faults_us: plan.faults_us.min(seconds * 1_000_000), ..plan }
}

#[test]
fn f1_short_seeds_reach_all_common_situations_and_break_no_rule() {
    // A situation that never occurred was not tested. Some are rare in so short a time: a write
    // that is torn in a particular way, a disk that stalls for longer than a leader waits, one that
    // returns corrupted data, a watcher that misses revisions which are then compacted, a full
    // disk, and a member that is lost for good or finds damage (all tested below), and an election
    // in a joint configuration (`members.rs`).
    let rare = [
        Mark::TornTail,
        Mark::DiskStalled,
        Mark::Misread,
        Mark::SnapshotDamaged,
        Mark::WatchForgotten,
        Mark::LogWaited,
        Mark::NoCheckpoint,
        Mark::DiskLost,
        Mark::ElectedWhileJoint,
        Mark::DamageFound,
        Mark::SnapshotRequested,
    ];
    let mut marks = Coverage::default().missing();
    marks.retain(|mark| !rare.contains(mark));
    replay(
        seeds(&[647, 207, 571, 678, 327, 211, 540, 267, 222, 255, 510], 201..751),
        &marks,
        |seed| shortened(Plan::from_seed(seed), 6),
    );
}

#[test]
fn a_member_that_is_lost_for_good_is_replaced() {
    replay(seeds(&[1, 2], 1..21), &[Mark::DiskLost, Mark::DamageFound], |seed| {
        let mut plan = Plan::from_seed(seed);
        // Only plans that already lose disks have an operator that can replace a member.
        plan.cluster.faults.disk_loss_us = plan.cluster.faults.disk_loss_us.map(|_| 1_000_000);
        shortened(plan, 10)
    });
}

#[test]
fn a_log_that_has_used_up_its_reserve_waits_for_disk_space() {
    replay(seeds(&[2, 18], 1..21), &[Mark::LogWaited, Mark::NoCheckpoint], |seed| {
        let mut plan = Plan::from_seed(seed);
        (plan.cluster.faults.full_disk_us, plan.cluster.faults.mean_full_disk_us) =
            (Some(1_000_000), 10_000_000);
        shortened(plan, 10)
    });
}

/// A member whose stored values are damaged gets intact copies from its peers. If the member needs
/// a value to apply an entry, and the peers compacted that value while it was down, only a snapshot
/// gets it past that entry.
#[test]
fn a_member_with_damaged_values_is_repaired_or_sent_a_snapshot() {
    let plan = |seed| {
        let mut plan = Plan::typical(seed);
        (plan.has_value_files, plan.cluster.faults.bad_sectors_ppm) = (true, 300_000);
        (plan.cluster.faults.process_crash_us, plan.cluster.faults.mean_down_us) =
            (Some(4_000_000), 4_000_000);
        (
            plan.clients.weights.touch,
            plan.clients.weights.compact,
            plan.cluster.replica.checkpoint_entries,
        ) = (30, 10, 20);
        (plan.cluster.replica.catch_up_entries, plan.cluster.other_catch_up_entries) =
            (1_000, 1_000);
        plan
    };
    let marks = [Mark::RepairServed, Mark::SnapshotRequested, Mark::SnapshotInstalled];
    replay(seeds(&[1], 1..101), &marks, |seed| shortened(plan(seed), 30));
}

#[test]
fn e7_without_faults_there_is_one_election() {
    assert!(
        (1..=1_000).all(|seed| Plan::calm(seed).is_calm()),
        "only what is calm is checked as such"
    );
    let reports = replay(seeds(&[1, 2, 3], 1..21), &[], |seed| shortened(Plan::calm(seed), 10));
    assert!(reports.iter().all(|report| report.coverage.count(Mark::Elected) > 0));
}

#[test]
fn typical_plan_breaks_no_rule() {
    let marks = [Mark::ProcessCrashed, Mark::PowerLost];
    replay(seeds(&[6], 1..11), &marks, |seed| shortened(Plan::typical(seed), 10));
}

/// A member that is far behind must receive a complete checkpoint and still find the log after it,
/// despite small chunks, a slow network, frequent checkpoints and busy clients.
#[test]
fn p2_a_member_far_behind_catches_up_under_load() {
    for seed in seeds(&[1], 1..6) {
        let mut plan = Plan::typical(seed);
        plan.faults_us = 20_000_000;
        plan.cluster.faults = FaultPlan {
            process_crash_us: Some(4_000_000),
            mean_down_us: 8_000_000,
            ..FaultPlan::default()
        };
        plan.cluster.network.min_delay_us = 5_000;
        plan.cluster.network.in_order = true;
        plan.clients.value_bytes = 700;
        plan.clients.weights.compact = 0;
        plan.cluster.replica.raft.snapshot_chunk_bytes = 1_000;
        (plan.cluster.replica.checkpoint_entries, plan.cluster.replica.catch_up_entries) = (10, 0);
        plan.cluster.replica.max_checkpoint_delay = 1;
        plan.cluster.other_catch_up_entries = 0;
        let faults_us = plan.faults_us;
        let report = run(plan).unwrap_or_else(|failure| panic!("{failure}"));
        let took_us = report.simulated_us - faults_us;
        assert!(report.coverage.count(Mark::SnapshotInstalled) > 0);
        assert!(took_us < 60_000_000, "seed {seed}: equal only after {took_us} us");
    }
}

/// Regression test: a joining member installs its first snapshot, which exceeds the quota, and
/// accepts a put in the same batch of input. The checkers must allow this, since the member checks
/// the quota only after the batch.
#[test]
#[ignore = "slow"]
fn put_accepted_before_the_first_quota_check_is_not_a_violation() {
    run(Plan::from_seed(7_100_013_525)).unwrap_or_else(|failure| panic!("{failure}"));
}

/// Regression test: replies to the heartbeats of a leader's earlier term must not confirm a read.
/// With this seed, they reach a leader that was re-elected, paused and then replaced.
#[test]
fn l3_a_reply_to_a_heartbeat_of_an_earlier_term_confirms_no_read() {
    run(Plan::from_seed(7_100_014_094)).unwrap_or_else(|failure| panic!("{failure}"));
}

/// Regression test: the checkers must allow a membership request to time out although the change
/// commits at once. With this seed, the requesting member learns of the change only from a slow
/// snapshot.
#[test]
#[ignore = "slow"]
fn membership_change_delayed_by_a_slow_disk_is_not_a_violation() {
    run(Plan::from_seed(8_200_018_857)).unwrap_or_else(|failure| panic!("{failure}"));
}

/// Regression test: members behind slow links catch up, although sending their snapshots takes many
/// seconds. Meanwhile two of the seven members, which form a commit quorum, keep committing.
#[test]
#[ignore = "slow"]
fn members_behind_slow_links_catch_up_from_the_retained_log() {
    run(Plan::from_seed(9_300_014_154)).unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn operators_do_not_remove_the_intact_copies_of_damaged_values() {
    run(Plan::from_seed(579_673_334)).unwrap_or_else(|failure| panic!("{failure}"));
}

/// Replayed messages cause extra responses, so the message budget of a fault-free run does not
/// apply.
#[test]
fn responses_to_replayed_messages_are_not_a_violation() {
    let mut plan = Plan::from_seed(42);
    assert!(plan.is_calm());
    plan.cluster.faults.replay_us = Some(100_000);
    run(plan).unwrap();
}

/// Regression test: a stall ends a transfer in progress, sooner than a leader may begin a second
/// transfer (ADR 62).
#[test]
#[ignore = "slow"]
fn a_stall_during_a_transfer_is_not_a_violation() {
    run(Plan::from_seed(3_589_730_862)).unwrap_or_else(|failure| panic!("{failure}"));
}

/// Regression test: an append arrives while its receiver installs the snapshot that precedes it.
/// The response of a log check releases the append afterwards.
#[test]
#[ignore = "slow"]
fn an_append_that_waits_for_a_snapshot_is_not_a_violation() {
    run(Plan::from_seed(905_495_784)).unwrap_or_else(|failure| panic!("{failure}"));
}

/// Regression test: the run waits for a checkpoint that has failed for lack of space, and is
/// retried after a backoff.
#[test]
#[ignore = "slow"]
fn a_checkpoint_that_waits_for_its_retry_is_not_a_violation() {
    run(Plan::from_seed(4_118_151_189)).unwrap_or_else(|failure| panic!("{failure}"));
}

/// Regression test: the probes must not keep a slow cluster overloaded. With the first two seeds,
/// they would all time out, because of their own retries or of the random load. With the third, the
/// deletes by which they free space would fill the leader's limit on uncommitted entries.
#[test]
#[ignore = "slow"]
fn probes_do_not_overload_a_slow_cluster() {
    for seed in [4_118_151_055, 2_769_687_724, 3_933_865_099] {
        run(Plan::from_seed(seed)).unwrap_or_else(|failure| panic!("{failure}"));
    }
}

/// Regression test: the message budget of a run without faults includes the periodic log checks.
#[test]
#[ignore = "slow"]
fn periodic_log_checks_are_not_a_violation() {
    run(Plan::from_seed(1_599_682_000)).unwrap_or_else(|failure| panic!("{failure}"));
}

/// Regression test: a member installs an incremental snapshot, and cannot open its value file. Two
/// of the file's values are inline in the member's own records. Its later checkpoints, which it
/// sends to other members, must not refer to that file any more.
#[test]
#[ignore = "slow"]
fn a_checkpoint_does_not_refer_to_a_value_file_that_it_omits() {
    run(Plan::from_seed(3_123_649_283)).unwrap_or_else(|failure| panic!("{failure}"));
}

/// Regression test: the slow leader is the only relay between the other members. Its successor
/// cannot replicate through it, and rightly hands the leadership back.
#[test]
#[ignore = "slow"]
fn a_slow_leader_that_is_the_only_relay_may_stay() {
    run(Plan::from_seed(2_655_018_977)).unwrap_or_else(|failure| panic!("{failure}"));
}

/// Regression test: a member accepts a snapshot because it cannot apply an entry, and is repaired
/// before the installation begins.
#[test]
#[ignore = "slow"]
fn a_repair_before_an_installation_is_not_a_violation() {
    run(Plan::from_seed(2_765_924_228)).unwrap_or_else(|failure| panic!("{failure}"));
}

/// Regression test: the leader's limit on uncommitted entries is 1,000 bytes. The small writes of
/// the random load never leave enough of it for a probe's put.
#[test]
#[ignore = "slow"]
fn the_load_does_not_starve_the_probes() {
    run(Plan::from_seed(2_848_752_828)).unwrap_or_else(|failure| panic!("{failure}"));
}
