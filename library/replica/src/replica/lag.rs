//! Detects that a follower hears its leader, but is too far behind to serve requests.
//!
//! Heartbeats pass where entries do not: through an MTU black hole, or through a relay that has no
//! bandwidth to spare. They carry no commit index beyond the follower's own log, so the follower
//! learns the leader's from its probes.
//!
//! A follower that makes progress is given the request timeout, after which its clients have
//! nothing to lose. A stuck one is reported sooner, because lease renewals get no response there.

use std::collections::VecDeque;

use tenure_raft::{Index, Time};

use crate::Options;

/// The maximum number of samples within the limit on the lag.
const MAX_SAMPLES: u64 = 16;

/// The recent commit indexes of this member's leaders.
#[derive(Clone, Default, Debug)]
pub(super) struct LagDetector {
    /// The commit indexes that are not yet overdue, with their times of arrival, oldest first.
    samples: VecDeque<(Time, Index)>,
    /// The first committed entry that this member lacked at the last probe, and since when.
    missing: Option<(Index, Time)>,
    /// The last entry that this member should have by now.
    overdue_index: Index,
}

impl LagDetector {
    /// Records the leader's `commit_index`, at a time when this member's is `own_index`.
    pub(super) fn on_leader_commit(
        &mut self,
        now: Time,
        options: &Options,
        commit_index: Index,
        own_index: Index,
    ) {
        self.missing.take_if(|(index, _)| *index <= own_index);
        if own_index < commit_index {
            let (index, since) = *self.missing.get_or_insert((own_index.next(), now));
            if now.since_us(since) >= options.raft.election_timeout_us / 2 {
                self.overdue_index = self.overdue_index.max(index);
            }
        }
        let limit_us = options.request_timeout_us;
        while let Some(&(at, index)) = self.samples.front()
            && now.since_us(at) >= limit_us
        {
            self.overdue_index = self.overdue_index.max(index);
            self.samples.pop_front();
        }
        if self.samples.back().is_none_or(|&(at, _)| now.since_us(at) > limit_us / MAX_SAMPLES) {
            self.samples.push_back((now, commit_index));
        }
    }

    /// Whether a member with this commit index lacks an overdue entry.
    pub(super) fn is_lagging(&self, commit_index: Index) -> bool {
        commit_index < self.overdue_index
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the second in which a follower is first reported, if the leader commits ten entries
    /// a second and the follower `rate`.
    fn reported_at(rate: u64) -> Option<u64> {
        let options = Options { request_timeout_us: 7_000_000, ..Options::default() };
        let mut detector = LagDetector::default();
        (1..60).find(|&second| {
            let own_index = Index(rate * (second - 1));
            detector.on_leader_commit(
                Time(second * 1_000_000),
                &options,
                Index(10 * second),
                own_index,
            );
            detector.is_lagging(own_index)
        })
    }

    #[test]
    fn a_stuck_follower_is_reported_at_once_and_a_slow_one_after_the_request_timeout() {
        assert_eq!([0, 5, 10].map(reported_at), [Some(2), Some(14), None]);
    }
}
