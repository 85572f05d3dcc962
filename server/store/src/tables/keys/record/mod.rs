//! One change of one key. Records are immutable.
//!
//! The map of present keys, the history and any number of snapshots share a record; only a
//! compaction removes it. There are as many as changes, so a record is a single allocation: its
//! numbers, the key, and the value or a reference to it. If the value is in a file, the key would
//! be half of that allocation, so the later versions of a key share one copy of it.

use std::fmt;

use bytes::{Buf, Bytes};
use triomphe::{Arc, ThinArc};

use super::numbers::{Number, Numbers, leading};
use super::values::Values;
use crate::hash::Hasher;
use crate::{KeyValue, Revision, Value, ValueRef, ValueView, is_movable};

/// One change of one key: a put, or the tombstone that a delete leaves. A clone shares the
/// allocation.
#[derive(Clone)]
pub(crate) struct Record(ThinArc<Head, u8>);

/// The fixed header of an MVCC record's allocation. There are millions of records, so every byte
/// counts.
///
/// The header is followed by one byte with the length of the record's [`Numbers`], these numbers,
/// the key, and the value. If the length byte has the bit [`IS_STORED`], the value is replaced by
/// its length and checksum. A record with a shared key has only that checksum after its numbers.
#[derive(Clone)]
struct Head {
    /// The hash of the revision, the key and the change; see [`crate::StateHash`].
    hash: u64,
    shared_key: Option<ThinArc<(), u8>>,
}

/// The minimum length of a shared key. A shorter key saves too little to justify the cache miss.
const MIN_SHARED_KEY_BYTES: usize = 32;

/// The bit of an MVCC record's first byte that says that the value is stored elsewhere, so that the
/// record has only its length and checksum.
const IS_STORED: u8 = 0x80;
const _: () = assert!(Numbers::MAX_BYTES + PREVIOUS_BYTES < IS_STORED as usize);

/// The number of bytes that an MVCC record reserves for adding its link to the key's previous
/// change (a [`Previous`]) later. The encoded link seldom needs more.
const PREVIOUS_BYTES: usize = 15;

/// A link from one change of a key to the key's previous change, which a compaction may have
/// dropped. The link only speeds up lookups, and is not covered by the state hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Previous {
    pub(crate) revision: Revision,
    /// The length of the previous record's key and value; 0 for a tombstone. Stored here so that a
    /// compaction can subtract that record's size without a lookup.
    data_bytes: u32,
    /// Whether the value of the key's previous version is stored out of line, usually in a value
    /// file.
    is_stored: bool,
    has_lease: bool,
    /// The number of changes that the key had before the change that this link points to.
    changes_before: u32,
    /// Skip links: the revisions of the key's latest milestone and minor milestone at or before its
    /// previous change. See [`MILESTONE_CHANGES`].
    pub(crate) milestones: [Revision; 2],
}

/// The number of changes of a key between two milestones, and between two minor ones. Later records
/// link back to both. A read at an old revision takes the longest link that does not go too far, so
/// that it stays fast for keys that change all the time.
const MILESTONE_CHANGES: [u32; 2] = [128, 8];

/// The fields of a record that hold the distance and the sub-revision of each skip link.
const MILESTONE_FIELDS: [(Number, Number); 2] = [
    (Number::SinceMilestone, Number::MilestoneSub),
    (Number::SinceMinorMilestone, Number::MinorMilestoneSub),
];

/// The content of an MVCC record besides its key and revision: the fields of a put, or a delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change<'a> {
    Put { create_revision: i64, version: i64, lease: i64, value: ValueView<'a> },
    Delete,
}

/// The approximate memory of an MVCC record besides its key and value, in bytes: its numbers, its
/// entries in the tree and the history, and the allocator's overhead.
pub const RECORD_OVERHEAD_BYTES: u64 = 160;

