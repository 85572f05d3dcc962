//! A leader's memory of the writes that others forwarded to it in its term, so that a write is
//! executed once however often its message arrives.
//!
//! A sender never reuses an attempt, and sends it to the leader of one term only. So it is enough
//! to remember, for the latest term that this member led, which attempts were taken and which
//! refused, as long as their senders still wait for them. The memory outlives the leadership: after
//! the leader has stepped down, a second copy must not be refused if the first one is in a log. For
//! any other term this member does not know what it took, and does not answer; the sender learns
//! the outcome from the log.

use std::collections::BTreeMap;

use tenure_raft::{NodeId, Term};

use crate::message::ForwardRefusal;

/// What became of an attempt at this member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ForwardStatus {
    /// It did not arrive before.
    New,
    /// It is, or was, in this member's log.
    Appended,
    /// It was refused: it entered no log, and must not enter one now.
    Refused(ForwardRefusal),
    /// Its sender has given it up.
    Abandoned,
}

/// Attempts of one start of one member.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
struct Window {
    boot: u64,
    oldest_attempt: u64,
    taken: Runs,
    refused: BTreeMap<u64, ForwardRefusal>,
}

/// What all members forwarded in one term.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct ForwardDedup {
    term: Term,
    windows: BTreeMap<NodeId, Window>,
}

impl ForwardDedup {
    /// This member leads `term`: attempts of earlier terms can be forgotten.
    pub(crate) fn lead(&mut self, term: Term) {
        if term > self.term {
            *self = ForwardDedup { term, windows: BTreeMap::new() };
        }
    }

    /// A message from `member` to the leader of `term` says that all attempts below
    /// `oldest_attempt` are finished. Returns whether the message can be answered: it must be for
    /// the remembered term, and not from an earlier start of the sender.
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

    /// What became of an attempt from a message that [`ForwardDedup::begin`] accepted.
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

    /// Whether another attempt can be remembered. If not, it must be neither taken nor refused: its
    /// sender will ask again.
    pub(crate) fn has_space(&self, member: NodeId, max_remembered: usize) -> bool {
        let remembered = |window: &Window| window.taken.runs.len() + window.refused.len();
        self.windows.get(&member).map_or(0, remembered) < max_remembered
    }

    /// A new attempt has entered the log.
    pub(crate) fn take(&mut self, member: NodeId, attempt: u64) {
        self.windows.entry(member).or_default().taken.insert(attempt);
    }

    /// A new attempt is refused.
    pub(crate) fn refuse(&mut self, member: NodeId, attempt: u64, why: ForwardRefusal) {
        self.windows.entry(member).or_default().refused.insert(attempt, why);
    }
}

/// A set of numbers, stored as runs: attempts are counted, so there are few gaps.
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
        // A run that began earlier may extend beyond.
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
