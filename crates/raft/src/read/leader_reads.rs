//! The reads that a leader has yet to confirm: those that share the current round, and those that wait for the next
//! one.

use crate::{Index, NodeId, ReadId, Round};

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
}

/// A leader's reads.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) struct LeaderReads {
    /// The latest round begun. Never goes back within a term, so that a response to an old round cannot
    /// confirm a new batch.
    round: Round,
    confirming: Option<Batch>,
    /// Reads that arrived after the round began.
    waiting: Vec<Reader>,
}

impl LeaderReads {
    /// The round that heartbeats carry.
    pub(crate) fn round(&self) -> Round {
        self.round
    }

    /// How many reads wait.
    pub(crate) fn len(&self) -> usize {
        self.waiting.len() + self.confirming.as_ref().map_or(0, |batch| batch.readers.len())
    }

    /// Adds a read that the next round will confirm.
    pub(crate) fn push(&mut self, reader: Reader) {
        self.waiting.push(reader);
    }

    /// Begins a round for the reads that wait, if there are any and no other round is in progress. `index` is the
    /// current commit index. Returns whether it began one.
    pub(crate) fn begin_round(&mut self, index: Index) -> bool {
        if self.confirming.is_some() || self.waiting.is_empty() {
            return false;
        }
        self.round = Round(self.round.0 + 1);
        let readers = std::mem::take(&mut self.waiting);
        self.confirming = Some(Batch { round: self.round, index, readers });
        true
    }

    /// The current round, if there is one.
    pub(crate) fn confirming(&self) -> Option<Round> {
        self.confirming.as_ref().map(|batch| batch.round)
    }

    /// The reads of the current round, which a quorum has acknowledged.
    pub(crate) fn take_confirmed(&mut self) -> Option<Batch> {
        self.confirming.take()
    }

    /// All reads, because none of them can be confirmed any more.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = Reader> + use<> {
        let LeaderReads { confirming, waiting, .. } = std::mem::take(self);
        confirming.map(|batch| batch.readers).unwrap_or_default().into_iter().chain(waiting)
    }
}
