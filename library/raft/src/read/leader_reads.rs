//! The reads that a leader has yet to confirm: those of the rounds in flight, and those that wait
//! for the next one.

use std::collections::VecDeque;

use crate::{Index, NodeId, ReadId, Round, Time};

/// Bounds the heartbeats that reads cause while the followers do not respond.
const MAX_ROUNDS_IN_FLIGHT: usize = 8;

/// The server that requested a read index.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Reader {
    /// The requesting follower, or none for this server.
    pub(crate) follower: Option<NodeId>,
    pub(crate) read: ReadId,
}

/// Reads that share a round.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Batch {
    pub(crate) round: Round,
    /// The commit index when the round began.
    pub(crate) index: Index,
    pub(crate) readers: Vec<Reader>,
    /// When the next round may begin without waiting for this one.
    overlap_at: Time,
}

/// A leader's reads.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) struct LeaderReads {
    /// The latest round begun. Never goes back within a term, so that a response to an old round
    /// cannot confirm a new batch.
    round: Round,
    /// The rounds in flight, the oldest first.
    confirming: VecDeque<Batch>,
    /// Reads that arrived after the latest round began.
    waiting: Vec<Reader>,
}

impl LeaderReads {
    /// The round that heartbeats carry.
    pub(crate) fn round(&self) -> Round {
        self.round
    }

    /// How many reads wait.
    pub(crate) fn len(&self) -> usize {
        self.waiting.len() + self.confirming.iter().map(|batch| batch.readers.len()).sum::<usize>()
    }

    /// Adds a read that the next round will confirm.
    pub(crate) fn push(&mut self, reader: Reader) {
        self.waiting.push(reader);
    }

    /// When the reads that wait get a round, though earlier ones are still in flight.
    pub(crate) fn overlap_deadline(&self) -> Time {
        let may_overlap = !self.waiting.is_empty() && self.confirming.len() < MAX_ROUNDS_IN_FLIGHT;
        self.confirming.back().filter(|_| may_overlap).map_or(Time::NEVER, |batch| batch.overlap_at)
    }

    /// Begins a round for the reads that wait, if one is due. `index` is the current commit index.
    /// Returns whether it began one.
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

    /// The oldest round in flight.
    pub(crate) fn confirming(&self) -> Option<Round> {
        self.confirming.front().map(|batch| batch.round)
    }

    /// The reads of that round, which a quorum has acknowledged.
    pub(crate) fn take_confirmed(&mut self) -> Option<Batch> {
        self.confirming.pop_front()
    }

    /// All reads, because none of them can be confirmed any more.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = Reader> + use<> {
        let LeaderReads { confirming, waiting, .. } = std::mem::take(self);
        confirming.into_iter().flat_map(|batch| batch.readers).chain(waiting)
    }
}
