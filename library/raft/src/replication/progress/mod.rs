//! The leader's replication state for one follower: its progress, and the messages in flight.
//!
//! ```text
//!            accepted                       snapshot needed
//!   Probe ──────────────▶ Replicate    any ────────────────▶ Snapshot
//!     ▲  rejected, lost,      │                                 │
//!     └───── unreachable ─────┘◀──────────── installed ─────────┘
//! ```
//!
//! `Probe` searches for the point where the logs match, one message at a time. `Replicate`
//! pipelines appends, within a window of messages and bytes. `Snapshot` sends a snapshot in chunks,
//! within the same window.
//!
//! An old unacknowledged append is not necessarily lost: on a slow link each append queues behind
//! the earlier ones, and retransmission would only lengthen the queue. Loss is suspected only if
//! the follower responds to no append at all for a while. The leader then probes with an empty
//! append, and the reply shows which entries to retransmit.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use crate::replication::flow::{Flow, Sample};
use crate::replication::read_ahead::ReadAhead;
use crate::snapshot::stream::SnapshotStream;
use crate::{EntryId, Index, Round, Snapshot, SnapshotChunk, Time};

/// The maximum number of times that the retransmission timeout is doubled.
const MAX_BACKOFF_DOUBLINGS: u32 = 5;

/// An append that has been sent but not yet acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Inflight {
    last: Index,
    bytes: usize,
    sample: Sample,
}

/// The appends in flight to one follower.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) struct Inflights {
    appends: VecDeque<Inflight>,
    bytes: usize,
}

impl Inflights {
    fn push(&mut self, last: Index, bytes: usize, sample: Sample) {
        self.appends.push_back(Inflight { last, bytes, sample });
        self.bytes += bytes;
    }

    /// Removes the appends up to `index`, which have been acknowledged. Returns their total size
    /// and the flow control `Sample` taken when the newest one was sent, or `None` if there were
    /// none.
    fn free_through(&mut self, index: Index) -> Option<(usize, Sample)> {
        let mut freed = None;
        while let Some(append) = self.appends.pop_front_if(|append| append.last <= index) {
            self.bytes -= append.bytes;
            let bytes = freed.map_or(0, |(bytes, _)| bytes);
            freed = Some((bytes + append.bytes, append.sample));
        }
        freed
    }

    /// Removes the appends that end after `index`, because they are no longer in flight.
    fn forget_after(&mut self, index: Index) {
        while let Some(append) = self.appends.pop_back_if(|append| append.last > index) {
            self.bytes -= append.bytes;
        }
    }

    fn oldest_sent_at(&self) -> Option<Time> {
        self.appends.front().map(|append| append.sample.sent_at())
    }
}

/// A range of entries that a follower is missing although a later append has reached it. The leader
/// retransmits this range.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Gap {
    /// The index of the last missing entry.
    pub(crate) end: Index,
    /// The index up to which the missing entries have been retransmitted.
    pub(crate) filled: Index,
}

/// The latest retransmission to a follower. Each append that was queued ahead of it reports the
/// same loss again, for as long as the link's queue lasts.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Retransmission {
    /// The index before the first retransmitted entry.
    after: Index,
    /// The `prev` indexes of the appends that may be queued ahead of it. The range ends at the
    /// highest index that had been sent (`recover` in RFC 6582).
    queued: RangeInclusive<Index>,
}

/// The mode in which the leader replicates to a follower.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum ProgressState {
    /// The leader searches for the point where the logs match, with one append at a time.
    Probe {
        /// The send time of the probe in flight, if any. The next probe waits for its reply, or for
        /// a heartbeat response at least one heartbeat interval later.
        sent_at: Option<Time>,
    },
    /// The leader pipelines appends, without waiting for each acknowledgement.
    Replicate {
        inflights: Inflights,
        /// The range of entries that the follower most recently reported as missing, and how far
        /// their retransmission has got.
        gap: Option<Gap>,
        /// The time at which the leader last sent an empty append to ask for the follower's
        /// progress. Initially the time of entering the `Replicate` state.
        asked_at: Time,
        read_ahead: ReadAhead,
    },
    /// The leader is sending a snapshot to the follower.
    Snapshot(SnapshotStream),
}

