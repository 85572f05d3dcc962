//! Tracking of proposals until their outcome is known.
//!
//! A proposal is *committed* when its entry is applied. It is *certainly not committed* when an
//! entry of another term is committed at its index. In all other cases the outcome is *unknown*.
//! Even if the leader stepped down, or the entry was truncated from its log, another server may
//! still have the entry, win an election and commit it. See the transcript
//! `a_truncated_entry_comes_back_and_commits`.

use std::collections::BTreeMap;

use crate::{EntryId, Index};

/// The outcome of a proposal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProposalOutcome {
    /// The proposal's entry is committed, and is being applied.
    Committed,
    /// A different entry is committed at the proposal's index, so the proposal will never be
    /// executed.
    NotCommitted,
    /// The proposal may or may not be committed: a snapshot covers its index, and does not show
    /// which entry was there.
    Unknown,
}

/// The proposals whose outcome is not known yet. Each carries a value of the caller, such as a
/// channel for the response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Pending<T> {
    proposals: BTreeMap<EntryIdByIndex, T>,
}

/// An entry id that sorts by index first, because outcomes are decided in log order.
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
    /// Starts tracking the entry `id` that [`propose`](crate::Node::propose) returned.
    pub fn insert(&mut self, id: EntryId, proposal: T) {
        self.proposals.insert(EntryIdByIndex { index: id.index, term: id.term }, proposal);
    }

    /// Reports that the committed entry `id` is applied. Removes and returns the proposals up to
    /// its index, with their outcomes, in log order. Every applied entry must be reported, in
    /// order.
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

    /// Reports that a snapshot up to `last_included` replaced the log. Removes and returns the
    /// proposals that the snapshot covers, whose outcome is unknown.
    pub fn on_snapshot_installed(&mut self, last_included: Index) -> Vec<T> {
        let mut ends = Vec::new();
        while let Some(entry) = self.proposals.first_entry()
            && entry.key().index <= last_included
        {
            ends.push(entry.remove());
        }
        ends
    }

    /// The number of pending proposals.
    pub fn len(&self) -> usize {
        self.proposals.len()
    }

    /// Whether no proposal is pending.
    pub fn is_empty(&self) -> bool {
        self.proposals.is_empty()
    }
}
