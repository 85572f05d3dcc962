//! The leader's side of a snapshot transfer to one follower. Chunks are pipelined within a window,
//! like appends.
//!
//! ```text
//!                probe sent             reply                lost connection
//!   NeedsProbe ────────────▶ Probing ───────▶ Streaming ───────────────────▶ NeedsProbe
//! ```
//!
//! A probe is a chunk without data. The leader sends one first, so that the follower reports which
//! data it already has, and again whenever the follower has been silent for a long time. The
//! follower stores chunks in order. It replies with the offset that it has stored, or with the
//! offset from which chunks are missing. In the second case the stream rewinds to that offset
//! (go-back-N).
//!
//! Each chunk behind a lost one reports that loss too, on a slow link for minutes, and these
//! reports look like the reply to a probe. So the first probe after a rewind is a *marker*: it
//! names an offset that the follower has reached, and therefore gets an acknowledgement. Only a
//! report that follows this acknowledgement shows that the retransmission was lost.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::replication::flow::Sample;
use crate::{Index, Snapshot, SnapshotChunk, Time};

/// A chunk that was sent and is not acknowledged yet.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Chunk {
    end: u64,
    bytes: usize,
    sample: Sample,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Phase {
    /// The leader must send a probe (an empty chunk) to learn how much of the snapshot the follower
    /// has.
    NeedsProbe,
    /// A probe (an empty chunk that asks how much the follower has) is in flight. No data is sent
    /// before the follower replies.
    Probing,
    Streaming,
}

/// The leader's state of a snapshot transfer to one follower.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct SnapshotStream {
    pub(crate) snapshot: Snapshot,
    /// The base of an incremental transfer: the follower has its own snapshot up to this index, so
    /// only later changes are sent.
    pub(crate) above: Index,
    /// The byte offset of the next chunk to send.
    pub(crate) next_offset: u64,
    /// The number of bytes that the follower has acknowledged as stored.
    acked_offset: u64,
    chunks: VecDeque<Chunk>,
    bytes: usize,
    /// The congestion window, in chunks. A loss sets it to half of the chunks in flight, and each
    /// acknowledged chunk adds one.
    pub(crate) max_chunks: usize,
    /// Whether the last chunk has been sent.
    is_complete: bool,
    /// Whether the chunk that was sent last had no data.
    was_empty: bool,
    phase: Phase,
    asked_at: Time,
    /// The offset that the follower last reported as missing. Each chunk behind the lost one causes
    /// the same report, so duplicates are ignored until the follower has acknowledged a marker.
    last_missing: Option<u64>,
    /// Whether a marker has been sent since `last_missing` was set.
    is_marked: bool,
}

impl SnapshotStream {
    pub(crate) fn new(snapshot: Snapshot) -> SnapshotStream {
        SnapshotStream {
            snapshot,
            above: Index(0),
            next_offset: 0,
            acked_offset: 0,
            chunks: VecDeque::new(),
            bytes: 0,
            max_chunks: usize::MAX,
            is_complete: false,
            was_empty: false,
            phase: Phase::NeedsProbe,
            asked_at: Time(0),
            last_missing: None,
            is_marked: false,
        }
    }

    /// Returns the total size in bytes and the number of the chunks in flight.
    pub(crate) fn in_flight(&self) -> (usize, usize) {
        (self.bytes, self.chunks.len())
    }

    /// The size of the newest chunk in flight, in bytes.
    pub(crate) fn newest_bytes(&self) -> usize {
        self.chunks.back().map_or(0, |chunk| chunk.bytes)
    }

    /// Whether more chunks can be sent: the follower has reported how much of the snapshot it has,
    /// and the last chunk has not been sent yet.
    pub(crate) fn has_more(&self) -> bool {
        self.phase == Phase::Streaming && !self.is_complete
    }

    /// Whether the leader must send a probe (an empty chunk) to learn how much of the snapshot the
    /// follower has.
    pub(crate) fn needs_probe(&self) -> bool {
        self.phase == Phase::NeedsProbe
    }

    pub(crate) fn probed(&mut self, now: Time) {
        self.asked_at = now;
        self.is_marked = true;
        if self.phase == Phase::NeedsProbe {
            self.phase = Phase::Probing;
        }
    }

    /// Whether `chunk` of `snapshot` is the next one to send. The transfer may have been rewound or
    /// restarted while the chunk was being read from disk.
    pub(crate) fn is_next(&self, snapshot: &Snapshot, chunk: &SnapshotChunk) -> bool {
        self.has_more()
            && self.snapshot.last_included == snapshot.last_included
            && (self.above, self.next_offset) == (chunk.above, chunk.offset)
    }

    /// Records that the next chunk was sent.
    pub(crate) fn sent(&mut self, chunk: &SnapshotChunk, sample: Sample) {
        let bytes = chunk.data.len();
        self.next_offset += bytes as u64;
        self.bytes += bytes;
        self.chunks.push_back(Chunk { end: self.next_offset, bytes, sample });
        self.is_complete = chunk.done;
        self.was_empty = bytes == 0;
    }

