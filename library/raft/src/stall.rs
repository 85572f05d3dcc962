//! A leader whose disk or whose quorum makes no progress.
//!
//! A leader with a stalled disk keeps sending heartbeats, and so keeps its followers from electing
//! a better one. But no fixed time tells a stalled disk from a slow one, and if all disks are slow,
//! an election only adds an outage. So the leader compares its disk with those of its followers.

use crate::quorum::quorum_value;
use crate::replication::progress::Progress;
use crate::role::{Leader, Role};
use crate::{Node, NodeId, Quorum, Time};

/// The factor by which a write must be slower than its reference to count as stalled. Equal disks
/// differ by a factor of two, because a write may wait for the sync of the one before it.
const STALL_FACTOR: u64 = 3;
/// The time for which an entry can be uncommitted before the cluster clock stops, in minimum
/// election timeouts.
const CLOCK_TIMEOUTS: u64 = 20;

impl Node {
    /// Keeps a leader from stepping down for its pending disk write during the next `duration_us`
    /// microseconds. Does nothing in other roles.
    ///
    /// The followers commit entries without the leader's disk. So call this while no follower could
    /// lead as well, for a reason that Raft does not know, such as its bandwidth.
    pub fn tolerate_stalled_write(&mut self, now: Time, duration_us: u64) {
        self.observe(now);
        if let Role::Leader(leader) = &mut self.role {
            leader.disk.tolerated_until = self.now.after(duration_us);
        }
    }

    /// Whether a disk write has been pending for at least `disk_stall_timeout_us`. If so,
    /// campaigning is pointless, because this server could not persist its own vote.
    pub(crate) fn is_disk_stalled(&self) -> bool {
        let stalled_at = |since: Time| since.after(self.options.disk_stall_timeout_us);
        self.outbox.oldest_write().is_some_and(|write| stalled_at(write.since) <= self.now)
    }

    /// As the leader, sets the deadline of its oldest write once the followers have overtaken it.
    pub(crate) fn compare_disks(&mut self) {
        let (Role::Leader(leader), Some(write)) = (&mut self.role, self.outbox.oldest_write())
        else {
            return;
        };
        let has_stored =
            |id| leader.progress.get(&id).is_some_and(|it| it.match_index >= write.claim);
        let is_overtaken = [Quorum::Election, Quorum::Commit]
            .into_iter()
            .all(|quorum| quorum_value(self.log.configuration(), quorum, has_stored));
        if is_overtaken {
            let limit_us = STALL_FACTOR.saturating_mul(self.now.since_us(write.since));
            let deadline = write.since.after(limit_us.max(self.options.disk_stall_timeout_us));
            leader.disk.write_deadline = leader.disk.write_deadline.min(deadline);
        }
    }

    /// Returns the time at which the leader's oldest pending write or log read counts as stalled.
    ///
    /// Reads count because a leader that cannot read its log cannot bring followers up to date,
    /// which can block commits even if the leader has nothing to write. Reads for a read replica
    /// block none, so the caller may postpone them.
    pub(crate) fn disk_deadline(&self, leader: &Leader) -> Time {
        let urgent_since = |(&id, progress): (&NodeId, &Progress)| {
            progress.loading_since().filter(|_| !self.configuration().is_read_replica(id))
        };
        // A read may wait behind two writes.
        let limit_us = STALL_FACTOR.saturating_mul(leader.disk.write_us);
        let limit_us = limit_us.max(self.options.disk_stall_timeout_us);
        let reading = leader.progress.iter().filter_map(urgent_since).min();
        let write_deadline = leader.disk.write_deadline.max(leader.disk.tolerated_until);
        reading.map_or(Time::NEVER, |since| since.after(limit_us)).min(write_deadline)
    }

    /// As the leader, stops the cluster clock while nothing is committed, and restarts it
    /// afterwards. Clients cannot renew their leases in that time, so none must expire.
    pub(crate) fn regulate_clock(&mut self) {
        let limit_us = CLOCK_TIMEOUTS.saturating_mul(self.options.election_timeout_us);
        if self.commit_delay_us(self.now) >= limit_us {
            self.clock.stop(self.now);
        } else {
            self.clock.resume(self.now);
        }
    }
}
