//! Tests that every read completes once, with a read index that was requested after the read
//! arrived.

use std::collections::BTreeSet;

use super::*;

const RETRY_US: u64 = 500;
const TIMEOUT_US: u64 = 7_000;

impl PendingReads {
    fn wants_to_ask(&self) -> bool {
        self.next_request_at(&overlap(u64::MAX)) == Time(0)
    }
}

fn with_reads(requests: impl IntoIterator<Item = u64>) -> PendingReads {
    let mut reads = PendingReads::default();
    for request in requests {
        reads.insert(Time(TIMEOUT_US), RequestId(request));
    }
    reads
}

#[test]
fn waiting_reads_share_a_read_index_and_later_ones_get_the_next() {
    let mut reads = with_reads([1, 2]);
    assert!(reads.wants_to_ask());
    reads.asked(Time(0), ReadId(10));
    reads.insert(Time(TIMEOUT_US), RequestId(3));
    assert!(!reads.wants_to_ask(), "one question at a time");
    reads.on_ready(ReadId(10), Index(5));
    assert_eq!(reads.take_ready(Index(4)), []);
    assert_eq!(reads.take_ready(Index(5)), [RequestId(1), RequestId(2)]);
    assert_eq!(
        reads.take_ready(Index(100)),
        [],
        "the third was not confirmed by a question older than itself"
    );
    assert!(reads.wants_to_ask());
    assert_eq!(reads.len(), 1);
}

#[test]
fn read_index_requests_overlap_and_a_reply_confirms_no_later_reads() {
    let mut reads = PendingReads::default();
    for number in 1..=3 {
        reads.insert(Time(TIMEOUT_US), RequestId(number));
        assert_eq!(reads.next_request_at(&overlap(100)), Time(100 * (number - 1)));
        reads.asked(Time(100 * (number - 1)), ReadId(10 + number));
    }
    reads.on_ready(ReadId(12), Index(5));
    assert_eq!(reads.take_ready(Index(100)), [RequestId(1), RequestId(2)]);
    reads.on_ready(ReadId(11), Index(4));
    assert_eq!(reads.take_ready(Index(100)), []);
    reads.on_ready(ReadId(13), Index(6));
    assert_eq!(reads.take_ready(Index(100)), [RequestId(3)]);
}

#[test]
fn slow_response_counts_after_a_retry() {
    for responded in [10, 11] {
        let mut reads = with_reads([1]);
        reads.asked(Time(0), ReadId(10));
        assert_eq!(reads.next_request_at(&overlap(100)), Time(RETRY_US));
        assert_eq!(reads.expire(Time(RETRY_US)), []);
        reads.asked(Time(RETRY_US), ReadId(11));
        reads.on_ready(ReadId(responded), Index(5));
        assert_eq!(reads.take_ready(Index(5)), [RequestId(1)]);
        assert_eq!(reads.next_request_at(&overlap(100)), Time::NEVER);
    }
}

#[test]
fn retries_are_bounded_and_keep_the_oldest_requests() {
    let mut reads = with_reads([1]);
    (0..1_000).for_each(|number| reads.asked(Time(number), ReadId(number)));
    assert_eq!(reads.in_flight.len(), MAX_IN_FLIGHT);
    reads.on_failed(ReadId(0));
    reads.on_ready(ReadId(1), Index(5));
    assert_eq!(reads.take_ready(Index(5)), [RequestId(1)]);
}

#[test]
fn read_times_out_in_every_stage() {
    let mut reads = with_reads([1]);
    reads.asked(Time(0), ReadId(10));
    reads.on_ready(ReadId(10), Index(5));
    reads.insert(Time(TIMEOUT_US), RequestId(2));
    reads.asked(Time(TIMEOUT_US - 1), ReadId(11));
    reads.insert(Time(TIMEOUT_US), RequestId(3));
    reads.insert(Time(TIMEOUT_US + 1), RequestId(4));
    let expired: BTreeSet<RequestId> = reads.expire(Time(TIMEOUT_US)).into_iter().collect();
    assert_eq!(expired, [1, 2, 3].map(RequestId).into());
    assert_eq!(reads.len(), 1);
    assert_eq!(reads.next_deadline(), Time(TIMEOUT_US + 1));
    reads.on_ready(ReadId(11), Index(5));
    assert_eq!(reads.take_ready(Index(9)), [], "a response to nobody");
    assert_eq!(reads.expire(Time(TIMEOUT_US + 1)), [RequestId(4)]);
}

#[test]
fn every_read_completes_exactly_once() {
    for seed in 1..300_u64 {
        let mut state = seed;
        let mut below = |bound: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(seed);
            (state >> 33) % bound
        };
        let mut reads = PendingReads::default();
        let mut now = Time(0);
        let mut applied = 0;
        let mut next = 1;
        let mut read = 0;
        let mut waiting = BTreeSet::new();
        for _ in 0..200 {
            now = now.after(below(300));
            let over = match below(6) {
                0 | 1 => {
                    reads.insert(now.after(TIMEOUT_US), RequestId(next));
                    waiting.insert(RequestId(next));
                    next += 1;
                    Vec::new()
                }
                2 => {
                    if reads.next_request_at(&overlap(100)) <= now {
                        read += 1;
                        reads.asked(now, ReadId(read));
                    }
                    Vec::new()
                }
                3 => {
                    reads.on_ready(ReadId(read - below(2).min(read)), Index(applied + below(5)));
                    Vec::new()
                }
                4 => {
                    reads.on_failed(ReadId(read));
                    applied += below(3);
                    reads.take_ready(Index(applied))
                }
                _ => reads.expire(now),
            };
            for request in over {
                assert!(waiting.remove(&request), "seed {seed}: {request:?} was over already");
            }
            assert_eq!(reads.len(), waiting.len(), "seed {seed}");
            assert!(waiting.is_empty() || reads.next_deadline() < Time::NEVER, "seed {seed}");
        }
        for request in reads.expire(now.after(TIMEOUT_US)) {
            assert!(waiting.remove(&request), "seed {seed}");
        }
        assert!(waiting.is_empty(), "seed {seed}: at the latest the deadline ends a read");
    }
}

fn overlap(read_overlap_us: u64) -> Options {
    let raft = tenure_raft::Options { read_overlap_us, ..tenure_raft::Options::default() };
    Options { raft, read_retry_us: RETRY_US, ..Options::default() }
}
