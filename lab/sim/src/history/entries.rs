//! Every entry that was ever created, once, with the term of the entry before it.

use tenure_raft::{ClusterTime, Entry, EntryId, Index, Payload, Term};

/// An entry that was seen somewhere.
#[derive(Clone, Debug)]
pub(crate) struct Known {
    pub(crate) term: Term,
    pub(crate) prev_term: Term,
    pub(crate) time: ClusterTime,
    pub(crate) payload: Payload,
}

/// The entries of all logs.
#[derive(Clone, Default, Debug)]
pub(crate) struct Entries {
    /// By index; usually one, or more after changes of leader.
    by_index: Vec<Vec<Known>>,
}

impl Entries {
    /// These entries follow `prev`. Known entries stay as they were first seen.
    pub(crate) fn learn(&mut self, mut prev: EntryId, entries: &[Entry]) {
        for Entry { id, time, payload } in entries {
            let place = (id.index.0 - 1) as usize;
            if self.by_index.len() <= place {
                self.by_index.resize_with(place + 1, Vec::new);
            }
            let known = &mut self.by_index[place];
            if known.iter().all(|known| known.term != id.term) {
                let term = id.term;
                let prev_term = prev.term;
                let time = *time;
                known.push(Known { term, prev_term, time, payload: payload.clone() });
            }
            prev = *id;
        }
    }

    /// The entry, if it was ever seen.
    pub(crate) fn known(&self, id: EntryId) -> Option<&Known> {
        let there = self.by_index.get((id.index.0 as usize).checked_sub(1)?)?;
        there.iter().find(|known| known.term == id.term)
    }

    /// The term of the entry at `index` in a log that contains `last`; `None` if it was never seen.
    /// There is nothing after `last`.
    pub(crate) fn term_behind(&self, last: EntryId, index: Index) -> Option<Term> {
        let mut id = last;
        while id.index > index {
            id = EntryId::new(id.index.previous(), self.known(id)?.prev_term);
        }
        (id.index == index).then_some(id.term)
    }
}
