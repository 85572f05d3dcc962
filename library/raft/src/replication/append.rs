//! Log replication from the leader's side, for one follower (paper §5.3): what to send, and how to
//! handle its replies.
//!
//! [`Replication`] is a short-lived view of a leader and one of its followers. The other side is in
//! [`following`](crate::replication::following).

use crate::persistence::outbox::Outbox;
use crate::replication::progress::{Gap, Loading, Progress, ProgressState};
use crate::replication::read_ahead::fitting;
use crate::{
    AppendReply, Effect, Entry, EntryId, Index, LogSlice, Message, NodeId, Options, RaftLog, Round,
    Time,
};

/// The replication to one follower.
pub(crate) struct Replication<'a> {
    pub(crate) to: NodeId,
    pub(crate) now: Time,
    pub(crate) options: &'a Options,
    pub(crate) log: &'a RaftLog,
    pub(crate) outbox: &'a mut Outbox,
    pub(crate) progress: &'a mut Progress,
}

impl Replication<'_> {
    pub(crate) fn send(&mut self, message: Message) {
        self.outbox.send(self.log, self.to, message);
    }

    // ---- Sending --------------------------------------------------------------------------------

    /// Sends as much as the follower's window allows.
    pub(crate) fn replicate(&mut self) {
        while self.send_next() {}
        if let ProgressState::Snapshot(_) = self.progress.state {
            self.continue_snapshot();
        }
    }

    /// Sends the next append, if there is anything to send and space in the window. Returns whether
    /// it did.
    fn send_next(&mut self) -> bool {
        let Options { max_inflight_messages, max_inflight_bytes, max_append_bytes, .. } =
            *self.options;
        if !self.progress.may_send(max_inflight_messages, max_inflight_bytes) {
            return false;
        }
        let first = self.progress.next_index;
        let is_streaming = matches!(self.progress.state, ProgressState::Replicate { .. });
        if is_streaming && first > self.log.last_index() {
            return self.send_commit_notice();
        }
        let Some(prev) = self.log.find(first.previous()) else {
            self.progress.become_snapshot(self.now, self.log.snapshot.clone());
            return false;
        };
        let Some(max_bytes) = self.progress.max_append_bytes(max_inflight_bytes, max_append_bytes)
        else {
            self.send_append(prev, Vec::new());
            return true;
        };
        if let ProgressState::Replicate { read_ahead, .. } = &mut self.progress.state
            && !read_ahead.is_empty()
            && let Some(entries) = read_ahead.take(first, max_bytes)
        {
            self.send_append(prev, entries);
            self.read_ahead(max_bytes);
            return true;
        }
        match self.log.recent_slice(first, max_bytes) {
            Some(entries) => self.send_append(prev, entries),
            None if is_streaming => {
                self.read_ahead(max_bytes);
                return false;
            }
            // Nothing needs to be read from the disk before it is known what the follower lacks.
            None => self.send_append(prev, Vec::new()),
        }
        true
    }

    fn send_append(&mut self, prev: EntryId, entries: Vec<Entry>) {
        let slice = LogSlice::parse(prev, entries).expect("entries of one log are contiguous");
        let leader_commit = self.log.commit_index;
        let last = slice.last().index;
        self.progress.sent(self.now, last, slice.size_bytes());
        self.progress.sent_commit = self.progress.sent_commit.max(leader_commit.min(last));
        self.send(Message::AppendEntries { slice, leader_commit });
    }

    /// Sends the commit index by itself. Followers answer clients of their own, and would otherwise
    /// learn only with the next entry or heartbeat what is committed. Returns whether there was
    /// anything new.
    fn send_commit_notice(&mut self) -> bool {
        let commit_index = self.log.commit_index.min(self.progress.match_index);
        let is_news = commit_index > self.progress.sent_commit;
        if is_news {
            self.progress.sent_commit = commit_index;
            self.send(Message::CommitNotice { commit_index });
        }
        is_news
    }

    /// Has the stream's next entries read, unless they are in memory: one append, and twice as much
    /// as is being written.
    fn read_ahead(&mut self, append_bytes: usize) {
        if let ProgressState::Replicate { read_ahead, .. } = &self.progress.state
            && let Some(first) = read_ahead.next_read(self.progress.next_index)
            && self.log.has_dropped(first)
            && self.progress.loading.is_none()
        {
            let persisted = self.log.persisted_index;
            let last = self.log.last_index();
            // What only waits for this follower takes no time of the disk; and a long read may
            // count as a stall.
            let written =
                if persisted == last { last } else { persisted.min(self.log.commit_index) };
            let pending_bytes = self.log.bytes_between(written.next(), last);
            let ahead_bytes = (2 * pending_bytes).min(self.options.max_recent_bytes / 2);
            self.load_entries(first, append_bytes.saturating_add(ahead_bytes));
        }
    }

    fn load_entries(&mut self, first: Index, max_bytes: usize) {
        if self.progress.loading.is_none() {
            self.progress.loading = Some(Loading::Entries { since: self.now });
            let last = self.log.last_index();
            self.outbox.push(Effect::LoadEntries { to: self.to, first, last, max_bytes });
        }
    }

    /// The entries that [`Effect::LoadEntries`] requested have been read. Meanwhile the follower
    /// may need others.
    pub(crate) fn on_entries_loaded(&mut self, entries: Vec<Entry>) {
        self.progress.loading = None;
        let next_index = self.progress.next_index;
        let ProgressState::Replicate { gap, read_ahead, .. } = &mut self.progress.state else {
            return;
        };
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else { return };
        if self.log.matches(last.id)
            && let Some(prev) = self.log.find(first.id.index.previous())
        {
            if prev.index.next() >= next_index {
                read_ahead.extend(next_index, entries);
            } else if let Some(gap) = gap.filter(|gap| gap.filled == prev.index) {
                self.send_into_gap(prev, entries, gap.end);
            }
        }
        // The gap may have had to wait for this read.
        self.continue_gap();
    }

    /// Asks how far the follower has come, with an append without entries.
    fn ask(&mut self) {
        self.progress.asked(self.now);
        match self.log.find(self.progress.next_index.previous()) {
            Some(prev) => self.send_append(prev, Vec::new()),
            // The log no longer contains what the follower may lack.
            None => self.progress.become_snapshot(self.now, self.log.snapshot.clone()),
        }
    }

    // ---- Responses ------------------------------------------------------------------------------

    pub(crate) fn on_append_reply(&mut self, reply: AppendReply) {
        self.progress.last_heard = self.now;
        match reply {
            AppendReply::Accepted { match_index } => self.on_accepted(match_index),
            AppendReply::Rejected { prev, hint } => self.on_rejected(prev, hint),
        }
    }

    fn on_accepted(&mut self, match_index: Index) {
        let last_index = self.log.last_index();
        if match_index > last_index {
            // A follower cannot match more than the leader has.
            return;
        }
        let is_news = self.progress.accept(self.now, match_index);
        self.progress.count_round(self.now, last_index, self.options.election_timeout_us);
        if is_news {
            self.continue_gap();
        }
    }

    /// The follower lacks `prev`. While probing, go back to where the logs can agree;
    /// while streaming, a message may only have been lost or reordered.
    fn on_rejected(&mut self, prev: EntryId, hint: EntryId) {
        self.progress.release();
        // A follower that refuses what is known to match contradicts itself: it is asked again with
        // the next heartbeat, not at once, to avoid an endless loop.
        if prev.index <= self.progress.match_index {
            if let ProgressState::Probe { sent_at } = &mut self.progress.state {
                *sent_at = Some(self.now);
            }
            return;
        }
        let shared = self.log.last_not_after(hint);
        // An entry that both logs have, with all entries before it (the Log Matching Property,
        // paper §5.3).
        let has_hint = shared == Some(hint) && hint.index >= self.progress.match_index;
        let answers_last = prev.index == self.progress.next_index.previous();
        match &self.progress.state {
            // Only an append without entries follows the last entry that was sent. All appends that
            // were sent before it have arrived or are lost.
            ProgressState::Probe { .. } | ProgressState::Replicate { .. }
                if answers_last && has_hint =>
            {
                self.progress.resume_behind(self.now, hint.index);
            }
            ProgressState::Probe { .. } | ProgressState::Replicate { .. } if answers_last => {
                let next_index = shared.map_or(hint.index, |shared| shared.index.next());
                // At least one step back, never below what is known to match.
                self.progress.next_index =
                    next_index.min(prev.index).max(self.progress.match_index.next());
                self.progress.become_probe();
            }
            ProgressState::Replicate { .. } if has_hint => self.on_gap(hint, prev),
            // The reply is out of date.
            ProgressState::Probe { .. }
            | ProgressState::Replicate { .. }
            | ProgressState::Snapshot(_) => {}
        }
    }

    /// Sends again what is missing between the follower's last entry and an out-of-order append,
    /// which the follower has kept. The stream continues meanwhile.
    fn on_gap(&mut self, have: EntryId, kept: EntryId) {
        let next_index = self.progress.next_index;
        let ProgressState::Replicate { gap, .. } = &mut self.progress.state else { return };
        let timeout_us = self.options.heartbeat_interval_us;
        let is_known = gap
            .is_some_and(|gap| have.index < gap.end && self.now.since_us(gap.since) < timeout_us);
        // Entries that this stream has not sent yet are not a gap: the reply is about an earlier
        // stream.
        let end = kept.index.min(next_index.previous());
        if !is_known && have.index < end {
            *gap = Some(Gap { end, filled: have.index, since: self.now });
            self.fill_gap(have, end);
        }
    }

    /// Continues with a gap if everything that was sent to fill it has been answered.
    fn continue_gap(&mut self) {
        if let Some(end) = self.progress.rest_of_gap()
            && let Some(have) = self.log.find(self.progress.match_index)
        {
            self.fill_gap(have, end);
        }
    }

    /// Sends the next piece of a gap that ends at `end`. If it has to be read from the disk, the
    /// stream continues meanwhile. Starting the stream again would repeat what is already in
    /// flight, and each append of the old stream would then cause another gap in the new one.
    fn fill_gap(&mut self, have: EntryId, end: Index) {
        let first = have.index.next();
        let max_bytes = self.options.max_append_bytes;
        if let Some(entries) = self.log.recent_slice(first, max_bytes) {
            self.send_into_gap(have, entries, end);
        } else {
            self.note_gap(have.index, end);
            self.load_entries(first, max_bytes);
        }
    }

    fn send_into_gap(&mut self, have: EntryId, mut entries: Vec<Entry>, end: Index) {
        entries.retain(|entry| entry.id.index <= end);
        entries.truncate(fitting(&entries, self.options.max_append_bytes));
        if let Some(last) = entries.last() {
            self.note_gap(last.id.index, end);
        }
        self.send_append(have, entries);
    }

    fn note_gap(&mut self, filled: Index, end: Index) {
        if let ProgressState::Replicate { gap: Some(gap), .. } = &mut self.progress.state {
            (gap.filled, gap.end) = (filled, end);
        }
    }

    pub(crate) fn on_heartbeat_reply(&mut self, round: Round) {
        let now = self.now;
        self.progress.last_heard = now;
        self.progress.release();
        self.progress.count_round(now, self.log.last_index(), self.options.election_timeout_us);
        self.progress.acked_round = self.progress.acked_round.max(round);
        let is_overdue = self.progress.is_overdue(now, self.options.retransmit_after_us());
        match &mut self.progress.state {
            // The reply may wait for the follower's disk, and rounds for reads can follow each
            // other much faster.
            ProgressState::Probe { sent_at } => {
                let interval_us = self.options.heartbeat_interval_us;
                *sent_at = sent_at.filter(|&sent_at| now.since_us(sent_at) < interval_us);
            }
            // The follower is alive. Without this question, a lost append that was the last one for
            // some time could stay lost.
            ProgressState::Replicate { .. } if is_overdue => self.ask(),
            ProgressState::Snapshot(_) if is_overdue => self.ask_after_snapshot(),
            ProgressState::Replicate { .. } | ProgressState::Snapshot(_) => {}
        }
    }

    // ---- The connection -------------------------------------------------------------------------

    /// The connection to the follower broke.
    pub(crate) fn on_unreachable(&mut self) {
        match &mut self.progress.state {
            ProgressState::Replicate { .. } => self.progress.become_probe(),
            ProgressState::Probe { .. } => {}
            ProgressState::Snapshot(stream) => stream.ask_anew(),
        }
    }

    /// The caller has dropped a message to this follower.
    pub(crate) fn on_not_sent(&mut self, message: &Message) {
        if let Message::AppendEntries { slice, .. } = message {
            self.progress.not_sent_behind(slice.prev().index);
        }
        if let Message::InstallSnapshot { snapshot, chunk } = message {
            self.progress.chunk_not_sent(snapshot.last_included, chunk);
        }
    }
}
