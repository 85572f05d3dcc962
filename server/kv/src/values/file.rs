//! The format of a value file, with its reader and writer.
//!
//! ```text
//! file   = value… dictionary table footer
//! footer = dictionary_offset:4 table_offset:4 crc:4 magic:8
//! ```
//!
//! Numbers are little endian. `crc` is the CRC32C of all bytes from the start of the dictionary up
//! to the `crc` field. A value is compressed if it takes fewer bytes in the file than its length in
//! the [table](super::table).

use std::io::{self, Write};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use tenure_replica::{FileId, FileInfo, SharedFile};
use tenure_store::{ValueFile, ValueRef};

use super::compression::{Compressor, DICTIONARY_BYTES, decompress};
use super::table::{Entry, Table, put_entry};

const MAGIC: &[u8; 8] = b"TENUREV2";
const FOOTER_BYTES: usize = 20;
/// Maximum number of values that are sampled to build a file's compression dictionary.
const MAX_SAMPLES: usize = 128;
/// Maximum number of bytes that a file's compression dictionary takes from each sampled value.
const SAMPLE_BYTES: usize = 16 << 10;
/// Number of values that are compressed as a trial, to decide whether to compress a file.
const PROBES: usize = 16;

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

    fn read_with(
        &self,
        value: ValueRef,
        read: impl FnOnce(u64, &mut [u8]) -> io::Result<()>,
    ) -> io::Result<Bytes> {
        let (_, Entry { value: ValueRef { len, .. }, stored: range }) =
            self.table.find(value.revision).ok_or(io::ErrorKind::NotFound)?;
        let mut stored = vec![0; range.len()];
        read(range.start.into(), &mut stored)?;
        if stored.len() == len as usize {
            return Ok(stored.into());
        }
        Ok(decompress(&stored, &self.dictionary, len as usize)
            .ok_or(io::ErrorKind::InvalidData)?
            .into())
    }
}

impl ValueFile for File {
    fn id(&self) -> u64 {
        self.id.0
    }

