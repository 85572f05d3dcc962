//! Appends that bypass the page cache (`O_DIRECT`).
//!
//! A log is written once and seldom read. Through the page cache, each append allocates pages and
//! evicts data that is more likely to be read. Direct I/O requires an aligned offset, length and
//! buffer, so an append rewrites the last partial block, as the page cache would. The file must
//! still be synced, because the device has a cache of its own.

use std::cell::Cell;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

/// The alignment for direct I/O: a multiple of the logical block size of common devices.
const BLOCK_BYTES: usize = 4096;
/// The size of each direct write that fills a file with zeros.
const DIRECT_ZEROS_BYTES: u64 = 1 << 20;
/// The size of each buffered write that fills a file with zeros.
///
/// The size is small because large writes create large chunks in Linux's page cache, and each later
/// write and sync of a few bytes would have to process a whole chunk.
const BUFFERED_ZEROS_BYTES: u64 = 16 << 10;

/// The direct I/O state of one open file. `O_DIRECT` is switched on and off on the file's
/// descriptor, so buffered I/O needs no second descriptor.
#[derive(Debug)]
pub(crate) struct DirectIo {
    /// Whether appends should use direct I/O. Cleared once the file system rejects it, or the file
    /// is extended to an unaligned length.
    is_wanted: bool,
    /// Whether `O_DIRECT` is currently set on the descriptor.
    is_on: Cell<bool>,
    /// The end offset of the last append, and the content of the partial block before that offset.
    /// The next append rewrites that block without reading it.
    tail: Option<(u64, Vec<u8>)>,
}

impl DirectIo {
    pub(crate) fn new(is_wanted: bool) -> DirectIo {
        DirectIo { is_wanted, is_on: Cell::new(false), tail: None }
    }

    /// Switches `O_DIRECT` off and returns `file`, for I/O through the page cache.
    pub(crate) fn buffered<'a>(&self, file: &'a File) -> io::Result<&'a File> {
        self.switch(file, false).map(|()| file)
    }

    /// Writes through the page cache.
    pub(crate) fn write_buffered(
        &mut self,
        file: &File,
        offset: u64,
        data: &[u8],
    ) -> io::Result<()> {
        self.tail = None;
        self.buffered(file)?.write_all_at(data, offset)
    }

    /// Writes `data` with direct I/O, padded with zeros to the end of its last block. Without
    /// direct I/O, writes only `data`, through the page cache.
    pub(crate) fn append(&mut self, file: &File, offset: u64, data: &[u8]) -> io::Result<()> {
        if self.is_wanted {
            match self.write_blocks(file, offset, data) {
                // EINVAL: the file system has no direct I/O, or needs larger blocks.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => self.is_wanted = false,
                result => return result,
            }
        }
        self.write_buffered(file, offset, data)
    }

    /// Fills `range` of the file with zeros, and writes nothing beyond it.
    pub(crate) fn write_zeros(&mut self, file: &File, range: Range<u64>) -> io::Result<()> {
        self.is_wanted &= range.end.is_multiple_of(BLOCK_BYTES as u64);
        let buffer = vec![0; BLOCK_BYTES + DIRECT_ZEROS_BYTES as usize];
        let zeros = &buffer[to_alignment(&buffer)..];
        let mut offset = range.start;
        while offset < range.end {
            let chunk_bytes =
                if self.is_wanted { DIRECT_ZEROS_BYTES } else { BUFFERED_ZEROS_BYTES };
            let count = chunk_bytes.min(range.end - offset);
            self.append(file, offset, &zeros[..count as usize])?;
            offset += count;
        }
        Ok(())
    }

    fn write_blocks(&mut self, file: &File, offset: u64, data: &[u8]) -> io::Result<()> {
        let head_bytes = (offset % BLOCK_BYTES as u64) as usize;
        if head_bytes == 0 && to_alignment(data) == 0 && data.len().is_multiple_of(BLOCK_BYTES) {
            self.tail = None;
            return self.switch(file, true).and_then(|()| file.write_all_at(data, offset));
        }
        let start = offset - head_bytes as u64;
        let mut head = match self.tail.take() {
            Some((end, head)) if end == offset => head,
            Some(_) | None => {
                let mut head = vec![0; head_bytes];
                self.buffered(file)?.read_exact_at(&mut head, start)?;
                head
            }
        };
        let used_bytes = head_bytes + data.len();
        let padded_bytes = used_bytes.next_multiple_of(BLOCK_BYTES);
        let mut buffer = Vec::<u8>::with_capacity(BLOCK_BYTES + padded_bytes);
        let skipped = to_alignment(&buffer);
        buffer.resize(skipped, 0);
        buffer.extend_from_slice(&head);
        buffer.extend_from_slice(data);
        buffer.resize(skipped + padded_bytes, 0);
        let blocks = &buffer[skipped..];
        self.switch(file, true)?;
        file.write_all_at(blocks, start)?;
        head.clear();
        head.extend_from_slice(&blocks[used_bytes - used_bytes % BLOCK_BYTES..used_bytes]);
        self.tail = Some((offset + data.len() as u64, head));
        Ok(())
    }

    fn switch(&self, file: &File, is_on: bool) -> io::Result<()> {
        if self.is_on.get() != is_on {
            set_flag(file, is_on)?;
            self.is_on.set(is_on);
        }
        Ok(())
    }
}

/// The number of bytes from the start of `buffer` to its first block-aligned address.
fn to_alignment(buffer: &[u8]) -> usize {
    buffer.as_ptr().addr().wrapping_neg() % BLOCK_BYTES
}

#[cfg(target_os = "linux")]
fn set_flag(file: &File, is_on: bool) -> io::Result<()> {
    use rustix::fs::{OFlags, fcntl_setfl};
    Ok(fcntl_setfl(file, if is_on { OFlags::DIRECT } else { OFlags::empty() })?)
}

#[cfg(not(target_os = "linux"))]
fn set_flag(_: &File, _: bool) -> io::Result<()> {
    Err(io::ErrorKind::InvalidInput.into())
}