impl Change<'_> {
    /// Whether this change, made at `revision`, is a valid successor of the key's current put `old`
    /// (`None` if the key does not exist).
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
    /// The length of the previous key and value together; 0 for a tombstone.
    pub(crate) fn data_bytes(&self) -> u64 {
        self.data_bytes.into()
    }

    /// Stores this link to a key's previous change in `numbers`, the integer fields of the key's
    /// next record. `main` is the main revision of that next record.
    fn enter(&self, main: i64, numbers: &mut Numbers) {
        let Previous { revision, data_bytes, is_stored, has_lease, changes_before, milestones } =
            *self;
        assert!(revision.main <= main, "previous changes come before");
        numbers.set(Number::SincePrevious, (main - revision.main) as u64 + 1);
        numbers.set(Number::PreviousSub, revision.sub.into());
        numbers.set(
            Number::PreviousBytes,
            u64::from(data_bytes) << 2 | u64::from(has_lease) << 1 | u64::from(is_stored),
        );
        numbers.set(Number::ChangesBefore, changes_before.into());
        for ((distance, sub), milestone) in MILESTONE_FIELDS.into_iter().zip(milestones) {
            numbers.set(distance, (revision.main - milestone.main) as u64);
            numbers.set(sub, milestone.sub.into());
        }
    }
}

/// Splits [`Number::PreviousBytes`] into the fields `data_bytes`, `is_stored` and `has_lease`.
fn unpack_previous_bytes(number: u64) -> (u32, bool, bool) {
    ((number >> 2) as u32, number & 1 == 1, number & 2 == 2)
}

impl Record {
    pub(crate) fn new(
        revision: Revision,
        key: &[u8],
        change: Change<'_>,
        previous: Option<&Record>,
    ) -> Self {
        Self::with_space(revision, key, change, previous, 0)
    }

    /// Creates a record without a link to the previous change of its key, but with spare bytes so
    /// that [`Self::follow`] can usually add the link in place.
    pub(super) fn unlinked(revision: Revision, key: &[u8], change: Change<'_>) -> Self {
        let is_first = matches!(change, Change::Put { version: 1, .. });
        Self::with_space(revision, key, change, None, if is_first { 0 } else { PREVIOUS_BYTES })
    }

    fn with_space(
        revision: Revision,
        key: &[u8],
        change: Change<'_>,
        previous: Option<&Record>,
        space_bytes: usize,
    ) -> Self {
        let (create_revision, version, lease, value) = match change {
            Change::Put { create_revision, version, lease, value } => {
                assert!(version > 0, "the versions of a key begin with 1");
                (create_revision, version, lease, value)
            }
            Change::Delete => (0, 0, 0, ValueView::Loaded(&[])),
        };
        let is_short = u32::try_from(key.len() + value.len()).is_ok();
        assert!(is_short, "no message is long enough for a pair of 4 GiB");
        let Revision { main, sub } = revision;
        let may_share = value.bytes().is_none() && key.len() >= MIN_SHARED_KEY_BYTES;
        let shared_key = previous.filter(|_| may_share && version > 1).map(Self::key_to_share);
        let is_shared = shared_key.is_some();
        let head = Head { hash: hash(revision, key, change), shared_key };
        let mut numbers = Numbers::default();
        numbers.set(Number::Length, if is_shared { value.len() } else { key.len() } as u64);
        numbers.set(Number::Main, main as u64);
        numbers.set(Number::Sub, sub.into());
        numbers.set(Number::Version, version as u64 ^ 1);
        // The subtraction wraps because a corrupt checkpoint may have any create revision. It is
        // validated later.
        numbers.set(Number::SinceCreation, main.wrapping_sub(create_revision) as u64);
        numbers.set(Number::Lease, lease as u64);
        if let Some(previous) = previous {
            previous.link_from(&mut numbers);
        }
        let reference;
        let (key, value, flag) = match value {
            ValueView::Loaded(value) => (key, value, 0),
            ValueView::Stored { len, crc } => {
                reference = [len.to_le_bytes(), crc.to_le_bytes()];
                if is_shared {
                    (&[][..], &reference[1][..], IS_STORED)
                } else {
                    (key, reference.as_flattened(), IS_STORED)
                }
            }
        };
        // `ThinArc` is built from one slice, so the bytes are assembled in a temporary buffer.
        let mut bytes = Vec::with_capacity(1 + Numbers::MAX_BYTES + key.len() + value.len());
        bytes.push(0);
        numbers.encode(&mut bytes);
        bytes.resize(bytes.len() + space_bytes, 0);
        bytes[0] = (bytes.len() - 1) as u8 | flag;
        bytes.extend_from_slice(key);
        bytes.extend_from_slice(value);
        Self(ThinArc::from_header_and_slice(head, &bytes))
    }

    /// Returns the copy of this record's key for the key's next version.
    fn key_to_share(&self) -> ThinArc<(), u8> {
        let copy = || ThinArc::from_header_and_slice((), self.key());
        self.head().shared_key.clone().unwrap_or_else(copy)
    }

    fn head(&self) -> &Head {
        &self.0.header.header
    }

