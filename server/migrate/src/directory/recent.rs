//! The last entries that a database has, which a take-over keeps in the log. With them, a member
//! that is a little behind catches up on its own database. A snapshot would make it a copy, which
//! is no witness when the members compare their states (ADR 43).

use std::collections::VecDeque;

use tenure_raft::{EntryId, Index, Term};

use crate::format::raftpb;
use crate::translate::{Meaning, Rules, meaning};

/// How many bytes are kept, also of entries that the database does not have.
const MAX_BYTES: usize = 32 << 20;

/// The end of the log, as far as the WAL has been read. It has no gap.
#[derive(Default)]
pub(super) struct Recent {
    entries: VecDeque<raftpb::Entry>,
    bytes: usize,
}

fn size_bytes(entry: &raftpb::Entry) -> usize {
    entry.data.len() + size_of::<raftpb::Entry>()
}

pub(super) fn id_of(entry: &raftpb::Entry) -> EntryId {
    EntryId::new(Index(entry.index), Term(entry.term))
}

impl Recent {
    /// The next entry of the WAL. It replaces those from its index on, and all of them if it
    /// follows a gap.
    pub(super) fn push(&mut self, entry: raftpb::Entry) {
        while let Some(replaced) =
            self.entries.pop_back_if(|last| Some(last.index) != entry.index.checked_sub(1))
        {
            self.bytes -= size_bytes(&replaced);
        }
        self.bytes += size_bytes(&entry);
        self.entries.push_back(entry);
        while let Some(dropped) = self.entries.pop_front_if(|_| self.bytes > MAX_BYTES) {
            self.bytes -= size_bytes(&dropped);
        }
    }

    /// The entries up to `last` that follow the last change of the members, and the id of the entry
    /// before them. `marks` are the index and the term of each snapshot: one from a leader leaves
    /// the entries that it has replaced in the WAL.
    pub(super) fn through(
        mut self,
        last: EntryId,
        marks: &[(u64, u64)],
        rules: Rules,
    ) -> (EntryId, Vec<(raftpb::Entry, Meaning)>) {
        self.entries.retain(|entry| entry.index <= last.index.0);
        let is_replaced = |entry: &raftpb::Entry| {
            marks.iter().any(|&(index, term)| index == entry.index && term != entry.term)
        };
        let mut start = last;
        let mut kept = Vec::new();
        while let Some(entry) = self.entries.pop_back().filter(|entry| id_of(entry) == start)
            && let Some(before) = self.entries.back().filter(|before| !is_replaced(before))
            && let Ok(meaning) = meaning(&entry, rules)
            && !matches!(meaning, Meaning::Member(..))
        {
            start = id_of(before);
            kept.push((entry, meaning));
        }
        kept.reverse();
        (start, kept)
    }
}
