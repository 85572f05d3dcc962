//! Pauses apply while the next entry cannot be applied, because it needs damaged data, or the state
//! that this member imported from etcd was found to be wrong.
//!
//! If the pause lasts, the peers may have discarded the data as obsolete. A snapshot from the
//! leader then takes this member past the entry that it cannot apply.

use tenure_raft::{Index, RoleKind, Time};

use crate::Options;
use crate::replica::shared::Shared;

/// The help that a member needs with an entry that it repeatedly fails to apply.
pub(in crate::replica) enum Remedy {
    /// A follower needs a snapshot that covers this index.
    Snapshot(Index),
    /// A leader needs a successor that can apply the entry at this index.
    OtherLeader(Index),
}

/// The retry state for a committed entry that cannot be applied, for example because it needs
/// damaged data. Apply is paused between the retries.
#[derive(Clone, Default, Debug)]
pub(super) struct Pause {
    /// The time to resume apply; `None` unless apply is paused.
    resume_at: Option<Time>,
    /// The index of the last entry that could not be applied, and the time of its first failure.
    blocked: Option<(Index, Time)>,
}

impl Pause {
    /// Pauses apply because the next entry cannot be applied, and schedules a retry. Returns a
    /// remedy if the failure persists.
    pub(super) fn begin(&mut self, shared: &mut Shared) -> Option<Remedy> {
        let now = shared.now;
        let index = shared.node.log().last_applied().next();
        shared.node.pause_apply(now);
        let since = self.blocked.filter(|&(at, _)| at == index).map_or(now, |(_, since)| since);
        self.blocked = Some((index, since));
        let timeout_us = shared.options.raft.election_timeout_us;
        let is_lasting = now.since_us(since) >= timeout_us;
        self.resume_at = Some(now.after(if is_lasting {
            timeout_us
        } else {
            shared.options.raft.heartbeat_interval_us
        }));
        if shared.node.role() != RoleKind::Leader {
            return is_lasting.then_some(Remedy::Snapshot(index));
        }
        (since < now).then_some(Remedy::OtherLeader(index))
    }

    /// Extends a pause of apply after a snapshot chunk has arrived. If apply resumed now, Raft
    /// might reject the remaining chunks.
    pub(super) fn prolong(&mut self, now: Time, options: &Options) {
        let until = now.after(options.raft.election_timeout_us);
        self.resume_at = self.resume_at.map(|_| until);
    }

    /// Resumes a paused apply if the retry is due, or something has been repaired.
    pub(super) fn end_if_due(&mut self, shared: &mut Shared, is_repaired: bool) {
        if self.resume_at.take_if(|at| is_repaired || *at <= shared.now).is_some() {
            shared.node.resume_apply(shared.now);
        }
    }

    pub(super) fn next_deadline(&self) -> Time {
        self.resume_at.unwrap_or(Time::NEVER)
    }
}
