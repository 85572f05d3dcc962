//! The table of a value file, which lists the file's values and their locations.
//!
//! ```text
//! entry = main_delta sub length saved_bytes crc:4
//! ```
//!
//! `crc` is the CRC32C of the uncompressed value; the other fields are unsigned LEB128. Entries are
//! sorted by revision. `main_delta` is the difference from the previous entry's main revision, and
//! `saved_bytes` is the number of bytes that compression has saved. Each value begins where the
//! previous value ends.
//!
//! There are millions of entries, so they stay encoded in memory, with a sparse index for lookups.

use std::ops::Range;

use bytes::{Buf, BufMut};
use tenure_store::{Revision, ValueRef};

/// The spacing of the sparse in-memory index over a value file's table of contents: one entry in
/// this many is indexed. This bounds how many entries a lookup decodes.
const INDEX_INTERVAL: usize = 16;

/// A decoded entry of a value file's table of contents: a value's revision, length and checksum,
/// and the byte range that the value occupies in the file.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) value: ValueRef,
    pub(super) stored: Range<u32>,
}

/// A position in a value file's encoded table of contents, with the state that is needed to decode
/// the entry there.
#[derive(Clone, Copy, Debug, Default)]
struct Cursor {
    previous_main: i64,
    table_offset: u32,
    value_offset: u32,
}

/// The table of contents of a value file, which lists each value and its location. The table is
/// validated and indexed, but stays encoded.
#[derive(Debug)]
pub(super) struct Table {
    bytes: Box<[u8]>,
    /// A sparse index for lookups: the revision of every [`INDEX_INTERVAL`]th table entry, and the
    /// position from which to decode that entry.
    index: Box<[(Revision, Cursor)]>,
    len: usize,
    /// The revisions of the first and the last value, without their sub-revisions.
    pub(super) span: (i64, i64),
    /// The total size of the values before compression.
    pub(super) plain_bytes: u64,
}

impl Table {
    /// Validates and indexes an encoded table. Returns `None` unless all entries are well formed
    /// and in ascending order, and their values occupy exactly `values_bytes` of the file.
    pub(super) fn parse(bytes: &[u8], values_bytes: u32) -> Option<Table> {
        let mut cursor = Cursor::default();
        let mut index = Vec::new();
        let mut last = None;
        let mut len = 0_usize;
        let mut plain_bytes = 0;
        while (cursor.table_offset as usize) < bytes.len() {
            let start = cursor;
            let ValueRef { revision, len: length, .. } = cursor.next(bytes)?.value;
            if last.replace(revision) >= Some(revision) {
                return None;
            }
            if len.is_multiple_of(INDEX_INTERVAL) {
                index.push((revision, start));
            }
            len += 1;
            plain_bytes += u64::from(length);
        }
        let span = (index.first().map_or(0, |(first, _)| first.main), cursor.previous_main);
        (cursor.value_offset == values_bytes).then(|| Table {
            bytes: bytes.into(),
            index: index.into(),
            len,
            span,
            plain_bytes,
        })
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns the revision, length and checksum of each value in the file, sorted by revision.
    pub(super) fn values(&self) -> impl Iterator<Item = ValueRef> {
        self.entries_from(Cursor::default()).map(|entry| entry.value)
    }

    /// Looks up the entry for `revision`, and returns its position in the table together with the
    /// entry.
    pub(super) fn find(&self, revision: Revision) -> Option<(usize, Entry)> {
        let block = self.index.partition_point(|(first, _)| *first <= revision).checked_sub(1)?;
        let mut entries = (block * INDEX_INTERVAL..).zip(self.entries_from(self.index[block].1));
        let found = entries.find(|(_, entry)| entry.value.revision >= revision);
        found.filter(|(_, entry)| entry.value.revision == revision)
    }

    /// Returns the entries from the revision `first` on.
    pub(super) fn entries_since(&self, first: Revision) -> impl Iterator<Item = Entry> {
        let block = self.index.partition_point(|(revision, _)| *revision <= first);
        let cursor = block.checked_sub(1).map_or_else(Cursor::default, |it| self.index[it].1);
        self.entries_from(cursor).skip_while(move |entry| entry.value.revision < first)
    }

    fn entries_from(&self, mut cursor: Cursor) -> impl Iterator<Item = Entry> {
        std::iter::from_fn(move || cursor.next(&self.bytes))
    }
}

impl Cursor {
    /// Decodes the entry at this cursor, and advances the cursor. Returns `None` at the end of the
    /// table, or if the entry is malformed.
    #[inline]
    fn next(&mut self, table: &[u8]) -> Option<Entry> {
        let mut rest = &table[self.table_offset as usize..];
        let main = self.previous_main.checked_add_unsigned(take_varint(&mut rest)?)?;
        let mut small = || u32::try_from(take_varint(&mut rest)?).ok();
        let sub = small()?;
        let len = small()?;
        let saved_bytes = small()?;
        let value =
            ValueRef { revision: Revision { main, sub }, len, crc: rest.try_get_u32_le().ok()? };
        let stored =
            self.value_offset..self.value_offset.checked_add(len.checked_sub(saved_bytes)?)?;
        let table_offset = u32::try_from(table.len() - rest.len()).ok()?;
        *self = Cursor { previous_main: main, table_offset, value_offset: stored.end };
        Some(Entry { value, stored })
    }
}

/// Appends the table entry for a value that occupies `stored_bytes` in the file. `previous_main` is
/// the main revision of the previous entry, or 0 for the first entry.
pub(super) fn put_entry(value: ValueRef, stored_bytes: u32, previous_main: i64, out: &mut Vec<u8>) {
    let delta =
        u64::try_from(value.revision.main - previous_main).expect("values ascend by revision");
    for mut number in
        [delta, value.revision.sub.into(), value.len.into(), (value.len - stored_bytes).into()]
    {
        while number >= 0x80 {
            out.push(number as u8 | 0x80);
            number >>= 7;
        }
        out.push(number as u8);
    }
    out.put_u32_le(value.crc);
}

#[inline]
fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte = *bytes.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_is_found_and_no_other() {
        // Include a huge gap between revisions, as after a restore, and revisions with several
        // values.
        let mains = (1..60).map(|number: i64| number * number + (number / 50) * (1 << 60));
        let revisions = mains
            .flat_map(|main| (0..=main as u32 % 3).map(move |sub| Revision { main, sub: 2 * sub }));
        let values: Vec<_> =
            revisions.map(|revision| ValueRef { revision, len: 300, crc: 7 }).collect();
        let mut bytes = Vec::new();
        let mut previous_main = 0;
        for &value in &values {
            put_entry(value, 100, previous_main, &mut bytes);
            previous_main = value.revision.main;
        }
        let values_bytes = 100 * values.len() as u32;
        assert!(Table::parse(&bytes, values_bytes - 1).is_none());
        let table = Table::parse(&bytes, values_bytes).expect("it is well formed");
        assert_eq!(table.values().collect::<Vec<_>>(), values);
        assert_eq!(table.span, (1, previous_main));
        for (at, value) in values.iter().enumerate() {
            let (position, entry) = table.find(value.revision).expect("it is there");
            assert_eq!(
                (position, entry.value, entry.stored),
                (at, *value, 100 * at as u32..100 * (at as u32 + 1))
            );
            assert!(
                table.find(Revision { sub: value.revision.sub + 1, ..value.revision }).is_none()
            );
        }
        assert!(table.find(Revision { main: 0, sub: 0 }).is_none());
    }
}
