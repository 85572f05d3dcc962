//! One change of one key. Records are immutable.
//!
//! The map of present keys, the history and any number of snapshots share a record; only a compaction removes
//! it. There are as many as changes, so a record is a single allocation: its numbers, the key, and the value.

use std::fmt;

use bytes::Bytes;
use triomphe::{Arc, ThinArc};

use super::numbers::{Number, Numbers};
use crate::hash::Hasher;
use crate::{KeyValue, Revision};

/// A put, or the tombstone that a delete leaves. A clone is the same record.
#[derive(Clone)]
pub(crate) struct Record(ThinArc<Head, u8>);

/// Each byte here is there a million times.
///
/// The bytes after it are: the length of the record's [`Numbers`], these numbers, the key, and the value.
#[derive(Clone, Copy)]
struct Head {
    main: i64,
    /// Covers the revision, the key and the change; see [`crate::StateHash`].
    hash: u64,
}

/// What the numbers of a [`Previous`] seldom exceed.
const PREVIOUS_BYTES: usize = 11;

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

    /// Enters it among the numbers of a record of the revision `main`.
    fn enter(&self, main: i64, numbers: &mut Numbers) {
        let Previous { revision, data_bytes, changes_before, milestone } = *self;
        assert!(milestone <= revision && revision.main <= main, "previous changes come before");
        numbers.set(Number::SincePrevious, (main - revision.main) as u64 + 1);
        numbers.set(Number::PreviousSub, revision.sub.into());
        numbers.set(Number::PreviousBytes, data_bytes.into());
        numbers.set(Number::ChangesBefore, changes_before.into());
        numbers.set(Number::SinceMilestone, (revision.main - milestone.main) as u64);
        numbers.set(Number::MilestoneSub, milestone.sub.into());
    }
}

impl Record {
    pub(crate) fn new(
        revision: Revision,
        key: &[u8],
        change: Change<'_>,
        previous: Option<Previous>,
    ) -> Self {
        Self::with_space(revision, key, change, previous, 0)
    }

    /// A record that [`Self::follow`] will probably not have to copy.
    pub(super) fn unlinked(revision: Revision, key: &[u8], change: Change<'_>) -> Self {
        let is_first = matches!(change, Change::Put { version: 1, .. });
        Self::with_space(revision, key, change, None, if is_first { 0 } else { PREVIOUS_BYTES })
    }

    fn with_space(
        revision: Revision,
        key: &[u8],
        change: Change<'_>,
        previous: Option<Previous>,
        space_bytes: usize,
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
        let Revision { main, sub } = revision;
        let head = Head { main, hash: hash(revision, key, change) };
        let mut numbers = Numbers::default();
        numbers.set(Number::KeyBytes, key.len() as u64);
        numbers.set(Number::Sub, sub.into());
        numbers.set(Number::Version, version as u64 ^ 1);
        // A checkpoint may say anything here, and is checked later.
        numbers.set(Number::SinceCreation, main.wrapping_sub(create_revision) as u64);
        numbers.set(Number::Lease, lease as u64);
        if let Some(previous) = previous {
            previous.enter(main, &mut numbers);
        }
        // The library takes one slice, so there is a copy for a moment.
        let mut bytes = Vec::with_capacity(1 + Numbers::MAX_BYTES + key.len() + value.len());
        bytes.push(0);
        numbers.encode(&mut bytes);
        bytes.resize(bytes.len() + space_bytes, 0);
        bytes[0] = (bytes.len() - 1) as u8;
        bytes.extend_from_slice(key);
        bytes.extend_from_slice(value);
        Self(ThinArc::from_header_and_slice(head, &bytes))
    }

    fn head(&self) -> &Head {
        &self.0.header.header
    }

    /// The numbers; and the key with the value.
    fn parts(&self) -> (&[u8], &[u8]) {
        let bytes = &self.0.slice;
        bytes[1..].split_at(usize::from(bytes[0]))
    }

    #[inline]
    fn number(&self, number: Number) -> u64 {
        number.read(self.parts().0)
    }

    /// 0 for a tombstone.
    fn version(&self) -> i64 {
        self.number(Number::Version) as i64 ^ 1
    }

    fn data(&self) -> &[u8] {
        self.parts().1
    }

    pub(crate) fn revision(&self) -> Revision {
        Revision { main: self.head().main, sub: self.number(Number::Sub) as u32 }
    }

    pub(crate) fn key(&self) -> &[u8] {
        &self.data()[..self.number(Number::KeyBytes) as usize]
    }

    /// The value; empty for a tombstone.
    pub(crate) fn value(&self) -> &[u8] {
        &self.data()[self.number(Number::KeyBytes) as usize..]
    }

    pub(crate) fn hash(&self) -> u64 {
        self.head().hash
    }

