//! The outcome of proposals: three kinds, never mixed.
//!
//! A proposal is *committed* when its entry is applied. It is *certainly not committed* when an
//! entry of another term is committed at its index. Everything else is *unknown*. Even if the
//! leader stepped down, or the entry was truncated from its log, another server may still have the
//! entry, win an election and commit it. The transcript `a_truncated_entry_comes_back_and_commits`
//! shows that case.

use std::collections::BTreeMap;

use crate::{EntryId, Index};

/// How a proposal ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProposalOutcome {
    /// Its entry is committed, and is being applied.
    Committed,
    /// Another entry is committed in its place: it will never be executed.
    NotCommitted,
    /// A snapshot covers its index, and does not show which entry was there.
    Unknown,
}

/// Proposals whose outcome is not known yet, each with a value of the caller.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Pending<T> {
    proposals: BTreeMap<EntryIdByIndex, T>,
}

/// Ordered by index first: outcomes are decided in log order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct EntryIdByIndex {
    index: Index,
    term: crate::Term,
}

impl<T> Default for Pending<T> {
    fn default() -> Self {
        Pending { proposals: BTreeMap::new() }
    }
}

impl<T> Pending<T> {
    /// Tracks the entry that [`propose`](crate::Node::propose) returned.
    pub fn insert(&mut self, id: EntryId, proposal: T) {
        self.proposals.insert(EntryIdByIndex { index: id.index, term: id.term }, proposal);
    }

    /// Reports that the committed entry `id` is applied. Returns the outcomes that this decides, in
    /// order. Every applied entry must be reported, in order.
    pub fn on_applied(&mut self, id: EntryId) -> Vec<(ProposalOutcome, T)> {
        let mut ends = Vec::new();
        while let Some(entry) = self.proposals.first_entry()
            && entry.key().index <= id.index
        {
            let outcome = if entry.key().index < id.index {
                ProposalOutcome::Unknown
            } else if entry.key().term == id.term {
                ProposalOutcome::Committed
            } else {
                ProposalOutcome::NotCommitted
            };
            ends.push((outcome, entry.remove()));
        }
        ends
    }

    /// Reports that a snapshot up to `last_included` replaced the log. Returns the proposals it
    /// covers, whose outcome is unknown.
    pub fn on_snapshot_installed(&mut self, last_included: Index) -> Vec<T> {
        let mut ends = Vec::new();
        while let Some(entry) = self.proposals.first_entry()
            && entry.key().index <= last_included
        {
            ends.push(entry.remove());
        }
        ends
    }

    /// How many proposals wait.
    pub fn len(&self) -> usize {
        self.proposals.len()
    }

    /// Whether no proposal waits.
    pub fn is_empty(&self) -> bool {
        self.proposals.is_empty()
    }
}
