//! A snapshot that is being sent to this server: how much has arrived, how much the caller has
//! stored, and whether it may replace the log.
//!
//! ```text
//!               all stored            nothing is being applied
//!   Receiving ─────────────▶ Complete ────────────────────────▶ Installing
//!       ▲                       │                                   │
//!       └────────── damaged ────┴───────────────────────────────────┘
//! ```

use std::collections::VecDeque;

use crate::{Index, NodeId, Options, Snapshot, SnapshotChunk, SnapshotReply};

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Step {
    /// Chunks arrive and are stored.
    Receiving,
    /// All are stored. Entries that are already being applied are finished first.
    Complete,
    /// The caller is replacing the state and the log.
    Installing,
}

/// What to do with a chunk.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum ChunkVerdict {
    /// It is the next one: the caller stores it.
    Store,
    /// It is not needed, or not yet. The reply reports the progress of the transfer.
    Reply(SnapshotReply),
}

/// The result of storing a chunk.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Stored {
    /// Nothing: it belonged to an abandoned attempt.
    Nothing,
    /// The transfer has come this far.
    Part(SnapshotReply),
    /// The whole snapshot is stored.
    Whole,
}

/// A snapshot that is arriving.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct IncomingSnapshot {
    pub(crate) snapshot: Snapshot,
    pub(crate) leader_id: NodeId,
    /// Only the part above this index is sent: this server has a snapshot of its own up to there.
    above: Index,
    /// Chunks have arrived up to here, and were passed to the caller to be stored.
    received_offset: u64,
    /// Chunks are stored up to here.
    stored_offset: u64,
    /// The end of each chunk that is being stored, in order.
    storing: VecDeque<u64>,
    /// This many chunks before those belong to an abandoned attempt.
    void: usize,
    /// The last chunk has arrived.
    is_whole: bool,
    step: Step,
}

impl IncomingSnapshot {
    /// A transfer before its first chunk.
    pub(crate) fn new(snapshot: Snapshot, leader_id: NodeId, above: Index) -> IncomingSnapshot {
        IncomingSnapshot {
            snapshot,
            leader_id,
            above,
            received_offset: 0,
            stored_offset: 0,
            storing: VecDeque::new(),
            void: 0,
            is_whole: false,
            step: Step::Receiving,
        }
    }

    /// Whether the caller is still storing chunks.
    pub(crate) fn is_storing(&self) -> bool {
        self.void > 0 || !self.storing.is_empty()
    }

    /// Whether the snapshot has arrived and is about to replace the log.
    pub(crate) fn is_complete(&self) -> bool {
        matches!(self.step, Step::Complete | Step::Installing)
    }

    /// Whether the chunks waiting to be stored fill a leader's window.
    fn is_full(&self, options: &Options) -> bool {
        let waiting_bytes = self.received_offset - self.stored_offset;
        self.storing.len() >= options.max_inflight_messages
            || waiting_bytes >= options.max_inflight_bytes as u64
    }

    /// A chunk of this snapshot has arrived.
    pub(crate) fn on_chunk(&mut self, chunk: &SnapshotChunk, options: &Options) -> ChunkVerdict {
        if chunk.above != self.above || chunk.offset > self.received_offset {
            // A chunk before this one was lost: tell the leader where to continue.
            let next_offset = self.received_offset;
            let above = self.above;
            return ChunkVerdict::Reply(SnapshotReply::Missing { next_offset, above });
        }
        let is_known = chunk.is_question() || chunk.offset < self.received_offset || self.is_whole;
        // A new leader may send a window of its own behind that of its predecessor. If the disk has
        // not finished the first window, the chunk is dropped. The leader will ask what became of
        // it, and send it again.
        if is_known || self.is_full(options) {
            return ChunkVerdict::Reply(self.progress());
        }
        self.received_offset = chunk.end();
        self.storing.push_back(chunk.end());
        self.is_whole = chunk.done;
        ChunkVerdict::Store
    }

    /// How far the transfer has come.
    fn progress(&self) -> SnapshotReply {
        SnapshotReply::Received { next_offset: self.stored_offset, above: self.above }
    }

    /// The oldest chunk that was being stored is stored.
    pub(crate) fn on_stored(&mut self) -> Stored {
        if self.skip_void() {
            return Stored::Nothing;
        }
        let Some(end) = self.storing.pop_front() else { return Stored::Nothing };
        self.stored_offset = end;
        if self.is_whole && self.storing.is_empty() {
            Stored::Whole
        } else {
            Stored::Part(self.progress())
        }
    }

    /// Whether the oldest chunk that was being stored belongs to an abandoned attempt.
    fn skip_void(&mut self) -> bool {
        let is_void = self.void > 0;
        self.void = self.void.saturating_sub(1);
        is_void
    }

    /// The snapshot is complete, and is to replace the log.
    pub(crate) fn complete(&mut self) {
        self.step = Step::Complete;
    }

    /// Begins to install the snapshot if that is possible now. Returns whether it is.
    pub(crate) fn begin_installing(&mut self) -> bool {
        let is_due = self.step == Step::Complete;
        if is_due {
            self.step = Step::Installing;
        }
        is_due
    }

    /// The caller has installed the snapshot.
    pub(crate) fn finish(self) -> Snapshot {
        assert_eq!(self.step, Step::Installing, "only what was given out is installed");
        self.snapshot
    }

    /// The received data is damaged, or a chunk could not be stored: the transfer starts again.
    /// Returns whether this is new.
    pub(crate) fn on_damaged(&mut self) -> bool {
        if self.skip_void() {
            return false;
        }
        self.storing.pop_front();
        let snapshot = self.snapshot.clone();
        let void = self.storing.len();
        // All of it this time: the damage may be in our own snapshot, which the received part
        // builds on.
        *self =
            IncomingSnapshot { void, ..IncomingSnapshot::new(snapshot, self.leader_id, Index(0)) };
        true
    }
}
