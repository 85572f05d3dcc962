//! Tests of the outcomes of writes in several scenarios, and that every request completes exactly
//! once.

use std::collections::BTreeSet;

use super::*;

const AFTER_US: u64 = 500;
const TIMEOUT_US: u64 = 7_000;

fn id(number: u64) -> NodeId {
    NodeId::new(number).unwrap()
}

fn command() -> Bytes {
    // 28 bytes of header, and one byte of command that is not parsed here.
    Bytes::from(vec![0; 29])
}

fn proposal(attempt: u64) -> ProposalId {
    ProposalId { member: id(1), incarnation: 3, attempt }
}

fn one_write() -> PendingProposals {
    let mut writes = PendingProposals::new(id(1), 3);
    writes.insert(Time(0), Time(TIMEOUT_US), RequestId(1), command());
    writes
}

fn numbers(attempts: &[Attempt]) -> Vec<u64> {
    attempts.iter().map(|attempt| attempt.number).collect()
}

#[test]
fn m4_write_completes_only_when_its_own_attempt_is_applied() {
    let mut writes = one_write();
    let attempts = writes.offer(Time(1), Term(2), usize::MAX);
    assert_eq!(numbers(&attempts), [1]);
    assert_eq!(crate::proposal::command::decode_id(&attempts[0].command), Some(proposal(1)));
    for other in [
        None,
        Some(proposal(2)),
        Some(ProposalId { member: id(2), ..proposal(1) }),
        Some(ProposalId { incarnation: 2, ..proposal(1) }),
    ] {
        assert_eq!(writes.on_applied(Time(2), Term(2), other), None, "{other:?}");
    }
    assert_eq!(writes.on_applied(Time(2), Term(2), Some(proposal(1))), Some(RequestId(1)));
    assert_eq!(writes.on_applied(Time(2), Term(2), Some(proposal(1))), None, "answered once");
    assert_eq!((writes.len(), writes.bytes()), (0, 0));
}

#[test]
fn attempt_is_abandoned_only_when_a_later_term_is_applied() {
    let mut writes = one_write();
    assert_eq!(numbers(&writes.offer(Time(1), Term(2), usize::MAX)), [1]);
    assert!(writes.offer(Time(2), Term(3), usize::MAX).is_empty(), "another leader proves nothing");
    writes.on_applied(Time(3), Term(2), None);
    assert!(
        writes.offer(Time(3), Term(3), usize::MAX).is_empty(),
        "nor does an entry of the same term"
    );
    writes.on_applied(Time(4), Term(3), None);
    assert_eq!(
        numbers(&writes.offer(Time(4), Term(3), usize::MAX)),
        [2],
        "a new attempt, for the new term"
    );
    assert_eq!(
        writes.on_applied(Time(5), Term(3), Some(proposal(1))),
        None,
        "the old number is never used again"
    );
}

#[test]
fn refused_write_is_retried_after_a_delay_or_at_once_with_a_new_leader() {
    let mut writes = one_write();
    writes.offer(Time(1), Term(2), usize::MAX);
    writes.refused(1, Time(100));
    assert!(writes.offer(Time(99), Term(2), usize::MAX).is_empty());
    assert_eq!(writes.next_offer(usize::MAX), Time(100));
    assert_eq!(numbers(&writes.offer(Time(50), Term(3), usize::MAX)), [2]);
    writes.refused(1, Time(0));
    assert!(
        writes.offer(Time(60), Term(3), usize::MAX).is_empty(),
        "a refusal of what is over means nothing"
    );
}

#[test]
fn unsent_write_gets_a_new_attempt_unless_it_was_a_retransmission() {
    let mut writes = one_write();
    writes.offer(Time(0), Term(2), usize::MAX);
    writes.not_sent(1, Time(10));
    assert_eq!(numbers(&writes.offer(Time(10), Term(2), usize::MAX)), [2]);
    assert!(writes.ask(Time(9 + AFTER_US), Term(2), AFTER_US).is_empty());
    assert_eq!(writes.next_probe(AFTER_US), Time(10 + AFTER_US));
    assert_eq!(writes.ask(Time(10 + AFTER_US), Term(2), AFTER_US), [2]);
    assert_eq!(writes.next_probe(AFTER_US), Time(10 + 3 * AFTER_US), "with backoff");
    assert_eq!(numbers(&writes.repeat(Term(2), &[1, 2, 3])), [2], "the same attempt, and no other");
    writes.not_sent(2, Time(0));
    assert!(
        writes.offer(Time(5_000), Term(2), usize::MAX).is_empty(),
        "the first message may have arrived"
    );
    assert_eq!(writes.expire(Time(TIMEOUT_US), false), [(RequestId(1), Failure::TimedOut)]);
}

