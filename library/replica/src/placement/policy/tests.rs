//! Tests of the hysteresis, over longer times than a simulated run lasts.

use super::*;

const SLOW: TransferReason = TransferReason::SchedulingDelay;
const ROUND_US: u64 = 250_000;

/// A leader with priority 0, one candidate, and an election timeout of a second.
struct Leader {
    policy: Policy,
    now: Time,
    candidate_priority: u32,
    additional_voters: usize,
}

impl Leader {
    fn new(candidate_priority: u32) -> Leader {
        Leader {
            policy: Policy::new(1_000_000),
            now: Time(0),
            candidate_priority,
            additional_voters: 0,
        }
    }

    /// Plays rounds with the given latencies, and returns the whole seconds until the first
    /// transfer.
    fn run(&mut self, seconds: u64, own_ms: u64, candidate_ms: u64) -> Option<u64> {
        let estimates = Estimates {
            priority: 0,
            optimistic_us: own_ms * 1_000,
            typical_us: own_ms * 1_000,
            pessimistic_us: own_ms * 1_000,
            cause: SLOW,
            candidates: vec![Candidate {
                id: NodeId::new(2).unwrap(),
                priority: self.candidate_priority,
                latency_us: candidate_ms * 1_000,
                additional_voters: self.additional_voters,
            }],
        };
        (0..4 * seconds).find_map(|round| {
            self.now = self.now.after(ROUND_US);
            self.policy.decide(self.now, &estimates).map(|_| round / 4)
        })
    }
}

#[test]
fn only_a_clear_and_lasting_difference_moves_leadership() {
    let mut leader = Leader::new(0);
    for (seconds, own_ms, candidate_ms) in [(60, 15, 1), (2, 99, 1), (60, 400, 200), (2, 99, 1)] {
        assert_eq!(leader.run(seconds, own_ms, candidate_ms), None);
    }
    assert_eq!(leader.run(1, 99, 1), Some(0));
}

#[test]
fn a_priority_counts_only_for_a_fast_member() {
    let mut leader = Leader::new(1);
    assert_eq!(leader.run(60, 2, 15), None);
    assert_eq!(leader.run(60, 2, 10), Some(2));
}

#[test]
fn repeated_transfers_back_off_until_they_are_forgotten() {
    let mut leader = Leader::new(0);
    for seconds in [2, 10, 40, 160, 640, 640] {
        assert_eq!(leader.run(999, 99, 1), Some(seconds));
    }
    assert_eq!(leader.run(801, 1, 1), None);
    assert_eq!(leader.run(999, 99, 1), Some(2));
}

#[test]
fn a_flapping_member_stops_getting_leadership() {
    let mut leader = Leader::new(1);
    let transfers = (0..200).filter_map(|_| {
        assert_eq!(leader.run(5, 1, 99), None);
        leader.run(30, 1, 1)
    });
    assert_eq!(transfers.count(), 2);
}

#[test]
fn slowness_that_moves_with_leadership_is_accepted() {
    let mut leader = Leader::new(1);
    leader.policy.on_transferred_here(leader.now, Some(SLOW));
    assert_eq!(leader.run(4_000, 99, 1), None);
    assert!(leader.run(1_000, 99, 1).is_some());

    let mut leader = Leader::new(0);
    leader.policy.on_transferred_here(leader.now, Some(SLOW));
    assert_eq!(leader.run(6, 1, 1), None);
    assert_eq!(leader.run(60, 99, 1), Some(2), "a later fault is the machine's");
}

#[test]
fn an_operators_choice_holds_until_the_leader_gets_worse_or_a_priority_changes() {
    let chosen = |own_ms| {
        let mut leader = Leader::new(1);
        leader.policy.on_transferred_here(leader.now, None);
        assert_eq!(leader.run(9_000, own_ms, 1), None);
        leader
    };
    assert_eq!(chosen(1).run(60, 50, 1), Some(2));
    assert_eq!(chosen(50).run(60, 200, 1), Some(2));

    let mut recovered = chosen(50);
    assert_eq!(recovered.run(90, 1, 1), None);
    assert_eq!(recovered.run(60, 50, 1), Some(2));

    let mut leader = chosen(1);
    leader.policy.on_priorities_changed();
    assert_eq!(leader.run(60, 1, 1), Some(2));
}

#[test]
fn a_leader_by_priority_that_is_slow_gives_way_at_once_every_time() {
    let mut leader = Leader::new(0);
    for _ in 0..6 {
        leader.policy.on_transferred_here(leader.now, Some(TransferReason::Priority));
        assert_eq!(leader.run(999, 99, 1), Some(2));
    }
    for seconds in [2, 10, 40] {
        assert_eq!(leader.run(999, 99, 1), Some(seconds), "failed attempts back off");
    }
}

#[test]
fn a_priority_is_suspended_after_repeated_transfers() {
    let mut leader = Leader::new(1);
    for seconds in [2, 10, 40, 160, SUSPENSION_TIMEOUTS + 2] {
        assert_eq!(leader.run(9_000, 1, 1), Some(seconds));
    }
}

#[test]
fn an_operators_choice_outlasts_the_absence_of_a_faster_member() {
    for seconds_before_absence in [0, 10] {
        let mut leader = Leader::new(0);
        leader.policy.on_transferred_here(leader.now, None);
        for (seconds, candidate_ms) in [(seconds_before_absence, 1), (300, 50), (300, 1)] {
            assert_eq!(leader.run(seconds, 50, candidate_ms), None);
        }
        assert_eq!(leader.run(60, 200, 1), Some(2));
    }
}

#[test]
fn a_member_that_reaches_more_voters_takes_over_after_a_fixed_time() {
    let mut leader = Leader::new(0);
    leader.policy.on_transferred_here(leader.now, None);
    for (additional_voters, seconds) in [(1, 9), (0, 2), (1, 9), (0, 2)] {
        leader.additional_voters = additional_voters;
        assert_eq!(leader.run(seconds, 1, 99), None);
    }
    leader.additional_voters = 1;
    for _ in 0..4 {
        assert_eq!(leader.run(60, 1, 99), Some(10));
    }
}
