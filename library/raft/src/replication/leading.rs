//! The leader's operations: appending entries, sending heartbeats and advancing the commit index
//! (paper §5.3, §5.4.2).
//!
//! [`Leading`] is a short-lived view of the state that a leader may change. It exists only on a
//! leader, so its methods cannot be called in other roles. [`membership`](crate::membership),
//! [`read_index`](crate::read::read_index) and [`transfer`](crate::transfer) add further methods.

use std::cmp::Reverse;

use crate::persistence::outbox::Outbox;
use crate::replication::append::Replication;
use crate::role::Leader;
use crate::{
    ClusterTime, Configuration, Entry, EntryId, Event, Index, Message, NodeId, Options, Payload,
    RaftLog, Round, Time,
};

/// The parts of a `Node` that a leader works with, borrowed together. Exists only while the node is
/// the leader.
pub(crate) struct Leading<'a> {
    pub(crate) id: NodeId,
    pub(crate) now: Time,
    /// The current cluster time, for new entries and heartbeats.
    pub(crate) time: ClusterTime,
    pub(crate) options: &'a Options,
    /// Whether followers may [commit early](crate::early_commit).
    pub(crate) has_early_commit: bool,
    pub(crate) log: &'a mut RaftLog,
    pub(crate) outbox: &'a mut Outbox,
    pub(crate) leader: &'a mut Leader,
}

impl<'a> Leading<'a> {
    /// Returns the state that is needed to replicate to follower `id`, or `None` if there is no
    /// such follower.
    pub(crate) fn follower(self, id: NodeId) -> Option<Replication<'a>> {
        let Leading { now, options, log, outbox, leader, .. } = self;
        let progress = leader.progress.get_mut(&id)?;
        Some(Replication { to: id, now, options, log, outbox, progress })
    }

    /// Handles a follower's response to a heartbeat.
    pub(crate) fn on_heartbeat_reply(self, from: NodeId, round: Round, durable: Option<Index>) {
        // Ignore a round that has not begun: this leader cannot have sent it, and it must not
        // confirm reads.
        if round <= self.leader.reads.round()
            && let Some(mut replication) = self.follower(from)
        {
            replication.on_heartbeat_reply(round, durable);
        }
    }
}

impl Leading<'_> {
    pub(crate) fn send(&mut self, to: NodeId, message: Message) {
        self.outbox.send(self.log, to, message);
    }

    pub(crate) fn configuration(&self) -> &Configuration {
        self.log.configuration()
    }

    /// Appends a new entry with the current term and cluster time, and returns its id. All entries
    /// are created here. A leader never overwrites or deletes its own entries (paper §5.3).
    pub(crate) fn append(&mut self, payload: Payload) -> EntryId {
        let id = EntryId { term: self.outbox.current_term(), index: self.log.last_index().next() };
        let entry = Entry { id, time: self.time, payload };
        self.leader.uncommitted_bytes += entry.size_bytes();
        self.log.append(entry);
        id
    }

    /// Fires the leader's timers: aborts an overdue leadership transfer, and sends heartbeats if
    /// they are due.
    pub(crate) fn on_time(&mut self) {
        self.abort_late_transfer();
        if self.leader.heartbeat_deadline <= self.now {
            self.leader.heartbeat_deadline = self.now.after(self.options.heartbeat_interval_us);
            self.broadcast_heartbeat();
            self.find_distant_followers();
            if self.has_early_commit {
                self.broadcast_announcement();
            }
        }
    }

    /// Marks the followers whose acknowledgements arrive well after those of a quorum.
    fn find_distant_followers(&mut self) {
        let Some(margin_us) = self.options.distant_follower_us else { return };
        let Reverse(quorum_us) =
            self.leader.reached_by_quorum(self.configuration(), self.id, Reverse(0), |follower| {
                Reverse(follower.flow.round_trip_us())
            });
        for follower in self.leader.progress.values_mut() {
            follower.is_distant =
                follower.flow.round_trip_us() >= quorum_us.saturating_add(margin_us);
        }
    }

    /// Sends a heartbeat to every follower.
    ///
    /// The commit index in each heartbeat is capped at the follower's match index: a heartbeat can
    /// overtake appends, and carries no entry id against which the follower could check its log.
    pub(crate) fn broadcast_heartbeat(&mut self) {
        let round = self.leader.reads.round();
        for (&id, progress) in &mut self.leader.progress {
            let commit_index = self.log.commit_index.min(progress.match_index);
            progress.sent_commit = progress.sent_commit.max(commit_index);
            self.outbox.send(
                self.log,
                id,
                Message::Heartbeat { commit_index, round, time: self.time },
            );
        }
    }

    /// Sends every follower as many entries as flow control allows.
    pub(crate) fn replicate(&mut self) {
        for (&to, progress) in &mut self.leader.progress {
            let now = self.now;
            let options = self.options;
            let log = &*self.log;
            let outbox = &mut *self.outbox;
            Replication { to, now, options, log, outbox, progress }.replicate();
        }
    }

    /// Advances the commit index to the highest entry that is durable on a quorum. The leader
    /// itself counts only up to its persisted index.
    pub(crate) fn advance_commit_index(&mut self) {
        if self.log.commit_index == self.log.last_index() {
            return;
        }
        let own = self.log.persisted_index;
        let replicated =
            self.leader.reached_by_quorum(self.log.configuration(), self.id, own, |follower| {
                follower.match_index
            });
        // Only entries of the current term are committed by counting replicas; earlier entries are
        // committed with them (paper §5.4.2, figure 8).
        let is_of_own_term = self.log.term_at(replicated) == Some(self.outbox.current_term());
        if replicated > self.log.commit_index && is_of_own_term {
            self.leader.uncommitted_bytes -=
                self.log.bytes_between(self.log.commit_index.next(), replicated);
            let commit = self.log.commit_to(replicated);
            self.outbox.event(Event::CommitAdvanced { commit });
        }
    }
}
