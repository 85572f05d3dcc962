//! The moment that decided it: from a run that breaks a rule, others branch off at many moments,
//! and chance takes another course in each. Where the share of those that fail too rises, there it
//! was decided.

use serde::Serialize;
use tenure_sim::Run;

use crate::beside;
use crate::order::{Order, Source};
use crate::play::{begin, play};

/// From so many moments others branch off.
const MOMENTS: u64 = 48;
/// After the moment of the failure the branches go on for this part of the time before it, since
/// theirs may come later.
const LONGER: u64 = 4;
/// All branches of a round together have so many events at most: a few seconds of work.
const MAX_EVENTS: u64 = 4_000_000;
/// So much is played between two looks at the number of events.
const LOOK_US: u64 = 50_000;

/// One branch from each moment.
#[derive(Debug, Serialize)]
pub struct Branches {
    /// When the run itself broke a rule.
    pub failed_us: u64,
    /// When others branched off, and whether they broke a rule, too. Those for which there was no
    /// time are missing.
    pub branches: Vec<(u64, bool)>,
}

/// Plays a round of branches: another number gives other branches. None if the run itself breaks no
/// rule.
pub fn decide(order: &Order, round: u64) -> Option<Branches> {
    let failed_us = play(order).verdict?.at_us;
    let moments = (0..MOMENTS).map(|moment| failed_us * moment / MOMENTS);
    // Neighbours must not share their luck.
    let seed = |at_us: u64| (round << 40) ^ at_us;
    let branches = match (order.source, order.settings.protocol) {
        (Source::Scene(_), Some(protocol)) => {
            let fails = |at_us| beside::fails_from(order, protocol, at_us, seed(at_us));
            moments.map(|at_us| (at_us, fails(at_us))).collect()
        }
        _ => of_raft(order, failed_us, moments, seed),
    };
    Some(Branches { failed_us, branches })
}

/// The run is played once, and copied at each moment.
fn of_raft(
    order: &Order,
    failed_us: u64,
    moments: impl Iterator<Item = u64>,
    seed: impl Fn(u64) -> u64,
) -> Vec<(u64, bool)> {
    let (mut trunk, _, length_us) = begin(order);
    let end_us = (failed_us + failed_us / LONGER).min(length_us);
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
        if run.play_until((before_us + LOOK_US).min(end_us)).is_err() {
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

    fn order(fields: &[(&str, &str)]) -> Order {
        Order::parse(fields.iter().copied()).expect("it can be played")
    }

    /// Each member says yes, and may give up before it hears the decision: here it gets lost on its
    /// way to one of them.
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
            of_raft(&order, 900_000, (0..9).map(|moment| moment * 100_000), |at_us| at_us);
        let expected: Vec<(u64, bool)> = (0..9).map(|moment| (moment * 100_000, false)).collect();
        assert_eq!(branches, expected);
    }
}
