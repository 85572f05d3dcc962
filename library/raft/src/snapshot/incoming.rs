//! The receiver's side of a snapshot transfer: how much has arrived, how much the caller has
//! stored, and whether the snapshot may replace the log.
//!
//! ```text
//!               all stored            nothing is being applied
//!   Receiving ─────────────▶ Complete ────────────────────────▶ Installing
//!       ▲                       │                                   │
//!       └────────── damaged ────┴───────────────────────────────────┘
//! ```

use std::collections::VecDeque;

use crate::{Index, NodeId, Options, Snapshot, SnapshotChunk, SnapshotReply, Time};

/// The longest pause after a failed transfer, in election timeouts.
const MAX_BACKOFF_TIMEOUTS: u64 = 8;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Step {
    /// Chunks are being received and stored.
    Receiving,
    /// All chunks are stored. The installation waits for the entries that are being applied.
    Complete,
    /// The caller is replacing the state and the log.
    Installing,
}

/// The action to take for a received snapshot chunk.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum ChunkVerdict {
    /// The chunk is the next one in sequence, and the caller must store it.
    Store,
    /// The chunk is dropped, and this reply reports the progress of the transfer to the leader.
    Reply(SnapshotReply),
}

/// The result of storing a chunk.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Stored {
    /// No chunk was being stored, so nothing changes.
    Nothing,
    /// The snapshot is still incomplete. This reply reports the progress to the leader.
    Part(SnapshotReply),
    /// The whole snapshot is stored.
    Whole,
}

/// The pause between failed transfers from one leader. There is none after the first failure,
/// which a full snapshot in place of an incremental one often cures.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) struct Backoff {
    until: Time,
    /// The pause after the next failure, in election timeouts.
    next_timeouts: u64,
}

/// The state of a snapshot that this server is receiving.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct IncomingSnapshot {
    pub(crate) snapshot: Snapshot,
    pub(crate) leader_id: NodeId,
    /// The base of an incremental transfer: only the changes after this index are sent, because
    /// this server has its own snapshot up to it. Zero for a full snapshot.
    above: Index,
    /// The number of bytes received and passed to the caller for storing.
    received_offset: u64,
    /// The number of bytes that the caller has stored.
    stored_offset: u64,
    /// The end offset of each chunk that the caller is still storing, in order.
    storing: VecDeque<u64>,
    /// Whether the last chunk has arrived.
    is_whole: bool,
    step: Step,
    pub(crate) backoff: Backoff,
}

impl IncomingSnapshot {
    /// Creates the state of a transfer before its first chunk.
    pub(crate) fn new(
        snapshot: Snapshot,
        leader_id: NodeId,
        above: Index,
        backoff: Backoff,
    ) -> IncomingSnapshot {
        IncomingSnapshot {
            snapshot,
            leader_id,
            above,
            received_offset: 0,
            stored_offset: 0,
            storing: VecDeque::new(),
            is_whole: false,
            step: Step::Receiving,
            backoff,
        }
    }

    /// Whether chunks are ignored, because transfers have failed repeatedly.
    pub(crate) fn is_backing_off(&self, now: Time) -> bool {
        now < self.backoff.until
    }

    /// The number of chunks that the caller is still storing.
    pub(crate) fn storing_chunks(&self) -> usize {
        self.storing.len()
    }

    /// Whether the whole snapshot is stored, and is being installed or about to be.
    pub(crate) fn is_complete(&self) -> bool {
        matches!(self.step, Step::Complete | Step::Installing)
    }

    /// Whether the chunks that wait to be stored have reached `max_inflight_messages` or
    /// `max_inflight_bytes`.
    fn is_full(&self, options: &Options) -> bool {
        let waiting_bytes = self.received_offset - self.stored_offset;
        self.storing.len() >= options.max_inflight_messages
            || waiting_bytes >= options.max_inflight_bytes as u64
    }

    /// Handles a received chunk of this snapshot, and returns whether to store it or only to reply.
    pub(crate) fn on_chunk(&mut self, chunk: &SnapshotChunk, options: &Options) -> ChunkVerdict {
        if chunk.above != self.above || chunk.offset > self.received_offset {
            // An earlier chunk was lost, or the leader assumes another base. Report where to
            // resume.
            let next_offset = self.received_offset;
            let above = self.above;
            return ChunkVerdict::Reply(SnapshotReply::Missing { next_offset, above });
        }
        let is_known = chunk.is_probe() || chunk.offset < self.received_offset || self.is_whole;
        // A new leader may send a full window while the previous leader's window is still being
        // stored. The chunk is then dropped; the leader probes later, and sends it again.
        if is_known || self.is_full(options) {
            return ChunkVerdict::Reply(self.progress());
        }
        self.received_offset = chunk.end();
        self.storing.push_back(chunk.end());
        self.is_whole = chunk.done;
        ChunkVerdict::Store
    }

    /// Returns the reply that reports how many bytes are stored.
    fn progress(&self) -> SnapshotReply {
        SnapshotReply::Received { next_offset: self.stored_offset, above: self.above }
    }

    /// Records that the caller has stored the oldest outstanding chunk.
    pub(crate) fn on_stored(&mut self) -> Stored {
        let Some(end) = self.storing.pop_front() else { return Stored::Nothing };
        self.stored_offset = end;
        if self.is_whole && self.storing.is_empty() {
            Stored::Whole
        } else {
            Stored::Part(self.progress())
        }
    }

    /// Marks the snapshot as completely stored and ready to install.
    pub(crate) fn complete(&mut self) {
        self.step = Step::Complete;
    }

    /// Marks the snapshot as being installed, if it is completely stored and its installation has
    /// not begun yet. Returns whether it did.
    pub(crate) fn begin_installing(&mut self) -> bool {
        let is_due = self.step == Step::Complete;
        if is_due {
            self.step = Step::Installing;
        }
        is_due
    }

    /// Ends the transfer after the caller has installed the snapshot, and returns the snapshot's
    /// metadata.
    pub(crate) fn finish(self) -> Snapshot {
        assert_eq!(self.step, Step::Installing, "only what was given out is installed");
        self.snapshot
    }

    /// Restarts the transfer, because the received data is corrupt or a chunk could not be stored.
    /// Returns the number of later chunks that the caller is still storing.
    pub(crate) fn restart(&mut self, now: Time, options: &Options) -> usize {
        self.storing.pop_front();
        let abandoned_chunks = self.storing.len();
        let timeouts = self.backoff.next_timeouts;
        let backoff = Backoff {
            until: now.after(timeouts.saturating_mul(options.election_timeout_us)),
            next_timeouts: (2 * timeouts).clamp(1, MAX_BACKOFF_TIMEOUTS),
        };
        // Request a full snapshot this time: the corruption may be in our own snapshot, on which an
        // incremental transfer builds.
        *self = IncomingSnapshot::new(self.snapshot.clone(), self.leader_id, Index(0), backoff);
        abandoned_chunks
    }
}