/// A disk read that the leader has requested for a follower.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Loading {
    /// A read of log entries, requested at the time `since`.
    Entries { since: Time },
    /// A read of a snapshot chunk. Unlike a read of log entries, it is not timed to detect a
    /// stalled disk: it may be slow only because another snapshot is being written.
    Chunk,
}

/// The leader's replication state for one follower.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Progress {
    /// The highest index known to be durable on the follower and to match the leader's log
    /// (`matchIndex`).
    pub(crate) match_index: Index,
    /// The index of the next entry to send (`nextIndex`).
    pub(crate) next_index: Index,
    pub(crate) state: ProgressState,
    /// The highest commit index that has been sent to the follower.
    pub(crate) sent_commit: Index,
    /// The time of the follower's last response in this term. Initially the time at which
    /// replication to it began.
    pub(crate) last_heard: Time,
    /// The latest heartbeat round that the follower has acknowledged.
    pub(crate) acked_round: Round,
    /// The follower's last durable index when it acknowledged that round, if it has reported one.
    pub(crate) durable_at_round: Option<Index>,
    /// The disk read that is in progress for the follower, if any.
    pub(crate) loading: Option<Loading>,
    /// The estimated delivery rate and round-trip time, which determine how many bytes may be in
    /// flight to the follower.
    pub(crate) flow: Flow,
    /// Whether the follower is [distant](crate::Options::distant_follower_us).
    pub(crate) is_distant: bool,
    /// The time at which the follower last responded to an append or a snapshot chunk. The
    /// retransmission timeout counts from here at the earliest.
    responded_at: Time,
    /// The number of consecutive probes without a response, capped at
    /// `MAX_BACKOFF_DOUBLINGS`. Each doubles the retransmission timeout.
    retries: u32,
    /// The highest index that this leader has sent to the follower. Initially the index before
    /// `next_index`.
    sent_index: Index,
    retransmission: Option<Retransmission>,
    /// Whether sending is paused until the follower's next response, because the transport's queue
    /// to the follower is full or a snapshot chunk could not be read.
    is_held: bool,
    /// The index that the follower must reach to finish its current catch-up round (thesis §4.2.1):
    /// the leader's last index when the round began.
    round_end: Index,
    round_began: Time,
    /// Whether the follower finished its last catch-up round (thesis §4.2.1) within an election
    /// timeout, or was fully up to date at the end of that round.
    was_in_time: bool,
}

impl Progress {
    /// Creates the progress of a follower about which nothing is known yet. A new leader passes the
    /// index after its last entry as `next_index` (paper §5.3).
    pub(crate) fn new(now: Time, next_index: Index) -> Progress {
        Progress {
            match_index: Index(0),
            next_index,
            state: ProgressState::Probe { sent_at: None },
            sent_commit: Index(0),
            last_heard: now,
            acked_round: Round(0),
            durable_at_round: None,
            loading: None,
            flow: Flow::default(),
            is_distant: false,
            responded_at: now,
            retries: 0,
            sent_index: next_index.previous(),
            retransmission: None,
            is_held: false,
            round_end: next_index.previous(),
            round_began: now,
            was_in_time: false,
        }
    }

    /// Tracks whether the follower is catching up, in rounds (thesis §4.2.1). A round ends when the
    /// follower has all entries that the leader had when the round began. If the current round has
    /// ended, records whether it took at most `limit_us`, and starts the next one.
    pub(crate) fn count_round(&mut self, now: Time, last_index: Index, limit_us: u64) {
        if self.match_index >= self.round_end {
            let has_everything = self.match_index >= last_index;
            self.was_in_time = has_everything || now.since_us(self.round_began) <= limit_us;
            self.round_end = last_index;
            self.round_began = now;
        }
    }

    /// Whether the follower has acknowledged an entry in this term, and has responded within the
    /// last `limit_us` microseconds.
    pub(crate) fn has_responded_within(&self, now: Time, limit_us: u64) -> bool {
        self.match_index > Index(0) && now.since_us(self.last_heard) < limit_us
    }

    /// The last index that the follower has acknowledged, or is expected to acknowledge soon.
    pub(crate) fn expected_index(&self) -> Index {
        let is_streaming = matches!(
            &self.state,
            ProgressState::Replicate { inflights, .. } if self.flow.delivers_soon(inflights.bytes)
        );
        if is_streaming { self.next_index.previous() } else { self.match_index }
    }

