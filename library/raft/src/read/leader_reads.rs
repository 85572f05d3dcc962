//! The reads that a leader has yet to confirm: the reads of the heartbeat rounds in flight, and the
//! reads that wait for the next round.

use std::collections::VecDeque;

use crate::{Index, NodeId, ReadId, Round, Time};

/// The maximum number of heartbeat rounds in flight for reads. It limits the heartbeats that reads
/// cause while followers do not respond.
const MAX_ROUNDS_IN_FLIGHT: usize = 64;

/// A pending read, and the server that requested it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Reader {
    /// The follower that requested the read index, or `None` if the leader itself did.
    pub(crate) follower: Option<NodeId>,
    pub(crate) read: ReadId,
}

/// The reads that one heartbeat round confirms.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Batch {
    pub(crate) round: Round,
    /// The read index of these reads, as of the beginning of the round.
    pub(crate) index: Index,
    pub(crate) readers: Vec<Reader>,
    /// The time from which the next heartbeat round may begin, even if this batch's round has not
    /// been acknowledged yet.
    overlap_at: Time,
}

/// A leader's unconfirmed reads, batched by heartbeat round.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) struct LeaderReads {
    /// The most recently started heartbeat round. It never decreases within a term, so that a
    /// response to an old round cannot confirm newer reads.
    round: Round,
    /// The reads whose heartbeat round has begun but is not yet acknowledged by a quorum: one batch
    /// per round, oldest first.
    confirming: VecDeque<Batch>,
    /// Reads that arrived after the latest heartbeat round began, and must wait for the next one.
    waiting: Vec<Reader>,
}

impl LeaderReads {
    /// The number of the most recently started heartbeat round. Every heartbeat carries it.
    pub(crate) fn round(&self) -> Round {
        self.round
    }

    /// The number of unconfirmed reads, whether or not their heartbeat round has begun.
    pub(crate) fn len(&self) -> usize {
        self.waiting.len() + self.confirming.iter().map(|batch| batch.readers.len()).sum::<usize>()
    }

    /// Adds a read, which the next heartbeat round will confirm.
    pub(crate) fn push(&mut self, reader: Reader) {
        self.waiting.push(reader);
    }

    /// The time at which the leader starts another heartbeat round for the waiting reads, even if
    /// earlier rounds are still unacknowledged. `Time::NEVER` if no read waits, or if the number of
    /// rounds in flight is zero or at its maximum.
    pub(crate) fn overlap_deadline(&self) -> Time {
        let may_overlap = !self.waiting.is_empty() && self.confirming.len() < MAX_ROUNDS_IN_FLIGHT;
        match self.confirming.back() {
            Some(batch) if may_overlap => batch.overlap_at,
            _ => Time::NEVER,
        }
    }

    /// Begins a heartbeat round to confirm the waiting reads if one is due, and returns whether it
    /// did. `index` is the current read index.
    pub(crate) fn begin_round(&mut self, now: Time, index: Index, overlap_us: u64) -> bool {
        if self.waiting.is_empty() || !self.confirming.is_empty() && now < self.overlap_deadline() {
            return false;
        }
        self.round = Round(self.round.0 + 1);
        let readers = std::mem::take(&mut self.waiting);
        self.confirming.push_back(Batch {
            round: self.round,
            index,
            readers,
            overlap_at: now.after(overlap_us),
        });
        true
    }

    /// The oldest batch of reads that is still unconfirmed.
    pub(crate) fn confirming(&self) -> Option<&Batch> {
        self.confirming.front()
    }

    /// Removes and returns the reads of the oldest heartbeat round in flight. Call this once a
    /// quorum has acknowledged that round.
    pub(crate) fn take_confirmed(&mut self) -> Option<Batch> {
        self.confirming.pop_front()
    }

    /// Removes and returns all reads, for a leader that steps down and can no longer confirm them.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = Reader> + use<> {
        let LeaderReads { confirming, waiting, .. } = std::mem::take(self);
        confirming.into_iter().flat_map(|batch| batch.readers).chain(waiting)
    }
}
