//! Tests of the policy as a pure function, over longer times than a simulated run lasts.

use super::*;

const SLOW: TransferReason = TransferReason::SchedulingDelay;
const ROUND_US: u64 = 250_000;
const OWN: NodeId = NodeId(std::num::NonZeroU64::MIN);
const OTHER: NodeId = NodeId(std::num::NonZeroU64::MAX);

/// A leader with priority 0, one candidate, and an election timeout of a second.
struct Leader {
    policy: Policy,
    now: Time,
    candidate: Candidate,
    measured_ms: Option<u64>,
}

impl Leader {
    fn new(candidate_priority: u32) -> Leader {
        let candidate = Candidate {
            id: OTHER,
            priority: candidate_priority,
            latency_us: 0,
            pessimistic_us: 0,
            additional_voters: 0,
            is_caught_up: true,
            carries_load: Some(true),
            waits_for_leader: true,
        };
        Leader { policy: Policy::new(1_000_000), now: Time(0), candidate, measured_ms: None }
    }

    /// Returns a leader to which the candidate gave way ten seconds ago, with that queueing delay.
    fn on_trial(queueing_ms: u64) -> Leader {
        let mut leader = Leader::new(0);
        let notice = leader.policy.notice(Term(1), OWN, Some(SLOW), queueing_ms * 1_000);
        leader.policy.on_transfer(leader.now, OTHER, notice, true);
        leader.policy.on_leader(OWN, Term(2));
        leader.now = Time(10_000_000);
        leader
    }

    /// Plays rounds with the given predictions, and returns the whole seconds until the first
    /// transfer. The transfer is recorded, but does not succeed.
    fn run(&mut self, seconds: u64, own_ms: u64, candidate_ms: u64) -> Option<u64> {
        let standings = Standings {
            priority: 0,
            optimistic_us: own_ms * 1_000,
            typical_us: own_ms * 1_000,
            pessimistic_us: own_ms * 1_000,
            cause: SLOW,
            is_load_testable: true,
            measured_us: self.measured_ms.map(|ms| ms * 1_000),
            candidates: vec![Candidate {
                latency_us: candidate_ms * 1_000,
                pessimistic_us: self.candidate.pessimistic_us.max(candidate_ms * 1_000),
                ..self.candidate
            }],
        };
        (0..4 * seconds).find_map(|round| {
            self.now = self.now.after(ROUND_US);
            let transfer = self.policy.decide(self.now, &standings)?;
            let notice = self.policy.notice(Term(2), transfer.target, Some(transfer.reason), 0);
            self.policy.on_transfer(self.now, OWN, notice, true);
            Some(round / 4)
        })
    }
}

#[test]
fn a_candidate_whose_samples_are_often_as_slow_is_not_faster() {
    let mut leader = Leader::new(0);
    leader.candidate.pessimistic_us = 150_000;
    assert_eq!(leader.run(100, 150, 50), None);
    assert_eq!(leader.run(100, 400, 50), Some(2));
}

#[test]
fn only_a_clear_and_lasting_difference_moves_leadership() {
    let mut leader = Leader::new(0);
    assert_eq!(leader.run(100, 35, 10), None);
    for _ in 0..20 {
        assert_eq!(leader.run(2, 100, 10), None);
        assert_eq!(leader.run(2, 10, 10), None);
    }
    assert_eq!(leader.run(100, 36, 10), Some(2));
}

#[test]
fn a_priority_attracts_leadership_only_to_a_member_that_is_about_as_fast() {
    assert_eq!(Leader::new(1).run(100, 10, 23), None);
    assert_eq!(Leader::new(1).run(100, 10, 22), Some(2));
}

#[test]
fn a_member_that_has_not_caught_up_is_no_target() {
    let mut leader = Leader::new(1);
    leader.candidate.is_caught_up = false;
    assert_eq!(leader.run(100, 100, 1), None);
}

#[test]
fn a_member_that_fails_its_bandwidth_test_is_barred() {
    let mut leader = Leader::new(1);
    leader.candidate.carries_load = None;
    assert_eq!(leader.run(100, 100, 1), None);
    leader.candidate.carries_load = Some(false);
    assert_eq!(leader.run(1, 100, 1), None);
    leader.candidate.carries_load = Some(true);
    assert_eq!(leader.run(100, 100, 1), Some(11));
}