    /// Splits the record's bytes in two: the encoded integer fields, and the key followed by the
    /// value.
    fn parts(&self) -> (&[u8], &[u8]) {
        #[cfg(test)]
        READS.set(READS.get() + 1);
        let bytes = &self.0.slice;
        bytes[1..].split_at(usize::from(bytes[0] & !IS_STORED))
    }

    #[inline]
    fn number(&self, number: Number) -> u64 {
        number.read(self.parts().0)
    }

    fn main(&self) -> i64 {
        self.number(Number::Main) as i64
    }

    /// The key's version; 0 for a tombstone.
    pub(super) fn version(&self) -> i64 {
        self.number(Number::Version) as i64 ^ 1
    }

    fn data(&self) -> &[u8] {
        self.parts().1
    }

    pub(crate) fn revision(&self) -> Revision {
        let [_, main, sub] = leading(self.parts().0);
        Revision { main: main as i64, sub: sub as u32 }
    }

    #[inline]
    pub(crate) fn key(&self) -> &[u8] {
        match &self.head().shared_key {
            Some(key) => &key.slice,
            None => &self.data()[..self.number(Number::Length) as usize],
        }
    }

    /// The value; empty for a tombstone.
    pub(crate) fn value(&self) -> ValueView<'_> {
        let length = self.number(Number::Length);
        if self.head().shared_key.is_some() {
            return ValueView::Stored { len: length as u32, crc: self.data().get_u32_le() };
        }
        let mut value = &self.data()[length as usize..];
        if self.is_stored() {
            ValueView::Stored { len: value.get_u32_le(), crc: value.get_u32_le() }
        } else {
            ValueView::Loaded(value)
        }
    }

    fn is_stored(&self) -> bool {
        self.0.slice[0] & IS_STORED != 0
    }

    /// The reference to a value that is stored out of line, usually in a file; `None` if the record
    /// holds its value inline.
    #[inline]
    pub(crate) fn reference(&self) -> Option<ValueRef> {
        self.is_stored().then(|| self.value().reference(self.revision()))
    }

    /// Returns the record's value for a response, without I/O: a value in a file is returned by
    /// reference.
    pub(crate) fn find_value(&self, values: &Values) -> Value {
        let own = || Bytes::from_owner(Data(self.clone())).slice(self.key().len()..).into();
        self.reference().map_or_else(own, |reference| values.get(reference))
    }

    /// Whether reading the record's value may wait for a disk.
    pub(crate) fn is_on_disk(&self, values: &Values) -> bool {
        self.reference().is_some_and(|reference| !values.is_unsaved(reference))
    }

    /// The combined length of the key and the value, even if the value is stored outside the
    /// record.
    fn data_bytes(&self) -> usize {
        if self.is_stored() { self.key().len() + self.value().len() } else { self.data().len() }
    }

    pub(super) fn value_bytes(&self) -> ValueBytes {
        ValueBytes::new(self.value().len(), self.is_stored(), self.lease().is_some())
    }

    pub(crate) fn hash(&self) -> u64 {
        self.head().hash
    }

    pub(crate) fn change(&self) -> Change<'_> {
        let [_, main, _, version, since_creation, lease] = leading(self.parts().0);
        let version = version as i64 ^ 1;
        if version == 0 {
            return Change::Delete;
        }
        let create_revision = main.wrapping_sub(since_creation) as i64;
        Change::Put { create_revision, version, lease: lease as i64, value: self.value() }
    }

    pub(crate) fn previous(&self) -> Option<Previous> {
        let numbers = Numbers::decode(self.parts().0);
        let small = |number| numbers.get(number) as u32;
        let main = self.main() - numbers.get(Number::SincePrevious).checked_sub(1)? as i64;
        let milestone = |(distance, sub)| Revision {
            main: main - numbers.get(distance) as i64,
            sub: small(sub),
        };
        let (data_bytes, is_stored, has_lease) =
            unpack_previous_bytes(numbers.get(Number::PreviousBytes));
        Some(Previous {
            revision: Revision { main, sub: small(Number::PreviousSub) },
            data_bytes,
            is_stored,
            has_lease,
            changes_before: small(Number::ChangesBefore),
            milestones: MILESTONE_FIELDS.map(milestone),
        })
    }

    /// The main revision of the key's previous change, if one is known.
    pub(super) fn previous_main(&self) -> Option<i64> {
        let [_, main, _, _, _, _, since_previous] = leading(self.parts().0);
        Some((main - since_previous.checked_sub(1)?) as i64)
    }

    /// The record's main revision, and the revision of the key's previous change, if one is known.
    pub(super) fn link(&self) -> Option<(i64, Revision)> {
        let [_, main, _, _, _, _, since_previous, .., sub] =
            leading::<{ Number::PreviousSub as usize + 1 }>(self.parts().0);
        let previous_main = (main - since_previous.checked_sub(1)?) as i64;
        Some((main as i64, Revision { main: previous_main, sub: sub as u32 }))
    }

    /// The size of the put that this record has superseded, as in [`Self::size_bytes`], and the
    /// size of that put's value. Both are zero if the previous change is a delete, or is unknown.
    pub(super) fn predecessor_bytes(&self) -> (u64, ValueBytes) {
        let previous_bytes = self.number(Number::PreviousBytes);
        let (data_bytes, is_stored, has_lease) = unpack_previous_bytes(previous_bytes);
        if data_bytes == 0 {
            return (0, ValueBytes::default());
        }
        let data_bytes = u64::from(data_bytes);
        let value_len = data_bytes as usize - self.key().len();
        let value_bytes = ValueBytes::new(value_len, is_stored, has_lease);
        (data_bytes + RECORD_OVERHEAD_BYTES, value_bytes)
    }

    /// Stores what the key's next record knows about this one in that record's `numbers`.
    fn link_from(&self, numbers: &mut Numbers) {
        let main = numbers.get(Number::Main) as i64;
        self.as_previous().enter(main, numbers);
        let is_deleted = numbers.get(Number::Version) == 1;
        if is_deleted {
            numbers.set(Number::SinceCreation, main.wrapping_sub(self.create_revision()) as u64);
        }
    }

    /// Returns the link to this record, which the next record of the same key stores.
    fn as_previous(&self) -> Previous {
        let revision = self.revision();
        let previous = self.previous();
        let changes_before = previous.map_or(0, |previous| previous.changes_before.wrapping_add(1));
        let milestones = std::array::from_fn(|level| {
            let is_milestone = changes_before.is_multiple_of(MILESTONE_CHANGES[level]);
            previous.filter(|_| !is_milestone).map_or(revision, |it| it.milestones[level])
        });
        let data_bytes = if self.is_tombstone() { 0 } else { self.data_bytes() as u32 };
        Previous {
            revision,
            data_bytes,
            is_stored: self.is_stored(),
            has_lease: self.lease().is_some(),
            changes_before,
            milestones,
        }
    }

    /// Links this record to `before`, the previous record of its key. The record must not be shared
    /// yet.
    pub(super) fn follow(&mut self, before: &Self) {
        let space = self.parts().0;
        let mut encoded = Vec::with_capacity(Numbers::MAX_BYTES);
        let mut numbers = Numbers::decode(space);
        before.link_from(&mut numbers);
        numbers.encode(&mut encoded);
        if encoded.len() > space.len() {
            *self = Self::new(self.revision(), self.key(), self.change(), Some(before));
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

    /// Whether the record still matches the hash that was computed at its creation.
    pub(crate) fn is_intact(&self) -> bool {
        self.hash() == self.hash_from_scratch()
    }

    /// Whether `self` and `other` share one allocation.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        std::ptr::eq(self.head(), other.head())
    }

    pub(crate) fn is_tombstone(&self) -> bool {
        self.version() == 0
    }

    /// The revision that created the key; 0 for a tombstone whose put was compacted before a
    /// restart.
    pub(crate) fn create_revision(&self) -> i64 {
        self.generation().0
    }

    /// The revision that created the key and, for a tombstone, the revision that deleted it.
    #[inline]
    pub(crate) fn generation(&self) -> (i64, Option<i64>) {
        let [_, main, _, version, since_creation] = leading(self.parts().0);
        (main.wrapping_sub(since_creation) as i64, (version == 1).then_some(main as i64))
    }

    /// The id of the lease that the key is attached to, if any.
    pub(crate) fn lease(&self) -> Option<i64> {
        Some(self.number(Number::Lease) as i64).filter(|&lease| lease != 0)
    }

    /// The approximate size of the record with its value; the same on all members.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.data_bytes() as u64 + RECORD_OVERHEAD_BYTES
    }

    /// The approximate size of the record in memory, not counting a value that is stored outside
    /// the record. A shared key counts, because each record has its own copy after a restart.
    pub(crate) fn resident_bytes(&self) -> u64 {
        let value_bytes = self.value().bytes().map_or(2 * size_of::<u32>(), <[u8]>::len);
        (self.key().len() + value_bytes) as u64 + RECORD_OVERHEAD_BYTES
    }

    /// The size of the MVCC record's key and value in a response, in bytes.
    pub(crate) fn pair_bytes(&self, keys_only: bool) -> usize {
        if keys_only { self.key().len() } else { self.data_bytes() }
    }

    /// Returns the key-value pair that a put created, without copying its key or value; `None` for
    /// a tombstone.
    pub(crate) fn key_value(&self, values: &Values) -> Option<KeyValue> {
        self.key_value_with(|reference| values.get(reference))
    }

    /// Like [`Self::key_value`], but calls `find` to get a value that is stored outside the record.
    pub(crate) fn key_value_with(&self, find: impl FnOnce(ValueRef) -> Value) -> Option<KeyValue> {
        let Change::Put { create_revision, version, lease, .. } = self.change() else {
            return None;
        };
        let mod_revision = self.main();
        let mut key = Bytes::from_owner(Data(self.clone()));
        let own = key.split_off(self.key().len());
        let value = self.reference().map_or(own.into(), find);
        Some(KeyValue { key, create_revision, mod_revision, version, value, lease })
    }

    /// Returns the key-value pair for a watch event. For a delete, only the key and `mod_revision`
    /// are set.
    pub(crate) fn changed_pair(&self, values: &Values) -> KeyValue {
        self.key_value(values).unwrap_or_else(|| KeyValue {
            key: Bytes::copy_from_slice(self.key()),
            mod_revision: self.revision().main,
            ..KeyValue::default()
        })
    }
}

