//! Estimates the wall-clock time at which an entry was written.
//!
//! An entry carries only the cluster time, which stands still while there is no leader. Leaders
//! sample both the cluster time and their wall clock at each upload. Every entry thus lies between
//! two samples, and each sample yields an estimate of the entry's wall-clock time. If neither
//! estimate is known to be right, the entry gets the span between the two.

use tenure_raft::{ClusterTime, Term};

use crate::point::Timestamp;

/// The tolerance for scheduling delay, in microseconds, when a leader's wall clock is compared with
/// the cluster time (the clock whose values log entries carry). A larger change in their offset
/// counts as an adjustment of the wall clock.
const MAX_JITTER_US: u64 = 100_000;
/// The longest pause of the cluster time, which stands still while there is no leader, that is
/// attributed to an election, in microseconds. A longer outage is indistinguishable from a new
/// leader whose wall clock is ahead.
const MAX_ELECTION_US: u64 = 10_000_000;

/// A simultaneous reading of a leader's wall clock and the cluster time (the clock whose values log
/// entries carry). The offset between the two is constant during that leader's term, unless the
/// wall clock is adjusted.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct ClockSample {
    /// The leader's term; 0 if the sample cannot be attributed to a leader.
    pub(crate) term: Term,
    pub(crate) cluster_time: ClusterTime,
    pub(crate) time: Timestamp,
}

/// The lower and upper bound of the wall-clock time at which an entry was written. The bounds are
/// usually equal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Span {
    pub(crate) earliest: Timestamp,
    pub(crate) latest: Timestamp,
}

impl ClockSample {
    /// Converts a cluster time to wall-clock time, using this sample's offset.
    pub(crate) fn time_of(&self, cluster_time: ClusterTime) -> Timestamp {
        Timestamp(self.time.0.saturating_add(cluster_time.0).saturating_sub(self.cluster_time.0))
    }

    /// Whether the wall clock and the cluster time have advanced equally between this sample and
    /// `later`, allowing for jitter and for the pause of an election.
    pub(crate) fn agrees_with(&self, later: &ClockSample) -> bool {
        let expected_us = self.time_of(later.cluster_time).0;
        let max_pause_us = if self.term == later.term { MAX_JITTER_US } else { MAX_ELECTION_US };
        (expected_us.saturating_sub(MAX_JITTER_US)..=expected_us.saturating_add(max_pause_us))
            .contains(&later.time.0)
    }

    /// Returns the wall-clock time of the sample `later`. If the wall clock was set back since this
    /// sample, returns the time that it would have shown without that adjustment.
    pub(crate) fn latest_time_of(&self, later: &ClockSample) -> Timestamp {
        if self.agrees_with(later) {
            later.time
        } else {
            later.time.max(self.time_of(later.cluster_time))
        }
    }

    /// Advances both clocks of the sample equally, until the wall clock shows `time`. Returns the
    /// sample unchanged if `time` is not later.
    pub(crate) fn advanced_to(self, time: Timestamp) -> ClockSample {
        let step_us = time.0.saturating_sub(self.time.0);
        let cluster_time = ClusterTime(self.cluster_time.0.saturating_add(step_us));
        ClockSample { cluster_time, time: self.time.max(time), ..self }
    }
}

impl Span {
    pub(crate) fn exact(time: Timestamp) -> Span {
        Span { earliest: time, latest: time }
    }

    /// Estimates the wall-clock time at which an entry was written, from its `term` and its cluster
    /// time `time`. `before` and `after` are readings of both clocks from before and after the
    /// entry was committed.
    pub(crate) fn between(
        before: &ClockSample,
        after: &ClockSample,
        term: Term,
        time: ClusterTime,
    ) -> Span {
        let by_before = before.time_of(time).max(before.time);
        let by_after = after.time_of(time);
        if term == before.term && (term != after.term || before.agrees_with(after)) {
            return Span::exact(by_before);
        }
        let pause_us = by_after.0.saturating_sub(by_before.0);
        if term != before.term && term == after.term && pause_us <= MAX_ELECTION_US {
            return Span::exact(by_after);
        }
        Span { earliest: by_before.min(by_after), latest: by_before.max(by_after) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000;

    #[test]
    fn an_entry_has_one_time_unless_the_clocks_around_it_disagree() {
        let sample = |term, cluster_s, wall_s| ClockSample {
            term: Term(term),
            cluster_time: ClusterTime(cluster_s * SECOND),
            time: Timestamp(wall_s * SECOND),
        };
        let span_s = |term, after| {
            let span =
                Span::between(&sample(1, 10, 110), &after, Term(term), ClusterTime(12 * SECOND));
            [span.earliest.0 / SECOND, span.latest.0 / SECOND]
        };
        assert_eq!(span_s(1, sample(1, 15, 115)), [112, 112]);
        assert_eq!(span_s(1, sample(1, 15, 15)), [12, 112], "the clock was set back");
        assert_eq!(span_s(1, sample(2, 15, 117)), [112, 112], "the entry precedes the election");
        assert_eq!(span_s(2, sample(2, 15, 117)), [114, 114], "the entry follows the election");
        assert_eq!(span_s(2, sample(3, 15, 117)), [112, 114], "its leader has left no sample");
        assert_eq!(
            span_s(2, sample(2, 15, 3715)),
            [112, 3712],
            "an outage, or a clock that is ahead"
        );
    }
}