    /// The start time of the pending read of log entries for the follower, if there is one.
    pub(crate) fn loading_since(&self) -> Option<Time> {
        match self.loading {
            Some(Loading::Entries { since }) => Some(since),
            Some(Loading::Chunk) | None => None,
        }
    }

    /// Whether the follower has caught up with the leader, judged by rounds of replication as in
    /// thesis §4.2.1: it finished the last round in time, and the current round has not yet
    /// exceeded `limit_us`.
    pub(crate) fn is_caught_up(&self, now: Time, limit_us: u64) -> bool {
        self.was_in_time && now.since_us(self.round_began) <= limit_us
    }

    /// Records that the follower's log durably matches up to `index`, and returns whether the match
    /// index advanced. A delayed reply never decreases an index.
    pub(crate) fn accept(&mut self, now: Time, index: Index) -> bool {
        let changed = index > self.match_index;
        self.match_index = self.match_index.max(index);
        self.is_held = false;
        match &mut self.state {
            // A reply to an append from before the probe says nothing about later appends.
            ProgressState::Probe { .. } if index.next() < self.next_index => {}
            ProgressState::Probe { .. } => self.become_replicate(now),
            ProgressState::Replicate { inflights, .. } => {
                if let Some((bytes, newest)) = inflights.free_through(index) {
                    self.flow.delivered(now, bytes, newest);
                    self.on_response(now);
                }
            }
            ProgressState::Snapshot(stream) if index >= stream.snapshot.last_included.index => {
                self.next_index = self.match_index.next();
                self.become_replicate(now);
            }
            ProgressState::Snapshot(_) => {}
        }
        self.next_index = self.next_index.max(self.match_index.next());
        changed
    }

    /// Restarts the retransmission timeout and resets its backoff.
    pub(crate) fn on_response(&mut self, now: Time) {
        self.responded_at = now;
        self.retries = 0;
    }

    /// Switches to the `Probe` state. `next_index` is not rewound, because the appends already sent
    /// may have arrived.
    pub(crate) fn become_probe(&mut self) {
        self.state = ProgressState::Probe { sent_at: None };
    }

    /// Switches to the `Replicate` state, and resumes sending entries after `index`. The follower's
    /// log must match up to `index`, and no later append may be in flight.
    pub(crate) fn resume_after(&mut self, now: Time, index: Index) {
        self.retransmits_after(index, self.next_index.previous());
        self.next_index = index.max(self.match_index).next();
        self.become_replicate(now);
    }

    /// Records that the entries after `index` are being sent again. The earlier appends with the
    /// entries up to `settled` have either arrived or been lost.
    pub(crate) fn retransmits_after(&mut self, index: Index, settled: Index) {
        let queued = settled..=self.sent_index;
        self.retransmission = Some(Retransmission { after: index, queued });
    }

    /// Whether a rejection may predate the latest retransmission, and so report a loss that is
    /// already being repaired. The follower has the entries up to `have`, and has rejected the
    /// append after `prev`. The reply to a pending probe counts: the retransmission may be lost.
    pub(crate) fn is_duplicate_rejection(&self, have: Index, prev: Index) -> bool {
        let answers_probe = self.retries > 0 && prev.next() == self.next_index;
        let repairs = |it: &Retransmission| have <= it.after && it.queued.contains(&prev);
        !answers_probe && self.retransmission.as_ref().is_some_and(repairs)
    }

    fn become_replicate(&mut self, now: Time) {
        let (inflights, read_ahead) = Default::default();
        self.state = ProgressState::Replicate { inflights, gap: None, asked_at: now, read_ahead };
        self.on_response(now);
    }

    /// Records that the transport dropped the appends after `index` because its queue was full, and
    /// rewinds `next_index`. Sending is paused until the follower's next response, which suggests
    /// that the queue is draining.
    pub(crate) fn not_sent_after(&mut self, index: Index) {
        self.is_held = true;
        if let ProgressState::Replicate { inflights, .. } = &mut self.state {
            inflights.forget_after(index);
            self.next_index = self.next_index.min(index.max(self.match_index).next());
        }
    }

