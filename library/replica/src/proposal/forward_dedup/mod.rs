//! The leader's deduplication of forwarded writes, which ensures that a write is executed at most
//! once, however often its message arrives.
//!
//! A sender never reuses an attempt number, and sends each attempt to the leader of one term only.
//! It is therefore enough to remember, for the latest term that this member led, which attempts
//! were appended and which were rejected, for as long as their senders wait for them. The records
//! outlive the leadership: after the leader has stepped down, it must not reject a duplicate whose
//! original is in a log. For any other term this member has no records, and does not respond. The
//! sender then learns the outcome from the log.

use std::collections::BTreeMap;

use tenure_raft::{NodeId, Term};

use crate::message::ForwardRefusal;

/// The status of a forwarded write at the leader. The write is identified by its attempt number,
/// which its sender never reuses.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ForwardStatus {
    /// No forwarded write with this attempt number has arrived before.
    New,
    /// The forwarded write was appended to this member's log, though it may have been truncated
    /// since.
    Appended,
    /// The forwarded write was rejected: it is in no log, and a duplicate must not be appended now.
    Refused(ForwardRefusal),
    /// The sender no longer waits for the outcome of this forwarded write.
    Abandoned,
}

/// The leader's record of which forwarded writes it has appended or rejected, for one sender since
/// that sender's latest start.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
struct Window {
    incarnation: u64,
    oldest_attempt: u64,
    taken: Runs,
    refused: BTreeMap<u64, ForwardRefusal>,
}

/// The leader's table for detecting duplicates of forwarded writes. It records which writes were
/// appended or rejected in the latest term that this member led.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct ForwardDedup {
    term: Term,
    windows: BTreeMap<NodeId, Window>,
}

impl ForwardDedup {
    /// Panics if a forwarded write is recorded with two outcomes.
    pub(crate) fn check_invariants(&self) {
        for Window { taken, refused, .. } in self.windows.values() {
            assert!(
                !refused.keys().any(|&attempt| taken.contains(attempt)),
                "a rejected write is not in the log, because its sender submits it again"
            );
        }
    }

    /// Records that this member leads `term`, and discards the records of any earlier term.
    pub(crate) fn lead(&mut self, term: Term) {
        if term > self.term {
            *self = ForwardDedup { term, windows: BTreeMap::new() };
        }
    }

    /// Begins to process a message from `member` to the leader of `term`, and forgets that member's
    /// forwarded writes with attempt numbers below `oldest_attempt`.
    ///
    /// Returns false if the message must be ignored, because `term` is not the latest term that
    /// this member led, or the sender has restarted since it sent the message.
    pub(crate) fn begin(
        &mut self,
        term: Term,
        member: NodeId,
        incarnation: u64,
        oldest_attempt: u64,
    ) -> bool {
        if term != self.term {
            return false;
        }
        let window = self.windows.entry(member).or_default();
        if incarnation < window.incarnation {
            return false;
        }
        if incarnation > window.incarnation {
            *window = Window { incarnation, ..Window::default() };
        }
        if oldest_attempt > window.oldest_attempt {
            window.oldest_attempt = oldest_attempt;
            window.taken.forget_below(oldest_attempt);
            window.refused = window.refused.split_off(&oldest_attempt);
        }
        true
    }

    /// Returns the status of the write that `member` has forwarded with this attempt number.
    /// [`ForwardDedup::begin`] must have accepted the write's message.
    pub(crate) fn status(&self, member: NodeId, attempt: u64) -> ForwardStatus {
        let Some(window) = self.windows.get(&member) else { return ForwardStatus::New };
        if attempt < window.oldest_attempt {
            ForwardStatus::Abandoned
        } else if window.taken.contains(attempt) {
            ForwardStatus::Appended
        } else {
            window
                .refused
                .get(&attempt)
                .map_or(ForwardStatus::New, |&why| ForwardStatus::Refused(why))
        }
    }

    /// Whether the write that `member` has forwarded in `term` with this number has not arrived.
    pub(crate) fn is_missing(&self, term: Term, member: NodeId, attempt: u64) -> bool {
        term > self.term || self.status(member, attempt) == ForwardStatus::New
    }

    /// Whether there is room to record another forwarded write of `member`. If not, the write must
    /// be neither appended nor rejected: its sender will ask for its status later.
    pub(crate) fn has_space(&self, member: NodeId, max_remembered: usize) -> bool {
        let remembered = |window: &Window| window.taken.runs.len() + window.refused.len();
        self.windows.get(&member).map_or(0, remembered) < max_remembered
    }

    /// Records that the write which `member` has forwarded with this attempt number was appended to
    /// the log.
    pub(crate) fn take(&mut self, member: NodeId, attempt: u64) {
        self.windows.entry(member).or_default().taken.insert(attempt);
    }

    /// Records that the write which `member` has forwarded with this attempt number was rejected.
    pub(crate) fn refuse(&mut self, member: NodeId, attempt: u64, why: ForwardRefusal) {
        self.windows.entry(member).or_default().refused.insert(attempt, why);
    }
}

/// A set of numbers, stored as runs of consecutive numbers. It holds the attempt numbers of
/// forwarded writes, which are consecutive, so there are few runs.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
struct Runs {
    /// The first and the last number of each run.
    runs: BTreeMap<u64, u64>,
}

impl Runs {
    fn contains(&self, number: u64) -> bool {
        self.runs.range(..=number).next_back().is_some_and(|(_, &last)| number <= last)
    }

    fn insert(&mut self, number: u64) {
        if self.contains(number) {
            return;
        }
        let before = self.runs.range(..number).next_back();
        let joined = before.filter(|&(_, &last)| last + 1 == number).map(|(&first, _)| first);
        let after = number.checked_add(1).and_then(|next| self.runs.remove(&next));
        self.runs.insert(joined.unwrap_or(number), after.unwrap_or(number));
    }

    fn forget_below(&mut self, number: u64) {
        let mut kept = self.runs.split_off(&number);
        // A run that begins below `number` may extend past it.
        if let Some((_, &last)) = self.runs.last_key_value()
            && last >= number
        {
            kept.insert(number, last);
        }
        self.runs = kept;
    }
}

#[cfg(test)]
mod tests;
