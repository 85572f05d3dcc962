//! What a leader knows of one follower, and how fast it may send to it.
//!
//! ```text
//!            accepted                       snapshot needed
//!   Probe ──────────────▶ Replicate    any ────────────────▶ Snapshot
//!     ▲  rejected, lost,      │                                 │
//!     └───── unreachable ─────┘◀──────────── installed ─────────┘
//! ```
//!
//! `Probe` looks for the place where the logs agree, one message at a time. `Replicate` sends ahead
//! of the responses, within a window of messages and bytes. `Snapshot` sends a snapshot, in chunks
//! within the same window.
//!
//! An old append is not necessarily lost: on a slow link each one waits behind those before it, and
//! sending them again would only make the queue longer. An append counts as lost if nothing else is
//! answered either. Then an append without entries asks the follower how far it has come; its reply
//! says what to send again.

use std::collections::VecDeque;

use crate::replication::flow::{Flow, Sample};
use crate::replication::read_ahead::ReadAhead;
use crate::snapshot::stream::SnapshotStream;
use crate::{EntryId, Index, Round, Snapshot, SnapshotChunk, Time};

/// The maximum number of times that the wait for a reply is doubled.
const MAX_BACK_OFF: u32 = 5;

/// An append that was sent and not yet answered.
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

    /// The appends up to `index` are answered. Returns their size, and the newest of them.
    fn free_through(&mut self, index: Index) -> Option<(usize, Sample)> {
        let mut freed = None;
        while let Some(append) = self.appends.pop_front_if(|append| append.last <= index) {
            self.bytes -= append.bytes;
            let bytes = freed.map_or(0, |(bytes, _)| bytes);
            freed = Some((bytes + append.bytes, append.sample));
        }
        freed
    }

    /// The appends after `index` are no longer in flight.
    fn forget_behind(&mut self, index: Index) {
        while let Some(append) = self.appends.pop_back_if(|append| append.last > index) {
            self.bytes -= append.bytes;
        }
    }

    fn oldest_sent_at(&self) -> Option<Time> {
        self.appends.front().map(|append| append.sample.sent_at())
    }
}

/// The entries that a follower lacks before an out-of-order append.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Gap {
    /// The entries up to here are missing.
    pub(crate) end: Index,
    /// Up to here they have been sent again.
    pub(crate) filled: Index,
    /// When the gap was reported. Further reports are ignored for a while, as outdated.
    pub(crate) since: Time,
}

/// How entries reach a follower.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum ProgressState {
    /// Looking for where the logs agree.
    Probe {
        /// When the probe in flight was sent. The next one waits for its reply, or for a heartbeat
        /// reply some time later.
        sent_at: Option<Time>,
    },
    /// Streaming.
    Replicate {
        inflights: Inflights,
        /// The gap that is being filled.
        gap: Option<Gap>,
        /// When the follower was last asked how far it has come.
        asked_at: Time,
        read_ahead: ReadAhead,
    },
    /// Receiving a snapshot.
    Snapshot(SnapshotStream),
}

/// What the leader is reading from its disk.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Loading {
    /// Entries from the log.
    Entries { since: Time },
    /// A chunk of a snapshot. A slow read does not prove a stalled disk: another snapshot may be
    /// being written at the time.
    Chunk,
}

/// One follower, as the leader sees it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Progress {
    /// The last entry known to be durable there and to match the leader's log (`matchIndex`).
    pub(crate) match_index: Index,
    /// The next entry to send (`nextIndex`).
    pub(crate) next_index: Index,
    pub(crate) state: ProgressState,
    /// The last commit index that was sent to it.
    pub(crate) sent_commit: Index,
    /// The last time it answered in this term.
    pub(crate) last_heard: Time,
    /// The latest round of heartbeats it answered.
    pub(crate) acked_round: Round,
    /// What is being read from disk for it.
    pub(crate) loading: Option<Loading>,
    /// How much may be in flight.
    pub(crate) flow: Flow,
    /// When it last answered an append or a chunk.
    responded_at: Time,
    /// How many questions in a row brought no such reply.
    retries: u32,
    /// The last index that was sent to it since this server became leader.
    sent_index: Index,
    /// The lane to it is full, or the next data for it cannot be read: nothing more is sent until
    /// it answers something.
    is_held: bool,
    /// The end of the current catch-up round (thesis §4.2.1): the leader's last index when the
    /// round began.
    round_end: Index,
    round_began: Time,
    /// Whether the last round took less than an election timeout.
    was_in_time: bool,
}

