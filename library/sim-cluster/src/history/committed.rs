//! The committed log of the cluster, as far as any member has reported it.

use std::collections::BTreeMap;

use tenure_raft::{EntryId, Index, Term};

/// The cluster's committed log, represented by the term of each entry.
#[derive(Clone, Default, Debug)]
pub struct Committed {
    terms: Vec<Term>,
    /// The last entry that was committed during each term. An entry counts for the current term of
    /// the first member that reports it as committed.
    by_leader: BTreeMap<Term, EntryId>,
}

impl Committed {
    /// The index of the last entry that is known to be committed.
    pub fn last_index(&self) -> Index {
        Index(self.terms.len() as u64)
    }

    /// The last committed entry, if there is one.
    pub fn last(&self) -> Option<EntryId> {
        let term = *self.terms.last()?;
        Some(EntryId { term, index: self.last_index() })
    }

    /// The id of the committed entry at `index`. Beyond the last committed entry, the id has
    /// term 0.
    pub fn id_at(&self, index: Index) -> EntryId {
        EntryId { index, term: self.term_at(index).unwrap_or_default() }
    }

    /// The term of the committed entry at an index.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        if index.0 == 0 { Some(Term(0)) } else { self.terms.get(index.0 as usize - 1).copied() }
    }

    /// Whether `commit` is beyond the last known committed entry.
    pub fn is_news(&self, commit: EntryId) -> bool {
        commit.index > self.last_index()
    }

    /// The last entry that was committed in a term before `term`.
    pub fn last_before(&self, term: Term) -> Option<EntryId> {
        self.by_leader.range(..term).map(|(_, commit)| *commit).max_by_key(|commit| commit.index)
    }

    /// Records that a member in `term` reports the log as committed up to `commit`.
    pub(super) fn on_commit(&mut self, term: Term, commit: EntryId) {
        if self.is_news(commit) {
            self.by_leader.insert(term, commit);
        }
    }

    /// Appends the next committed entry.
    pub(super) fn push(&mut self, entry: EntryId) {
        assert_eq!(entry.index, self.last_index().next(), "entries are committed in order");
        self.terms.push(entry.term);
    }

    /// Creates a log whose entries have these terms, for testing a checker.
    pub fn from_terms(terms: &[u64], committed_in: Term) -> Committed {
        let terms: Vec<Term> = terms.iter().copied().map(Term).collect();
        let last =
            EntryId::new(Index(terms.len() as u64), terms.last().copied().unwrap_or_default());
        Committed { terms, by_leader: BTreeMap::from([(committed_in, last)]) }
    }
}
