//! The unfinished writes, and what each of them proves once it is done.
//!
//! A completed write means "everything up to this index is durable". That was true for the log at
//! the time of the request. If the log was truncated since, the same indexes may have other entries
//! whose writes are still in progress (the append ABA race):
//!
//! 1. B appends 5@2 (write a).
//! 2. Leader C replaces it by 5@3 (write b).
//! 3. Leader D replaces that by 5@2 again (write c).
//! 4. Write a completes: 5@2 is in B's log and on its disk, but b is about to overwrite it. If B
//!    now acknowledged 5 to D and lost power after b, the entry would be lost although it was
//!    counted.
//!
//! So a truncation limits what every earlier write proves. The transcript
//! `an_old_write_cannot_vouch_for_a_rewritten_index` shows it.

use std::collections::VecDeque;

use crate::{EntryId, HardState, Index, Time, WriteToken};

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct PendingWrite {
    token: WriteToken,
    hard_state: HardState,
    /// The last index that is durable once this write is.
    claim: Index,
    since: Time,
}

/// What a completed write made durable.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Durable {
    pub(crate) hard_state: HardState,
    pub(crate) last_index: Index,
}

/// The unfinished writes, in the order of the requests.
#[derive(Clone, PartialEq, Eq, Hash, Default, Debug)]
pub(crate) struct Writes {
    attempts: u64,
    pending: VecDeque<PendingWrite>,
}

impl Writes {
    /// Registers a new write of the hard state and of the log up to `last`.
    pub(crate) fn begin(&mut self, now: Time, hard_state: HardState, last: EntryId) -> WriteToken {
        self.attempts += 1;
        let token = WriteToken { attempt: self.attempts, last };
        self.pending.push_back(PendingWrite { token, hard_state, claim: last.index, since: now });
        token
    }

    /// The write `token` and all before it are durable. None if it was reported already.
    pub(crate) fn complete(&mut self, token: WriteToken) -> Option<Durable> {
        assert!(token.attempt <= self.attempts, "only writes that were asked for complete");
        let mut durable = None;
        while let Some(write) = self.pending.pop_front_if(|write| write.token <= token) {
            durable = Some(Durable { hard_state: write.hard_state, last_index: write.claim });
        }
        durable
    }

    /// The log was truncated: unfinished writes no longer prove anything above `last_index`.
    pub(crate) fn cut_back(&mut self, last_index: Index) {
        for write in &mut self.pending {
            write.claim = write.claim.min(last_index);
        }
    }

    /// When the oldest unfinished write began.
    pub(crate) fn oldest_since(&self) -> Option<Time> {
        self.pending.front().map(|write| write.since)
    }
}
