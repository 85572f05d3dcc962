//! Replays the recorded seeds of a scenario, and asserts which situations they reach.
//!
//! With `ALL_SEEDS=1`, a scenario plays its whole range of seeds instead, and prints the seeds to
//! record. Any change to the members' messages gives each seed another run, and may require that.

use std::ops::Range;

use tenure_sim::{Mark, Plan, Report, run};

const RECORD: &str = "ALL_SEEDS=1 cargo test --release -p tenure-sim -- --show-output";

/// Returns the seeds that a test runs: `recorded`, which are known to reach its scenario, or `all`
/// if the environment variable `ALL_SEEDS` is set.
pub(crate) fn seeds(recorded: &[u64], all: Range<u64>) -> Vec<u64> {
    if std::env::var_os("ALL_SEEDS").is_some() { all.collect() } else { recorded.to_vec() }
}

/// Runs the plan of each seed, and returns the reports. Panics if a checker finds a violation, or
/// if one of the situations in `marks` occurs in no run.
pub(crate) fn replay(seeds: Vec<u64>, marks: &[Mark], plan: impl Fn(u64) -> Plan) -> Vec<Report> {
    let run_seed = |seed| (seed, run(plan(seed)).unwrap_or_else(|failure| panic!("{failure}")));
    let runs: Vec<(u64, Report)> = seeds.into_iter().map(run_seed).collect();
    let mut missing = marks.to_vec();
    let mut chosen = Vec::new();
    while !missing.is_empty() {
        // Prefer the run that reaches the most missing marks, and then the shortest run.
        let left = |report: &Report| {
            missing.iter().filter(|&&mark| report.coverage.count(mark) == 0).count()
        };
        let (seed, report) = runs
            .iter()
            .min_by_key(|(_, report)| (left(report), report.events))
            .expect("there is a seed");
        assert!(left(report) < missing.len(), "no seed reaches {missing:?}; search with {RECORD}");
        missing.retain(|&mark| report.coverage.count(mark) == 0);
        chosen.push(*seed);
    }
    println!("seeds to record: {chosen:?}");
    runs.into_iter().map(|(_, report)| report).collect()
}