#[test]
fn queued_probes_cause_one_retransmission() {
    let mut writes = one_write();
    writes.offer(Time(0), Term(2), usize::MAX);
    for _ in 0..2 {
        let probes = [(); 3].map(|()| writes.ask(writes.next_probe(AFTER_US), Term(2), AFTER_US));
        assert_eq!(probes.map(|missing| writes.repeat(Term(2), &missing).len()), [1, 0, 0]);
    }
}

#[test]
fn an_attempt_is_repeated_to_the_leader_of_its_term_only() {
    let mut writes = one_write();
    writes.offer(Time(0), Term(2), usize::MAX);
    assert!(writes.ask(Time(AFTER_US), Term(3), AFTER_US).is_empty());
    assert!(writes.repeat(Term(3), &[1]).is_empty());
}

#[test]
fn later_writes_do_not_postpone_the_probe_for_a_lost_one() {
    let mut writes = one_write();
    writes.insert(Time(0), Time(TIMEOUT_US), RequestId(2), command());
    writes.offer(Time(0), Term(2), usize::MAX);
    writes.on_applied(Time(AFTER_US - 1), Term(2), Some(proposal(2)));
    assert_eq!(writes.ask(Time(AFTER_US), Term(2), AFTER_US), [1]);
}

#[test]
fn completing_the_oldest_attempt_postpones_the_next_probe() {
    let mut writes = one_write();
    writes.insert(Time(0), Time(TIMEOUT_US), RequestId(2), command());
    writes.offer(Time(0), Term(2), usize::MAX);
    assert_eq!(writes.ask(Time(AFTER_US), Term(2), AFTER_US), [1, 2]);
    writes.on_applied(Time(700), Term(2), Some(proposal(1)));
    assert_eq!(writes.next_probe(AFTER_US), Time(700 + AFTER_US));
    // A broken connection resets the probe backoff.
    assert_eq!(writes.ask(Time(700 + AFTER_US), Term(2), AFTER_US), [2]);
    writes.on_unreachable();
    assert_eq!(writes.next_probe(AFTER_US), Time(700 + 2 * AFTER_US));
}

#[test]
fn proposed_bytes_are_limited_and_further_writes_wait() {
    let mut writes = one_write();
    for number in 2..=5 {
        writes.insert(Time(0), Time(TIMEOUT_US), RequestId(number), command());
    }
    assert_eq!(numbers(&writes.offer(Time(0), Term(2), 30)), [1, 2], "one over the bound");
    assert_eq!(writes.next_offer(30), Time::NEVER, "until one of them is over");
    assert!(writes.offer(Time(1), Term(2), 30).is_empty());
    writes.on_applied(Time(2), Term(2), Some(proposal(1)));
    assert_eq!(numbers(&writes.offer(Time(2), Term(2), 30)), [3]);
    assert!(
        writes.expire(Time(TIMEOUT_US), true).contains(&(RequestId(5), Failure::TooManyRequests))
    );
}

#[test]
fn timeout_error_reflects_whether_the_write_may_have_executed() {
    let mut writes = one_write();
    assert_eq!(writes.expire(Time(TIMEOUT_US - 1), false), []);
    assert_eq!(writes.expire(Time(TIMEOUT_US), false), [(RequestId(1), Failure::NoLeader)]);

    let mut writes = one_write();
    writes.offer(Time(0), Term(2), usize::MAX);
    assert_eq!(writes.expire(Time(TIMEOUT_US), false), [(RequestId(1), Failure::TimedOut)]);

    let mut writes = one_write();
    writes.offer(Time(0), Term(2), usize::MAX);
    writes.on_applied(Time(1), Term(3), None);
    assert_eq!(writes.expire(Time(TIMEOUT_US), false), [(RequestId(1), Failure::LeaderChanged)]);
}