    /// Pauses sending until the follower's next response.
    pub(crate) fn hold(&mut self) {
        self.is_held = true;
    }

    /// Ends a pause in sending, after a response from the follower: the transport's queue to the
    /// follower may have space again.
    pub(crate) fn release(&mut self) {
        self.is_held = false;
    }

    /// Switches to the `Snapshot` state, to send `snapshot` to the follower.
    pub(crate) fn become_snapshot(&mut self, now: Time, snapshot: Snapshot) {
        self.state = ProgressState::Snapshot(SnapshotStream::new(snapshot));
        self.on_response(now);
    }

    /// The snapshot transfer to the follower, if one is in progress.
    pub(crate) fn snapshot_stream(&mut self) -> Option<&mut SnapshotStream> {
        match &mut self.state {
            ProgressState::Snapshot(stream) => Some(stream),
            ProgressState::Probe { .. } | ProgressState::Replicate { .. } => None,
        }
    }

    /// Returns the size limit for the next snapshot chunk, or `None` if no chunk may be read for
    /// the follower now.
    pub(crate) fn next_chunk_bytes(
        &mut self,
        max_messages: usize,
        max_window_bytes: usize,
        max_chunk_bytes: usize,
    ) -> Option<usize> {
        let ProgressState::Snapshot(stream) = &self.state else { return None };
        let (bytes, messages) = stream.in_flight();
        let has_space = messages < max_messages.min(stream.max_chunks)
            && bytes < self.flow.window_bytes(max_window_bytes);
        let may_send = stream.has_more() && !self.is_held && self.loading.is_none();
        if may_send {
            self.flow.limited(!has_space);
        }
        (may_send && has_space).then(|| self.flow.chunk_bytes(max_window_bytes, max_chunk_bytes))
    }

    /// Records that a snapshot chunk was sent.
    pub(crate) fn chunk_sent(&mut self, now: Time, chunk: &SnapshotChunk) {
        let ProgressState::Snapshot(stream) = &mut self.state else { return };
        let sample = self.flow.sent(now, stream.in_flight().1 == 0);
        stream.sent(chunk, sample);
    }

    /// Records that the follower has stored the snapshot up to byte `offset`.
    pub(crate) fn chunks_received(&mut self, now: Time, offset: u64, above: Index) {
        self.is_held = false;
        let ProgressState::Snapshot(stream) = &mut self.state else { return };
        if let Some((bytes, newest)) = stream.received(offset, above) {
            self.flow.delivered(now, bytes, newest);
        }
        self.on_response(now);
    }

    /// Records that the follower lacks the snapshot data from byte `offset` on, and rewinds the
    /// transfer to there, unless the report is stale or a duplicate.
    pub(crate) fn chunks_missing(&mut self, now: Time, offset: u64, above: Index) {
        self.is_held = false;
        let ProgressState::Snapshot(stream) = &mut self.state else { return };
        stream.missing(offset, above);
        // Even a duplicate shows that chunks still arrive, ahead of the retransmitted ones.
        self.on_response(now);
    }

    /// Records that the caller dropped a snapshot chunk: rewinds the transfer, and pauses sending
    /// until the follower's next response.
    pub(crate) fn chunk_not_sent(&mut self, last_included: EntryId, chunk: &SnapshotChunk) {
        self.is_held = true;
        if let ProgressState::Snapshot(stream) = &mut self.state
            && stream.snapshot.last_included == last_included
        {
            stream.not_sent(chunk);
        }
    }

    /// While lost entries are retransmitted to the follower batch by batch, returns the last index
    /// that remains to be resent. Returns `None` if nothing remains, or if the follower's match
    /// index is not at the end of the previous batch.
    ///
    /// If the match index stops right after the lost entries, the follower has discarded the later
    /// appends that reached it out of order, so those must be resent too.
    pub(crate) fn rest_of_gap(&self) -> Option<Index> {
        let ProgressState::Replicate { gap: Some(gap), .. } = self.state else { return None };
        let last_sent = self.next_index.previous();
        let end = if gap.filled < gap.end { gap.end } else { last_sent };
        (gap.filled == self.match_index && self.match_index < end).then_some(end)
    }