    pub(crate) fn change(&self) -> Change<'_> {
        if self.is_tombstone() {
            return Change::Delete;
        }
        let (version, lease) = (self.version(), self.lease().unwrap_or(0));
        Change::Put { create_revision: self.create_revision(), version, lease, value: self.value() }
    }

    pub(crate) fn previous(&self) -> Option<Previous> {
        let numbers = Numbers::decode(self.parts().0);
        let small = |number| numbers.get(number) as u32;
        let main = self.head().main - numbers.get(Number::SincePrevious).checked_sub(1)? as i64;
        let milestone_main = main - numbers.get(Number::SinceMilestone) as i64;
        Some(Previous {
            revision: Revision { main, sub: small(Number::PreviousSub) },
            data_bytes: small(Number::PreviousBytes),
            changes_before: small(Number::ChangesBefore),
            milestone: Revision { main: milestone_main, sub: small(Number::MilestoneSub) },
        })
    }

    /// What the key's next change must store about this one.
    pub(crate) fn as_previous(&self) -> Previous {
        let (revision, previous) = (self.revision(), self.previous());
        let changes_before = previous.map_or(0, |previous| previous.changes_before.wrapping_add(1));
        let is_milestone = changes_before.is_multiple_of(MILESTONE_CHANGES);
        let milestone = previous.filter(|_| !is_milestone).map_or(revision, |previous| previous.milestone);
        let data_bytes = if self.is_tombstone() { 0 } else { self.data().len() as u32 };
        Previous { revision, data_bytes, changes_before, milestone }
    }

    /// Says which change of its key came before. Nobody else may have the record yet.
    pub(super) fn follow(&mut self, before: &Self) {
        let previous = before.as_previous();
        let (space, mut encoded) = (self.parts().0, Vec::with_capacity(Numbers::MAX_BYTES));
        let mut numbers = Numbers::decode(space);
        previous.enter(self.head().main, &mut numbers);
        numbers.encode(&mut encoded);
        if encoded.len() > space.len() {
            *self = Self::new(self.revision(), self.key(), self.change(), Some(previous));
            return;
        }
        encoded.resize(space.len(), 0);
        self.0.with_arc_mut(|record| {
            let record = Arc::get_mut(record).expect("nobody else has it");
            record.slice_mut()[1..=encoded.len()].copy_from_slice(&encoded);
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
        std::ptr::eq(self.head(), other.head())
    }

    pub(crate) fn is_tombstone(&self) -> bool {
        self.version() == 0
    }

    /// The revision that created the key; 0 for a tombstone.
    pub(crate) fn create_revision(&self) -> i64 {
        self.head().main.wrapping_sub(self.number(Number::SinceCreation) as i64)
    }

    /// The lease that the pair is attached to.
    pub(crate) fn lease(&self) -> Option<i64> {
        Some(self.number(Number::Lease) as i64).filter(|&lease| lease != 0)
    }

    /// The approximate size of the record in memory.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.data().len() as u64 + RECORD_OVERHEAD_BYTES
    }

    /// The size of its key and value in a response.
    pub(crate) fn pair_bytes(&self, keys_only: bool) -> usize {
        if keys_only { self.key().len() } else { self.data().len() }
    }

    /// The pair that a put created, whose key and value are not copied; `None` for a tombstone.
    pub(crate) fn key_value(&self) -> Option<KeyValue> {
        let Change::Put { create_revision, version, lease, .. } = self.change() else { return None };
        let mod_revision = self.head().main;
        let mut key = Bytes::from_owner(Data(self.clone()));
        let value = key.split_off(self.key().len());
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
        self.0.data()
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
    use proptest::prelude::*;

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
        for at in [1 + Number::Lease as usize, 2 + Number::Lease as usize] {
            let mut bytes = record.0.slice.to_vec();
            bytes[at] ^= 1;
            assert!(!Record(ThinArc::from_header_and_slice(*record.head(), &bytes)).is_intact());
        }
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
    }

    /// Of all lengths.
    fn number() -> impl Strategy<Value = i64> {
        (0..i64::MAX / 2, 0..64).prop_map(|(number, shift)| number >> shift)
    }

    proptest! {
        #[test]
        fn numbers_of_any_size_come_back(
            [first, step, create_revision, version, lease, sub] in proptest::array::uniform6(number()),
            sign in -1..=1_i64,
            key_bytes in 1..300_usize,
        ) {
            let (key, sub) = (vec![b'k'; key_bytes], sub as u32);
            let before = Record::new(Revision { main: first, sub: sub / 2 }, &key, Change::Delete, None);
            let revision = Revision { main: first + step, sub };
            let change = Change::Put { create_revision, version: version + 1, lease: sign * lease, value: b"v" };
            let mut restored = Record::unlinked(revision, &key, change);
            prop_assert_eq!(restored.previous(), None);
            restored.follow(&before);
            for record in [restored, Record::new(revision, &key, change, Some(before.as_previous()))] {
                prop_assert_eq!((record.revision(), record.key(), record.change()), (revision, &key[..], change));
                prop_assert_eq!(record.previous(), Some(before.as_previous()));
            }
        }
    }

    #[test]
    fn a_first_put_is_small_and_can_still_be_told_what_came_before() {
        let before = Record::new(Revision { main: 1, sub: u32::MAX }, b"key", Change::Delete, None);
        for (lease, bytes) in [(0, 18), (7, 28)] {
            let change = Change::Put { create_revision: 2, version: 1, lease, value: b"value" };
            let mut record = Record::new(FIRST, b"key", change, None);
            assert_eq!(size_of::<Head>() + record.0.slice.len() - record.data().len(), bytes);
            assert_eq!((record.change(), record.previous()), (change, None));
            record.follow(&before);
            assert_eq!((record.change(), record.previous()), (change, Some(before.as_previous())));
        }
    }
}