impl Progress {
    /// A follower about which nothing is known: `nextIndex` starts after the leader's last entry
    /// (paper §5.3).
    pub(crate) fn new(now: Time, next_index: Index) -> Progress {
        Progress {
            match_index: Index(0),
            next_index,
            state: ProgressState::Probe { sent_at: None },
            sent_commit: Index(0),
            last_heard: now,
            acked_round: Round(0),
            loading: None,
            flow: Flow::default(),
            responded_at: now,
            retries: 0,
            sent_index: next_index.previous(),
            is_held: false,
            round_end: next_index.previous(),
            round_began: now,
            was_in_time: false,
        }
    }

    /// The follower has answered: if it has reached the end of its catch-up round, that round ends
    /// and the next begins.
    pub(crate) fn count_round(&mut self, now: Time, last_index: Index, limit_us: u64) {
        if self.match_index >= self.round_end {
            let has_everything = self.match_index >= last_index;
            self.was_in_time = has_everything || now.since_us(self.round_began) <= limit_us;
            self.round_end = last_index;
            self.round_began = now;
        }
    }

    /// Whether it has matched an entry in this term, and has answered within the last `limit_us`.
    pub(crate) fn has_responded_within(&self, now: Time, limit_us: u64) -> bool {
        self.match_index > Index(0) && now.since_us(self.last_heard) < limit_us
    }

    /// Since when entries are being read for it.
    pub(crate) fn loading_since(&self) -> Option<Time> {
        match self.loading {
            Some(Loading::Entries { since }) => Some(since),
            Some(Loading::Chunk) | None => None,
        }
    }

    /// Whether the last round of catching up (thesis §4.2.1) was fast enough, and the current one
    /// may still be.
    pub(crate) fn is_caught_up(&self, now: Time, limit_us: u64) -> bool {
        self.was_in_time && now.since_us(self.round_began) <= limit_us
    }

    /// The follower's log matches durably up to `index`. Returns whether that is new. A delayed
    /// reply never decreases anything.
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
                    self.answered(now);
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

    fn answered(&mut self, now: Time) {
        self.responded_at = now;
        self.retries = 0;
    }

    /// Asks again how far the follower has come. Replies to earlier appends still count: those may
    /// have arrived.
    pub(crate) fn become_probe(&mut self) {
        self.state = ProgressState::Probe { sent_at: None };
    }

    /// The follower matches the leader up to `index`, and nothing after it is in flight.
    pub(crate) fn resume_behind(&mut self, now: Time, index: Index) {
        self.next_index = index.max(self.match_index).next();
        self.become_replicate(now);
    }

    fn become_replicate(&mut self, now: Time) {
        let (inflights, read_ahead) = Default::default();
        self.state = ProgressState::Replicate { inflights, gap: None, asked_at: now, read_ahead };
        self.answered(now);
    }

    /// Appends after `index` were certainly not sent. Sending continues when the follower has
    /// answered something: then its lane has moved.
    pub(crate) fn not_sent_behind(&mut self, index: Index) {
        self.is_held = true;
        if let ProgressState::Replicate { inflights, .. } = &mut self.state {
            inflights.forget_behind(index);
            self.next_index = self.next_index.min(index.max(self.match_index).next());
        }
    }

