//! Finds the moment at which the failure of a run became inevitable.
//!
//! A run that violates a rule is branched at many moments, and each branch continues with different
//! random numbers. The decisive moment is the one at which the fraction of failing branches rises.

use serde::Serialize;
use tenure_sim::Run;

use crate::beside;
use crate::order::{RunSpec, Source};
use crate::play::{begin, play};

/// The number of branch points, evenly spaced between the start of the run and its failure.
const MOMENTS: u64 = 48;
/// The divisor for a branch's extra time: a branch may fail later than the original run, so it runs
/// `failed_us / EXTRA_TIME_DIVISOR` beyond the original failure.
const EXTRA_TIME_DIVISOR: u64 = 4;
/// The event budget for one round of branches of a Raft run: a few seconds of work.
const MAX_EVENTS: u64 = 4_000_000;
/// The simulated time between two checks of the event budget, in microseconds.
const CHECK_INTERVAL_US: u64 = 50_000;

/// The result of one round of [`decide`]: the outcome of one branch from each branch point.
#[derive(Debug, Serialize)]
pub struct Branches {
    /// The time at which the original run violated a rule, in microseconds.
    pub failed_us: u64,
    /// For each branch, its start time in microseconds and whether it also violated a rule.
    /// Branches that did not fit into the event budget are omitted.
    pub branches: Vec<(u64, bool)>,
}

/// Plays `order` and, if the run violates a rule, one round of branches from it. Returns `None` if
/// the run violates no rule.
///
/// The seeds of the branches depend on `round`, so each round gives an independent sample.
pub fn decide(order: &RunSpec, round: u64) -> Option<Branches> {
    let failed_us = play(order).verdict?.at_us;
    let moments = (0..MOMENTS).map(|moment| failed_us * moment / MOMENTS);
    // Each branch point has its own seed, so that neighbouring branches are not correlated.
    let seed = |at_us: u64| (round << 40) ^ at_us;
    let branches = match (order.source, order.settings.protocol) {
        (Source::Scene(_), Some(protocol)) => {
            let fails = |at_us| beside::fails_from(order, protocol, at_us, seed(at_us));
            moments.map(|at_us| (at_us, fails(at_us))).collect()
        }
        _ => raft_branches(order, failed_us, moments, seed),
    };
    Some(Branches { failed_us, branches })
}

/// Plays the branches of a Raft run, and returns the start time of each and whether it failed. The
/// original run is played only once, and cloned at each of `moments`.
fn raft_branches(
    order: &RunSpec,
    failed_us: u64,
    moments: impl Iterator<Item = u64>,
    seed: impl Fn(u64) -> u64,
) -> Vec<(u64, bool)> {
    let (mut trunk, _, length_us) = begin(order);
    let end_us = (failed_us + failed_us / EXTRA_TIME_DIVISOR).min(length_us);
    let mut branches = Vec::new();
    let mut events = 0;
    for at_us in moments {
        if events > MAX_EVENTS || trunk.play_until(at_us).is_err() {
            break;
        }
        let mut branch = trunk.clone();
        branch.reseed(seed(at_us));
        let before = branch.events();
        branches.push((at_us, fails(&mut branch, end_us, before + MAX_EVENTS)));
        events += branch.events() - before;
    }
    branches
}

fn fails(run: &mut Run, end_us: u64, max_events: u64) -> bool {
    while run.now_us() < end_us && run.events() < max_events {
        let before_us = run.now_us();
        if run.play_until((before_us + CHECK_INTERVAL_US).min(end_us)).is_err() {
            return true;
        }
        if run.now_us() == before_us {
            break;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(fields: &[(&str, &str)]) -> RunSpec {
        RunSpec::parse(fields.iter().copied()).expect("it can be played")
    }

    /// With the mistake `impatient`, a participant that has voted yes aborts if it does not receive
    /// the decision. In this run the decision is lost on its way to one participant.
    #[test]
    fn late_branches_of_a_failing_run_all_fail() {
        let order = order(&[("scene", "two-phase"), ("set", "impatient:1,loss:10,seed:3")]);
        let rounds: Vec<Branches> =
            (0..20).map(|round| decide(&order, round).expect("it fails")).collect();
        let share = |from: usize, to: usize| {
            let branches = rounds.iter().flat_map(|round| &round.branches[from..to]);
            let (failed, all) = branches
                .fold((0, 0), |(failed, all), branch| (failed + u64::from(branch.1), all + 1));
            100 * failed / all
        };
        assert!(share(0, 40) < 40, "{} %", share(0, 40));
        assert_eq!(share(44, 48), 100);
    }

    #[test]
    fn passing_run_has_no_branch_analysis() {
        assert!(decide(&order(&[("scene", "old-leader")]), 0).is_none());
    }

    #[test]
    fn raft_passes_on_every_random_branch() {
        let order = order(&[("scene", "old-leader"), ("set", "loss:20")]);
        let branches =
            raft_branches(&order, 900_000, (0..9).map(|moment| moment * 100_000), |at_us| at_us);
        let expected: Vec<(u64, bool)> = (0..9).map(|moment| (moment * 100_000, false)).collect();
        assert_eq!(branches, expected);
    }
}
