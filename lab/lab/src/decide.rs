//! Finds the moment at which the failure of a run became inevitable.
//!
//! A run that violates a rule is branched at many moments, and each branch continues with different
//! random numbers. The decisive moment is the one at which the fraction of failing branches rises.

use serde::Serialize;
use tenure_sim::Run;

use crate::beside;
use crate::engine::Engine;
use crate::order::RunSpec;
use crate::play::{begin, play};

/// The number of times at which a failing run is branched, to continue with different random
/// numbers. They are evenly spaced between the run's start and its failure.
const MOMENTS: u64 = 48;
/// A replay of a failing run with different random numbers may fail later than the original. If the
/// original failed at time `t`, the replay therefore runs until `t + t / EXTRA_TIME_DIVISOR`.
/// The length of the run is an upper limit.
const EXTRA_TIME_DIVISOR: u64 = 4;
/// The number of simulator events after which no further replays of a failing Raft run are started:
/// a few seconds of work.
const MAX_EVENTS: u64 = 4_000_000;
/// The simulated time, in microseconds, between two checks of whether a replay has reached its
/// limit on simulator events.
const CHECK_INTERVAL_US: u64 = 50_000;

/// The result of [`decide`]: whether a failing run still fails when it is branched at various
/// times, and continued with different random numbers.
#[derive(Debug, Serialize)]
pub struct Branches {
    /// The time at which the original run violated a rule, in microseconds.
    pub failed_us: u64,
    /// For each replay with different random numbers: the time, in microseconds, at which it
    /// branched off the original run, and whether it also violated a rule. Replays are omitted once
    /// the limit on simulator events is reached.
    pub branches: Vec<(u64, bool)>,
}

/// Finds out when a run's failure became inevitable. Plays `order`, and then branches the run at
/// evenly spaced times, continuing each branch with different random numbers. Returns `None` if the
/// original run violates no rule, and for the paper's Raft, whose runs cannot be branched.
///
/// The seeds of the branches depend on `round`, so each round gives an independent sample.
pub fn decide(order: &RunSpec, round: u64) -> Option<Branches> {
    let failed_us = play(order).verdict?.at_us;
    let moments = (0..MOMENTS).map(|moment| failed_us * moment / MOMENTS);
    // Each branch point has its own seed, so that neighbouring branches are not correlated.
    let seed = |at_us: u64| (round << 40) ^ at_us;
    let branches = match order.settings.engine {
        Engine::Model(protocol) => {
            let fails = |at_us| beside::fails_from(order, protocol, at_us, seed(at_us));
            moments.map(|at_us| (at_us, fails(at_us))).collect()
        }
        Engine::Paper => return None,
        Engine::Server => raft_branches(order, failed_us, moments, seed),
    };
    Some(Branches { failed_us, branches })
}

/// Plays a Raft run once, clones it at each of `moments`, and continues each clone with different
/// random numbers. Returns the start time of each clone, and whether it violated a rule.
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

    /// A run of two-phase commit fails because a participant misses the decision and aborts on its
    /// own. Replays that switch to other random numbers just before the failure must all fail too,
    /// while most replays that switch earlier must pass.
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