    /// Nothing more can be sent to it for now.
    pub(crate) fn hold(&mut self) {
        self.is_held = true;
    }

    /// The follower is alive: its lane may have moved.
    pub(crate) fn release(&mut self) {
        self.is_held = false;
    }

    /// Entries that the follower needs no longer exist, so it is sent a snapshot.
    pub(crate) fn become_snapshot(&mut self, now: Time, snapshot: Snapshot) {
        self.state = ProgressState::Snapshot(SnapshotStream::new(snapshot));
        self.answered(now);
    }

    /// The snapshot that is being sent to it.
    pub(crate) fn snapshot_stream(&mut self) -> Option<&mut SnapshotStream> {
        match &mut self.state {
            ProgressState::Snapshot(stream) => Some(stream),
            ProgressState::Probe { .. } | ProgressState::Replicate { .. } => None,
        }
    }

    /// The maximum size of the next snapshot chunk, if one may be read for it now.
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
        (may_send && has_space).then(|| self.flow.append_bytes(max_window_bytes, max_chunk_bytes))
    }

    /// A chunk of the snapshot was sent.
    pub(crate) fn chunk_sent(&mut self, now: Time, chunk: &SnapshotChunk) {
        let ProgressState::Snapshot(stream) = &mut self.state else { return };
        let sample = self.flow.sent(now, stream.in_flight().1 == 0);
        stream.sent(chunk, sample);
    }

    /// The follower has stored this much of the snapshot.
    pub(crate) fn chunks_received(&mut self, now: Time, offset: u64, above: Index) {
        self.is_held = false;
        let ProgressState::Snapshot(stream) = &mut self.state else { return };
        if let Some((bytes, newest)) = stream.received(offset, above) {
            self.flow.delivered(now, bytes, newest);
        }
        self.answered(now);
    }

    /// The follower lacks the part of the snapshot from `offset` on.
    pub(crate) fn chunks_missing(&mut self, now: Time, offset: u64, above: Index, timeout_us: u64) {
        self.is_held = false;
        let ProgressState::Snapshot(stream) = &mut self.state else { return };
        if stream.missing(now, offset, above, timeout_us) {
            self.answered(now);
        }
    }

    /// A chunk of the snapshot was certainly not sent.
    pub(crate) fn chunk_not_sent(&mut self, last_included: EntryId, chunk: &SnapshotChunk) {
        self.is_held = true;
        if let ProgressState::Snapshot(stream) = &mut self.state
            && stream.snapshot.last_included == last_included
        {
            stream.not_sent(chunk);
        }
    }

    /// The end of the rest of the gap, now that the follower has received what was sent to fill it:
    /// a gap may be larger than an append. If the follower got no further than the out-of-order
    /// append, it has not kept that one, nor those after it.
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

    /// How large the next append may be. A probe carries only new entries, and few of them, because
    /// they may have to be sent again.
    pub(crate) fn max_append_bytes(
        &self,
        max_window_bytes: usize,
        max_append_bytes: usize,
    ) -> Option<usize> {
        /// The maximum size of a probe's entries: enough for those of a new leader's first moments.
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

    /// Whether no more is in flight than a window allows (the last append may exceed the bytes).
    pub(crate) fn keeps_to(&self, max_messages: usize, max_bytes: usize) -> bool {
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

    /// An append up to `last` was sent.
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

    /// Whether the follower must be asked about appends in flight: nothing was answered, and
    /// nothing was asked, for a long time. The wait is doubled each time, because the question
    /// waits behind earlier messages.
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

    /// The follower is asked how far it has come.
    pub(crate) fn asked(&mut self, now: Time) {
        match &mut self.state {
            ProgressState::Probe { .. } => return,
            ProgressState::Replicate { asked_at, .. } => *asked_at = now,
            ProgressState::Snapshot(stream) => stream.asked(now),
        }
        self.retries = (self.retries + 1).min(MAX_BACK_OFF);
    }
}

#[cfg(test)]
mod tests;
