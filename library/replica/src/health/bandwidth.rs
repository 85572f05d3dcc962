//! Measures whether a follower's links could carry the writes, if it were the leader.
//!
//! Small probes pass a thin link or an MTU black hole as fast as a good one, and a follower sends
//! little else. So before a leader that may be alive is replaced, there is a *bandwidth test*: each
//! follower sends half a second's worth of the load to the other followers, on the lane for
//! entries. Those links are otherwise idle, so the test takes nothing from the quorum.

use std::collections::BTreeMap;

use tenure_raft::quorum::quorum_value;
use tenure_raft::{Configuration, Node, NodeId, Quorum, Time};

/// The time in which the links must deliver a test, and whose load the test has, in microseconds.
const TEST_US: u64 = 500_000;
/// The size of a test without load. It spans several packets, like a typical batch of entries.
pub(crate) const MIN_TEST_BYTES: u32 = 8 << 10;
/// The size of the largest test before a leader that may have failed is replaced.
const MAX_TEST_BYTES: u32 = 1 << 20;
/// The size of the largest test that compares a follower with a working leader.
pub(crate) const MAX_COMPARISON_BYTES: u32 = 4 << 20;
/// TCP's initial congestion window (RFC 6928), which doubles with each round trip.
const INITIAL_WINDOW_BYTES: u32 = 14_600;
/// The time over which the load is averaged, in microseconds. It is shorter than the time for which
/// a leader considers a transfer, so that a load which begins meanwhile is tested too.
const PERIOD_US: u64 = 1_000_000;
/// The time for which a test's result holds, in microseconds.
const VALIDITY_US: u64 = 3_000_000;

/// The rate at which entries are written to this member's log.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Load {
    began: Time,
    bytes: u64,
    /// The bytes of the previous period.
    previous_bytes: u64,
}

impl Load {
    pub(crate) fn record(&mut self, now: Time, bytes: u64) {
        let periods = now.since_us(self.began) / PERIOD_US;
        if periods > 0 {
            let previous_bytes = if periods == 1 { self.bytes } else { 0 };
            *self = Load { began: self.began.after(periods * PERIOD_US), bytes: 0, previous_bytes };
        }
        self.bytes += bytes;
    }

    /// The size of a test for this load.
    pub(crate) fn test_bytes(self, now: Time) -> u32 {
        self.recent_bytes(now).clamp(MIN_TEST_BYTES.into(), MAX_TEST_BYTES.into()) as u32
    }

    /// The size of a test in which a follower sends half as much again as the leader `node`.
    ///
    /// A leader whose links are full appends only what they carry, so an idle follower with the
    /// same links would pass the test of that load. Entries that are not committed yet give an
    /// upper bound of what the links carry, even if nothing was appended lately.
    pub(crate) fn comparison_bytes(self, now: Time, node: &Node) -> u64 {
        let log = node.log();
        let uncommitted = log.unapplied().filter(|entry| entry.id.index > log.commit_index());
        let backlog_bytes: u64 = uncommitted.map(|entry| entry.size_bytes() as u64).sum();
        let sent_bytes = backlog_bytes * TEST_US / node.commit_delay_us(now).max(PERIOD_US);
        // The leader has one receiver more than the follower, which leaves the leader out.
        let receivers = (node.configuration().voters.len() as u64).max(3) - 1;
        let bytes = self.recent_bytes(now).max(sent_bytes) * receivers / (receivers - 1);
        (bytes + bytes / 2).max(MIN_TEST_BYTES.into())
    }

    /// The bytes that were appended in the time of one test.
    fn recent_bytes(mut self, now: Time) -> u64 {
        self.record(now, 0);
        self.bytes.max(self.previous_bytes) / (PERIOD_US / TEST_US)
    }
}

/// A follower's latest bandwidth test.
#[derive(Clone, Debug)]
pub(crate) struct BandwidthTest {
    pub(crate) began: Time,
    bytes: u32,
    /// The receivers, each with the time by which it must reply, and whether it has.
    receivers: BTreeMap<NodeId, (Time, bool)>,
}

impl BandwidthTest {
    /// Begins a test of `bytes` towards the given receivers, each with its round-trip time.
    pub(crate) fn new(now: Time, bytes: u32, round_trips_us: &[(NodeId, u32)]) -> BandwidthTest {
        // An idle connection begins with a slow start, which that of a leader has behind it.
        let round_trips = 1 + u64::from((1 + bytes / INITIAL_WINDOW_BYTES).ilog2());
        let receiver = |&(id, us): &(NodeId, u32)| {
            (id, (now.after(TEST_US + round_trips * u64::from(us)), false))
        };
        let receivers = round_trips_us.iter().map(receiver).collect();
        BandwidthTest { began: now, bytes, receivers }
    }

    pub(crate) fn on_reply(&mut self, now: Time, from: NodeId) {
        if let Some((deadline, has_passed)) = self.receivers.get_mut(&from) {
            *has_passed |= now <= *deadline;
        }
    }

    /// Whether the result is too old to be used.
    pub(crate) fn has_expired(&self, now: Time) -> bool {
        now > self.deadline().after(VALIDITY_US)
    }

    /// Whether this test, with `result`, makes one of `bytes` unnecessary. A success says nothing
    /// about a larger load, nor a failure about whether the links carry anything.
    pub(crate) fn answers(&self, bytes: u32, result: Option<bool>) -> bool {
        match result {
            Some(true) => bytes <= self.bytes + self.bytes / 4,
            Some(false) => bytes > MIN_TEST_BYTES || self.bytes == MIN_TEST_BYTES,
            None => true,
        }
    }

    /// Whether the links from `own` to a quorum, or to all receivers, have carried the test in
    /// time. `None` while that is open.
    pub(crate) fn result(
        &self,
        now: Time,
        configuration: &Configuration,
        own: NodeId,
    ) -> Option<bool> {
        let has_passed = |id| id == own || self.receivers.get(&id).is_some_and(|it| it.1);
        let is_success = self.receivers.keys().copied().all(has_passed)
            || quorum_value(configuration, Quorum::Commit, has_passed);
        (is_success || now > self.deadline()).then_some(is_success)
    }

    fn deadline(&self) -> Time {
        self.receivers.values().map(|&(deadline, _)| deadline).fold(self.began, Time::max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_has_half_a_second_of_the_recent_load() {
        let mut load = Load::default();
        for tenth in 0..50 {
            load.record(Time(tenth * 100_000), 8_000);
        }
        assert_eq!(load.test_bytes(Time(5_000_000)), 40_000);
        assert_eq!(load.test_bytes(Time(10_000_000)), MIN_TEST_BYTES);
    }

    #[test]
    fn a_test_succeeds_if_a_quorum_replies_in_time() {
        let ids = [1, 2, 3, 4, 5].map(|id| NodeId::new(id).unwrap());
        let configuration = Configuration::from_voters(ids);
        let result_at = |now_ms: u64, replies_ms: &[u64]| {
            let round_trips_us = [(ids[1], 100_000), (ids[2], 100_000), (ids[3], 100_000)];
            let mut test = BandwidthTest::new(Time(0), MIN_TEST_BYTES, &round_trips_us);
            for (&id, ms) in ids[1..].iter().zip(replies_ms) {
                test.on_reply(Time(ms * 1_000), id);
            }
            test.result(Time(now_ms * 1_000), &configuration, ids[0])
        };
        assert_eq!(result_at(600, &[100]), None);
        assert_eq!(result_at(600, &[100, 600]), Some(true));
        assert_eq!(result_at(601, &[100, 601]), Some(false));
    }
}
