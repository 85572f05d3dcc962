//! The same seed gives the same run, byte for byte.

use std::cell::RefCell;
use std::rc::Rc;

use tenure_sim::{Detail, Plan, Rule, run, run_traced};

use crate::search::seeds;

fn traced(seed: u64) -> (String, u64) {
    let mut plan = Plan::from_seed(seed);
    plan.faults_us = 5_000_000;
    let lines = Rc::new(RefCell::new(String::new()));
    let writer = Rc::clone(&lines);
    let sink = Box::new(move |line: &str| {
        let mut lines = writer.borrow_mut();
        lines.push_str(line);
        lines.push('\n');
    });
    let report = run_traced(plan, Detail::Full, sink).unwrap();
    (lines.take(), report.trace_hash)
}

#[test]
fn same_seed_gives_the_same_trace() {
    for seed in seeds(2) {
        let (first, first_hash) = traced(seed);
        let (second, second_hash) = traced(seed);
        assert!(first.lines().count() > 50, "seed {seed} tells something");
        let difference = first.lines().zip(second.lines()).find(|(one, other)| one != other);
        assert_eq!(difference, None, "seed {seed}");
        assert_eq!(first.len(), second.len(), "seed {seed}");
        assert_eq!(first_hash, second_hash, "seed {seed}");
    }
}

#[test]
fn trace_hash_depends_on_the_seed_and_not_on_tracing() {
    let untold = |seed| {
        let mut plan = Plan::from_seed(seed);
        plan.faults_us = 5_000_000;
        run(plan).unwrap().trace_hash
    };
    assert_eq!(untold(3), traced(3).1);
    assert_ne!(untold(3), untold(4));
}

#[test]
fn a_rule_that_is_off_is_not_checked() {
    let hasty =
        |seed| Plan { progress_within_us: 0, faults_us: 1_000_000, ..Plan::from_seed(seed) };
    let is_broken = |plan: &Plan| {
        run(plan.clone()).is_err_and(|failure| failure.violation.checker == "progress")
    };
    let mut plan =
        (1..100).map(hasty).find(is_broken).expect("nothing can make progress in no time");
    plan.rules_off = vec![Rule::Progress];
    run(plan).unwrap();
}