#[test]
fn each_transfer_bars_its_target_for_longer_until_that_is_forgotten() {
    let mut leader = Leader::new(1);
    let waits: Vec<_> = (0..8).map(|_| leader.run(20_000, 1, 1).unwrap()).collect();
    assert_eq!(waits, [2, 12, 42, 162, 642, 2_562, 10_242, 10_242]);
    assert_eq!(leader.run(10_240 + 800, 1, 100), None);
    assert_eq!([(); 2].map(|()| leader.run(100, 1, 1)), [Some(2), Some(12)]);
}

#[test]
fn a_change_of_the_priorities_lifts_all_bars() {
    let mut leader = Leader::new(1);
    leader.run(100, 1, 1);
    leader.policy.on_priorities_changed();
    assert_eq!(leader.run(100, 1, 1), Some(2));
}

#[test]
fn leadership_returns_if_clients_wait_clearly_longer_than_before() {
    for (queueing_ms, measured_ms, expected) in [
        (0, None, None),
        (0, Some(1_100), None),
        (0, Some(1_101), Some(1)),
        (1_000, Some(2_600), None),
        (1_000, Some(2_601), Some(1)),
    ] {
        let mut leader = Leader::on_trial(queueing_ms);
        leader.candidate.is_caught_up = false;
        leader.measured_ms = measured_ms;
        assert_eq!(leader.run(10_000, 10, 200), expected, "{queueing_ms} {measured_ms:?}");
        assert_eq!(leader.policy.is_barred(leader.now.after(100_000_000), OWN), expected.is_some());
    }
}

#[test]
fn leadership_does_not_return_to_a_member_that_is_slow_itself() {
    let mut leader = Leader::on_trial(0);
    leader.candidate.waits_for_leader = false;
    leader.measured_ms = Some(5_000);
    assert_eq!(leader.run(100, 10, 10), None);
}

#[test]
fn leadership_does_not_return_to_a_member_whose_links_have_become_thin() {
    let mut leader = Leader::on_trial(0);
    leader.candidate.carries_load = Some(false);
    leader.measured_ms = Some(5_000);
    assert_eq!(leader.run(10, 10, 10), None);
    leader.candidate.carries_load = Some(true);
    assert_eq!(leader.run(100, 10, 10), Some(0));
}

#[test]
fn a_trial_ends_after_forty_election_timeouts() {
    for (calm_s, expected) in [(28, Some(1)), (29, None)] {
        let mut leader = Leader::on_trial(0);
        assert_eq!(leader.run(calm_s, 10, 10), None);
        leader.measured_ms = Some(5_000);
        assert_eq!(leader.run(100, 10, 10), expected);
    }
}

#[test]
fn a_trial_ends_with_the_return_or_an_operators_choice() {
    let ends: [fn(&mut Policy); 2] = [|it| it.on_leader(OTHER, Term(3)), Policy::on_chosen];
    for end in ends {
        let mut leader = Leader::on_trial(0);
        end(&mut leader.policy);
        leader.measured_ms = Some(5_000);
        assert_eq!(leader.run(100, 10, 10), None);
    }
}

#[test]
fn a_chosen_leader_stays_until_it_is_clearly_slower_than_it_was() {
    let mut leader = Leader::new(1);
    leader.policy.on_chosen();
    assert_eq!(leader.run(10_000, 100, 1), None);
    assert_eq!(leader.run(100, 215, 1), None);
    assert_eq!(leader.run(100, 216, 1), Some(2));
}

#[test]
fn a_chosen_leader_is_compared_with_what_it_measures_as_a_leader() {
    let mut leader = Leader::new(1);
    leader.policy.on_chosen();
    assert_eq!(leader.run(1, 100, 1), None);
    assert_eq!(leader.run(10_000, 300, 1), None);
}

#[test]
fn reaching_more_voters_outweighs_latency_and_an_operators_choice() {
    let mut leader = Leader::new(0);
    leader.policy.on_chosen();
    leader.candidate.additional_voters = 1;
    assert_eq!(leader.run(100, 1, 500), Some(10));
}
