//! The transfer of a snapshot to one follower: chunks are sent ahead of the replies, within a
//! window, like appends.
//!
//! ```text
//!            answered                 lost connection
//!   Asking ────────────▶ Streaming ───────────────────▶ Asking
//! ```
//!
//! A probe is a chunk without data. It is sent first, so that the follower reports where to begin
//! and what it has already; and later, when nothing was acknowledged for a long time. The follower
//! stores chunks in order. It replies how far it has come, or from where on chunks are missing:
//! then the stream goes back to that offset (go-back-N), once for each loss.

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
    /// The follower must be probed for where to continue.
    Asks,
    /// The follower was probed. Nothing is sent before it replies.
    Waits,
    Streams,
}

/// The leader's side of a transfer.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct SnapshotStream {
    pub(crate) snapshot: Snapshot,
    /// The follower has its own snapshot up to here: only what lies above is sent.
    pub(crate) above: Index,
    /// Where the next chunk begins.
    pub(crate) next_offset: u64,
    /// The follower has stored everything up to here.
    acked_offset: u64,
    chunks: VecDeque<Chunk>,
    bytes: usize,
    /// How many chunks may be in flight.
    pub(crate) max_chunks: usize,
    /// The last chunk was sent.
    is_complete: bool,
    phase: Phase,
    asked_at: Time,
    /// The offset that the follower last reported as missing, and when. Further reports are ignored
    /// for a while, as outdated.
    complaint: Option<(u64, Time)>,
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
            phase: Phase::Asks,
            asked_at: Time(0),
            complaint: None,
        }
    }

    /// The size and the number of the chunks in flight.
    pub(crate) fn in_flight(&self) -> (usize, usize) {
        (self.bytes, self.chunks.len())
    }

    /// The size of the newest chunk in flight.
    pub(crate) fn newest_bytes(&self) -> usize {
        self.chunks.back().map_or(0, |chunk| chunk.bytes)
    }

    /// Whether there is more to send, once the follower has reported where to begin.
    pub(crate) fn has_more(&self) -> bool {
        self.phase == Phase::Streams && !self.is_complete
    }

    /// Whether the follower must still be probed for where to continue.
    pub(crate) fn has_question(&self) -> bool {
        self.phase == Phase::Asks
    }

    pub(crate) fn asked(&mut self, now: Time) {
        self.asked_at = now;
        if self.phase == Phase::Asks {
            self.phase = Phase::Waits;
        }
    }

    /// Whether this is the next chunk to send.
    pub(crate) fn is_next(&self, snapshot: &Snapshot, chunk: &SnapshotChunk) -> bool {
        self.has_more()
            && self.snapshot.last_included == snapshot.last_included
            && (self.above, self.next_offset) == (chunk.above, chunk.offset)
    }

    /// The next chunk was sent.
    pub(crate) fn sent(&mut self, chunk: &SnapshotChunk, sample: Sample) {
        let bytes = chunk.data.len();
        self.next_offset += bytes as u64;
        self.bytes += bytes;
        self.chunks.push_back(Chunk { end: self.next_offset, bytes, sample });
        self.is_complete = chunk.done;
    }

    /// A chunk without data that probes the follower's progress.
    pub(crate) fn question(&self) -> SnapshotChunk {
        SnapshotChunk {
            above: self.above,
            offset: self.next_offset,
            data: Bytes::new(),
            done: false,
        }
    }

    /// The follower has stored everything up to `offset`. Returns the size of the chunks that this
    /// acknowledges, and the newest of them.
    pub(crate) fn received(&mut self, offset: u64, above: Index) -> Option<(usize, Sample)> {
        if self.phase != Phase::Streams || above != self.above {
            self.begin_at(offset, above);
            return None;
        }
        self.acked_offset = self.acked_offset.max(offset);
        let mut answered: Option<(usize, Sample)> = None;
        while let Some(chunk) = self.chunks.pop_front_if(|chunk| chunk.end <= offset) {
            self.bytes -= chunk.bytes;
            let bytes = answered.map_or(0, |(bytes, _)| bytes);
            answered = Some((bytes + chunk.bytes, chunk.sample));
            self.max_chunks = self.max_chunks.saturating_add(1);
        }
        // The follower has more than was assumed when the stream went back.
        self.next_offset = self.next_offset.max(offset);
        answered
    }

    /// The follower lacks the part from `offset` on. Returns whether that is new.
    pub(crate) fn missing(
        &mut self,
        now: Time,
        offset: u64,
        above: Index,
        timeout_us: u64,
    ) -> bool {
        let is_old = self
            .complaint
            .is_some_and(|(known, at)| known == offset && now.since_us(at) < timeout_us);
        let goes_on = self.phase == Phase::Streams && above == self.above;
        if goes_on && (is_old || offset >= self.next_offset) {
            return false;
        }
        self.complaint = Some((offset, now));
        if goes_on && offset >= self.acked_offset {
            self.max_chunks = (self.chunks.len() / 2).max(1);
            self.rewind_to(offset);
        } else {
            self.begin_at(offset, above);
        }
        true
    }

    /// The receiver decides where to continue: it may have restarted and lost what it had.
    fn begin_at(&mut self, offset: u64, above: Index) {
        self.phase = Phase::Streams;
        self.above = above;
        self.acked_offset = offset;
        self.next_offset = offset;
        self.is_complete = false;
        self.chunks.clear();
        self.bytes = 0;
    }

    /// Chunks from `offset` on are no longer in flight.
    fn rewind_to(&mut self, offset: u64) {
        self.next_offset = offset;
        self.is_complete = false;
        while let Some(chunk) = self.chunks.pop_back_if(|chunk| chunk.end > offset) {
            self.bytes -= chunk.bytes;
        }
    }

    /// The chunk was certainly not sent, nor were later ones.
    pub(crate) fn not_sent(&mut self, chunk: &SnapshotChunk) {
        let is_in_flight = (self.acked_offset..=self.next_offset).contains(&chunk.offset);
        if is_in_flight && self.above == chunk.above && !chunk.is_question() {
            self.rewind_to(chunk.offset);
        }
    }

    /// The connection broke: chunks in flight are probably lost.
    pub(crate) fn ask_anew(&mut self) {
        self.phase = Phase::Asks;
        self.rewind_to(self.acked_offset);
    }

    /// Since when a reply is due, if one is: to a probe, to chunks, or about the installation of
    /// the complete snapshot.
    pub(crate) fn waits_since(&self) -> Option<Time> {
        let oldest = self.chunks.front().map(|chunk| chunk.sample.sent_at());
        let is_due = self.phase == Phase::Waits || oldest.is_some() || self.is_complete;
        is_due.then(|| oldest.map_or(self.asked_at, |sent_at| sent_at.max(self.asked_at)))
    }
}