    /// Returns a probe: a chunk without data, to which the follower replies with its progress.
    ///
    /// An empty last chunk does not move the follower's offset, so no reply could show its loss. It
    /// is therefore sent again in place of a probe.
    pub(crate) fn probe(&self) -> SnapshotChunk {
        SnapshotChunk {
            above: self.above,
            offset: self.last_missing.unwrap_or(self.next_offset),
            data: Bytes::new(),
            done: self.last_missing.is_none() && self.is_complete && self.was_empty,
        }
    }

    /// Whether an acknowledgement up to `offset` is the reply to a marker that has arrived without
    /// the retransmitted chunk before it.
    pub(crate) fn is_retransmission_overdue(&self, offset: u64) -> bool {
        self.is_marked && self.last_missing == Some(offset)
    }

    /// Records that the follower has stored the snapshot data up to `offset`. Returns the total
    /// size of the newly acknowledged chunks and the flow control `Sample` taken when the newest
    /// one was sent, or `None` if there are none.
    pub(crate) fn received(&mut self, offset: u64, above: Index) -> Option<(usize, Sample)> {
        if self.phase != Phase::Streaming || above != self.above {
            self.begin_at(offset, above);
            return None;
        }
        self.acked_offset = self.acked_offset.max(offset);
        let has_passed_gap = self.last_missing.is_some_and(|missing| missing < offset);
        if self.is_retransmission_overdue(offset) || has_passed_gap {
            self.last_missing = None;
        }
        let mut acknowledged: Option<(usize, Sample)> = None;
        while let Some(chunk) = self.chunks.pop_front_if(|chunk| chunk.end <= offset) {
            self.bytes -= chunk.bytes;
            let bytes = acknowledged.map_or(0, |(bytes, _)| bytes);
            acknowledged = Some((bytes + chunk.bytes, chunk.sample));
            self.max_chunks = self.max_chunks.saturating_add(1);
        }
        // After a rewind, the follower may turn out to have data beyond `next_offset`.
        self.next_offset = self.next_offset.max(offset);
        acknowledged
    }

    /// Rewinds the stream to `offset`, from which the follower lacks data, unless the report is
    /// stale or a duplicate.
    pub(crate) fn missing(&mut self, offset: u64, above: Index) {
        let goes_on = self.phase == Phase::Streaming && above == self.above;
        if goes_on && (self.last_missing == Some(offset) || offset >= self.next_offset) {
            return;
        }
        if goes_on && offset >= self.acked_offset {
            self.max_chunks = (self.chunks.len() / 2).max(1);
            self.rewind_to(offset);
        } else {
            self.begin_at(offset, above);
        }
        self.last_missing = Some(offset);
        self.is_marked = false;
    }

    /// Restarts the transfer at the byte `offset` that the follower reported, with only the changes
    /// after index `above`. The offset may be lower than one that the follower acknowledged: it may
    /// have restarted and lost its chunks.
    fn begin_at(&mut self, offset: u64, above: Index) {
        self.phase = Phase::Streaming;
        self.above = above;
        self.acked_offset = offset;
        self.next_offset = offset;
        self.is_complete = false;
        self.last_missing = None;
        self.chunks.clear();
        self.bytes = 0;
    }

    /// Rewinds the stream to `offset`, and forgets the chunks in flight beyond it.
    fn rewind_to(&mut self, offset: u64) {
        self.next_offset = offset;
        self.is_complete = false;
        while let Some(chunk) = self.chunks.pop_back_if(|chunk| chunk.end > offset) {
            self.bytes -= chunk.bytes;
        }
    }

    /// Rewinds the stream to a chunk that the caller dropped, so that it and all later chunks are
    /// sent again.
    pub(crate) fn not_sent(&mut self, chunk: &SnapshotChunk) {
        let is_in_flight = (self.acked_offset..=self.next_offset).contains(&chunk.offset);
        if is_in_flight && self.above == chunk.above && !chunk.is_probe() {
            self.rewind_to(chunk.offset);
        }
    }

    /// Handles a broken connection, which has probably lost the chunks in flight: rewinds to the
    /// last acknowledged byte, and arranges to ask the follower how much of the snapshot it has.
    pub(crate) fn on_unreachable(&mut self) {
        self.phase = Phase::NeedsProbe;
        self.last_missing = None;
        self.rewind_to(self.acked_offset);
    }

    /// The time since which the leader has been waiting for a reply to a probe, a chunk, or the
    /// installation of the complete snapshot. `None` if no reply is due.
    pub(crate) fn waits_since(&self) -> Option<Time> {
        let oldest = self.chunks.front().map(|chunk| chunk.sample.sent_at());
        let is_due = self.phase == Phase::Probing || oldest.is_some() || self.is_complete;
        is_due.then(|| oldest.map_or(self.asked_at, |sent_at| sent_at.max(self.asked_at)))
    }
}
