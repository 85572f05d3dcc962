//! One change of one key. Records are immutable.
//!
//! The map of present keys, the history and any number of snapshots share a record; only a compaction removes
//! it. There are as many as changes, so a record is a single allocation: its numbers, the key, and the value.

use std::fmt;

use bytes::Bytes;
use triomphe::{Arc, ThinArc};

use crate::hash::Hasher;
use crate::{KeyValue, Revision};

/// A put, or the tombstone that a delete leaves. A clone is the same record.
#[derive(Clone)]
pub(crate) struct Record(ThinArc<Numbers, u8>);

/// What a record has besides its key and value. Each byte here is there a million times: so there are no nested structures,
/// whose padding would be there too.
struct Numbers {
    main: i64,
    sub: u32,
    key_bytes: u32,
    /// 0 for a tombstone.
    version: i64,
    create_revision: i64,
    lease: i64,
    /// Covers the revision, the key and the change; see [`crate::StateHash`].
    hash: u64,
    /// The key's previous change; `main` is 0 if there is none.
    previous_main: i64,
    previous_sub: u32,
    previous_bytes: u32,
    milestone_main: i64,
    milestone_sub: u32,
    /// How many changes of the key came before, in the numbers of 32 bits.
    changes_before: u32,
}

/// The key's previous change, if this member has it; a compaction may have dropped the record. Not part of the state that
/// members compare: it only speeds up lookups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Previous {
    pub(crate) revision: Revision,
    /// The length of its key and value; 0 for a tombstone. Stored here so that a compaction can subtract its size without a
    /// lookup.
    data_bytes: u32,
    /// How many changes of the key came before it.
    changes_before: u32,
    /// The newest of them, or it itself, whose own count is a multiple of [`MILESTONE_CHANGES`]: a way to skip many at once.
    pub(crate) milestone: Revision,
}

/// A read at an old revision goes back from milestone to milestone and then change by change, so that it
/// stays fast for keys that change all the time.
const MILESTONE_CHANGES: u32 = 128;

/// What happened to the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change<'a> {
    Put { create_revision: i64, version: i64, lease: i64, value: &'a [u8] },
    Delete,
}

/// The size of a record besides its key and value: its numbers, its entries in map and history, and what the allocator adds.
pub(crate) const RECORD_OVERHEAD_BYTES: u64 = 160;

impl Change<'_> {
    /// Whether the record can follow the key's previous record `old` (none: the key did not exist) at this
    /// revision.
    pub(crate) fn follows(&self, revision: Revision, old: Option<&Record>) -> bool {
        match (self, old.map(Record::change)) {
            (Self::Delete, Some(Change::Put { .. })) => true,
            (Self::Put { create_revision, version, .. }, None) => {
                (*create_revision, *version) == (revision.main, 1)
            }
            (
                Self::Put { create_revision, version, .. },
                Some(Change::Put { create_revision: created, version: last_version, .. }),
            ) => *create_revision == created && last_version.checked_add(1) == Some(*version),
            (Self::Delete, None) | (_, Some(Change::Delete)) => false,
        }
    }
}

impl Previous {
    /// The size that counts since it was superseded. That of a tombstone counts from the start.
    pub(crate) fn superseded_bytes(&self) -> u64 {
        if self.data_bytes == 0 { 0 } else { u64::from(self.data_bytes) + RECORD_OVERHEAD_BYTES }
    }
}

impl Numbers {
    fn follow(&mut self, previous: Previous) {
        let Previous { revision, data_bytes, changes_before, milestone } = previous;
        (self.previous_main, self.previous_sub, self.previous_bytes) =
            (revision.main, revision.sub, data_bytes);
        (self.milestone_main, self.milestone_sub) = (milestone.main, milestone.sub);
        self.changes_before = changes_before.wrapping_add(1);
    }
}

