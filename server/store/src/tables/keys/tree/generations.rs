//! The earlier generations of keys that were deleted and then created again.
//!
//! A generation, as in etcd, lasts from the creation of a key to its deletion. The latest one of
//! each key is in the tree of present or of deleted keys. With the earlier ones in a third tree,
//! the keys that existed at an old revision are found without reading any of their versions.

use super::{Existing, Tree};
use crate::Revision;
use crate::tables::keys::interval::Interval;
use crate::tables::keys::record::{Change, Record};

/// The tombstones that are not the newest record of their key, ordered by key and revision. A tree
/// has one record for each key, so the entries are copies whose keys end with their revisions.
#[derive(Debug, Clone, Default)]
pub(crate) struct EarlierGenerations(pub(crate) Tree);

impl EarlierGenerations {
    pub(crate) fn insert(&mut self, tombstone: &Record) {
        // The link to the original passes on its create revision.
        let key = entry_key(tombstone);
        self.0.insert(Record::new(tombstone.revision(), &key, Change::Delete, Some(tombstone)));
    }

    pub(crate) fn remove(&mut self, tombstone: &Record) {
        self.0.remove(&entry_key(tombstone));
    }

    /// Like [`Tree::existing`]. Each entry has the revision and the create revision of its
    /// tombstone, but not the key.
    pub(crate) fn existing<F: Fn(&Record) -> bool>(
        &self,
        interval: &Interval<'_>,
        change: Revision,
        tie_break: F,
    ) -> Existing<'_, F> {
        with_entry_keys(interval, |entries| self.0.existing(entries, change, tie_break))
    }

    /// The number of entries for the keys in `interval`.
    pub(crate) fn count(&self, interval: &Interval<'_>) -> usize {
        with_entry_keys(interval, |entries| self.0.count(entries))
    }
}

/// Calls `read` with the range of the entries that belong to the keys in `interval`.
fn with_entry_keys<T>(interval: &Interval<'_>, read: impl FnOnce(&Interval<'_>) -> T) -> T {
    let start = escape(interval.start());
    let end = match interval {
        Interval::Point(_) => [&start[..], &ESCAPED_ZERO].concat(),
        Interval::Span(_, end) => escape(end),
        Interval::From(_) => return read(&Interval::From(&start)),
    };
    read(&Interval::Span(&start, &end))
}

/// The end of a key in an entry. It sorts before any continuation of that key.
const TERMINATOR: [u8; 2] = [0, 0];
const ESCAPED_ZERO: [u8; 2] = [0, 1];

/// Encodes a key so that it keeps its order, and has no [`TERMINATOR`].
fn escape(key: &[u8]) -> Vec<u8> {
    key.split(|&byte| byte == 0).collect::<Vec<_>>().join(&ESCAPED_ZERO[..])
}

fn entry_key(tombstone: &Record) -> Vec<u8> {
    let Revision { main, sub } = tombstone.revision();
    [&escape(tombstone.key())[..], &TERMINATOR, &main.to_be_bytes(), &sub.to_be_bytes()].concat()
}
