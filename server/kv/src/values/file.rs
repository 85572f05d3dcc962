//! The format of a value file, and its reader.
//!
//! ```text
//! file   = value… dictionary table footer
//! footer = dictionary_offset:4 table_offset:4 crc:4 magic:8
//! ```
//!
//! Numbers are little endian. `crc` is the CRC32C of all bytes from the start of the dictionary up
//! to the `crc` field. A value is compressed if it takes fewer bytes in the file than its length in
//! the [table](super::table).

use std::io;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use tenure_replica::{FileId, FileInfo, SharedFile};
use tenure_store::{Revision, ValueFile, ValueRef};

use super::compression::decompress;
use super::table::{Entry, Table};

pub(super) const MAGIC: &[u8; 8] = b"TENUREV2";
pub(super) const FOOTER_BYTES: usize = 20;
/// The most bytes, before compression, that are read ahead at once.
const READ_AHEAD_BYTES: u64 = 256 << 10;

/// An open value file, with its table of contents and its compression dictionary in memory.
#[derive(Debug)]
pub(super) struct File {
    pub(super) id: FileId,
    reader: Arc<dyn SharedFile>,
    pub(super) table: Table,
    dictionary: Box<[u8]>,
}

impl File {
    /// Opens a value file by reading its table of contents and its compression dictionary. Fails
    /// with `InvalidData` if they or the footer are corrupt.
    pub(super) fn open(info: FileInfo, reader: Arc<dyn SharedFile>) -> io::Result<File> {
        let damaged = || io::Error::from(io::ErrorKind::InvalidData);
        let footer_offset = info.len_bytes.checked_sub(FOOTER_BYTES as u64).ok_or_else(damaged)?;
        let mut footer = [0; FOOTER_BYTES];
        reader.read_exact_at(footer_offset, &mut footer)?;
        let mut rest = &footer[..];
        let end = rest.get_u32_le();
        let table_offset = rest.get_u32_le();
        let crc = rest.get_u32_le();
        if rest != MAGIC || end > table_offset || u64::from(table_offset) > footer_offset {
            return Err(damaged());
        }
        let mut tail = vec![0; (footer_offset - u64::from(end)) as usize];
        reader.read_exact_at(end.into(), &mut tail)?;
        if crc32c::crc32c_append(crc32c::crc32c(&tail), &footer[..8]) != crc {
            return Err(damaged());
        }
        let (dictionary, table) = tail.split_at((table_offset - end) as usize);
        let table = Table::parse(table, end).ok_or_else(damaged)?;
        Ok(File { id: info.id, reader, table, dictionary: dictionary.into() })
    }

    /// The compression dictionary; empty if the file is not compressed.
    pub(super) fn dictionary(&self) -> &[u8] {
        &self.dictionary
    }

    /// Reads a value in the form that it has in the file, and verifies it. Returns `None` if the
    /// file has no intact copy.
    pub(super) fn read_compressed(&self, value: ValueRef) -> Option<Bytes> {
        let (first, last) = self.table.span;
        if !(first..=last).contains(&value.revision.main) {
            return None;
        }
        let read = |offset, buffer: &mut [u8]| self.reader.read_exact_at(offset, buffer);
        let (stored, len) = self.read_stored(value, read).ok()?;
        value.matches(&self.expand(stored.clone(), len).ok()?).then_some(stored)
    }

    /// Returns a value's bytes in the file, and its length before compression.
    fn read_stored(
        &self,
        value: ValueRef,
        read: impl FnOnce(u64, &mut [u8]) -> io::Result<()>,
    ) -> io::Result<(Bytes, usize)> {
        let (_, Entry { value: ValueRef { len, .. }, stored: range }) =
            self.table.find(value.revision).ok_or(io::ErrorKind::NotFound)?;
        let mut stored = vec![0; range.len()];
        read(range.start.into(), &mut stored)?;
        Ok((stored.into(), len as usize))
    }

    fn expand(&self, stored: Bytes, len: usize) -> io::Result<Bytes> {
        if stored.len() == len {
            return Ok(stored);
        }
        Ok(decompress(&stored, &self.dictionary, len).ok_or(io::ErrorKind::InvalidData)?.into())
    }

    fn read_with(
        &self,
        value: ValueRef,
        read: impl FnOnce(u64, &mut [u8]) -> io::Result<()>,
    ) -> io::Result<Bytes> {
        let (stored, len) = self.read_stored(value, read)?;
        self.expand(stored, len)
    }
}

impl ValueFile for File {
    fn id(&self) -> u64 {
        self.id.0
    }

    fn read(&self, value: ValueRef) -> io::Result<Bytes> {
        self.read_with(value, |offset, buffer| self.reader.read_exact_at(offset, buffer))
    }

    fn read_ahead(&self, first: Revision) -> Vec<(Revision, Bytes)> {
        let mut plain_bytes = 0;
        let fits = |entry: &Entry| {
            plain_bytes += u64::from(entry.value.len).max(1);
            plain_bytes <= READ_AHEAD_BYTES
        };
        let entries: Vec<Entry> = self.table.entries_since(first).take_while(fits).collect();
        let Some((first, last)) = entries.first().zip(entries.last()) else { return Vec::new() };
        let start = first.stored.start;
        let mut block = vec![0; (last.stored.end - start) as usize];
        if self.reader.read_exact_at(start.into(), &mut block).is_err() {
            return Vec::new();
        }
        let block = Bytes::from(block);
        let value = |Entry { value, stored }| {
            let stored =
                block.slice((stored.start - start) as usize..(stored.end - start) as usize);
            Some((value.revision, self.expand(stored, value.len as usize).ok()?))
        };
        entries.into_iter().filter_map(value).collect()
    }

    fn try_read(&self, value: ValueRef) -> Option<Bytes> {
        let read = |offset, buffer: &mut [u8]| {
            self.reader
                .try_read_exact_at(offset, buffer)
                .then_some(())
                .ok_or(io::ErrorKind::WouldBlock.into())
        };
        self.read_with(value, read).ok()
    }
}