    fn read(&self, value: ValueRef) -> io::Result<Bytes> {
        self.read_with(value, |offset, buffer| self.reader.read_exact_at(offset, buffer))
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

/// Writes a value file with `values`, which must be in ascending order, and returns the number of
/// values written. A value for which `get` returns `None` is left out.
pub(super) fn write(
    out: &mut dyn Write,
    values: &[ValueRef],
    compresses: bool,
    get: &mut dyn FnMut(ValueRef) -> Option<Bytes>,
) -> io::Result<usize> {
    let (mut compressor, dictionary) =
        compresses.then(|| compressor_for(values, get)).flatten().unzip();
    let mut tail = dictionary.unwrap_or_default();
    let mut offset = 0_u32;
    let mut count = 0;
    let dictionary_len = tail.len() as u32;
    let mut previous_main = 0;
    for &reference in values {
        let Some(value) = get(reference) else { continue };
        let stored =
            compressor.as_mut().map_or(&value[..], |compressor| compressor.compress(&value));
        out.write_all(stored)?;
        put_entry(reference, stored.len() as u32, previous_main, &mut tail);
        previous_main = reference.revision.main;
        offset = offset.checked_add(stored.len() as u32).expect("a file is far smaller than 4 GiB");
        count += 1;
    }
    tail.put_u32_le(offset);
    tail.put_u32_le(offset + dictionary_len);
    tail.put_u32_le(crc32c::crc32c(&tail));
    tail.extend_from_slice(MAGIC);
    out.write_all(&tail).map(|()| count)
}

/// Builds a dictionary from a sample of `values`, and returns a compressor together with that
/// dictionary.
///
/// Returns `None` if values outside the sample hardly shrink, as is the case for encrypted data.
fn compressor_for(
    values: &[ValueRef],
    get: &mut dyn FnMut(ValueRef) -> Option<Bytes>,
) -> Option<(Compressor, Vec<u8>)> {
    let total_bytes: usize = values.iter().map(|value| value.len as usize).sum();
    let max_bytes = DICTIONARY_BYTES.min(total_bytes / 64);
    // Start with a zero byte: if the first sample began with zstd's magic number, zstd would parse
    // the dictionary as a trained one.
    let mut dictionary = vec![0];
    // Samples and probes are both spread over the whole file. Samples are at even positions and
    // probes at odd positions, so that the probes are not in the dictionary.
    let spread = |number: usize| {
        2 * ((number.reverse_bits() as u128 * values.len().div_ceil(2) as u128) >> usize::BITS)
            as usize
    };
    for number in 0..MAX_SAMPLES.min(values.len() / 2) {
        let sample = get(values[spread(number)]).unwrap_or_default();
        let taken =
            sample.len().min(SAMPLE_BYTES).min((max_bytes + 1).saturating_sub(dictionary.len()));
        dictionary.extend_from_slice(&sample[..taken]);
        if dictionary.len() > max_bytes {
            break;
        }
    }
    let mut compressor = Compressor::new(&dictionary)?;
    let mut plain_bytes = 0;
    let mut compressed_bytes = 0;
    for number in 0..PROBES.min(values.len()) {
        let probe = get(values[(spread(number) + 1).min(values.len() - 1)]).unwrap_or_default();
        plain_bytes += probe.len();
        compressed_bytes += compressor.compress(&probe).len();
    }
    (compressed_bytes < plain_bytes - plain_bytes / 16).then_some((compressor, dictionary))
}

#[cfg(test)]
mod tests {
    use tenure_disk::{Disk, MemoryDisk};
    use tenure_store::Revision;

    use super::*;

    fn reference(position: usize, value: &[u8]) -> ValueRef {
        ValueRef::new(Revision { main: position as i64 + 2, sub: 0 }, value)
    }

    fn encode(values: &[Bytes]) -> Vec<u8> {
        let references: Vec<_> =
            values.iter().enumerate().map(|(at, value)| reference(at, value)).collect();
        let mut out = Vec::new();
        let mut get = |it: ValueRef| values.get(it.revision.main as usize - 2).cloned();
        assert_eq!(
            write(&mut out, &references, true, &mut get).expect("it is memory"),
            values.len()
        );
        out
    }

    fn open(content: &[u8]) -> io::Result<File> {
        let disk = MemoryDisk::new();
        disk.place("file", content);
        let info = FileInfo {
            id: FileId(1),
            cursor: 0,
            len_bytes: content.len() as u64,
            is_damaged: false,
        };
        File::open(info, disk.share("file")?)
    }

    /// Generates `count` values of 1,000 random bytes, whose first `common_bytes` are identical.
    fn values(count: usize, common_bytes: usize) -> Vec<Bytes> {
        let mut random = fastrand::Rng::with_seed(1);
        let mut value = [0; 1000];
        random.fill(&mut value);
        let next = |_| {
            random.fill(&mut value[common_bytes..]);
            Bytes::copy_from_slice(&value)
        };
        (0..count).map(next).collect()
    }

    #[test]
    fn content_shared_between_values_is_compressed() {
        for (common_bytes, max_bytes) in [(900, 90_000), (0, 500 * (1000 + 9) + FOOTER_BYTES)] {
            let values = values(500, common_bytes);
            let content = encode(&values);
            assert!(content.len() <= max_bytes, "{} bytes", content.len());
            let file = open(&content).expect("it is intact");
            assert!(
                values
                    .iter()
                    .enumerate()
                    .all(|(at, it)| file.read(reference(at, it)).is_ok_and(|read| read == it))
            );
        }
    }

    #[test]
    fn damage_is_an_error_or_has_no_effect() {
        let values = [vec![b'a'; 700].into(), "abc".repeat(300).into(), values(1, 0).remove(0)];
        let content = encode(&values);
        let truncated = (0..content.len()).map(|len| content[..len].to_vec());
        let flipped = (0..content.len()).map(|at| {
            [&content[..at], &[content[at] ^ 1 << (at % 8)], &content[at + 1..]].concat()
        });
        for file in truncated.chain(flipped).filter_map(|content| open(&content).ok()) {
            let file: Arc<dyn ValueFile> = Arc::new(file);
            for (at, value) in values.iter().enumerate() {
                let stored = tenure_store::StoredValue {
                    reference: reference(at, value),
                    file: Some(file.clone()),
                };
                assert!(stored.read().ok().is_none_or(|read| read == value));
            }
        }
    }

    #[test]
    fn any_flipped_bit_after_the_values_is_reported_as_damage() {
        let content = encode(&values(3, 0));
        let values_end = (&content[content.len() - FOOTER_BYTES..]).get_u32_le() as usize;
        for bit in 8 * values_end..8 * content.len() {
            let mut flipped = content.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let error = open(&flipped).expect_err("it is damaged");
            assert_eq!(error.kind(), io::ErrorKind::InvalidData, "bit {bit}");
        }
    }
}
