//! The leaders' logs at the time of their election.
//!
//! A leader never overwrites or deletes its entries (paper §5.3). So its log at the election
//! determines the term at every index of its log, even after that leader no longer exists.

use std::collections::BTreeMap;

use tenure_raft::{EntryId, Index, Node, Term};

use super::entries::Entries;

/// The log of each term's leader at its election, represented by its last entry.
#[derive(Clone, Default, Debug)]
pub struct Leaders {
    /// For each term, the last entry in its leader's log at the time of the election.
    inherited: BTreeMap<Term, EntryId>,
}

/// The last entry in the log of `node` that is from a term before `term`.
pub fn inherited_by(node: &Node, term: Term) -> EntryId {
    let log = node.log();
    let own = |index: &Index| log.term_at(*index) == Some(term);
    let before =
        (log.start().index.0..=log.last_index().0).rev().map(Index).find(|index| !own(index));
    let before = before.unwrap_or(log.start().index);
    EntryId { index: before, term: log.term_at(before).unwrap_or_default() }
}

impl Leaders {
    /// Records the log of a node that has just won `term`.
    pub fn on_elected(&mut self, node: &Node, term: Term) {
        self.inherited.insert(term, inherited_by(node, term));
    }

    /// Creates a `Leaders` for testing a checker. The map gives, for each term, the last entry in
    /// its leader's log at the time of the election.
    pub fn from_inherited(inherited: BTreeMap<Term, EntryId>) -> Leaders {
        Leaders { inherited }
    }

    /// The terms after `term` that had a leader, each with the last entry in that leader's log at
    /// the time of its election.
    pub fn after(&self, term: Term) -> impl Iterator<Item = (Term, EntryId)> {
        self.inherited.range(term.next()..).map(|(term, inherited)| (*term, *inherited))
    }

    /// The index of the first entry that the leader of `term` has created.
    pub fn first_of(&self, term: Term) -> Option<Index> {
        self.inherited.get(&term).map(|inherited| inherited.index.next())
    }

    /// The term of the entry at `index` in the log of the leader of `term`; `None` if it is not
    /// known.
    pub fn term_at(&self, entries: &Entries, term: Term, index: Index) -> Option<Term> {
        let inherited = *self.inherited.get(&term)?;
        if index > inherited.index { Some(term) } else { entries.term_behind(inherited, index) }
    }
}
