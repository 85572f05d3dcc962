//! The leader's side of log replication to one follower (paper §5.3): sending appends and handling
//! their replies.
//!
//! [`Replication`] is a short-lived view of a leader and one of its followers. The follower's side
//! is in [`following`](crate::replication::following).

use crate::persistence::outbox::Outbox;
use crate::replication::progress::{Gap, Loading, Progress, ProgressState};
use crate::replication::read_ahead::fitting;
use crate::{
    AppendReply, Effect, Entry, EntryId, Index, LogSlice, Message, NodeId, Options, RaftLog, Round,
    Time,
};

/// The parts of a leader's `Node` that are needed to replicate to one follower, borrowed together.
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

    /// Sends the follower as many appends as flow control allows, or continues its snapshot
    /// transfer.
    pub(crate) fn replicate(&mut self) {
        while self.send_next() {}
        if let ProgressState::Snapshot(_) = self.progress.state {
            self.continue_snapshot();
        }
    }

    /// Sends the follower the next append or `CommitNotice`, if there is one and flow control
    /// allows it. Returns whether a message was sent.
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
            // Probe with an empty append: reading from disk is wasteful until it is known which
            // entries the follower lacks.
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

    /// Sends a CommitNotice if the commit index has advanced for this follower, and returns whether
    /// it did.
    ///
    /// Followers respond to their own clients, and would otherwise learn of a commit only with the
    /// next append or heartbeat.
    fn send_commit_notice(&mut self) -> bool {
        let Progress { match_index, sent_commit, .. } = *self.progress;
        if self.log.commit_index > match_index.max(sent_commit) && self.progress.is_distant {
            // A notice must stop at the match index. An empty append need not, because the follower
            // checks it against its log.
            self.send_append(self.log.last(), Vec::new());
            return true;
        }
        let commit_index = self.log.commit_index.min(self.progress.match_index);
        let is_news = commit_index > self.progress.sent_commit;
        if is_news {
            self.progress.sent_commit = commit_index;
            self.send(Message::CommitNotice { commit_index });
        }
        is_news
    }

    /// Requests a disk read of the follower's next entries, unless they are in memory or a read is
    /// in progress. The read covers `append_bytes` plus up to twice the bytes that the leader is
    /// currently writing, so that the follower catches up faster than the log grows.
    fn read_ahead(&mut self, append_bytes: usize) {
        if let ProgressState::Replicate { read_ahead, .. } = &self.progress.state
            && let Some(first) = read_ahead.next_read(self.progress.next_index)
            && self.log.has_dropped(first)
            && self.progress.loading.is_none()
        {
            let persisted = self.log.persisted_index;
            let last = self.log.last_index();
            // Entries that are durable here and only wait for this follower's acknowledgement cause
            // no disk load, so they are not counted. An oversized read could be taken for a disk
            // stall.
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

    /// Handles the entries that [`Effect::LoadEntries`] requested. Buffers them for the next
    /// appends, or retransmits them at once if the follower has reported them as missing. Drops
    /// them if the follower needs other entries by now.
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
                // The appends that were sent during the read will report the same gap.
                self.progress.retransmits_after(prev.index, prev.index);
                self.send_into_gap(prev, entries, gap.end);
            }
        }
        // Only one read runs at a time, so the read for a gap may have been deferred.
        self.continue_gap();
    }

    /// Probes the follower's progress with an empty append.
    fn probe(&mut self) {
        self.progress.probed(self.now);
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

    /// Handles the rejection of an append whose preceding entry `prev` the follower lacks. `hint`
    /// is the follower's last entry that could match the leader's log.
    ///
    /// If the latest append was rejected, the leader goes back to where the logs can match. If
    /// later appends are in flight, an earlier one may merely have been lost or reordered, so only
    /// the missing entries are retransmitted.
    fn on_rejected(&mut self, prev: EntryId, hint: EntryId) {
        self.progress.release();
        // The follower rejects an entry that it is known to have. Probe again after a heartbeat,
        // not immediately, to avoid an endless loop.
        if prev.index <= self.progress.match_index {
            if let ProgressState::Probe { sent_at } = &mut self.progress.state {
                *sent_at = Some(self.now);
            }
            return;
        }
        let shared = self.log.last_not_after(hint);
        // If the leader has the hinted entry too, both logs match up to it (the Log Matching
        // Property, paper §5.3).
        let has_hint = shared == Some(hint) && hint.index >= self.progress.match_index;
        let responds_to_last = prev.index == self.progress.next_index.previous();
        match &self.progress.state {
            ProgressState::Replicate { .. }
                if has_hint && self.progress.is_duplicate_rejection(hint.index, prev.index) =>
            {
                // Appends still arrive, so a probe would only wait behind them.
                self.progress.on_response(self.now);
            }
            // The rejected append is the latest one: a probe, or an empty append after the last
            // entry sent. All earlier appends have either arrived or been lost.
            ProgressState::Probe { .. } | ProgressState::Replicate { .. }
                if responds_to_last && has_hint =>
            {
                self.progress.resume_after(self.now, hint.index);
            }
            ProgressState::Probe { .. } | ProgressState::Replicate { .. } if responds_to_last => {
                let next_index = shared.map_or(hint.index, |shared| shared.index.next());
                // Go back at least one entry, but never below the match index.
                self.progress.next_index =
                    next_index.min(prev.index).max(self.progress.match_index.next());
                self.progress.become_probe();
            }
            ProgressState::Replicate { .. } if has_hint => self.on_gap(hint, prev),
            // The reply is stale.
            ProgressState::Probe { .. }
            | ProgressState::Replicate { .. }
            | ProgressState::Snapshot(_) => {}
        }
    }

    /// Starts to retransmit the entries that a follower has missed, after a later append reached it
    /// out of order. `have` is the follower's last matching entry, and `kept` is the last missing
    /// one. New entries continue to be sent meanwhile.
    fn on_gap(&mut self, have: EntryId, kept: EntryId) {
        let last_sent = self.progress.next_index.previous();
        let ProgressState::Replicate { gap, .. } = &mut self.progress.state else { return };
        // The follower has buffered the appends behind a known gap.
        let end = gap.filter(|gap| have.index < gap.end).map_or(kept.index, |gap| gap.end);
        // Entries that this stream has not sent yet are not part of a gap: the reply then refers to
        // an earlier stream.
        let end = end.min(last_sent);
        if have.index < end {
            *gap = Some(Gap { end, filled: have.index });
            self.fill_gap(have, end);
        }
    }

    /// Retransmits the next batch of the entries that the follower has reported as missing, once it
    /// has acknowledged the previous batch.
    fn continue_gap(&mut self) {
        if let Some(end) = self.progress.rest_of_gap()
            && let Some(have) = self.log.find(self.progress.match_index)
        {
            self.fill_gap(have, end);
        }
    }

    /// Retransmits one append's worth of the entries that the follower is missing: those after
    /// `have`, up to index `end`. Reads them from disk first if necessary. New entries continue to
    /// be sent meanwhile.
    ///
    /// Resending everything after `have` instead would duplicate the appends in flight, and each of
    /// the old appends would then be reported as another gap.
    fn fill_gap(&mut self, have: EntryId, end: Index) {
        self.progress.on_response(self.now);
        self.progress.retransmits_after(have.index, have.index);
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
            *gap = Gap { end, filled };
        }
    }

    pub(crate) fn on_heartbeat_reply(&mut self, round: Round, durable_index: Option<Index>) {
        let now = self.now;
        self.progress.last_heard = now;
        self.progress.release();
        self.progress.count_round(now, self.log.last_index(), self.options.election_timeout_us);
        if round >= self.progress.acked_round {
            self.progress.acked_round = round;
            self.progress.durable_at_round = durable_index;
        }
        let is_overdue = self.progress.is_overdue(now, self.options.retransmit_after_us());
        match &mut self.progress.state {
            // Repeat a probe at most once per heartbeat interval: its reply may be waiting for the
            // follower's disk, and heartbeat rounds for reads can be much more frequent.
            ProgressState::Probe { sent_at } => {
                let interval_us = self.options.heartbeat_interval_us;
                *sent_at = sent_at.filter(|&sent_at| now.since_us(sent_at) < interval_us);
            }
            // The follower is alive, but has not acknowledged its appends. Without this probe, the
            // loss of the last append before an idle period would go unnoticed.
            ProgressState::Replicate { .. } if is_overdue => self.probe(),
            ProgressState::Snapshot(_) if is_overdue => self.probe_snapshot(),
            ProgressState::Replicate { .. } | ProgressState::Snapshot(_) => {}
        }
    }

    // ---- The connection -------------------------------------------------------------------------

    /// Handles a broken connection to the follower. Messages in flight are probably lost, so the
    /// leader probes before it sends more.
    pub(crate) fn on_unreachable(&mut self) {
        match &mut self.progress.state {
            ProgressState::Replicate { .. } => self.progress.become_probe(),
            ProgressState::Probe { .. } => {}
            ProgressState::Snapshot(stream) => stream.on_unreachable(),
        }
    }

    /// Handles a message to this follower that the caller dropped. Pauses sending, and rewinds so
    /// that the entries or the chunk are sent again.
    pub(crate) fn on_not_sent(&mut self, message: &Message) {
        if let Message::AppendEntries { slice, .. } = message {
            self.progress.not_sent_after(slice.prev().index);
        }
        if let Message::InstallSnapshot { snapshot, chunk } = message {
            self.progress.chunk_not_sent(snapshot.last_included, chunk);
        }
    }
}
