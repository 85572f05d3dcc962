//! Runs seeds with a shortened phase of faults: whatever a seed draws, no checker may
//! report a violation.

use tenure_sim::{FaultPlan, Mark, Plan, Run};

use crate::search::{finish, reach, search, seeds};

const SECOND_US: u64 = 1_000_000;

/// Limits the time for which a run injects faults to `seconds`.
fn shortened(plan: Plan, seconds: u64) -> Plan {
    let faults_us = plan.faults_us.min(seconds * SECOND_US);
    Plan { faults_us, ..plan }
}

/// Reaches `marks` in the plans of the swarm, after `change` has made their faults more frequent. A
/// batch of 2,000 seeds of `tenure sim` must reach all marks without that help.
fn swarm(marks: &[Mark], change: impl Fn(&mut Plan)) {
    reach(marks, |seed| {
        let mut plan = shortened(Plan::from_seed(seed), 6);
        change(&mut plan);
        plan
    });
}

/// Reaches `marks` with three members and busy clients, after `change` has adjusted each plan.
fn typical(marks: &[Mark], change: impl Fn(&mut Plan)) {
    reach(marks, |seed| {
        let mut plan = shortened(Plan::typical(seed), 10);
        plan.clients.think_us = 50_000;
        change(&mut plan);
        plan
    });
}

#[test]
fn f1_short_seeds_reach_the_common_situations_and_break_no_rule() {
    let marks = [
        Mark::AppendRejected,
        Mark::AppliedBeside,
        Mark::Flapped,
        Mark::ForwardMissing,
        Mark::ForwardRefused,
        Mark::NotDone,
        Mark::PowerLost,
        Mark::ProcessCrashed,
        Mark::ReadDuringTransfer,
        Mark::Slowed,
        Mark::UnknownPeerIgnored,
        Mark::ValueFileDropped,
        Mark::WatchTold,
    ];
    swarm(&marks, |_| {});
}

#[test]
fn a_member_that_is_lost_for_good_is_replaced() {
    typical(&[Mark::DiskLost, Mark::DamageFound], |plan| {
        plan.cluster.spares = 2;
        plan.cluster.faults.member_change_us = Some(5 * SECOND_US);
        plan.cluster.faults.disk_loss_us = Some(8 * SECOND_US);
        plan.cluster.faults.rot_us = Some(2 * SECOND_US);
    });
}

#[test]
fn a_log_that_has_used_up_its_reserve_waits_for_disk_space() {
    let marks = [Mark::DiskFull, Mark::ToldOfSpace, Mark::LogWaited, Mark::NoCheckpoint];
    swarm(&marks, |plan| {
        plan.faults_us = 10 * SECOND_US;
        plan.clients.value_bytes = 700;
        plan.cluster.replica.reserve_bytes = 500;
        plan.cluster.faults.full_disk_us = Some(SECOND_US);
        plan.cluster.faults.mean_full_disk_us = 10 * SECOND_US;
    });
}

#[test]
fn members_stop_at_disk_errors_and_ignore_unknown_peers_while_their_queues_are_full() {
    typical(&[Mark::DiskFailed, Mark::UnknownPeerHeard, Mark::LaneFull], |plan| {
        plan.clients.value_bytes = 700;
        plan.cluster.network.lane_bytes = 2_000;
        plan.cluster.network.bandwidth_bytes_per_s = 100_000;
        plan.cluster.faults.disk_error_us = Some(2 * SECOND_US);
        plan.cluster.faults.unknown_peer_us = Some(SECOND_US / 4);
        plan.cluster.faults.partition_us = Some(3 * SECOND_US);
        plan.cluster.faults.mean_partition_us = 8 * SECOND_US;
    });
}

#[test]
fn users_and_quotas_refuse_requests_under_faults() {
    let marks = [
        Mark::PermissionUsed,
        Mark::PermissionDenied,
        Mark::PrefixKeysExceeded,
        Mark::PrefixBytesExceeded,
    ];
    typical(&marks, |plan| {
        plan.users = 1;
        plan.has_tenant_admin = true;
    });
    typical(&[Mark::PutRefused], |plan| {
        plan.clients.value_bytes = 700;
        plan.cluster.replica.quota_bytes = Some(10_000);
    });
}

#[test]
fn zookeeper_sessions_move_miss_events_and_end_under_faults() {
    let marks = [
        Mark::ZnodeEvent,
        Mark::ZnodeEventMissed,
        Mark::SessionEnded,
        Mark::SessionEndedByOperator,
    ];
    typical(&marks, |plan| {
        plan.clients.count = 1;
        plan.zookeeper_clients = 8;
        plan.has_tenant_admin = true;
        plan.cluster.faults.process_crash_us = Some(3 * SECOND_US);
    });
}

/// A member whose stored values are damaged gets intact copies from its peers. If the member needs
/// a value to apply an entry, and the peers compacted that value while it was down, only a snapshot
/// gets it past that entry.
#[test]
fn a_member_with_damaged_values_is_repaired_or_sent_a_snapshot() {
    let plan = |seed| {
        let mut plan = Plan::typical(seed);
        (plan.has_value_files, plan.cluster.faults.bad_sectors_ppm) = (true, 500_000);
        (plan.cluster.faults.process_crash_us, plan.cluster.faults.mean_down_us) =
            (Some(3_000_000), 3_000_000);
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
    reach(&marks, |seed| shortened(plan(seed), 30));
}

#[test]
fn e7_without_faults_there_is_one_election() {
    assert!(
        (1..=1_000).all(|seed| Plan::calm(seed).is_calm()),
        "only what is calm is checked as such"
    );
    for seed in seeds(3) {
        let report = finish(Run::new(shortened(Plan::calm(seed), 10)));
        assert!(report.verdicts.contains_key("calm"));
    }
}

/// Replayed messages cause extra responses, so the message budget of a calm run does not apply.
#[test]
fn a_run_with_replayed_messages_is_not_calm() {
    let mut plan = Plan::calm(1);
    plan.cluster.faults.replay_us = Some(SECOND_US);
    assert!(!plan.is_calm());
}

/// A member that is far behind must receive a complete checkpoint and still find the log after it,
/// despite small chunks, a slow network, frequent checkpoints and busy clients.
#[test]
fn p2_a_member_far_behind_catches_up_under_load() {
    search("an installed snapshot", |seed| {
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
        let report = finish(Run::new(plan));
        let took_us = report.simulated_us - faults_us;
        assert!(took_us < 60 * SECOND_US, "seed {seed}: equal only after {took_us} us");
        report.coverage.count(Mark::SnapshotInstalled) > 0
    });
}