#[test]
fn snapshot_install_makes_covered_proposals_unknown() {
    let mut writes = one_write();
    writes.offer(Time(0), Term(2), usize::MAX);
    assert!(writes.on_snapshot_installed(Term(1)).is_empty(), "it was offered after all of that");
    writes.insert(Time(0), Time(TIMEOUT_US), RequestId(2), command());
    assert_eq!(writes.on_snapshot_installed(Term(2)), [RequestId(1)]);
    assert_eq!(
        numbers(&writes.offer(Time(1), Term(3), usize::MAX)),
        [2],
        "what was in no log waits on"
    );
}

#[test]
fn oldest_attempt_advances_as_writes_complete() {
    let mut writes = one_write();
    writes.insert(Time(0), Time(TIMEOUT_US), RequestId(2), command());
    assert_eq!(writes.oldest_attempt(), 1);
    assert_eq!(numbers(&writes.offer(Time(0), Term(2), usize::MAX)), [1, 2]);
    writes.on_applied(Time(1), Term(2), Some(proposal(1)));
    assert_eq!(writes.oldest_attempt(), 2);
    writes.remove(RequestId(2));
    assert_eq!(writes.oldest_attempt(), 3);
}

/// Checks random inputs against a minimal model: each request is pending until it completes,
/// exactly once.
#[test]
fn every_request_completes_exactly_once() {
    for seed in 1..300_u64 {
        let mut state = seed;
        let mut below = |bound: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(seed);
            (state >> 33) % bound
        };
        let mut writes = PendingProposals::new(id(1), 3);
        let mut now = Time(0);
        let mut term = 1;
        let mut next = 1;
        let mut waiting = BTreeSet::new();
        let over = |waiting: &mut BTreeSet<RequestId>, request| {
            assert!(waiting.remove(&request), "seed {seed}: {request:?} was over already");
        };
        for _ in 0..200 {
            now = now.after(below(300));
            let attempt = below(20) + writes.oldest_attempt().saturating_sub(5);
            match below(9) {
                0 | 1 => {
                    writes.insert(now, now.after(TIMEOUT_US), RequestId(next), command());
                    waiting.insert(RequestId(next));
                    next += 1;
                }
                2 => drop(writes.offer(now, Term(term), 100)),
                3 => {
                    let asked = writes.ask(now, Term(term), AFTER_US);
                    let repeated = writes.repeat(Term(term), &asked);
                    assert_eq!(
                        numbers(&repeated),
                        asked,
                        "seed {seed}: what is asked after still waits"
                    );
                }
                4 => writes.refused(attempt, now.after(10)),
                5 => writes.not_sent(attempt, now.after(10)),
                6 => {
                    if let Some(request) =
                        writes.on_applied(now, Term(term), Some(proposal(attempt)))
                    {
                        over(&mut waiting, request);
                    }
                }
                7 => {
                    term += 1;
                    if below(2) == 0 {
                        for request in writes.on_snapshot_installed(Term(term - 1)) {
                            over(&mut waiting, request);
                        }
                    }
                }
                _ => {
                    for (request, _) in writes.expire(now, false) {
                        over(&mut waiting, request);
                    }
                }
            }
            assert_eq!(writes.len(), waiting.len(), "seed {seed}");
            assert_eq!(writes.bytes(), 29 * waiting.len(), "seed {seed}");
            let parked =
                writes.writes.values().filter(|w| matches!(w.stage, Stage::Parked { .. })).count();
            assert_eq!(writes.parked, parked, "seed {seed}");
            assert_eq!(writes.attempts.len(), waiting.len() - parked, "seed {seed}");
            assert_eq!(writes.offered_bytes, 29 * writes.attempts.len(), "seed {seed}");
        }
        for (request, _) in writes.expire(now.after(TIMEOUT_US), false) {
            over(&mut waiting, request);
        }
        assert!(waiting.is_empty(), "seed {seed}: at the latest the deadline ends a request");
    }
}
