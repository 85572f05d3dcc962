//! Tests of deduplication scenarios, and of `Runs` against a reference set.

use std::collections::BTreeSet;

use super::*;

fn id(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

/// Returns the deduplication table of a leader of term 5. Member 2, in its first start, has
/// reported that it no longer waits for attempt numbers below 10.
fn leading() -> ForwardDedup {
    let mut forwards = ForwardDedup::default();
    forwards.lead(Term(5));
    assert!(forwards.begin(Term(5), id(2), 1, 10));
    forwards
}

#[test]
fn duplicate_forward_gets_the_outcome_of_the_first() {
    let mut forwards = leading();
    forwards.take(id(2), 10);
    forwards.refuse(id(2), 11, ForwardRefusal::NotLeader);
    assert_eq!(forwards.status(id(2), 9), ForwardStatus::Abandoned);
    assert_eq!(forwards.status(id(2), 10), ForwardStatus::Appended);
    assert_eq!(forwards.status(id(2), 11), ForwardStatus::Refused(ForwardRefusal::NotLeader));
    assert_eq!(forwards.status(id(2), 12), ForwardStatus::New);
    assert_eq!(
        forwards.status(id(3), 10),
        ForwardStatus::New,
        "every member counts its own attempts"
    );
}

#[test]
fn only_forwards_of_the_latest_led_term_are_accepted() {
    let mut forwards = leading();
    assert!(!forwards.begin(Term(4), id(2), 1, 10));
    assert!(!forwards.begin(Term(6), id(2), 1, 10));
    forwards.take(id(2), 10);
    forwards.lead(Term(5));
    assert_eq!(forwards.status(id(2), 10), ForwardStatus::Appended, "the same leadership");
    forwards.lead(Term(7));
    assert!(!forwards.begin(Term(5), id(2), 1, 10));
    assert!(forwards.begin(Term(7), id(2), 1, 10));
    assert_eq!(forwards.status(id(2), 10), ForwardStatus::New, "meant for another leader");
}

#[test]
fn messages_of_an_earlier_start_are_dropped() {
    let mut forwards = leading();
    forwards.take(id(2), 10);
    assert!(forwards.begin(Term(5), id(2), 2, 1));
    assert_eq!(
        forwards.status(id(2), 10),
        ForwardStatus::New,
        "the second start counts from one again"
    );
    assert!(!forwards.begin(Term(5), id(2), 1, 10));
}

#[test]
fn dedup_capacity_counts_gaps_not_attempts() {
    let mut forwards = leading();
    for attempt in 10..1_000 {
        forwards.take(id(2), attempt);
    }
    assert!(forwards.has_space(id(2), 2));
    forwards.take(id(2), 2_000);
    assert!(!forwards.has_space(id(2), 2));
    assert!(forwards.begin(Term(5), id(2), 1, 1_500));
    assert!(forwards.has_space(id(2), 2), "what is over needs no space");
}

#[test]
fn runs_match_a_reference_set() {
    for seed in 1..200_u64 {
        let mut runs = Runs::default();
        let mut numbers = BTreeSet::new();
        let mut state = seed;
        for _ in 0..100 {
            // Knuth's multiplier; the low bits are poor, but only the high ones are used.
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(seed);
            let number = (state >> 40) % 40;
            if state >> 61 == 0 {
                runs.forget_below(number);
                numbers = numbers.split_off(&number);
            } else {
                runs.insert(number);
                numbers.insert(number);
            }
            let found: BTreeSet<u64> = (0..41).filter(|&number| runs.contains(number)).collect();
            assert_eq!(found, numbers, "seed {seed}");
            let gaps =
                numbers.iter().filter(|&&number| number == 0 || !numbers.contains(&(number - 1)));
            assert_eq!(runs.runs.len(), gaps.count(), "as few runs as there can be, seed {seed}");
        }
    }
}

#[test]
fn runs_handle_u64_max() {
    let mut runs = Runs::default();
    runs.insert(u64::MAX);
    runs.insert(u64::MAX);
    runs.insert(u64::MAX - 1);
    assert!(runs.contains(u64::MAX) && runs.contains(u64::MAX - 1));
    runs.forget_below(u64::MAX);
    assert_eq!(runs.runs.len(), 1);
}