    /// Whether another append may be sent now.
    #[inline]
    pub(crate) fn may_send(&mut self, max_messages: usize, max_bytes: usize) -> bool {
        match &self.state {
            ProgressState::Probe { sent_at } => sent_at.is_none(),
            ProgressState::Replicate { inflights, read_ahead, .. } => {
                let has_space = inflights.appends.len() < max_messages
                    && self.flow.has_space(inflights.bytes, max_bytes, !read_ahead.is_empty());
                self.flow.limited(!has_space);
                has_space && !self.is_held
            }
            ProgressState::Snapshot(_) => false,
        }
    }

    /// Returns the size limit for the entries of the next append, or `None` if the append must be
    /// empty.
    ///
    /// In the `Probe` state the follower may well reject the append, so it carries only a few
    /// entries, and none that were sent before.
    pub(crate) fn max_append_bytes(
        &self,
        max_window_bytes: usize,
        max_append_bytes: usize,
    ) -> Option<usize> {
        /// The maximum size of the entries in an append that probes where the follower's log
        /// matches: enough for the first entries of a new leader.
        const MAX_PROBE_BYTES: usize = 16 << 10;
        match &self.state {
            ProgressState::Probe { .. } if self.next_index > self.sent_index => {
                Some(max_append_bytes.min(MAX_PROBE_BYTES))
            }
            ProgressState::Probe { .. } => None,
            ProgressState::Replicate { .. } | ProgressState::Snapshot(_) => {
                Some(self.flow.append_bytes(max_window_bytes, max_append_bytes))
            }
        }
    }

    /// Whether the messages in flight are within the given limits. The newest message may exceed
    /// the byte limit.
    pub(crate) fn is_within_limits(&self, max_messages: usize, max_bytes: usize) -> bool {
        let (bytes, messages, newest_bytes) = match &self.state {
            ProgressState::Probe { .. } => (0, 0, 0),
            ProgressState::Replicate { inflights, .. } => {
                let newest_bytes = inflights.appends.back().map_or(0, |append| append.bytes);
                (inflights.bytes, inflights.appends.len(), newest_bytes)
            }
            ProgressState::Snapshot(stream) => {
                let (bytes, messages) = stream.in_flight();
                (bytes, messages, stream.newest_bytes())
            }
        };
        messages <= max_messages && (messages <= 1 || bytes - newest_bytes < max_bytes)
    }

    /// Records that an append of `bytes` bytes, ending at index `last`, was sent.
    pub(crate) fn sent(&mut self, now: Time, last: Index, bytes: usize) {
        self.sent_index = self.sent_index.max(last);
        match &mut self.state {
            ProgressState::Probe { sent_at } => *sent_at = Some(now),
            ProgressState::Replicate { inflights, .. } => {
                if last >= self.next_index {
                    let sample = self.flow.sent(now, inflights.appends.is_empty());
                    inflights.push(last, bytes, sample);
                    self.next_index = last.next();
                }
            }
            ProgressState::Snapshot(_) => panic!("no append is sent while a snapshot is"),
        }
    }

    /// Whether the retransmission timeout has expired: a response is due, but there has been no
    /// response or probe for `timeout_us`.
    ///
    /// The timeout doubles with each probe, because a probe queues behind earlier messages.
    pub(crate) fn is_overdue(&self, now: Time, timeout_us: u64) -> bool {
        let since = match &self.state {
            ProgressState::Probe { .. } => None,
            ProgressState::Replicate { inflights, asked_at, .. } => {
                inflights.oldest_sent_at().map(|sent_at| sent_at.max(*asked_at))
            }
            ProgressState::Snapshot(stream) => stream.waits_since(),
        };
        since.is_some_and(|since| {
            now.since_us(since.max(self.responded_at)) >= timeout_us << self.retries
        })
    }

    /// Records that the follower was probed for its progress, and doubles the retransmission
    /// timeout.
    pub(crate) fn probed(&mut self, now: Time) {
        match &mut self.state {
            ProgressState::Probe { .. } => return,
            ProgressState::Replicate { asked_at, .. } => *asked_at = now,
            ProgressState::Snapshot(stream) => stream.probed(now),
        }
        self.retries = (self.retries + 1).min(MAX_BACKOFF_DOUBLINGS);
    }
}

#[cfg(test)]
mod tests;
