//! Writes a [value file](super::file), and chooses its compression.
//!
//! Most values are written twice, because the small files of several checkpoints are merged. So
//! files keep a dictionary for as long as it suits their values, and a merge copies the values that
//! are compressed with it already.

use std::io::{self, Write};

use bytes::{BufMut, Bytes};
use tenure_store::ValueRef;

use super::compression::{Compressor, DICTIONARY_BYTES, Literals};
use super::file::{File, MAGIC};
use super::table::put_entry;

/// Maximum number of values that are sampled to build a file's compression dictionary.
const MAX_SAMPLES: usize = 128;
/// Maximum number of bytes that a file's compression dictionary takes from each sampled value.
const SAMPLE_BYTES: usize = 16 << 10;
/// Number of values that are compressed as a trial, to decide whether to compress a file.
const PROBES: usize = 16;
/// Maximum number of bytes of each such value. A probe is compressed up to four times.
const PROBE_BYTES: usize = 32 << 10;
/// Minimum number of bytes that a Huffman code must save per value to be worth its CPU time.
const MIN_HUFFMAN_SAVING_BYTES: usize = 64;

/// Writes a value file with `values`, which must be in ascending order, and returns the number of
/// values written. A value for which `get` returns `None` is left out. `earlier` are files that may
/// have some of the values, newest first.
pub(super) fn write(
    out: &mut dyn Write,
    values: &[ValueRef],
    compresses: bool,
    earlier: &[&File],
    get: &mut dyn FnMut(ValueRef) -> Option<Bytes>,
) -> io::Result<usize> {
    let known = earlier.first().map(|file| file.dictionary());
    let (mut compressor, dictionary) =
        compresses.then(|| compressor_for(values, known, get)).flatten().unzip();
    let is_alike = |file: &&File| dictionary.as_deref() == Some(file.dictionary());
    let alike: Vec<&File> = earlier.iter().copied().filter(is_alike).collect();
    let mut tail = dictionary.unwrap_or_default();
    let mut offset = 0_u32;
    let mut count = 0;
    let dictionary_len = tail.len() as u32;
    let mut previous_main = 0;
    for &reference in values {
        let copy = alike.iter().find_map(|file| file.read_compressed(reference));
        let is_copy = copy.is_some();
        let Some(value) = copy.or_else(|| get(reference)) else { continue };
        let stored = match &mut compressor {
            Some(compressor) if !is_copy => compressor.compress(&value),
            Some(_) | None => &value,
        };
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

/// Returns a compressor for `values` together with its dictionary: the `known` one if that is about
/// as good as a new sample.
///
/// Returns `None` if values outside the sample hardly shrink, as is the case for encrypted data.
fn compressor_for(
    values: &[ValueRef],
    known: Option<&[u8]>,
    get: &mut dyn FnMut(ValueRef) -> Option<Bytes>,
) -> Option<(Compressor, Vec<u8>)> {
    let total_bytes: usize = values.iter().map(|value| value.len as usize).sum();
    let probes: Vec<Bytes> = (0..PROBES.min(values.len()))
        .filter_map(|number| get(values[(spread(number, values) + 1).min(values.len() - 1)]))
        .map(|value| value.slice(value.len().saturating_sub(PROBE_BYTES)..))
        .collect();
    let mut dictionary = sample(values, DICTIONARY_BYTES.min(total_bytes / 64), get);
    let (mut compressor, mut compressed_bytes) = probe(&dictionary, &probes)?;
    // Each file has a copy of its dictionary, so a small file cannot afford a large one.
    if let Some(known) = known.filter(|known| (1..total_bytes / 32).contains(&known.len()))
        && let Some((other, bytes)) = probe(known, &probes)
        && bytes <= compressed_bytes + compressed_bytes / 16
    {
        (dictionary, compressor, compressed_bytes) = (known.to_vec(), other, bytes);
    }
    let plain_bytes: usize = probes.iter().map(Bytes::len).sum();
    (compressed_bytes < plain_bytes - plain_bytes / 16).then_some((compressor, dictionary))
}

/// Returns the position of the sample `number`. Samples are spread over all `values`, at even
/// positions. The probes are at odd positions, so that they are not in the dictionary.
fn spread(number: usize, values: &[ValueRef]) -> usize {
    2 * ((number.reverse_bits() as u128 * values.len().div_ceil(2) as u128) >> usize::BITS) as usize
}

/// Builds a dictionary of about `max_bytes` from a sample of `values`.
fn sample(
    values: &[ValueRef],
    max_bytes: usize,
    get: &mut dyn FnMut(ValueRef) -> Option<Bytes>,
) -> Vec<u8> {
    // Start with a zero byte: if the first sample began with zstd's magic number, zstd would parse
    // the dictionary as a trained one.
    let mut dictionary = vec![0];
    for number in 0..MAX_SAMPLES.min(values.len() / 2) {
        let sample = get(values[spread(number, values)]).unwrap_or_default();
        let taken =
            sample.len().min(SAMPLE_BYTES).min((max_bytes + 1).saturating_sub(dictionary.len()));
        dictionary.extend_from_slice(&sample[..taken]);
        if dictionary.len() > max_bytes {
            break;
        }
    }
    dictionary
}

/// Returns the compressor with this dictionary that suits `probes`, and their compressed size.
fn probe(dictionary: &[u8], probes: &[Bytes]) -> Option<(Compressor, usize)> {
    let measure = |literals| {
        let mut compressor = Compressor::new(dictionary, literals)?;
        let bytes: usize = probes.iter().map(|value| compressor.compress(value).len()).sum();
        Some((compressor, bytes))
    };
    let raw = measure(Literals::Raw)?;
    let huffman = measure(Literals::Huffman)?;
    let is_worth_coding = huffman.1 + probes.len() * MIN_HUFFMAN_SAVING_BYTES <= raw.1;
    Some(if is_worth_coding { huffman } else { raw })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Buf;
    use tenure_disk::{Disk, MemoryDisk};
    use tenure_replica::{FileId, FileInfo};
    use tenure_store::{Revision, ValueFile};

    use super::*;
    use crate::values::file::FOOTER_BYTES;

    fn reference(position: usize, value: &[u8]) -> ValueRef {
        ValueRef::new(Revision { main: position as i64 + 2, sub: 0 }, value)
    }

    fn encode(values: &[Bytes]) -> Vec<u8> {
        encode_after(values, &[]).0
    }

    /// Returns a file, and the number of values that were asked for.
    fn encode_after(values: &[Bytes], earlier: &[&File]) -> (Vec<u8>, usize) {
        let references: Vec<_> =
            values.iter().enumerate().map(|(at, value)| reference(at, value)).collect();
        let mut out = Vec::new();
        let mut reads = 0;
        let mut get = |it: ValueRef| {
            reads += 1;
            values.get(it.revision.main as usize - 2).cloned()
        };
        let count = write(&mut out, &references, true, earlier, &mut get).expect("it is memory");
        assert_eq!(count, values.len());
        (out, reads)
    }

    fn assert_has(file: &File, values: &[Bytes]) {
        for (at, value) in values.iter().enumerate() {
            assert_eq!(file.read(reference(at, value)).expect("it is intact"), value);
        }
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

    /// These values are too short to be compressed, which would make the bytes depend on zstd.
    #[test]
    fn the_bytes_of_a_file_change_only_with_its_magic() {
        let file = encode(&["first".into(), "second".into()]);
        tenure_format_samples::assert_unchanged("value-file", MAGIC.escape_ascii(), [file]);
    }

    #[test]
    fn content_shared_between_values_is_compressed() {
        for (common_bytes, max_bytes) in [(900, 90_000), (0, 500 * (1000 + 9) + FOOTER_BYTES)] {
            let values = values(500, common_bytes);
            let content = encode(&values);
            assert!(content.len() <= max_bytes, "{} bytes", content.len());
            assert_has(&open(&content).expect("it is intact"), &values);
        }
    }

    #[test]
    fn a_merge_copies_the_intact_values_of_a_file_whose_dictionary_still_suits() {
        let values = values(1500, 900);
        let mut content = encode(&values[..1000]);
        content[50_000] ^= 1;
        let earlier = open(&content).expect("its table is intact");
        let (merged, reads) = encode_after(&values, &[&earlier]);
        assert!((501..600).contains(&reads), "{reads} values were read");
        assert_has(&open(&merged).expect("it is intact"), &values);

        let reverse = |value: &Bytes| value.iter().rev().copied().collect();
        let others: Vec<Bytes> = values.iter().map(reverse).collect();
        let file = open(&encode_after(&others, &[&earlier]).0).expect("it is intact");
        assert_ne!(file.dictionary(), earlier.dictionary());
        assert_has(&file, &others);
    }

    #[test]
    fn literals_get_a_huffman_code_only_if_that_saves_enough() {
        // Each random byte is a literal that a Huffman code shortens to two bits.
        for (random_bytes, expected_bytes) in [(80, 80..150), (600, 150..350)] {
            let common_bytes = 1000 - random_bytes;
            let values: Vec<Bytes> = values(500, common_bytes)
                .iter()
                .map(|value| {
                    let (common, random) = value.split_at(common_bytes);
                    common.iter().copied().chain(random.iter().map(|byte| byte / 64 * 64)).collect()
                })
                .collect();
            let bytes_per_value = encode(&values).len() / values.len();
            assert!(expected_bytes.contains(&bytes_per_value), "{bytes_per_value} bytes");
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
