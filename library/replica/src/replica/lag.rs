//! Detects that a follower hears its leader, but is too far behind to serve requests.
//!
//! Heartbeats pass where entries do not: through an MTU black hole, or through a relay that has no
//! bandwidth to spare. They carry no commit index beyond the follower's own log, so the follower
//! learns the leader's from its probes.

use std::collections::VecDeque;

use tenure_raft::{Index, Time};

/// The maximum number of samples within the limit on the lag.
const MAX_SAMPLES: u64 = 16;

/// The recent commit indexes of this member's leaders.
#[derive(Clone, Default, Debug)]
pub(super) struct LagDetector {
    /// The commit indexes that are not yet overdue, with their times of arrival, oldest first.
    samples: VecDeque<(Time, Index)>,
    /// The last entry that is known to have been committed for longer than the limit.
    overdue_index: Index,
}

impl LagDetector {
    /// Records the leader's commit index, which is overdue after `limit_us` microseconds.
    pub(super) fn on_leader_commit(&mut self, now: Time, commit_index: Index, limit_us: u64) {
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
