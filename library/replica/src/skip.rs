//! Skipping an entry at which the state machine fails on every member.
//!
//! 1. The caller's [`Witness`] records, across restarts, the entry at which the machine has failed.
//! 2. If the operator names that entry, the member *refuses* it: it will never apply it. The caller
//!    stores that promise, and passes it in [`Options::refused`](crate::Options::refused).
//! 3. A member that has reached a refused entry pauses, and reports its refusal to all others.
//!    Refusals are final, so a member that has those of all members can skip the entry by itself.
//!    If another member has applied the entry, the refusing member needs a snapshot instead.
//! 4. The replicated state lists the skipped entries. A copy of such an entry that goes to a
//!    follower or a backup is marked in its header. The hash of the log covers only the size of a
//!    payload, so it stays the same.

use std::fmt;
use std::str::FromStr;

use tenure_raft::{Entry, Index, Payload};

use crate::machine::stable_hash;
use crate::proposal::command;

/// The name by which an operator refers to an entry: its index and a hash of its payload, such as
/// `1042-5f3a09c1d2e47b68`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct EntryName {
    /// The index of the entry.
    pub index: Index,
    /// The hash of its payload.
    pub hash: u64,
}

impl EntryName {
    /// Returns the name of an entry, or `None` if the entry has no command.
    pub fn of(entry: &Entry) -> Option<EntryName> {
        let Payload::Command(bytes) = &entry.payload else { return None };
        Some(EntryName { index: entry.id.index, hash: stable_hash(bytes) as u64 })
    }

    pub(crate) fn names(self, entry: &Entry) -> bool {
        self.index == entry.id.index && EntryName::of(entry) == Some(self)
    }
}

impl fmt::Display for EntryName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}", self.index.0, self.hash)
    }
}

/// The error for text that is not an [`EntryName`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("not the name of an entry, such as 1042-5f3a09c1d2e47b68")]
#[non_exhaustive]
pub struct ParseEntryNameError;

impl FromStr for EntryName {
    type Err = ParseEntryNameError;

    fn from_str(text: &str) -> Result<EntryName, ParseEntryNameError> {
        let parse = || {
            let (index, hash) = text.trim().split_once('-')?;
            let hash = u64::from_str_radix(hash, 16).ok()?;
            Some(EntryName { index: Index(index.parse().ok()?), hash })
        };
        parse().ok_or(ParseEntryNameError)
    }
}

/// An observer of the calls in which a state machine applies entries: see
/// [`Replica::set_witness`](crate::Replica::set_witness). It is called on the applying thread.
pub trait Witness: fmt::Debug + Send + Sync {
    /// The machine begins to apply `entry`.
    fn begin(&self, entry: &Entry);
    /// The machine has returned without failing. Nobody has seen the entry's effects yet.
    fn end(&self);
}

/// Marks an entry so that no member executes it.
pub(crate) fn mark(entry: &mut Entry) {
    if let Payload::Command(bytes) = &mut entry.payload {
        *bytes = command::marked_as_skipped(bytes);
    }
}

pub(crate) fn is_marked(entry: &Entry) -> bool {
    matches!(&entry.payload, Payload::Command(bytes) if command::is_skipped(bytes))
}

/// Marks those of `entries` whose indexes are in `skipped`.
pub(crate) fn mark_all(entries: &mut [Entry], skipped: &[Index]) {
    entries.iter_mut().filter(|entry| skipped.contains(&entry.id.index)).for_each(mark);
}
