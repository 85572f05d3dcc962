//! The last applied entries of etcd's WAL, which are copied to Tenure's log when a data directory
//! is converted.
//!
//! With these entries, a member that is slightly behind can catch up on its own database. A
//! snapshot would make its state a copy, which does not count as an independent witness when the
//! members compare their states (`docs/internals/design/migration.md`).

use std::collections::VecDeque;

use tenure_raft::{EntryId, Index, Term};

use crate::format::raftpb;
use crate::translate::{Meaning, Rules, meaning};

/// Maximum total size of the last entries of etcd's WAL that are kept for Tenure's log. Entries
/// that are not applied to the database count too.
const MAX_BYTES: usize = 32 << 20;

/// The last entries that have been read from the WAL. They are contiguous.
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
    /// Adds the next entry of the WAL. The entry replaces the kept entries from its index on, or
    /// all of them if it follows a gap.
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

    /// Returns the longest run of these WAL entries that ends at `last` and has no membership
    /// change, together with the id of the entry before the run.
    ///
    /// `marks` has the index and term of each snapshot. It identifies obsolete entries, which stay
    /// in the WAL when a snapshot from a leader replaces them.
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
