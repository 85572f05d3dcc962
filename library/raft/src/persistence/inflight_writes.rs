//! Tracking of the writes in flight, and of the log prefix that each one makes durable.
//!
//! A completed write means "everything up to this index is durable", but only for the log as it was
//! when the write was requested. If the log has been truncated since, the same indexes may hold
//! other entries whose writes are still in flight (the append ABA race; 5@2 is index 5 of term 2):
//!
//! 1. B appends 5@2 (write a).
//! 2. Leader C replaces it by 5@3 (write b).
//! 3. Leader D replaces that by 5@2 again (write c).
//! 4. Write a completes: 5@2 is in B's log and on its disk, but b is about to overwrite it. If B
//!    now acknowledged 5 to D and lost power after b, the entry would be lost although it was
//!    counted.
//!
//! A truncation therefore lowers the index that every earlier write vouches for. See the transcript
//! `an_old_write_cannot_vouch_for_a_rewritten_index`.

use std::collections::VecDeque;

use crate::{EntryId, HardState, Index, Time, WriteToken};

/// A write in flight.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct PendingWrite {
    token: WriteToken,
    hard_state: HardState,
    /// The highest log index that is durable once this write completes. A truncation lowers it.
    pub(crate) claim: Index,
    /// The time at which the write was requested.
    pub(crate) since: Time,
}

/// The hard state and the log prefix that a completed write made durable.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Durable {
    pub(crate) hard_state: HardState,
    pub(crate) last_index: Index,
}

/// The writes in flight, in the order in which they were requested.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) struct Writes {
    attempts: u64,
    pending: VecDeque<PendingWrite>,
}

impl Writes {
    /// Registers a new write of the hard state and of the log up to `last`, and returns its token.
    pub(crate) fn begin(&mut self, now: Time, hard_state: HardState, last: EntryId) -> WriteToken {
        self.attempts += 1;
        let token = WriteToken { attempt: self.attempts, last };
        self.pending.push_back(PendingWrite { token, hard_state, claim: last.index, since: now });
        token
    }

    /// Completes the write `token` and all earlier writes, and returns the state that is now
    /// durable. Returns `None` if that write was already reported.
    pub(crate) fn complete(&mut self, token: WriteToken) -> Option<Durable> {
        assert!(token.attempt <= self.attempts, "only writes that were asked for complete");
        let mut durable = None;
        while let Some(write) = self.pending.pop_front_if(|write| write.token <= token) {
            durable = Some(Durable { hard_state: write.hard_state, last_index: write.claim });
        }
        durable
    }

    /// Records a truncation of the log after `last_index`, so that the writes already in flight do
    /// not mark any higher index as durable when they complete.
    pub(crate) fn on_truncated(&mut self, last_index: Index) {
        for write in &mut self.pending {
            write.claim = write.claim.min(last_index);
        }
    }

    /// The oldest write in flight.
    pub(crate) fn oldest(&self) -> Option<&PendingWrite> {
        self.pending.front()
    }
}
