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

/// The status of a forwarded attempt at the leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ForwardStatus {
    /// The attempt has not arrived before.
    New,
    /// The attempt was appended to this member's log, though it may have been truncated since.
    Appended,
    /// The attempt was rejected: it is in no log, and must not be appended now.
    Refused(ForwardRefusal),
    /// The sender no longer waits for the attempt.
    Abandoned,
}

/// The records of the attempts that one member has forwarded during one boot.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
struct Window {
    boot: u64,
    oldest_attempt: u64,
    taken: Runs,
    refused: BTreeMap<u64, ForwardRefusal>,
}

/// The records of the attempts that all members have forwarded in the latest term that this member
/// led.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct ForwardDedup {
    term: Term,
    windows: BTreeMap<NodeId, Window>,
}

impl ForwardDedup {
    /// Records that this member leads `term`, and discards the records of any earlier term.
    pub(crate) fn lead(&mut self, term: Term) {
        if term > self.term {
            *self = ForwardDedup { term, windows: BTreeMap::new() };
        }
    }

    /// Begins to process a message from `member` to the leader of `term`, and discards the records
    /// of that member's attempts below `oldest_attempt`.
    ///
    /// Returns false if the message must be ignored, because it is not for the recorded term, or
    /// comes from an earlier boot of the sender.
    pub(crate) fn begin(
        &mut self,
        term: Term,
        member: NodeId,
        boot: u64,
        oldest_attempt: u64,
    ) -> bool {
        if term != self.term {
            return false;
        }
        let window = self.windows.entry(member).or_default();
        if boot < window.boot {
            return false;
        }
        if boot > window.boot {
            *window = Window { boot, ..Window::default() };
        }
        if oldest_attempt > window.oldest_attempt {
            window.oldest_attempt = oldest_attempt;
            window.taken.forget_below(oldest_attempt);
            window.refused = window.refused.split_off(&oldest_attempt);
        }
        true
    }

    /// Returns the status of an attempt from a message that [`ForwardDedup::begin`] has accepted.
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

    /// Whether there is room to record another attempt of `member`. If not, the attempt must be
    /// neither appended nor rejected: its sender will probe for it later.
    pub(crate) fn has_space(&self, member: NodeId, max_remembered: usize) -> bool {
        let remembered = |window: &Window| window.taken.runs.len() + window.refused.len();
        self.windows.get(&member).map_or(0, remembered) < max_remembered
    }

    /// Records that a new attempt was appended to the log.
    pub(crate) fn take(&mut self, member: NodeId, attempt: u64) {
        self.windows.entry(member).or_default().taken.insert(attempt);
    }

    /// Records that a new attempt was rejected.
    pub(crate) fn refuse(&mut self, member: NodeId, attempt: u64, why: ForwardRefusal) {
        self.windows.entry(member).or_default().refused.insert(attempt, why);
    }
}

/// A set of numbers, stored as runs of consecutive numbers. Attempts are numbered consecutively, so
/// there are few runs.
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
