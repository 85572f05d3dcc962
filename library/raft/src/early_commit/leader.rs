//! The leader's part of early commit: announcing how far its log is durable.

use crate::quorum::quorum_value;
use crate::replication::leading::Leading;
use crate::replication::progress::Progress;
use crate::{Index, Message, Node, Quorum, Round, Time};

impl Node {
    /// Sets whether this server, while it leads, lets its followers commit entries and confirm
    /// reads by counting a quorum themselves. The default is `false`, and the setting may change at
    /// any time.
    ///
    /// With three voters, a write or a linearizable read at a follower then takes one round trip
    /// instead of two. The price is more messages, and that a read may wait for a follower's
    /// disk while another one is down. So enable it where a round trip takes longer than an fsync.
    pub fn set_early_commit(&mut self, now: Time, is_enabled: bool) {
        if self.has_early_commit != is_enabled {
            self.observe(now);
            self.has_early_commit = is_enabled;
        }
    }

    /// Whether [early commit](Node::set_early_commit) is enabled.
    pub fn has_early_commit(&self) -> bool {
        self.has_early_commit
    }
}

impl Leading<'_> {
    /// Announces the uncommitted entries that have become durable on this leader.
    pub(crate) fn announce_durable(&mut self) {
        let durable = self.log.persisted_index;
        let known = self.max_commit_index();
        if !self.has_early_commit || durable <= known {
            return;
        }
        // Reads wait for the announced entries. They should not wait for the new quorum of a change
        // of members, for a follower to catch up, or for a queue on a slow link.
        if self.log.configuration_index() > self.log.commit_index {
            return;
        }
        let sent = self.leader.reached_by_quorum(
            self.configuration(),
            self.id,
            durable,
            Progress::expected_index,
        );
        let index = durable.min(sent);
        if index > known {
            self.leader.announced_index = index;
            self.broadcast_announcement();
        }
    }

    /// Sends the announced index to all followers. The leader repeats it at each heartbeat
    /// interval, so that the followers of an idle cluster know that early commit is enabled.
    pub(crate) fn broadcast_announcement(&mut self) {
        let index = self.leader.announced_index;
        for &id in self.leader.progress.keys() {
            self.outbox.send(self.log, id, Message::DurableNotice { index });
        }
    }

    /// The highest index that any server may have committed in this term. An announcement cannot be
    /// withdrawn, so it counts even after early commit is disabled.
    pub(crate) fn max_commit_index(&self) -> Index {
        self.log.commit_index.max(self.leader.announced_index)
    }

    /// Whether the followers' replies prove that, when the heartbeat `round` began, no server had
    /// committed an entry that this leader has not committed by now.
    ///
    /// A follower commits only what a quorum has stored. So an entry was not committed if every
    /// quorum has a voter that lacked the entry when it acknowledged the round.
    pub(crate) fn rules_out_early_commits(&self, round: Round) -> bool {
        // Followers that lack an uncommitted configuration count other quorums.
        if self.log.configuration_index() > self.log.commit_index {
            return false;
        }
        let may_be_ahead = |voter| {
            let reply = self.leader.progress.get(&voter).filter(|it| it.acked_round >= round);
            reply.and_then(|it| it.durable_at_round).is_none_or(|it| it > self.log.commit_index)
        };
        !quorum_value(self.configuration(), Quorum::Commit, may_be_ahead)
    }
}
