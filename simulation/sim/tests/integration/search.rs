//! Plays the seeds of a scenario until one has reached the scenario's situation.
//!
//! No test names a seed, because any change to the members' messages gives each seed another run.

use tenure_sim::{Mark, Plan, Report, Run};

/// The number of seeds after which a scenario has failed to reach its situation. A scenario should
/// need only a few, so that it stays quick.
const MAX_SEEDS: u64 = 200;
/// The minimum number of seeds that each scenario plays if the environment variable `ALL_SEEDS` is
/// set.
const ALL_SEEDS: u64 = 25;

/// Returns the seeds of a test that holds for any seed: the first `count`, or more with
/// `ALL_SEEDS`.
pub(crate) fn seeds(count: u64) -> impl Iterator<Item = u64> {
    1..=if std::env::var_os("ALL_SEEDS").is_some() { ALL_SEEDS } else { count }
}

/// Calls `reaches` with one seed after the other, until it returns true. Panics if it never does.
pub(crate) fn search(situation: &str, mut reaches: impl FnMut(u64) -> bool) {
    let min_seeds = seeds(1).count() as u64;
    let mut is_reached = false;
    for seed in 1..=MAX_SEEDS {
        is_reached |= reaches(seed);
        if is_reached && seed >= min_seeds {
            println!("{seed} seeds were played for {situation}");
            return;
        }
    }
    panic!("none of {MAX_SEEDS} seeds reaches {situation}");
}

/// Plays `run` to its end. Panics if a checker finds a violation.
pub(crate) fn finish(run: Run) -> Report {
    run.finish().unwrap_or_else(|failure| panic!("{failure}"))
}

/// Plays the plans of consecutive seeds until each of `marks` has occurred in one of them, and
/// returns the reports. Panics if a checker finds a violation.
pub(crate) fn reach(marks: &[Mark], plan: impl Fn(u64) -> Plan) -> Vec<Report> {
    let mut missing = marks.to_vec();
    let mut reports = Vec::new();
    search(&format!("{marks:?}"), |seed| {
        let report = finish(Run::new(plan(seed)));
        missing.retain(|&mark| report.coverage.count(mark) == 0);
        reports.push(report);
        missing.is_empty()
    });
    reports
}