#[cfg(test)]
thread_local! {
    /// The number of accesses to records on this thread, by which tests measure complexity.
    pub(crate) static READS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// Prefetches the records into the CPU cache, so that their cache misses overlap.
pub(super) fn read_ahead<'a>(records: impl IntoIterator<Item = &'a Record>) {
    let ends = |record: &Record| {
        let bytes = &record.0.slice;
        let of_key = record.head().shared_key.as_ref().map_or(0, |key| key.slice[0]);
        bytes[0] ^ bytes[bytes.len().min(64) - 1] ^ of_key
    };
    std::hint::black_box(records.into_iter().fold(0, |sum, record| sum ^ ends(record)));
}

/// Two totals over a set of values, in bytes: the values that are eligible to be in files, and the
/// values that this member actually stores out of line (in files, or waiting to be written to one).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ValueBytes {
    /// The size of the values that are long enough to be moved to files, whether they were moved or
    /// not; the same on all members.
    pub(super) movable: u64,
    /// The size of the values that this member stores apart from their keys: in files, or waiting
    /// to be written to one.
    pub(super) stored: u64,
}

impl ValueBytes {
    fn new(len: usize, is_stored: bool, has_lease: bool) -> ValueBytes {
        let len_if = |counts| if counts { len as u64 } else { 0 };
        ValueBytes { movable: len_if(is_movable(len, has_lease)), stored: len_if(is_stored) }
    }