impl Record {
    pub(crate) fn new(
        revision: Revision,
        key: &[u8],
        change: Change<'_>,
        previous: Option<Previous>,
    ) -> Self {
        let (create_revision, version, lease, value) = match change {
            Change::Put { create_revision, version, lease, value } => {
                assert!(version > 0, "the versions of a key begin with 1");
                (create_revision, version, lease, value)
            }
            Change::Delete => (0, 0, 0, &[][..]),
        };
        let is_short = u32::try_from(key.len() + value.len()).is_ok();
        assert!(is_short, "no message is long enough for a pair of 4 GiB");
        let mut numbers = Numbers {
            main: revision.main,
            sub: revision.sub,
            key_bytes: key.len() as u32,
            version,
            create_revision,
            lease,
            hash: hash(revision, key, change),
            previous_main: 0,
            previous_sub: 0,
            previous_bytes: 0,
            milestone_main: 0,
            milestone_sub: 0,
            changes_before: 0,
        };
        if let Some(previous) = previous {
            numbers.follow(previous);
        }
        // The library takes one slice, so there is a copy for a moment.
        Self(ThinArc::from_header_and_slice(numbers, &[key, value].concat()))
    }

    fn numbers(&self) -> &Numbers {
        &self.0.header.header
    }

    pub(crate) fn revision(&self) -> Revision {
        let Numbers { main, sub, .. } = *self.numbers();
        Revision { main, sub }
    }

    pub(crate) fn key(&self) -> &[u8] {
        &self.0.slice[..self.numbers().key_bytes as usize]
    }

    /// The value; empty for a tombstone.
    pub(crate) fn value(&self) -> &[u8] {
        &self.0.slice[self.numbers().key_bytes as usize..]
    }

    pub(crate) fn hash(&self) -> u64 {
        self.numbers().hash
    }

    pub(crate) fn change(&self) -> Change<'_> {
        let Numbers { version, create_revision, lease, .. } = *self.numbers();
        if self.is_tombstone() {
            return Change::Delete;
        }
        Change::Put { create_revision, version, lease, value: self.value() }
    }

    pub(crate) fn previous(&self) -> Option<Previous> {
        let numbers = self.numbers();
        (numbers.previous_main != 0).then(|| Previous {
            revision: Revision { main: numbers.previous_main, sub: numbers.previous_sub },
            data_bytes: numbers.previous_bytes,
            changes_before: numbers.changes_before.wrapping_sub(1),
            milestone: Revision { main: numbers.milestone_main, sub: numbers.milestone_sub },
        })
    }

    /// What the key's next change must store about this one.
    pub(crate) fn as_previous(&self) -> Previous {
        let Numbers { changes_before, milestone_main: main, milestone_sub: sub, .. } = *self.numbers();
        let is_milestone = changes_before.is_multiple_of(MILESTONE_CHANGES);
        let milestone = if is_milestone { self.revision() } else { Revision { main, sub } };
        let data_bytes = if self.is_tombstone() { 0 } else { self.0.slice.len() as u32 };
        Previous { revision: self.revision(), data_bytes, changes_before, milestone }
    }

    /// Says which change of its key came before. Nobody else may have the record yet.
    pub(super) fn follow(&mut self, before: &Self) {
        let previous = before.as_previous();
        self.0.with_arc_mut(|record| {
            let record = Arc::get_mut(record).expect("nobody else has it");
            record.header_mut().follow(previous);
        });
    }

    pub(crate) fn hash_from_scratch(&self) -> u64 {
        hash(self.revision(), self.key(), self.change())
    }

    /// Whether its bytes are still those that it was created with.
    pub(crate) fn is_intact(&self) -> bool {
        self.hash() == self.hash_from_scratch()
    }

    /// Whether both are the same one in memory.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        std::ptr::eq(self.numbers(), other.numbers())
    }

    pub(crate) fn is_tombstone(&self) -> bool {
        self.numbers().version == 0
    }

    /// The revision that created the key; 0 for a tombstone.
    pub(crate) fn create_revision(&self) -> i64 {
        self.numbers().create_revision
    }

    /// The lease that the pair is attached to.
    pub(crate) fn lease(&self) -> Option<i64> {
        Some(self.numbers().lease).filter(|&lease| lease != 0)
    }

    /// The approximate size of the record in memory.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.0.slice.len() as u64 + RECORD_OVERHEAD_BYTES
    }

    /// The size of its key and value in an answer.
    pub(crate) fn pair_bytes(&self, keys_only: bool) -> usize {
        if keys_only { self.key().len() } else { self.0.slice.len() }
    }

    /// The pair that a put created, whose key and value are not copied; `None` for a tombstone.
    pub(crate) fn key_value(&self) -> Option<KeyValue> {
        let Numbers { version, create_revision, lease, main: mod_revision, key_bytes, .. } = *self.numbers();
        if self.is_tombstone() {
            return None;
        }
        let mut key = Bytes::from_owner(Data(self.clone()));
        let value = key.split_off(key_bytes as usize);
        Some(KeyValue { key, create_revision, mod_revision, version, value, lease })
    }
}

