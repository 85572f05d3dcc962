//! A record of every log entry that was ever created, with the term of the preceding entry.

use tenure_raft::{ClusterTime, Entry, EntryId, Index, Payload, Term};

/// A log entry as it was first observed, with the term of the preceding entry.
#[derive(Clone, Debug)]
pub struct Known {
    /// The entry's term.
    pub term: Term,
    /// The term of the preceding entry.
    pub prev_term: Term,
    /// The leader's timestamp on the entry.
    pub time: ClusterTime,
    /// The entry's content.
    pub payload: Payload,
}

/// Every entry that was observed in any log or message.
#[derive(Clone, Default, Debug)]
pub struct Entries {
    /// The entries at each index, starting with index 1. An index usually has one entry, but may
    /// have more after changes of leader.
    by_index: Vec<Vec<Known>>,
}

impl Entries {
    /// Records `entries`, which follow `prev`. Entries that are already known stay as they were
    /// first observed.
    pub fn learn(&mut self, mut prev: EntryId, entries: &[Entry]) {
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

    /// The entry with this id, if it was ever observed.
    pub fn known(&self, id: EntryId) -> Option<&Known> {
        let there = self.by_index.get((id.index.0 as usize).checked_sub(1)?)?;
        there.iter().find(|known| known.term == id.term)
    }

    /// The term of the entry at `index` in a log that ends with `last`; `None` if `index` is after
    /// `last`, or an entry in between was never observed.
    pub fn term_behind(&self, last: EntryId, index: Index) -> Option<Term> {
        let mut id = last;
        while id.index > index {
            id = EntryId::new(id.index.previous(), self.known(id)?.prev_term);
        }
        (id.index == index).then_some(id.term)
    }
}
