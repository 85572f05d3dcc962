//! Scenarios of the coordination primitives that services build on the store, all under faults:
//! retried writes, transactions, leases, and a lock with fencing tokens. The test names begin with
//! behaviour numbers from `docs/internals/behaviours.md`. The checkers verify the rules; each test
//! checks that its scenario has occurred.

use tenure_sim::{FaultPlan, Mark, Plan, Report, RetryPlan};

use crate::search::reach;

const SECOND_US: u64 = 1_000_000;

/// Reaches `marks` with crashes and partitions, after `change` has adjusted each plan.
fn play(marks: &[Mark], change: impl Fn(&mut Plan)) -> Vec<Report> {
    reach(marks, |seed| {
        let mut plan = Plan::typical(seed);
        (plan.cluster.members, plan.cluster.spares) = (3, 0);
        (plan.watchers, plan.lease_clients, plan.sessions) = (0, 0, 0);
        plan.faults_us = 10 * SECOND_US;
        plan.cluster.faults = FaultPlan {
            process_crash_us: Some(3 * SECOND_US),
            mean_down_us: SECOND_US,
            partition_us: Some(3 * SECOND_US),
            mean_partition_us: SECOND_US,
            at_leader_ppm: 900_000,
            ..FaultPlan::default()
        };
        plan.clients.think_us = 20_000;
        change(&mut plan);
        plan
    })
}

/// A write is executed only once, even if its client retries it at any member after an unknown
/// outcome. All clients attach a serial number or an idempotency key, which deduplicate retries.
#[test]
fn l2_write_retried_until_acknowledged_is_executed_once() {
    let marks = [
        Mark::Unknown,
        Mark::ProcessCrashed,
        Mark::Partitioned,
        Mark::KeyReplayed,
        Mark::KeyReused,
        Mark::KeySpaceFull,
        Mark::SerialReplayed,
        Mark::SerialReused,
        Mark::SerialTooOld,
    ];
    play(&marks, |plan| {
        plan.sessions = 100;
        plan.retries = RetryPlan {
            key_clients: 3,
            key_retention_s: 3,
            key_space_bytes: 1_000,
            session_window: 2,
            old_form_writes: 5,
        };
        plan.clients.timeout_us = plan.cluster.replica.raft.election_timeout_us;
        plan.cluster.network.loss_ppm = 50_000;
    });
}

#[test]
fn z1_z2_only_the_first_compare_and_swap_wins() {
    let marks = [Mark::Elected, Mark::ProcessCrashed];
    play(&marks, |plan| {
        plan.clients.keys = 2;
        plan.clients.weights.compare_and_swap = 10 * plan.clients.weights.put.max(1);
    });
}

#[test]
fn z5_z6_multi_key_writes_are_atomic_and_reads_see_completed_writes() {
    let marks = [Mark::Elected, Mark::ProcessCrashed];
    play(&marks, |plan| {
        let most = 10 * plan.clients.weights.put.max(1);
        (plan.clients.weights.put_two, plan.clients.weights.get_all) = (most, most);
    });
}

/// At most one client holds an etcd lock, even if clocks drift as far as allowed and leaders are
/// paused for longer than a lease's TTL.
#[test]
fn a1_a3_z3_while_a_lease_lasts_nobody_else_has_the_lock() {
    let marks = [Mark::Paused, Mark::LeaseRenewed, Mark::LeaseEnded, Mark::LockUsed];
    play(&marks, |plan| {
        plan.lease_clients = 6;
        plan.cluster.max_clock_drift_ppm = 50_000;
        plan.cluster.faults.pause_us = Some(3 * SECOND_US);
        plan.cluster.faults.mean_pause_us = 2 * SECOND_US;
    });
}

/// When the holder of an etcd lock stops renewing its lease, the lock passes to the next client,
/// which writes with a larger fencing token. Such tokens also allow safe changes to another
/// system's configuration (behaviour Z7).
#[test]
fn a2_a4_z4_z7_lock_passes_to_the_next_client_when_its_lease_expires() {
    let marks = [Mark::PowerLost, Mark::LeaseEnded, Mark::LockUsed];
    play(&marks, |plan| {
        plan.lease_clients = 6;
        plan.cluster.faults.power_loss_us = Some(4 * SECOND_US);
        plan.cluster.faults.total_outage_us = Some(8 * SECOND_US);
    });
}