impl From<&Record> for KeyValue {
    /// The pair as it is told of a change; after a delete only its key and the revision.
    fn from(record: &Record) -> KeyValue {
        record.key_value().unwrap_or_else(|| KeyValue {
            key: Bytes::copy_from_slice(record.key()),
            mod_revision: record.revision().main,
            ..KeyValue::default()
        })
    }
}

/// The key and the value of a record, which stays as long as somebody has them.
struct Data(Record);

impl AsRef<[u8]> for Data {
    fn as_ref(&self) -> &[u8] {
        &self.0.0.slice
    }
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Record")
            .field("revision", &self.revision())
            .field("key", &format_args!("{}", self.key().escape_ascii()))
            .field("change", &self.change())
            .field("previous", &self.previous())
            .finish()
    }
}

const PUT_DOMAIN: u64 = 1;
const DELETE_DOMAIN: u64 = 2;

fn hash(revision: Revision, key: &[u8], change: Change<'_>) -> u64 {
    let place =
        |domain| Hasher::new(domain).word(revision.main as u64).word(u64::from(revision.sub)).bytes(key);
    match change {
        Change::Put { create_revision, version, lease, value } => place(PUT_DOMAIN)
            .word(create_revision as u64)
            .word(version as u64)
            .word(lease as u64)
            .bytes(value)
            .finish(),
        Change::Delete => place(DELETE_DOMAIN).finish(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Revision = Revision { main: 2, sub: 0 };

    fn put(revision: Revision, version: i64, previous: Option<Previous>) -> Record {
        let change = Change::Put { create_revision: 2, version, lease: 7, value: b"value" };
        Record::new(revision, b"key", change, previous)
    }

    #[test]
    fn a_record_whose_bytes_have_changed_is_not_intact() {
        let record = put(FIRST, 1, None);
        assert!(record.is_intact());
        let damaged = ThinArc::from_header_and_slice(Numbers { lease: 8, ..*record.numbers() }, b"keyvalue");
        assert!(!Record(damaged).is_intact());
        let damaged = ThinArc::from_header_and_slice(Numbers { ..*record.numbers() }, b"kezvalue");
        assert!(!Record(damaged).is_intact());
    }

    #[test]
    fn a_record_gives_back_what_it_was_made_of() {
        let first = put(FIRST, 1, None);
        assert_eq!(first.previous(), None);
        let second = put(Revision { main: 3, sub: 1 }, 2, Some(first.as_previous()));
        assert_eq!(second.previous(), Some(first.as_previous()));
        assert_eq!(second.previous().map(|first| first.superseded_bytes()), Some(first.size_bytes()));
        let pair = second.key_value().expect("a put has a pair");
        assert_eq!((&pair.key[..], &pair.value[..]), (&b"key"[..], &b"value"[..]));
        assert_eq!((pair.create_revision, pair.mod_revision, pair.version, pair.lease), (2, 3, 2, 7));
        let tombstone =
            Record::new(Revision { main: 4, sub: 0 }, b"key", Change::Delete, Some(second.as_previous()));
        assert_eq!((tombstone.change(), tombstone.key_value()), (Change::Delete, None));
        assert_eq!(tombstone.as_previous().superseded_bytes(), 0);
        assert_eq!(size_of::<Numbers>(), 80, "there are as many as changes");
    }
}