    pub(super) fn add(&mut self, other: ValueBytes) {
        (self.movable, self.stored) = (self.movable + other.movable, self.stored + other.stored);
    }

    pub(super) fn subtract(&mut self, other: ValueBytes) {
        (self.movable, self.stored) = (self.movable - other.movable, self.stored - other.stored);
    }
}

/// An owner for `Bytes` that exposes a record's key and inline value, and keeps the record alive.
struct Data(Record);

impl AsRef<[u8]> for Data {
    fn as_ref(&self) -> &[u8] {
        if self.0.is_stored() { self.0.key() } else { self.0.data() }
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
    let place = |domain| {
        Hasher::new(domain).word(revision.main as u64).word(u64::from(revision.sub)).bytes(key)
    };
    match change {
        Change::Put { create_revision, version, lease, value } => {
            // The value is hashed by its checksum, so that the hash is the same whether the value
            // is in memory or in a file.
            let ValueRef { len, crc, .. } = value.reference(revision);
            let numbers = [
                create_revision as u64,
                version as u64,
                lease as u64,
                u64::from(len) << 32 | u64::from(crc),
            ];
            numbers.into_iter().fold(place(PUT_DOMAIN), Hasher::word).finish()
        }
        Change::Delete => place(DELETE_DOMAIN).finish(),
    }
}

#[cfg(test)]
mod tests;
