//! Tests of the simulator, with correct and faulty state machines.

mod databases;
mod machines;
mod upgrades;

use tenure_testkit::Report;

/// The seeds on which a correct state machine is run: the first `count`, or with `ALL_SEEDS=1`
/// enough to show that the checks raise no false alarm.
fn seeds(count: u64) -> std::ops::Range<u64> {
    0..if std::env::var_os("ALL_SEEDS").is_some() { 1_000 } else { count }
}

/// The seeds in which a mistake must be found. The search ends at the first find.
const MISTAKE_SEEDS: std::ops::Range<u64> = 0..100;

/// Calls `run` with the first `count` seeds, and then with twice as many, until `is_enough` accepts
/// its report. So no test depends on what happens in particular seeds.
fn run_until(
    count: u64,
    run: impl Fn(std::ops::Range<u64>) -> Report,
    is_enough: impl Fn(&Report) -> bool,
) {
    let mut reports = (0..5).map(|doublings| run(seeds(count << doublings)));
    assert!(reports.any(|report| is_enough(&report)), "{} seeds are not enough", count << 4);
}

/// Whether a run has had mismatching retries, and has loaded and sent incremental idempotency keys.
fn has_tested_keys(report: &Report) -> bool {
    report.mismatches > 0 && report.incremental_restarts > 0 && report.incremental_snapshots > 0
}
