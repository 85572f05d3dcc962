//! The follower's side of log replication: AppendEntries, heartbeats and the commit index (paper
//! §5.3).
//!
//! [`Following`] is a short-lived view of a server that has just received a message from the leader
//! of its term. It contains only the state that such a message may change. The leader's side is in
//! [`replication`](crate::replication::append).

use crate::cluster_clock::ClusterClock;
use crate::log::Splice;
use crate::persistence::outbox::Outbox;
use crate::role::Follower;
use crate::{
    AppendReply, ClusterTime, EntryId, Event, Index, LogSlice, Message, NodeId, Options, RaftLog,
    Round,
};

/// A borrowed view of a follower's state, for handling one message from its leader.
pub(crate) struct Following<'a> {
    pub(crate) leader_id: NodeId,
    pub(crate) options: &'a Options,
    pub(crate) clock: &'a mut ClusterClock,
    pub(crate) log: &'a mut RaftLog,
    pub(crate) outbox: &'a mut Outbox,
    pub(crate) follower: &'a mut Follower,
    /// Whether a snapshot is being installed. The log must not change until the installation
    /// completes.
    pub(crate) is_installing: bool,
}

impl Following<'_> {
    fn send(&mut self, message: Message) {
        self.outbox.send(self.log, self.leader_id, message);
    }

    pub(crate) fn on_append_entries(&mut self, slice: LogSlice, leader_commit: Index) {
        if self.is_installing {
            // The leader sent the snapshot, and continues after it is installed.
            return;
        }
        if slice.last().term > self.outbox.current_term() {
            // A leader has no entries of a later term than its own: this message is not from a
            // leader.
            return;
        }
        let is_behind = self.log.last_applied < self.log.commit_index;
        if is_behind
            && self.log.recent_bytes() > self.options.max_backlog_bytes
            && slice.last() != slice.prev()
        {
            // Backpressure: drop the append like a lost message. The leader probes after a timeout,
            // and sends the entries again.
            return;
        }
        // Up to our commit index the leader's log agrees with ours (Leader Completeness, paper
        // §5.4.3), even where it is compacted here.
        let Some(slice) = slice.above(self.log.id_at(self.log.commit_index)) else { return };
        self.clock.observe(self.outbox.current_term(), slice.last_time());
        // The leader's messages may arrive in any order, so keep the highest commit index.
        self.follower.leader_commit = self.follower.leader_commit.max(leader_commit);
        let prev = slice.prev();
        if prev.index > self.log.last_index() {
            self.follower.out_of_order.keep(slice, self.options.max_out_of_order_bytes);
            self.reject(prev);
            return;
        }
        let Some(verified) = self.splice(slice) else {
            self.reject(prev);
            return;
        };
        let verified = self.splice_out_of_order(verified);
        // Commit only up to the verified index, not to our last index: later entries may be from an
        // old leader (paper figure 2, AppendEntries 5: "index of last new entry").
        follow_commit(self.log, self.outbox, self.follower.leader_commit.min(verified));
        self.send(Message::AppendEntriesReply(AppendReply::Accepted { match_index: verified }));
    }

    /// Merges the slice into the log, and emits events for any truncation or new configuration.
    /// Returns the slice's last index, or `None` if the log rejects the slice.
    fn splice(&mut self, slice: LogSlice) -> Option<Index> {
        let last = slice.last().index;
        let Splice::Done { truncated, reconfigured } = self.log.splice(slice) else { return None };
        if let Some(first) = truncated {
            self.outbox.on_truncated(first.previous());
            self.outbox.event(Event::Truncated { first, last: self.log.id_at(first.previous()) });
        }
        if reconfigured {
            let configuration = Box::new(self.log.configuration().clone());
            self.outbox.event(Event::ConfigurationChanged { configuration });
        }
        Some(last)
    }

    /// Appends the buffered out-of-order appends that now connect to the log. `verified` is the
    /// last index known to match the leader's log, and its new value is returned. Each append is
    /// validated as usual, and ignored if it contradicts the committed log.
    fn splice_out_of_order(&mut self, mut verified: Index) -> Index {
        while let Some(slice) = self.follower.out_of_order.take_up_to(verified) {
            let committed = self.log.id_at(self.log.commit_index);
            if let Some(last) = slice.above(committed).and_then(|slice| self.splice(slice)) {
                verified = verified.max(last);
            }
        }
        verified
    }

    fn reject(&mut self, prev: EntryId) {
        let hint = self.log.last_not_after(prev).unwrap_or(self.log.start());
        self.outbox.event(Event::AppendRejected { prev });
        self.send(Message::AppendEntriesReply(AppendReply::Rejected { prev, hint }));
    }

    pub(crate) fn on_heartbeat(&mut self, commit_index: Index, round: Round, time: ClusterTime) {
        self.clock.observe(self.outbox.current_term(), time);
        self.on_commit_notice(commit_index);
        let announced = self.follower.early_commit.durable.get(&self.leader_id);
        let is_awaited = announced.is_some_and(|&index| index > self.log.commit_index);
        let durable_index = (is_awaited && !self.is_installing).then_some(self.log.persisted_index);
        self.send(Message::HeartbeatReply { round, durable_index });
    }

    pub(crate) fn on_commit_notice(&mut self, commit_index: Index) {
        if !self.is_installing {
            follow_commit(self.log, self.outbox, commit_index.min(self.log.last_index()));
        }
    }
}

/// Advances a follower's commit index to `index`. A lower index, from a delayed message, is
/// ignored.
pub(crate) fn follow_commit(log: &mut RaftLog, outbox: &mut Outbox, index: Index) {
    if index > log.commit_index {
        let commit = log.commit_to(index);
        outbox.event(Event::CommitAdvanced { commit });
    }
}
